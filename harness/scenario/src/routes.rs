//! A minimal reference implementation of AMQP routing for a scenario's exchanges.
//!
//! The checkers compare the broker with this router. It is therefore written independently, from the AMQP
//! specification, and tests every binding in turn.

use std::collections::{BTreeMap, BTreeSet};

use amq_protocol::types::{AMQPValue, FieldTable};
use ferret_events::QueueId;
pub use warren_protocol::ExchangeKind;

use super::{Queue, Scenario};

/// An exchange that exists from the start, as do its bindings.
#[derive(Clone, Debug, PartialEq)]
pub struct Exchange {
    pub name: String,
    pub kind: ExchangeKind,
    /// Whether the exchange holds each message for its `x-delay` before routing it.
    pub delayed: bool,
    /// Whether clients are forbidden to publish to this exchange.
    pub internal: bool,
    /// The exchange that receives messages that match no binding, as the index of an earlier entry of
    /// [`Scenario::exchanges`].
    pub alternate: Option<usize>,
    pub bindings: Vec<Binding>,
}

/// A route from an exchange to a queue. An exchange-to-exchange binding is expanded to one route per reachable queue.
#[derive(Clone, Debug, PartialEq)]
pub struct Binding {
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    pub wanted: Routing,
    /// Whether one matching header is enough (`x-match = any`).
    pub any: bool,
    pub way: BindingPath,
}

/// How a binding reaches its queue: directly or through another exchange.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindingPath {
    Straight,
    /// Through a bound exchange, given as the index of an earlier entry of [`Scenario::exchanges`].
    Exchange(usize),
    /// Through the alternate exchange.
    Alternate,
}

/// The routing key and headers of a message or a binding.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routing {
    /// The routing key. `None` means the queue's name.
    pub key: Option<String>,
    pub headers: BTreeMap<String, String>,
}

impl Routing {
    /// Returns the headers as an AMQP field table.
    pub fn table(&self) -> FieldTable {
        let mut table = FieldTable::default();
        for (name, value) in &self.headers {
            table.insert(name.as_str().into(), AMQPValue::LongString(value.as_str().into()));
        }
        table
    }
}

impl Binding {
    /// Creates a binding to `queue` whose key is the queue's name.
    pub(crate) fn of(queue: usize) -> Self {
        Self { queue, wanted: Routing::default(), any: false, way: BindingPath::Straight }
    }

    /// Returns the binding key. It is empty for a fanout exchange, as in most applications.
    pub fn key(&self, kind: ExchangeKind, queues: &[Queue]) -> String {
        match kind {
            ExchangeKind::Fanout => String::new(),
            _ => self.wanted.key.clone().unwrap_or_else(|| queues[self.queue].name.clone()),
        }
    }

    /// Returns the AMQP arguments of the binding: its headers and `x-match`.
    pub fn arguments(&self) -> FieldTable {
        let mut table = self.wanted.table();
        if self.any {
            table.insert("x-match".into(), AMQPValue::LongString("any".into()));
        }
        table
    }

    fn matches_message(
        &self,
        kind: ExchangeKind,
        queues: &[Queue],
        key: &str,
        headers: &BTreeMap<String, String>,
    ) -> bool {
        let hits = self.wanted.headers.iter().map(|(name, value)| headers.get(name) == Some(value));
        let pattern = if kind == ExchangeKind::Headers { String::new() } else { self.key(kind, queues) };
        binding_matches(kind, &pattern, key, self.any, hits)
    }
}

/// Returns whether a binding with the key `pattern` matches a message. `hits` yields, for each header of the binding,
/// whether the message has it. With `any`, one hit is enough.
pub fn binding_matches(
    kind: ExchangeKind,
    pattern: &str,
    key: &str,
    any: bool,
    mut hits: impl Iterator<Item = bool>,
) -> bool {
    match kind {
        ExchangeKind::Fanout => true,
        ExchangeKind::Direct => pattern == key,
        ExchangeKind::Topic => matches(pattern, key),
        ExchangeKind::Headers if any => hits.any(|hit| hit),
        ExchangeKind::Headers => hits.all(|hit| hit),
    }
}

/// Returns whether a topic pattern matches `key`. `*` matches one word and `#` any number of words.
fn matches(pattern: &str, key: &str) -> bool {
    let words: Vec<&str> = if key.is_empty() { Vec::new() } else { key.split('.').collect() };
    // `after[n]` is true if the pattern so far matches the first `n` words of the key.
    let mut after = vec![false; words.len() + 1];
    after[0] = true;
    for part in pattern.split('.').filter(|_| !pattern.is_empty()) {
        let mut next = vec![false; words.len() + 1];
        for (at, _) in after.iter().enumerate().filter(|(_, reached)| **reached) {
            match part {
                "#" => next[at..].fill(true),
                _ if words.get(at).is_some_and(|word| part == "*" || part == *word) => next[at + 1] = true,
                _ => {}
            }
        }
        after = next;
    }
    after[words.len()]
}

impl Exchange {
    /// Returns each binding with its index among the bindings to the same queue.
    pub fn numbered(&self) -> impl Iterator<Item = (&Binding, u16)> {
        let mut next: BTreeMap<usize, u16> = BTreeMap::new();
        self.bindings.iter().map(move |binding| {
            let next = next.entry(binding.queue).or_default();
            *next += 1;
            (binding, *next - 1)
        })
    }

    /// Returns whether routing involves patterns, headers, custom keys or other exchanges, rather than only queue
    /// names.
    pub fn has_custom_routing(&self) -> bool {
        matches!(self.kind, ExchangeKind::Topic | ExchangeKind::Headers)
            || self.bindings.iter().any(|binding| *binding != Binding::of(binding.queue))
    }
}

impl Scenario {
    /// Returns the bindings of `exchange` that match a message. Each is identified by its queue and its index among
    /// that queue's bindings.
    pub fn matching_bindings(
        &self,
        exchange: usize,
        key: &str,
        headers: &BTreeMap<String, String>,
    ) -> Vec<(QueueId, u16)> {
        let exchange = &self.exchanges[exchange];
        // Caches the queues that the message reaches through each downstream exchange.
        let mut downstream: BTreeMap<usize, BTreeSet<QueueId>> = BTreeMap::new();
        let mut reaches = |next: usize, queue: QueueId| {
            let matched =
                || self.matching_bindings(next, key, headers).into_iter().map(|(to, _)| to).collect::<BTreeSet<_>>();
            downstream.entry(next).or_insert_with(matched).contains(&queue)
        };
        let mut is_matched = false;
        let mut matched = Vec::new();
        let mut alternates = Vec::new();
        for (binding, number) in exchange.numbered() {
            let here = (QueueId(binding.queue as u32), number);
            if binding.way == BindingPath::Alternate {
                alternates.push(here);
            } else if binding.matches_message(exchange.kind, &self.queues, key, headers) {
                is_matched = true;
                let arrives = match binding.way {
                    BindingPath::Exchange(next) => reaches(next, here.0),
                    _ => true,
                };
                matched.extend(arrives.then_some(here));
            }
        }
        match exchange.alternate {
            Some(next) if !is_matched => {
                alternates.retain(|(queue, _)| reaches(next, *queue));
                alternates
            }
            _ => matched,
        }
    }

    /// Returns an exchange that would divert the messages for `queue` to its alternate exchange if the queue were
    /// deleted.
    pub(crate) fn exchange_with_alternate_for(&self, queue: usize) -> Option<&Exchange> {
        let reaches = |binding: &Binding| binding.queue == queue && binding.way != BindingPath::Alternate;
        self.exchanges.iter().find(|exchange| exchange.alternate.is_some() && exchange.bindings.iter().any(reaches))
    }

    /// Returns whether the exchange receives messages from another exchange, or dead letters from a queue.
    pub fn is_sent_to(&self, exchange: usize) -> bool {
        let name = &self.exchanges[exchange].name;
        let from = |other: &Exchange| {
            let bound = other.bindings.iter().any(|binding| binding.way == BindingPath::Exchange(exchange));
            bound || other.alternate == Some(exchange)
        };
        self.exchanges.iter().any(from)
            || self.queues.iter().any(|queue| queue.rules.letter_exchange.as_ref() == Some(name))
    }

    /// The key with which a group of publishers publishes to `queue`.
    pub fn routing_key(&self, routing: &Routing, queue: usize) -> String {
        routing.key.clone().unwrap_or_else(|| self.queues[queue].name.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topic_wildcards_match_one_word_or_any_number() {
        for (pattern, key, matched) in [
            ("orders.*.new", "orders.eu.new", true),
            ("orders.*.new", "orders.new", false),
            ("orders.#", "orders", true),
            ("orders.#", "orders.eu.new", true),
            ("#.new", "orders.eu.new", true),
            ("#.eu.#", "orders.eu.new", true),
            ("#.us.#", "orders.eu.new", false),
            ("*", "", false),
            ("#", "", true),
            ("", "", true),
            ("", "orders", false),
            ("orders", "orders.eu", false),
            ("*.*", "orders.", true),
        ] {
            assert_eq!(matches(pattern, key), matched, "{pattern} and {key}");
        }
    }

    #[test]
    fn messages_follow_exchange_bindings_and_fall_back_to_the_alternate() {
        let text = r##"
            version = 1
            name = "ways"
            run = { duration = "1s" }
            cluster = { nodes = 1 }
            queues = [{ name = "all" }, { name = "eu" }, { name = "rest" }]
            publishers = [{ name = "shop", queue = "eu", exchange = "front", key = "order.eu", rate = 1 }]
            exchanges = [
                { name = "archive", type = "fanout", queues = ["all", "rest"] },
                { name = "regions", type = "topic", bindings = [{ queue = "eu", key = "#.eu" }] },
                { name = "lost", type = "fanout", queues = ["rest"] },
                { name = "front", type = "topic", alternate = "lost", bindings = [
                    { exchange = "regions", key = "order.*" }, { exchange = "archive", key = "#.all" },
                ] },
            ]
        "##;
        let scenario = Scenario::parse("ways.toml", text).expect("the scenario is valid");
        let to = |key: &str| {
            let matched = scenario.matching_bindings(3, key, &BTreeMap::new());
            matched.iter().map(|(queue, _)| scenario.queues[queue.0 as usize].name.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(to("order.eu"), ["eu"]);
        assert_eq!(to("order.all"), ["all", "rest"]);
        // A binding matches, so the alternate exchange is not used. The downstream exchange has no matching binding.
        assert!(to("order.us").is_empty());
        assert_eq!(to("refund.us"), ["rest"]);
    }

    #[test]
    fn header_bindings_match_all_or_any() {
        let headers = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let wanted = Routing { key: None, headers: headers(&[("region", "eu"), ("kind", "new")]) };
        let of = |any, sent: &[(&str, &str)]| {
            let binding = Binding { queue: 0, wanted: wanted.clone(), any, way: BindingPath::Straight };
            binding.matches_message(ExchangeKind::Headers, &[], "", &headers(sent))
        };
        assert!(of(true, &[("region", "eu")]) && !of(false, &[("region", "eu")]));
        assert!(of(false, &[("region", "eu"), ("kind", "new"), ("more", "1")]));
        assert!(!of(true, &[("region", "us")]) && !of(true, &[]));
    }
}
