//! Randomizes client behavior for a seed: declaring, publishing, settling, cancelling and disconnecting. Also adds
//! concurrent topology changes and queue arguments.
//!
//! Only keys that the file leaves unset are generated, and lock queues are not changed. Separate RNG streams ensure
//! that these choices do not change the seed's faults.

use std::collections::BTreeSet;

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{Array, InlineTable, Item, TableLike, Value};

use crate::{AckMode, Admins, Consumers, Invariant, OnCancel, Request, Scenario, scenario_file::ScenarioFile};

/// The RNG stream for basic client options.
const STREAM: u128 = 0x636c_6965_6e74_7321;
const RULES_STREAM: u128 = 0x7175_6575_6572_756c;
const ROUTES_STREAM: u128 = 0x726f_7574_6573_2121;
const WORKERS_STREAM: u128 = 0x776f_726b_6572_7321;
const SENDERS_STREAM: u128 = 0x7365_6e64_6572_7321;
const SUBSCRIBERS_STREAM: u128 = 0x7375_6273_6372_6962;
/// The name of the generated exchange.
const EXCHANGE: &str = "drawn-exchange";
/// The name of a second generated exchange, which forwards to [`EXCHANGE`].
const FRONT_EXCHANGE: &str = "drawn-front";
const ADMINS: &str = "drawn-admins";
const SUBSCRIBERS: &str = "drawn-subscribers";
const DEAD_LETTER_QUEUE: &str = "drawn-letters";

/// Binding patterns for a generated topic exchange. `{}` is the queue's name. All of them match the publishers' key
/// `{}.new`.
const PATTERNS: [&str; 4] = ["{}.#", "{}.*", "#.{}.new", "#.new"];

/// Generated edits to a scenario file: keys to add to existing tables, and new tables.
#[derive(Default)]
pub(super) struct ClientEdits {
    keys: Vec<(&'static str, usize, &'static str, Value)>,
    tables: Vec<(&'static str, InlineTable)>,
    /// The indices of existing admin groups that must also bind their queue to the generated exchange.
    rebinding_admins: Vec<usize>,
    /// An explicit list of required invariants. It replaces `all`, which would also require invariants for generated
    /// features that the run may not exercise.
    required: Option<BTreeSet<Invariant>>,
}

pub(super) fn draw(scenario: &Scenario, seed: u64) -> ClientEdits {
    let mut draw = ClientGenerator { rng: Pcg64::new(u128::from(seed), STREAM), clients: ClientEdits::default() };
    let locks = scenario.locks();
    let free: Vec<usize> = (0..scenario.queues.len()).filter(|queue| !locks.contains(queue)).collect();
    if free.is_empty() {
        return draw.clients;
    }
    let exchange = draw.one_in(3) && scenario.exchanges.is_empty();
    if exchange {
        let names = free.iter().map(|queue| scenario.queues[*queue].name.as_str());
        let kind = if draw.one_in(2) { "fanout" } else { "direct" };
        let keys = [("name", EXCHANGE.into()), ("type", kind.into()), ("queues", Value::from_iter(names))];
        draw.clients.tables.push(("exchanges", keys.into_iter().collect()));
    }
    for index in 0..scenario.publishers.len() {
        draw.publishers(index, exchange);
    }
    for (index, group) in scenario.consumers.iter().enumerate() {
        // Forwarding consumers cannot batch their acks.
        draw.consumers(index, group.ack == AckMode::Manual && group.habits.forward.is_none());
    }
    for index in 0..scenario.getters.len() {
        draw.maybe_set(4, Key::new("getters", index, "declare"), |_| false.into());
    }
    // `properties` generates its own headers and expiration, so it conflicts with `headers` and `expires`.
    let sets_headers_or_ttl = |index: usize| {
        let group = &scenario.publishers[index];
        !group.routing.headers.is_empty() || group.expires.is_some()
    };
    draw.clients
        .keys
        .retain(|(table, at, key, _)| (*table, *key) != ("publishers", "properties") || !sets_headers_or_ttl(*at));
    if draw.one_in(3) {
        let queue = free[draw.rng.random_range(0..free.len())];
        draw.admins(&scenario.queues[queue].name, exchange, scenario.exchange_with_alternate_for(queue).is_some());
    }
    // Queue rules use a separate RNG stream, so seeds that get no rules keep their earlier results.
    draw.rng = Pcg64::new(u128::from(seed), RULES_STREAM);
    if draw.one_in(3) {
        let queue = free[draw.rng.random_range(0..free.len())];
        draw.rules(scenario, queue, free.len() > 1);
    }
    draw.rng = Pcg64::new(u128::from(seed), ROUTES_STREAM);
    if scenario.exchanges.is_empty() && !exchange && draw.one_in(3) {
        draw.routes(scenario, &free);
    }
    draw.rebind_after_declare(scenario, &free);
    draw.rng = Pcg64::new(u128::from(seed), WORKERS_STREAM);
    draw.multi_queue_consumers(scenario, &free);
    draw.rng = Pcg64::new(u128::from(seed), SENDERS_STREAM);
    for index in 0..scenario.publishers.len() {
        draw.maybe_set(8, Key::new("publishers", index, "transactions"), |_| true.into());
        draw.maybe_set(8, Key::new("publishers", index, "bcc"), |_| true.into());
    }
    draw.rng = Pcg64::new(u128::from(seed), SUBSCRIBERS_STREAM);
    draw.subscribers(scenario);
    draw.consumer_priorities(scenario);
    draw.maybe_dead_letter_overflow();
    // Conflicting keys are drawn and then dropped, because stored seeds depend on the number of draws.
    draw.clients
        .keys
        .retain(|(table, at, key, _)| *table != "consumers" || !conflicts_with(&scenario.consumers[*at], key));
    // If the input was itself generated by the swarm, it may already have this admin group.
    if scenario.admins.iter().any(|group| group.name == ADMINS) {
        draw.clients.tables.retain(|(kind, _)| *kind != "admins");
    }
    draw.clients
}

/// Draws only options that every version of RabbitMQ accepts on every queue type, and that add no messages.
pub(super) fn draw_for_rabbitmq(scenario: &Scenario, seed: u64) -> ClientEdits {
    let mut draw = ClientGenerator { rng: Pcg64::new(u128::from(seed), STREAM), clients: ClientEdits::default() };
    for index in 0..scenario.publishers.len() {
        draw.publishers(index, false);
    }
    for (index, group) in scenario.consumers.iter().enumerate() {
        let can_batch_acks = group.ack == AckMode::Manual && group.habits.forward.is_none();
        draw.consumers(index, can_batch_acks && !conflicts_with(group, "ack-every"));
    }
    // Generated properties include priorities, by which a quorum queue of RabbitMQ 4 reorders messages.
    draw.clients.keys.retain(|(_, _, key, _)| *key != "properties");
    draw.clients
}

struct ClientGenerator {
    rng: Pcg64,
    clients: ClientEdits,
}

/// Returns whether a run with a random timeline may fail to exercise the invariant.
fn may_be_vacuous(invariant: Invariant) -> bool {
    use Invariant::{ConsumerPriority, DeadLetter, Delay, Durability, Priority, SingleActiveConsumer, Ttl};
    matches!(invariant, Durability | DeadLetter | Delay | Ttl | Priority | SingleActiveConsumer | ConsumerPriority)
}

/// A key in one table of an array of tables.
struct Key {
    list: &'static str,
    index: usize,
    name: &'static str,
}

impl Key {
    fn new(list: &'static str, index: usize, name: &'static str) -> Self {
        Self { list, index, name }
    }
}

impl ClientGenerator {
    fn one_in(&mut self, parts: u32) -> bool {
        self.rng.random_range(0..parts) == 0
    }

    /// Sets the key to a generated value with probability `1 / parts`.
    fn maybe_set(&mut self, parts: u32, key: Key, value: impl FnOnce(&mut Pcg64) -> Value) {
        if self.one_in(parts) {
            let value = value(&mut self.rng);
            self.clients.keys.push((key.list, key.index, key.name, value));
        }
    }

    fn publishers(&mut self, index: usize, exchange: bool) {
        let of = |key| Key::new("publishers", index, key);
        self.maybe_set(3, of("declare"), |_| false.into());
        self.maybe_set(3, of("mandatory"), |_| false.into());
        self.maybe_set(3, of("properties"), |_| true.into());
        self.maybe_set(5, of("channels"), |rng| rng.random_range(2..=4i64).into());
        if exchange {
            self.maybe_set(2, of("exchange"), |_| EXCHANGE.into());
        }
    }

    fn consumers(&mut self, index: usize, acks_many: bool) {
        let of = |key| Key::new("consumers", index, key);
        let times = |rng: &mut Pcg64| {
            let least = rng.random_range(500..=4_000);
            format!("{least}ms..{}ms", 2 * least).into()
        };
        self.maybe_set(3, of("declare"), |_| false.into());
        if acks_many {
            self.maybe_set(4, of("ack-every"), |rng| rng.random_range(2..=20i64).into());
        }
        self.maybe_set(5, of("channels"), |rng| rng.random_range(2..=3i64).into());
        self.maybe_set(5, of("cancel-every"), times);
        if self.one_in(4) {
            self.maybe_set(1, of("leave-every"), times);
            self.maybe_set(1, of("leave"), |rng| ["close", "vanish", "either"][rng.random_range(0..3)].into());
        }
    }

    /// Makes some consumer groups also consume from a second queue, with a small shared prefetch limit.
    fn multi_queue_consumers(&mut self, scenario: &Scenario, free: &[usize]) {
        for (index, group) in scenario.consumers.iter().enumerate() {
            let others: Vec<usize> = free.iter().copied().filter(|queue| *queue != group.queue).collect();
            if group.ack == AckMode::Auto || others.is_empty() || !self.one_in(5) {
                continue;
            }
            let of = |key| Key::new("consumers", index, key);
            let other = others[self.rng.random_range(0..others.len())];
            self.maybe_set(1, of("also"), |_| Value::from_iter([scenario.queues[other].name.as_str()]));
            self.maybe_set(1, of("prefetch"), |rng| rng.random_range(1..=8i64).into());
            self.maybe_set(1, of("work"), |rng| format!("5ms..{}ms", rng.random_range(10..=60)).into());
        }
    }

    fn subscribers(&mut self, scenario: &Scenario) {
        if self.one_in(5) && scenario.subscribers.is_empty() {
            let keys = [("name", Value::from(SUBSCRIBERS)), ("count", self.rng.random_range(1..=3i64).into())];
            self.clients.tables.push(("subscribers", keys.into_iter().collect()));
            self.pin_required_invariants(scenario);
        }
    }

    fn consumer_priorities(&mut self, scenario: &Scenario) {
        if self.one_in(6) && scenario.consumers.len() > 1 {
            for index in 0..scenario.consumers.len() {
                self.maybe_set(1, Key::new("consumers", index, "priority"), |rng| rng.random_range(-1..=2i64).into());
            }
            self.pin_required_invariants(scenario);
        }
    }

    fn maybe_dead_letter_overflow(&mut self) {
        if self.one_in(2)
            && let Some((.., value)) = self.clients.keys.iter_mut().find(|(_, _, key, _)| *key == "overflow")
        {
            *value = "reject-publish-dlx".into();
        }
    }

    /// Fixes the list of required invariants, so that generated features are checked but need not be exercised.
    fn pin_required_invariants(&mut self, scenario: &Scenario) {
        let required = self.clients.required.get_or_insert_with(|| scenario.expect.invariants.clone());
        required.retain(|invariant| !may_be_vacuous(*invariant));
    }

    /// Generates arguments for `queue`. Priorities break FIFO order, so they are added only if another queue can still
    /// exercise the order checks.
    fn rules(&mut self, scenario: &Scenario, queue: usize, has_other_queues: bool) {
        let of = |key| Key::new("queues", queue, key);
        let mut required = scenario.expect.invariants.clone();
        required.retain(|invariant| !may_be_vacuous(*invariant));
        let publishers = scenario.publishers.iter();
        let consumers = scenario.consumers.iter();
        let publishers = || publishers.clone().enumerate().filter(|(_, group)| group.queue == queue).map(|(at, _)| at);
        let consumers = || {
            let acks = |group: &Consumers| group.queue == queue && group.ack == AckMode::Manual;
            consumers.clone().enumerate().filter(move |(_, group)| acks(group)).map(|(at, _)| at)
        };
        // If the input was itself generated by the swarm, it may already have the dead-letter queue.
        let letters = scenario.queues.iter().any(|queue| queue.name == DEAD_LETTER_QUEUE);
        if self.one_in(2) && !letters && scenario.queues[queue].rules.letter_exchange.is_none() {
            self.clients.tables.push(("queues", [("name", Value::from(DEAD_LETTER_QUEUE))].into_iter().collect()));
            self.maybe_set(1, of("dead-letters"), |_| DEAD_LETTER_QUEUE.into());
            consumers().for_each(|at| self.maybe_set(1, Key::new("consumers", at, "reject"), |_| 0.05.into()));
        }
        if self.one_in(3) {
            self.maybe_set(1, of("delivery-limit"), |rng| rng.random_range(0..=5i64).into());
            consumers().for_each(|at| self.maybe_set(1, Key::new("consumers", at, "poison"), |_| 0.02.into()));
        }
        self.maybe_set(4, of("ttl"), |rng| format!("{}ms", rng.random_range(500..=10_000)).into());
        self.maybe_set(4, of("single-active"), |_| true.into());
        if self.one_in(6) {
            self.maybe_set(1, of("max-length"), |rng| rng.random_range(5..=500i64).into());
            self.maybe_set(2, of("overflow"), |_| "reject-publish".into());
        }
        if has_other_queues && self.one_in(4) {
            self.maybe_set(1, of("priorities"), |_| 5.into());
            required.retain(|invariant| !matches!(invariant, Invariant::RequeueOrder | Invariant::PublisherOrder));
            publishers().for_each(|at| {
                self.maybe_set(2, Key::new("publishers", at, "priority"), |rng| rng.random_range(1..=5i64).into());
            });
        }
        let policy_keys = ["ttl", "max-length", "delivery-limit", "dead-letters"];
        if self
            .clients
            .keys
            .iter()
            .any(|(table, at, key, _)| (*table, *at) == ("queues", queue) && policy_keys.contains(key))
        {
            self.maybe_set(3, of("by-policy"), |_| true.into());
        }
        self.clients.required = Some(required);
    }

    /// Adds a topic or headers exchange, which may be delayed, and routes some publishers through it.
    fn routes(&mut self, scenario: &Scenario, free: &[usize]) {
        let delayed = self.one_in(2);
        let by_headers = self.one_in(2);
        let mut bindings = Array::new();
        for queue in free {
            let name = scenario.queues[*queue].name.as_str();
            let mut keys: InlineTable = [("queue", Value::from(name))].into_iter().collect();
            match by_headers {
                true => drop(
                    keys.insert("headers", Value::from_iter([("to", name)].map(|(key, to)| (key, Value::from(to))))),
                ),
                false => {
                    let pattern = PATTERNS[self.rng.random_range(0..PATTERNS.len())];
                    keys.insert("key", pattern.replace("{}", name).into());
                }
            }
            bindings.push(keys);
        }
        let kind = if by_headers { "headers" } else { "topic" };
        let keys: [(&str, Value); 4] = [
            ("name", EXCHANGE.into()),
            ("type", kind.into()),
            ("delayed", delayed.into()),
            ("bindings", bindings.into()),
        ];
        self.clients.tables.push(("exchanges", keys.into_iter().collect()));
        self.pin_required_invariants(scenario);
        for (index, group) in scenario.publishers.iter().enumerate().filter(|(_, group)| free.contains(&group.queue)) {
            // `properties` generates its own headers, so such publishers cannot use the headers exchange.
            let has_own_headers = by_headers && group.properties;
            if !self.one_in(2) || has_own_headers {
                continue;
            }
            let of = |key| Key::new("publishers", index, key);
            let name = scenario.queues[group.queue].name.as_str();
            self.maybe_set(1, of("exchange"), |_| EXCHANGE.into());
            match by_headers {
                true => {
                    self.clients
                        .keys
                        .retain(|(table, at, key, _)| (*table, *at, *key) != ("publishers", index, "properties"));
                    let headers = [("to", name)].map(|(key, to)| (key, Value::from(to)));
                    self.maybe_set(1, of("headers"), |_| Value::from_iter(headers));
                }
                false => self.maybe_set(1, of("key"), |_| format!("{name}.new").into()),
            }
            if delayed {
                self.maybe_set(2, of("delay"), |rng| format!("{}ms", rng.random_range(10..=5_000)).into());
            }
        }
        // Admins may not rebind an exchange that another exchange routes to, so add a front exchange only if no admin
        // rebinds.
        if !delayed && self.one_in(3) && !self.has_bindings_to_renew(scenario) {
            self.add_front_exchange();
        }
        if self.clients.keys.iter().any(|(table, _, key, _)| (*table, *key) == ("publishers", "delay")) {
            // Delayed messages are unordered, and all messages may be delayed. Publisher order therefore cannot be
            // required.
            self.clients.required.iter_mut().for_each(|required| _ = required.remove(&Invariant::PublisherOrder));
        }
    }

    /// Makes admins that redeclare a queue also bind it to the generated exchange. Deleting a queue removes its
    /// bindings, so later publishes would otherwise be unroutable.
    fn rebind_after_declare(&mut self, scenario: &Scenario, free: &[usize]) {
        if !self.clients.tables.iter().any(|(kind, _)| *kind == "exchanges") {
            return;
        }
        let own = scenario.admins.iter().enumerate();
        let own = own.filter(|(_, group)| free.contains(&group.queue) && redeclares_queue(group));
        self.clients.rebinding_admins = own.map(|(index, _)| index).collect();
        for (_, drawn) in self.clients.tables.iter_mut().filter(|(kind, _)| *kind == "admins") {
            append_bind_request(drawn);
        }
    }

    fn has_bindings_to_renew(&self, scenario: &Scenario) -> bool {
        scenario.admins.iter().any(redeclares_queue) || self.clients.tables.iter().any(|(kind, _)| *kind == "admins")
    }

    /// Moves some publishers to a new exchange that forwards to [`EXCHANGE`], through a binding or as its alternate
    /// exchange.
    fn add_front_exchange(&mut self) {
        let Self { rng, clients } = self;
        for (table, _, key, value) in &mut clients.keys {
            if (*table, *key, value.as_str()) == ("publishers", "exchange", Some(EXCHANGE))
                && rng.random_range(0..2) == 0
            {
                *value = FRONT_EXCHANGE.into();
            }
        }
        let mut keys: InlineTable = [("name", Value::from(FRONT_EXCHANGE))].into_iter().collect();
        match rng.random_range(0..3) {
            0 => drop(keys.insert("alternate", EXCHANGE.into())),
            kind => {
                let on: InlineTable = [("exchange", Value::from(EXCHANGE))].into_iter().collect();
                keys.insert("type", ["fanout", "topic"][kind - 1].into());
                keys.insert("bindings", [on].into_iter().collect::<Array>().into());
            }
        }
        self.clients.tables.push(("exchanges", keys));
    }

    /// Adds an admin group. Each delete or unbind is undone by the next request. With `purge_only`, the group only
    /// purges the queue.
    fn admins(&mut self, queue: &str, exchange: bool, purge_only: bool) {
        let mut requests: Vec<&str> = Vec::new();
        for _ in 0..self.rng.random_range(1..=3) {
            match self.rng.random_range(0..if exchange { 5 } else { 4 }) {
                0 => requests.push("purge"),
                1 => requests.extend(["delete", "declare"]),
                2 => requests.extend(["delete-if-empty", "declare"]),
                3 => requests.extend(["delete-if-unused", "declare"]),
                _ => requests.extend(["unbind", "bind"]),
            }
        }
        if purge_only {
            requests = vec!["purge"];
        }
        let rate = self.rng.random_range(2..=20) as f64 / 10.0;
        let mut keys: InlineTable =
            [("name", Value::from(ADMINS)), ("queue", queue.into()), ("rate", rate.into())].into_iter().collect();
        keys.insert("requests", Value::from_iter(requests));
        if exchange {
            keys.insert("exchange", EXCHANGE.into());
        }
        self.clients.tables.push(("admins", keys));
    }
}

/// Returns whether the group has an option that cannot be combined with `key`.
fn conflicts_with(group: &Consumers, key: &str) -> bool {
    match key {
        "ack-every" => group.habits.any_order,
        "also" => group.habits.on_cancel == OnCancel::Recover,
        _ => false,
    }
}

fn redeclares_queue(admins: &Admins) -> bool {
    admins.exchange.is_none() && admins.requests.contains(&Request::Declare)
}

/// Appends a `bind` request to an admin group whose requests include `declare`.
fn append_bind_request(admins: &mut dyn TableLike) {
    let requests = admins.get_mut("requests").and_then(Item::as_array_mut);
    let declares = |requests: &&mut Array| requests.iter().any(|request| request.as_str() == Some("declare"));
    if let Some(requests) = requests.filter(declares) {
        requests.push("bind");
        admins.insert("exchange", toml_edit::value(EXCHANGE));
    }
}

impl ClientEdits {
    /// Creates edits that add `tables`, and leave `[expect]` as it is.
    pub(super) fn adding(tables: Vec<(&'static str, InlineTable)>) -> Self {
        Self { tables, ..Self::default() }
    }

    /// Creates edits that only add `tables`. The added features are checked but need not be exercised.
    pub(super) fn from_tables(scenario: &Scenario, tables: Vec<(&'static str, InlineTable)>) -> Self {
        let required = scenario.expect.invariants.iter().copied().filter(|invariant| !may_be_vacuous(*invariant));
        Self { tables, required: Some(required.collect::<BTreeSet<_>>()), ..Self::default() }
    }

    pub(super) fn write(self, file: &mut ScenarioFile) {
        for (list, index, key, value) in self.keys {
            file.tables(list)[index].entry(key).or_insert(Item::Value(value));
        }
        for index in self.rebinding_admins {
            append_bind_request(file.tables("admins")[index]);
        }
        if let Some(required) = self.required {
            file.set_required(&required);
        }
        for (list, keys) in self.tables {
            file.push(list, keys);
        }
    }
}
