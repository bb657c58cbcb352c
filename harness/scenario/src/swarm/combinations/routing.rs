//! Generates workloads that use exchanges: fanout, topic, headers, exchange-to-exchange and delayed routing.

use rand::RngExt;
use rand_pcg::Pcg64;
use toml_edit::{Array, InlineTable, Value};

use super::workloads::{Queue, Workloads};
use crate::swarm::{draw::table, sampling::Sampling};

/// The words for routing keys and header values. There are few, so that other queues' bindings sometimes match too.
const WORDS: [&str; 2] = ["eu", "new"];
const HEADERS: [&str; 2] = ["level", "region"];

impl Workloads<'_> {
    pub(super) fn fanout(&mut self) {
        let queues: Vec<Queue> = (0..self.rng.pick([2, 2, 3])).map(|_| self.queue(false)).collect();
        let exchange = self.fanout_to(&queues);
        let [named, changed] = [(); 2].map(|()| &queues[self.rng.random_range(0..queues.len())]);
        self.publishers(named, &table([("exchange", exchange.as_str().into())]));
        queues.iter().for_each(|queue| self.receivers(queue));
        if self.rng.coin() {
            self.admins(changed, Some(&exchange));
        }
    }

    pub(super) fn fanout_to(&mut self, queues: &[Queue]) -> String {
        let bound = queues.iter().map(|queue| queue.name.as_str()).collect();
        self.exchange("fanout", table([("queues", bound)]))
    }

    fn exchange(&mut self, kind: &str, more: InlineTable) -> String {
        let name = self.exchange_name();
        let mut keys = table([("name", name.as_str().into()), ("type", kind.into())]);
        keys.extend(more);
        self.add("exchanges", keys);
        name
    }

    /// Adds a topic or headers workload with two queues. Messages always match the first queue's binding and may match
    /// the second.
    pub(super) fn routed(&mut self) {
        let first = self.queue(false);
        let second = self.plain_queue();
        let kind = self.rng.pick(["topic", "headers"]);
        let (mut route, bindings) = if kind == "topic" { by_key(&mut self.rng) } else { by_headers(&mut self.rng) };
        let of_queue = |(mut binding, queue): (InlineTable, &Queue)| {
            binding.insert("queue", queue.name.as_str().into());
            binding
        };
        let bindings: Array = bindings.into_iter().zip([&first, &second]).map(of_queue).collect();
        let mut keys = table([("bindings", bindings.into())]);
        let delayed = self.maybe_set(3, &mut keys, "delayed", |_| true);
        let mut exchange = self.exchange(kind, keys);
        if delayed {
            route.insert("delay", format!("{}ms", self.rng.log_uniform(100, 4_000)).into());
        } else if self.rng.coin() {
            exchange = self.front_exchange(&exchange, &second);
        } else if self.rng.coin() {
            self.admins(&first, Some(&exchange));
        }
        route.insert("exchange", exchange.into());
        self.publishers(&first, &route);
        self.receivers(&first);
        self.steady_consumers(&second);
    }

    /// Adds an exchange that forwards all messages to `downstream`, and returns its name. It also has a route to
    /// `decoy` that no message should follow.
    fn front_exchange(&mut self, downstream: &str, decoy: &Queue) -> String {
        let decoy = self.fanout_to(std::slice::from_ref(decoy));
        let (key, bound, alternate) = self.rng.pick([("#", downstream, &*decoy), ("nowhere", &*decoy, downstream)]);
        let binding = table([("exchange", bound.into()), ("key", key.into())]);
        self.exchange("topic", table([("bindings", Value::from_iter([binding])), ("alternate", alternate.into())]))
    }
}

/// The publishers' routing key or headers, and two bindings: one that matches and one that is random.
pub(in crate::swarm) type Route = (InlineTable, [InlineTable; 2]);

pub(in crate::swarm) fn by_key(rng: &mut Pcg64) -> Route {
    let words = |rng: &mut Pcg64| (0..rng.random_range(1..=3)).map(|_| rng.pick(WORDS)).collect::<Vec<_>>();
    let key = words(rng);
    let other = words(rng);
    let bindings = [&key, &other].map(|key| {
        let mut pattern: Vec<&str> = key.iter().map(|word| rng.pick([*word, *word, "*", "#"])).collect();
        if rng.coin() {
            pattern.insert(rng.random_range(0..=pattern.len()), "#");
        }
        table([("key", pattern.join(".").into())])
    });
    (table([("key", key.join(".").into())]), bindings)
}

pub(in crate::swarm) fn by_headers(rng: &mut Pcg64) -> Route {
    let headers = |words: [&str; 2]| Value::from(table(HEADERS.into_iter().zip(words.map(Value::from))));
    let [sent, other] = [(); 2].map(|()| [rng.pick(WORDS), rng.pick(WORDS)]);
    let matching = match rng.coin() {
        true => table([("headers", headers(sent))]),
        false => table([("headers", headers([sent[0], "nowhere"])), ("match", "any".into())]),
    };
    let any = table([("headers", headers(other)), ("match", rng.pick(["all", "all", "any"]).into())]);
    (table([("headers", headers(sent))]), [matching, any])
}
