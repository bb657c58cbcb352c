//! How a seed's clients behave: which of them declare, how they publish, settle, cancel and leave, who changes queues
//! and bindings under them, and what a queue is declared to do by itself.
//!
//! Only keys that the file leaves out are drawn, and a queue that is used as a lock keeps its message for its
//! lockers. The draws have a stream of their own, so that they change no fault of the seed.

use std::collections::BTreeSet;

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{Array, ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike, Value};

use crate::{AckMode, Admins, Consumers, Invariant, Request, Scenario};

/// The generator's stream.
const STREAM: u128 = 0x636c_6965_6e74_7321;
const RULES_STREAM: u128 = 0x7175_6575_6572_756c;
const ROUTES_STREAM: u128 = 0x726f_7574_6573_2121;
const WORKERS_STREAM: u128 = 0x776f_726b_6572_7321;
const SENDERS_STREAM: u128 = 0x7365_6e64_6572_7321;
const SUBSCRIBERS_STREAM: u128 = 0x7375_6273_6372_6962;
/// The names that drawn tables have.
const EXCHANGE: &str = "drawn-exchange";
/// One that clients find in front of that.
const FRONT: &str = "drawn-front";
const ADMINS: &str = "drawn-admins";
const SUBSCRIBERS: &str = "drawn-subscribers";
const LETTERS: &str = "drawn-letters";

/// What drawn bindings of a topic exchange may ask for, beside the name of their queue; publishers' keys are its name
/// and a word.
const PATTERNS: [&str; 4] = ["{}.#", "{}.*", "#.{}.new", "#.new"];

/// Keys for a table of the file, and whole tables.
#[derive(Default)]
pub(super) struct Clients {
    keys: Vec<(&'static str, usize, &'static str, Value)>,
    tables: Vec<(&'static str, InlineTable)>,
    /// The scenario's own admins that are to bind their queue to the drawn exchange too, by their place in the file.
    binding: Vec<usize>,
    /// What must have been checked, where `all` would ask for what is drawn too: that need not come about.
    required: Option<BTreeSet<Invariant>>,
}

pub(super) fn draw(scenario: &Scenario, seed: u64) -> Clients {
    let mut draw = Draw { rng: Pcg64::new(u128::from(seed), STREAM), clients: Clients::default() };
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
        // What is forwarded is acked one by one.
        draw.consumers(index, group.ack == AckMode::Manual && group.habits.forward.is_none());
    }
    for index in 0..scenario.getters.len() {
        draw.maybe(4, ("getters", index, "declare"), |_| false.into());
    }
    // Messages with properties have headers and an expiration of their own making.
    let asks = |index: usize| {
        let group = &scenario.publishers[index];
        !group.routing.headers.is_empty() || group.expires.is_some()
    };
    draw.clients.keys.retain(|(table, at, key, _)| (*table, *key) != ("publishers", "properties") || !asks(*at));
    if draw.one_in(3) {
        let queue = free[draw.rng.random_range(0..free.len())];
        draw.admins(&scenario.queues[queue].name, exchange, scenario.straying(queue).is_some());
    }
    // A stream of their own: seeds without such rules run as they did before there were any.
    draw.rng = Pcg64::new(u128::from(seed), RULES_STREAM);
    if draw.one_in(3) {
        let queue = free[draw.rng.random_range(0..free.len())];
        draw.rules(scenario, queue, free.len() > 1);
    }
    draw.rng = Pcg64::new(u128::from(seed), ROUTES_STREAM);
    if scenario.exchanges.is_empty() && !exchange && draw.one_in(3) {
        draw.routes(scenario, &free);
    }
    draw.bind_again(scenario, &free);
    draw.rng = Pcg64::new(u128::from(seed), WORKERS_STREAM);
    draw.workers(scenario, &free);
    draw.rng = Pcg64::new(u128::from(seed), SENDERS_STREAM);
    for index in 0..scenario.publishers.len() {
        draw.maybe(8, ("publishers", index, "transactions"), |_| true.into());
        draw.maybe(8, ("publishers", index, "bcc"), |_| true.into());
    }
    draw.rng = Pcg64::new(u128::from(seed), SUBSCRIBERS_STREAM);
    draw.subscribers(scenario);
    draw.consumer_priorities(scenario);
    draw.forward_refused();
    // A drawn scenario that is drawn from once more has them already.
    if scenario.admins.iter().any(|group| group.name == ADMINS) {
        draw.clients.tables.retain(|(kind, _)| *kind != "admins");
    }
    draw.clients
}

struct Draw {
    rng: Pcg64,
    clients: Clients,
}

/// Whether it may have nothing to check once the timeline is drawn.
fn may_be_idle(invariant: Invariant) -> bool {
    use Invariant::{ConsumerPriority, DeadLetter, Delay, Durability, Priority, SingleActiveConsumer, Ttl};
    matches!(invariant, Durability | DeadLetter | Delay | Ttl | Priority | SingleActiveConsumer | ConsumerPriority)
}

type Key = (&'static str, usize, &'static str);

impl Draw {
    fn one_in(&mut self, parts: u32) -> bool {
        self.rng.random_range(0..parts) == 0
    }

    /// Gives the key a value, in one of so many seeds.
    fn maybe(&mut self, parts: u32, (table, index, key): Key, value: impl FnOnce(&mut Pcg64) -> Value) {
        if self.one_in(parts) {
            let value = value(&mut self.rng);
            self.clients.keys.push((table, index, key, value));
        }
    }

    fn publishers(&mut self, index: usize, exchange: bool) {
        let of = |key| ("publishers", index, key);
        self.maybe(3, of("declare"), |_| false.into());
        self.maybe(3, of("mandatory"), |_| false.into());
        self.maybe(3, of("properties"), |_| true.into());
        self.maybe(5, of("channels"), |rng| rng.random_range(2..=4i64).into());
        if exchange {
            self.maybe(2, of("exchange"), |_| EXCHANGE.into());
        }
    }

    fn consumers(&mut self, index: usize, acks_many: bool) {
        let of = |key| ("consumers", index, key);
        let times = |rng: &mut Pcg64| {
            let least = rng.random_range(500..=4_000);
            format!("{least}ms..{}ms", 2 * least).into()
        };
        self.maybe(3, of("declare"), |_| false.into());
        if acks_many {
            self.maybe(4, of("ack-every"), |rng| rng.random_range(2..=20i64).into());
        }
        self.maybe(5, of("channels"), |rng| rng.random_range(2..=3i64).into());
        self.maybe(5, of("cancel-every"), times);
        if self.one_in(4) {
            self.maybe(1, of("leave-every"), times);
            self.maybe(1, of("leave"), |rng| ["close", "vanish", "either"][rng.random_range(0..3)].into());
        }
    }

    /// Some consumers take from another queue as well, with little room for both.
    fn workers(&mut self, scenario: &Scenario, free: &[usize]) {
        for (index, group) in scenario.consumers.iter().enumerate() {
            let others: Vec<usize> = free.iter().copied().filter(|queue| *queue != group.queue).collect();
            if group.ack == AckMode::Auto || others.is_empty() || !self.one_in(5) {
                continue;
            }
            let of = |key| ("consumers", index, key);
            let other = others[self.rng.random_range(0..others.len())];
            self.maybe(1, of("also"), |_| Value::from_iter([scenario.queues[other].name.as_str()]));
            self.maybe(1, of("prefetch"), |rng| rng.random_range(1..=8i64).into());
            self.maybe(1, of("work"), |rng| format!("5ms..{}ms", rng.random_range(10..=60)).into());
        }
    }

    fn subscribers(&mut self, scenario: &Scenario) {
        if self.one_in(5) && scenario.subscribers.is_empty() {
            let keys = [("name", Value::from(SUBSCRIBERS)), ("count", self.rng.random_range(1..=3i64).into())];
            self.clients.tables.push(("subscribers", keys.into_iter().collect()));
            self.require_no_more(scenario);
        }
    }

    fn consumer_priorities(&mut self, scenario: &Scenario) {
        if self.one_in(6) && scenario.consumers.len() > 1 {
            for index in 0..scenario.consumers.len() {
                self.maybe(1, ("consumers", index, "priority"), |rng| rng.random_range(-1..=2i64).into());
            }
            self.require_no_more(scenario);
        }
    }

    fn forward_refused(&mut self) {
        if self.one_in(2)
            && let Some((.., value)) = self.clients.keys.iter_mut().find(|(_, _, key, _)| *key == "overflow")
        {
            *value = "reject-publish-dlx".into();
        }
    }

    /// What was drawn is judged, but need not come about.
    fn require_no_more(&mut self, scenario: &Scenario) {
        let required = self.clients.required.get_or_insert_with(|| scenario.expect.invariants.clone());
        required.retain(|invariant| !may_be_idle(*invariant));
    }

    /// Priorities take a queue's order away, which `others` must still show.
    fn rules(&mut self, scenario: &Scenario, queue: usize, others: bool) {
        let of = |key| ("queues", queue, key);
        let mut required = scenario.expect.invariants.clone();
        required.retain(|invariant| !may_be_idle(*invariant));
        let (publishers, consumers) = (scenario.publishers.iter(), scenario.consumers.iter());
        let publishers = || publishers.clone().enumerate().filter(|(_, group)| group.queue == queue).map(|(at, _)| at);
        let consumers = || {
            let acks = |group: &Consumers| group.queue == queue && group.ack == AckMode::Manual;
            consumers.clone().enumerate().filter(move |(_, group)| acks(group)).map(|(at, _)| at)
        };
        // Those of a drawn scenario that is drawn from once more go somewhere already.
        let letters = scenario.queues.iter().any(|queue| queue.name == LETTERS);
        if self.one_in(2) && !letters && scenario.queues[queue].rules.letter_exchange.is_none() {
            self.clients.tables.push(("queues", [("name", Value::from(LETTERS))].into_iter().collect()));
            self.maybe(1, of("dead-letters"), |_| LETTERS.into());
            consumers().for_each(|at| self.maybe(1, ("consumers", at, "reject"), |_| 0.05.into()));
        }
        if self.one_in(3) {
            self.maybe(1, of("delivery-limit"), |rng| rng.random_range(0..=5i64).into());
            consumers().for_each(|at| self.maybe(1, ("consumers", at, "poison"), |_| 0.02.into()));
        }
        self.maybe(4, of("ttl"), |rng| format!("{}ms", rng.random_range(500..=10_000)).into());
        self.maybe(4, of("single-active"), |_| true.into());
        if self.one_in(6) {
            self.maybe(1, of("max-length"), |rng| rng.random_range(5..=500i64).into());
            self.maybe(2, of("overflow"), |_| "reject-publish".into());
        }
        if others && self.one_in(4) {
            self.maybe(1, of("priorities"), |_| 5.into());
            required.retain(|invariant| !matches!(invariant, Invariant::RequeueOrder | Invariant::PublisherOrder));
            publishers().for_each(|at| {
                self.maybe(2, ("publishers", at, "priority"), |rng| rng.random_range(1..=5i64).into());
            });
        }
        let of_policies = ["ttl", "max-length", "delivery-limit", "dead-letters"];
        if self
            .clients
            .keys
            .iter()
            .any(|(table, at, key, _)| (*table, *at) == ("queues", queue) && of_policies.contains(key))
        {
            self.maybe(3, of("by-policy"), |_| true.into());
        }
        self.clients.required = Some(required);
    }

    /// An exchange that looks at more than names of queues, or keeps messages for a while; and messages that expire.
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
        self.require_no_more(scenario);
        for (index, group) in scenario.publishers.iter().enumerate().filter(|(_, group)| free.contains(&group.queue)) {
            // Messages with properties have headers of their own making.
            if !self.one_in(2) || by_headers && group.properties {
                continue;
            }
            let (of, name) = (|key| ("publishers", index, key), scenario.queues[group.queue].name.as_str());
            self.maybe(1, of("exchange"), |_| EXCHANGE.into());
            match by_headers {
                true => {
                    self.clients.keys.retain(|(table, at, key, _)| (*table, *at, *key) != of("properties"));
                    let headers = [("to", name)].map(|(key, to)| (key, Value::from(to)));
                    self.maybe(1, of("headers"), |_| Value::from_iter(headers));
                }
                false => self.maybe(1, of("key"), |_| format!("{name}.new").into()),
            }
            if delayed {
                self.maybe(2, of("delay"), |rng| format!("{}ms", rng.random_range(10..=5_000)).into());
            }
        }
        // Only an exchange that clients publish to may be bound again.
        if !delayed && self.one_in(3) && !self.has_bindings_to_renew(scenario) {
            self.front();
        }
        if self.clients.keys.iter().any(|(table, _, key, _)| (*table, *key) == ("publishers", "delay")) {
            // What is delayed has no order, and there may be nothing else.
            self.clients.required.iter_mut().for_each(|required| _ = required.remove(&Invariant::PublisherOrder));
        }
    }

    /// A queue's bindings go with it. So whoever declares one anew binds it to the drawn exchange, or all that is
    /// published there afterwards would come back.
    fn bind_again(&mut self, scenario: &Scenario, free: &[usize]) {
        if !self.clients.tables.iter().any(|(kind, _)| *kind == "exchanges") {
            return;
        }
        let own = scenario.admins.iter().enumerate();
        let own = own.filter(|(_, group)| free.contains(&group.queue) && renews_queues(group));
        self.clients.binding = own.map(|(index, _)| index).collect();
        for (_, drawn) in self.clients.tables.iter_mut().filter(|(kind, _)| *kind == "admins") {
            bind_too(drawn);
        }
    }

    fn has_bindings_to_renew(&self, scenario: &Scenario) -> bool {
        scenario.admins.iter().any(renews_queues) || self.clients.tables.iter().any(|(kind, _)| *kind == "admins")
    }

    /// Some publishers use an exchange that sends messages on to the drawn one, or leaves to it what nothing else
    /// takes.
    fn front(&mut self) {
        let Self { rng, clients } = self;
        for (table, _, key, value) in &mut clients.keys {
            if (*table, *key, value.as_str()) == ("publishers", "exchange", Some(EXCHANGE))
                && rng.random_range(0..2) == 0
            {
                *value = FRONT.into();
            }
        }
        let mut keys: InlineTable = [("name", Value::from(FRONT))].into_iter().collect();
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

    /// What is deleted or unbound is made again by the next request.
    /// A queue that `stays` is only emptied.
    fn admins(&mut self, queue: &str, exchange: bool, stays: bool) {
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
        if stays {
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

fn renews_queues(admins: &Admins) -> bool {
    admins.exchange.is_none() && admins.requests.contains(&Request::Declare)
}

/// Has admins that declare a queue anew bind it as well.
fn bind_too(admins: &mut dyn TableLike) {
    let requests = admins.get_mut("requests").and_then(Item::as_array_mut);
    let declares = |requests: &&mut Array| requests.iter().any(|request| request.as_str() == Some("declare"));
    if let Some(requests) = requests.filter(declares) {
        requests.push("bind");
        admins.insert("exchange", toml_edit::value(EXCHANGE));
    }
}

/// The table at `index` of a list of the file, which has been parsed.
fn table_at<'f>(file: &'f mut DocumentMut, list: &str, index: usize) -> Option<&'f mut dyn TableLike> {
    match file.get_mut(list)? {
        Item::ArrayOfTables(tables) => tables.get_mut(index).map(|table| table as &mut dyn TableLike),
        list => list.as_array_mut()?.get_mut(index)?.as_inline_table_mut().map(|table| table as &mut dyn TableLike),
    }
}

impl Clients {
    /// Whole tables beside those of the file. What they bring is judged, but need not come about.
    pub(super) fn adding(scenario: &Scenario, tables: Vec<(&'static str, InlineTable)>) -> Self {
        let required = scenario.expect.invariants.iter().copied().filter(|invariant| !may_be_idle(*invariant));
        Self { tables, required: Some(required.collect()), ..Self::default() }
    }

    pub(super) fn write(self, file: &mut DocumentMut) {
        for (list, index, key, value) in self.keys {
            let table = table_at(file, list, index).expect("the scenario has such clients");
            table.entry(key).or_insert(Item::Value(value));
        }
        for index in self.binding {
            bind_too(table_at(file, "admins", index).expect("the scenario has such admins"));
        }
        if let Some(required) = self.required {
            let names = required.iter().map(|invariant| invariant.name());
            file.entry("expect").or_insert_with(|| Item::Table(Table::new()))["invariants"] =
                Value::from_iter(names).into();
        }
        for (name, keys) in self.tables {
            match file.entry(name).or_insert_with(|| Item::ArrayOfTables(ArrayOfTables::new())) {
                Item::ArrayOfTables(tables) => tables.push(keys.into_table()),
                Item::Value(Value::Array(tables)) => Array::push(tables, keys),
                _ => unreachable!("it has been parsed"),
            }
        }
    }
}
