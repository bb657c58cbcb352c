//! Generates additional queues with random arguments. Each queue gets its own clients.

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{InlineTable, Value};

use super::plan::{EpisodeKind, Plan};
use crate::{
    Scenario,
    swarm::{clients::ClientEdits, draw::table, sampling::Sampling},
};

const STREAM: u128 = 0x776f_726b_6c6f_6164;

/// Workloads are added until at least this many queues have been generated.
const QUEUES_MIN: usize = 6;

pub(super) struct Workloads<'a> {
    scenario: &'a Scenario,
    pub(super) plan: &'a Plan,
    pub(super) rng: Pcg64,
    /// The generated tables, each with the name of the TOML array that it is added to.
    tables: Vec<(&'static str, InlineTable)>,
    name_counter: u64,
    /// Queues that the consumers of another queue may also consume from.
    pub(super) shared: Vec<String>,
}

/// The properties of a generated queue that affect the options of its clients.
#[derive(Clone, Default)]
pub(super) struct Queue {
    pub(super) name: String,
    pub(super) has_dead_letters: bool,
    pub(super) has_delivery_limit: bool,
    pub(super) has_priorities: bool,
}

pub(super) fn draw(scenario: &Scenario, plan: &Plan, seed: u64) -> ClientEdits {
    let rng = Pcg64::new(u128::from(seed), STREAM);
    let mut workloads = Workloads { scenario, plan, rng, tables: Vec::new(), name_counter: 0, shared: Vec::new() };
    if let Some(focus) = plan.focus() {
        workloads.focused(focus);
    }
    if plan.small_disks {
        let queue = workloads.plain_queue();
        workloads.bulk(&queue);
    }
    while workloads.tables.iter().filter(|(list, _)| *list == "queues").count() < QUEUES_MIN {
        match workloads.rng.random_range(0..8) {
            0..4 => workloads.work_queue(),
            4 | 5 => workloads.fanout(),
            _ => workloads.routed(),
        }
    }
    if workloads.rng.one_in(if plan.has(EpisodeKind::Absence) { 2 } else { 4 }) {
        let queue = workloads.plain_queue();
        workloads.lockers(&queue);
    }
    if workloads.rng.one_in(3) {
        workloads.subscribers();
    }
    ClientEdits::from_tables(scenario, workloads.tables)
}

impl Workloads<'_> {
    /// Returns a numbered name that starts with `stem` and does not occur in the scenario file.
    pub(super) fn unique_name(&mut self, stem: &str) -> String {
        loop {
            self.name_counter += 1;
            let name = format!("{stem}{}", self.name_counter);
            if !self.scenario.text.contains(&name) {
                return name;
            }
        }
    }

    /// Returns a name for an exchange. With a focus, half are also the name of a queue, which exposes a broker that
    /// confuses the two namespaces.
    pub(super) fn exchange_name(&mut self) -> String {
        let names = |of: &'static str| {
            let tables = self.tables.iter().filter(move |(list, _)| *list == of);
            tables.filter_map(|(_, keys)| keys.get("name")?.as_str())
        };
        let free = names("queues").rfind(|queue| names("exchanges").all(|exchange| exchange != *queue));
        match free.map(str::to_owned) {
            Some(name) if self.plan.focus().is_some() && self.rng.coin() => name,
            _ => self.unique_name("x"),
        }
    }

    pub(super) fn add(&mut self, list: &'static str, keys: InlineTable) {
        self.tables.push((list, keys));
    }

    /// Sets `key` to a generated value with probability `1 / parts`. Returns whether the key was set.
    pub(super) fn maybe_set<V: Into<Value>>(
        &mut self,
        parts: u32,
        keys: &mut InlineTable,
        key: &str,
        value: impl FnOnce(&mut Pcg64) -> V,
    ) -> bool {
        let drawn = self.rng.one_in(parts);
        if drawn {
            keys.insert(key, value(&mut self.rng).into());
        }
        drawn
    }

    fn work_queue(&mut self) {
        let queue = self.queue(true);
        self.publishers(&queue, &InlineTable::new());
        self.receivers(&queue);
        if self.rng.one_in(3) {
            self.admins(&queue, None);
        }
        self.shared.push(queue.name);
    }

    /// Adds a queue without a TTL, limits or dead-lettering.
    pub(super) fn plain_queue(&mut self) -> Queue {
        let (queue, keys) = self.base_queue();
        self.add("queues", keys);
        queue
    }

    fn base_queue(&mut self) -> (Queue, InlineTable) {
        let name = self.unique_name("q");
        let mut keys = table([("name", name.as_str().into())]);
        let nodes = self.plan.nodes.cast_signed();
        let few = !self.plan.may_lose_data()
            && self.maybe_set(5, &mut keys, "group-size", |rng| rng.pick([1, 1, 2]).min(nodes));
        if !few && nodes > 3 {
            self.maybe_set(2, &mut keys, "group-size", |_| nodes);
        }
        (Queue { name, ..Queue::default() }, keys)
    }

    /// Adds a queue with random arguments. It can get a dead-letter queue only if `allow_dead_letters` is set.
    pub(super) fn queue(&mut self, allow_dead_letters: bool) -> Queue {
        let (mut queue, mut keys) = self.base_queue();
        let mut overflow = None;
        if self.rng.one_in(3) {
            if !self.maybe_set(4, &mut keys, "max-length-bytes", |rng| rng.pick(["1KiB", "8KiB"])) {
                keys.insert("max-length", self.rng.log_uniform(2, 30).cast_signed().into());
            }
            let third = if allow_dead_letters { "reject-publish-dlx" } else { "reject-publish" };
            overflow = Some(self.rng.pick(["drop-head", "reject-publish", "reject-publish", third]));
            keys.extend(overflow.map(|overflow| ("overflow", overflow)));
        }
        let expires = self.maybe_set(5, &mut keys, "ttl", |rng| format!("{}ms", rng.log_uniform(100, 4_000)));
        queue.has_delivery_limit = self.maybe_set(6, &mut keys, "delivery-limit", |rng| rng.random_range(0..=4i64));
        queue.has_priorities = self.maybe_set(7, &mut keys, "priorities", |_| 5);
        self.maybe_set(7, &mut keys, "single-active", |_| true);
        let drops_messages = overflow.is_some() || expires || queue.has_delivery_limit;
        let forwards = overflow == Some("reject-publish-dlx");
        let thirds = if drops_messages { 2 } else { 1 };
        let mut draws_dead_letters = || allow_dead_letters && self.rng.random_range(0..3) < thirds;
        queue.has_dead_letters = forwards || draws_dead_letters();
        if queue.has_dead_letters {
            let (key, to) = match !drops_messages && self.rng.one_in(3) {
                true => ("dead-letters", self.retry_queue(&queue)),
                false => self.dead_letter_queue(),
            };
            keys.insert(key, to.into());
        }
        if drops_messages && !forwards {
            self.maybe_set(4, &mut keys, "by-policy", |_| true);
        }
        self.add("queues", keys);
        queue
    }

    /// Adds a retry queue that holds rejected messages for a TTL and then dead-letters them back to `source`. Returns
    /// its name.
    fn retry_queue(&mut self, source: &Queue) -> String {
        let (queue, mut keys) = self.base_queue();
        keys.insert("ttl", format!("{}ms", self.rng.log_uniform(200, 3_000)).into());
        keys.insert("dead-letters", source.name.as_str().into());
        self.add("queues", keys);
        queue.name
    }

    /// Adds a dead-letter queue. Returns the TOML key and value with which another queue routes to it.
    fn dead_letter_queue(&mut self) -> (&'static str, String) {
        let (queue, mut keys) = self.base_queue();
        if self.maybe_set(4, &mut keys, "max-length", |rng| rng.log_uniform(3, 30).cast_signed()) {
            keys.insert("overflow", "reject-publish".into());
        }
        self.add("queues", keys);
        self.steady_consumers(&queue);
        match self.rng.one_in(4) {
            true => ("dead-letter-exchange", self.fanout_to(&[queue])),
            false => {
                if self.rng.one_in(3) {
                    self.admins(&queue, None);
                }
                ("dead-letters", queue.name)
            }
        }
    }
}
