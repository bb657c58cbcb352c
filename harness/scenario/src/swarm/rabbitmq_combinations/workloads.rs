//! Draws the queues and exchanges of a seed. It uses only arguments that RabbitMQ supports for the queue's type.

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{Array, InlineTable, Value};

use super::{Plan, themes::Theme};
use crate::QueueKind;
use crate::{
    Scenario,
    swarm::{
        combinations::routing::{by_headers, by_key},
        draw::{table, time},
        sampling::Sampling,
    },
};

#[derive(Default)]
pub(super) struct Drawn {
    /// Each table with the name of its TOML array.
    pub tables: Vec<(&'static str, InlineTable)>,
    /// The queues to which an operator may give a policy.
    pub policed: Vec<String>,
}

/// The properties of a drawn queue that decide the options of its clients.
#[derive(Clone)]
pub(super) struct Queue {
    pub name: String,
    pub kind: QueueKind,
    pub has_dead_letters: bool,
    pub has_delivery_limit: bool,
    pub has_priorities: bool,
    pub is_single_active: bool,
    /// Whether it has a TTL or a length limit, which only a backlog reaches.
    pub is_limited: bool,
}

pub(super) struct Workloads<'a> {
    scenario: &'a Scenario,
    pub plan: &'a Plan,
    pub rng: &'a mut Pcg64,
    drawn: Drawn,
    names: u64,
}

pub(super) fn draw(scenario: &Scenario, plan: &Plan, rng: &mut Pcg64) -> Drawn {
    let mut workloads = Workloads { scenario, plan, rng, drawn: Drawn::default(), names: 0 };
    workloads.add_all();
    workloads.drawn
}

impl Workloads<'_> {
    /// Returns a numbered name that the scenario's file does not have.
    pub fn unique_name(&mut self, stem: &str) -> String {
        loop {
            self.names += 1;
            let name = format!("{stem}{}", self.names);
            if !self.scenario.text.contains(&name) {
                return name;
            }
        }
    }

    pub fn add(&mut self, list: &'static str, keys: InlineTable) {
        self.drawn.tables.push((list, keys));
    }

    fn add_all(&mut self) {
        for kind in [QueueKind::Quorum, QueueKind::Classic] {
            if self.allowed(kind) != kind {
                continue;
            }
            let queue = self.queue_with_arguments(kind);
            self.publishers(&queue, &InlineTable::new());
            self.receivers(&queue);
        }

        if self.allowed(QueueKind::Stream) == QueueKind::Stream && !self.rng.one_in(4) {
            let stream = self.plain_queue(QueueKind::Stream);
            self.publishers(&stream, &InlineTable::new());
            self.receivers(&stream);
        }

        self.routed();
        if self.plan.theme == Theme::Policy {
            self.policed();
        } else if self.rng.coin() {
            self.redeclared();
        } else if self.rng.coin() && self.plan.allows_subscribers() {
            self.subscribers();
        }
    }

    /// Returns `kind`, or a quorum queue if the theme does not allow that type.
    fn allowed(&self, kind: QueueKind) -> QueueKind {
        let is_allowed = match kind {
            QueueKind::Quorum => true,
            QueueKind::Classic | QueueKind::Mirrored => self.plan.allows_classic_queues(),
            QueueKind::Stream => self.plan.allows_streams(),
        };
        if is_allowed { kind } else { QueueKind::Quorum }
    }

    fn may_refuse(&self, kind: QueueKind) -> bool {
        match kind {
            QueueKind::Quorum => true,
            QueueKind::Classic | QueueKind::Mirrored => self.plan.allows_refusing_classic_queues(),
            QueueKind::Stream => false,
        }
    }

    fn any_queue_type(&mut self) -> QueueKind {
        let kind = self.rng.pick([QueueKind::Quorum, QueueKind::Classic]);
        self.allowed(kind)
    }

    fn new_queue(&mut self, kind: QueueKind) -> (Queue, InlineTable) {
        let type_name = kind.name();
        let name = self.unique_name(type_name);
        let mut keys = table([("name", name.as_str().into())]);
        if kind != QueueKind::Quorum {
            keys.insert("type", type_name.into());
            keys.insert("may-lose-unsynced", true.into());
        } else if self.plan.allows_single_replicas() && self.rng.one_in(8) {
            keys.insert("group-size", 1.into());
        }

        let queue = Queue {
            name,
            kind,
            has_dead_letters: false,
            has_delivery_limit: false,
            has_priorities: false,
            is_single_active: false,
            is_limited: false,
        };
        (queue, keys)
    }

    fn plain_queue(&mut self, kind: QueueKind) -> Queue {
        let (queue, keys) = self.new_queue(kind);
        self.add("queues", keys);
        queue
    }

    fn queue_with_arguments(&mut self, kind: QueueKind) -> Queue {
        let (mut queue, mut keys) = self.new_queue(kind);
        let is_quorum = kind == QueueKind::Quorum;

        // A queue that drops messages gets a dead-letter queue, because a drop would otherwise hide a loss.
        let mut overflow = None;
        match self.rng.random_range(0..8) {
            0 | 1 if self.may_refuse(kind) => overflow = Some("reject-publish"),
            2 => {
                let forwards = !is_quorum && self.may_refuse(kind) && self.rng.coin();
                overflow = Some(if forwards { "reject-publish-dlx" } else { "drop-head" });
                queue.has_dead_letters = true;
            }
            3 => {
                keys.insert("ttl", time(self.rng.log_uniform(500, 4_000)).into());
                queue.is_limited = true;
                queue.has_dead_letters = true;
            }
            4 => queue.has_dead_letters = true,
            _ => {}
        }
        if let Some(overflow) = overflow {
            keys.insert("max-length", self.rng.random_range(3..=12i64).into());
            keys.insert("overflow", overflow.into());
            queue.is_limited = true;
        }

        if is_quorum && self.rng.one_in(4) {
            keys.insert("delivery-limit", self.rng.random_range(1..=4i64).into());
            queue.has_delivery_limit = true;
            queue.has_dead_letters = true;
        }
        if !is_quorum && self.rng.one_in(4) {
            keys.insert("priorities", 5.into());
            queue.has_priorities = true;
        }
        if self.rng.one_in(4) && self.may_consume(&queue) {
            keys.insert("single-active", true.into());
            queue.is_single_active = true;
        }

        if queue.has_dead_letters {
            let target = self.plain_queue(kind);
            self.steady_consumer(&target);
            keys.insert("dead-letters", target.name.into());
            let is_at_least_once = is_quorum && overflow != Some("drop-head") && !self.rng.one_in(5);
            if is_at_least_once && self.plan.allows_at_least_once() {
                keys.insert("dead-letter-strategy", "at-least-once".into());
            }
        }

        // A policy cannot have `reject-publish-dlx`.
        if queue.is_limited && overflow != Some("reject-publish-dlx") && self.rng.one_in(4) {
            keys.insert("by-policy", true.into());
        }
        self.add("queues", keys);
        queue
    }

    /// Adds an exchange with two queues. Each message reaches the first, and may reach the second.
    fn routed(&mut self) {
        let first = self.plain_queue(QueueKind::Quorum);
        let second = self.second_routed_queue();
        let [first, second] = if self.rng.coin() { [first, second] } else { [second, first] };

        let kind = self.rng.pick(["fanout", "fanout", "direct", "topic", "topic", "headers"]);
        let (mut route, bindings) = match kind {
            "topic" => self.topic_route(),
            "headers" => by_headers(self.rng),
            _ => (table([("key", "new".into())]), [table([("key", "new".into())]), table([("key", "new".into())])]),
        };
        let mut exchange = if kind == "fanout" {
            route.clear();
            self.exchange(kind, table([("queues", Value::from_iter([&first.name, &second.name]))]))
        } else {
            let mut bound = Array::new();
            for (mut binding, queue) in bindings.into_iter().zip([&first, &second]) {
                binding.insert("queue", queue.name.as_str().into());
                bound.push(binding);
            }
            self.exchange(kind, table([("bindings", bound.into())]))
        };

        match self.rng.random_range(0..4) {
            0 => exchange = self.front_exchange(&exchange),
            1 | 2 => self.rebinding_admin(&first, &exchange),
            _ => {}
        }

        route.insert("exchange", exchange.into());
        self.routed_publisher(&first, &route);
        // The final drain reads a queue without a consumer. Its backlog is what a fault can lose.
        for queue in [first, second] {
            if self.rng.coin() {
                self.steady_consumer(&queue);
            }
        }
    }

    /// From 4.3 on, RabbitMQ refuses a binding key with more than two `#`.
    fn topic_route(&mut self) -> (InlineTable, [InlineTable; 2]) {
        let is_accepted =
            |binding: &InlineTable| binding["key"].as_str().is_some_and(|key| key.matches('#').count() <= 2);
        loop {
            let (route, bindings) = by_key(self.rng);
            if bindings.iter().all(is_accepted) {
                return (route, bindings);
            }
        }
    }

    /// Its answers differ from those of a quorum queue in time, or in kind if it is full.
    fn second_routed_queue(&mut self) -> Queue {
        let kind = self.rng.pick([QueueKind::Quorum, QueueKind::Classic, QueueKind::Classic, QueueKind::Stream]);
        let (queue, mut keys) = self.new_queue(self.allowed(kind));
        if self.may_refuse(queue.kind) && self.rng.one_in(3) {
            keys.insert("max-length", self.rng.random_range(5..=30i64).into());
            keys.insert("overflow", "reject-publish".into());
        }
        self.add("queues", keys);
        queue
    }

    fn exchange(&mut self, kind: &str, more: InlineTable) -> String {
        let name = self.unique_name(kind);
        let mut keys = table([("name", name.as_str().into()), ("type", kind.into())]);
        keys.extend(more);
        self.add("exchanges", keys);
        name
    }

    /// Adds an exchange that passes all messages on to `next`, by a binding or as its alternate exchange.
    fn front_exchange(&mut self, next: &str) -> String {
        if self.rng.coin() {
            return self.exchange("direct", table([("alternate", next.into())]));
        }
        let binding = table([("exchange", next.into()), ("key", "#".into())]);
        self.exchange("topic", table([("bindings", Value::from_iter([binding]))]))
    }

    /// Adds a queue that a client purges, or deletes and declares again.
    fn redeclared(&mut self) {
        let kind = self.any_queue_type();
        let queue = self.plain_queue(kind);
        self.routed_publisher(&queue, &InlineTable::new());
        if self.rng.coin() {
            self.steady_consumer(&queue);
        }
        self.removing_admin(&queue);
    }

    /// Adds a queue of each type whose backlog exceeds the limit of the operator's policy.
    fn policed(&mut self) {
        for kind in [QueueKind::Quorum, QueueKind::Classic] {
            let queue = self.plain_queue(kind);
            self.routed_publisher(&queue, &InlineTable::new());
            self.drawn.policed.push(queue.name);
        }
    }
}
