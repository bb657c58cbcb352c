//! A scenario's exchanges, and which messages match a binding.
//!
//! The checkers compare the broker with these rules. They are therefore written independently of Warren, from the AMQP
//! specification.

use std::collections::BTreeMap;

use amq_protocol::types::{AMQPValue, FieldTable};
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

    pub(crate) fn matches_message(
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
