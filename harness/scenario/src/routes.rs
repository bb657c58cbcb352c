//! Where messages go through the exchanges of a scenario: a router of few words, beside the broker's own.
//!
//! Checkers hold the broker against it, so it is written from AMQP's description alone: it looks at every binding, one
//! by one.

use std::collections::{BTreeMap, BTreeSet};

use amq_protocol::types::{AMQPValue, FieldTable};
use ferret_history::QueueId;
pub use warren_types::ExchangeKind;

use super::{Queue, Scenario};

/// An exchange that exists from the start, as do its bindings.
#[derive(Clone, Debug, PartialEq)]
pub struct Exchange {
    pub name: String,
    pub kind: ExchangeKind,
    /// It keeps messages for as long as their publishers say.
    pub delayed: bool,
    /// No client can publish to it.
    pub internal: bool,
    /// Index into [`Scenario::exchanges`]: what gets the messages that no binding takes. It comes before this one.
    pub alternate: Option<usize>,
    pub bindings: Vec<Binding>,
}

/// A way from an exchange to a queue. A binding to another exchange is a way to each queue that gets messages there.
#[derive(Clone, Debug, PartialEq)]
pub struct Binding {
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    pub wanted: Routing,
    /// One of the headers is enough.
    pub any: bool,
    pub way: Way,
}

/// What is between an exchange and a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    Straight,
    /// Another exchange, which is bound to this one and comes before it: an index into [`Scenario::exchanges`].
    Exchange(usize),
    /// The alternate exchange.
    Alternate,
}

/// What a message is routed by, or what a binding wants of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Routing {
    /// `None`: the queue's name.
    pub key: Option<String>,
    pub headers: BTreeMap<String, String>,
}

impl Routing {
    /// The headers as AMQP has them.
    pub fn table(&self) -> FieldTable {
        let mut table = FieldTable::default();
        for (name, value) in &self.headers {
            table.insert(name.as_str().into(), AMQPValue::LongString(value.as_str().into()));
        }
        table
    }
}

impl Binding {
    /// To a queue by its name.
    pub fn of(queue: usize) -> Self {
        Self { queue, wanted: Routing::default(), any: false, way: Way::Straight }
    }

    /// The key that the binding is made with. As most programs do, a fanout exchange is given none.
    pub fn key(&self, kind: ExchangeKind, queues: &[Queue]) -> String {
        match kind {
            ExchangeKind::Fanout => String::new(),
            _ => self.wanted.key.clone().unwrap_or_else(|| queues[self.queue].name.clone()),
        }
    }

    /// The arguments that it is made with.
    pub fn arguments(&self) -> FieldTable {
        let mut table = self.wanted.table();
        if self.any {
            table.insert("x-match".into(), AMQPValue::LongString("any".into()));
        }
        table
    }

    fn takes(&self, kind: ExchangeKind, queues: &[Queue], key: &str, headers: &BTreeMap<String, String>) -> bool {
        let hits = self.wanted.headers.iter().map(|(name, value)| headers.get(name) == Some(value));
        let pattern = if kind == ExchangeKind::Headers { String::new() } else { self.key(kind, queues) };
        binding_matches(kind, &pattern, key, self.any, hits)
    }
}

/// Whether a binding with the key `pattern` takes a message. `hits` says for each header of the binding whether the
/// message has it. With `any`, one hit is enough.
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

/// Whether a topic's pattern takes the key: `*` stands for one word, `#` for any number of them.
fn matches(pattern: &str, key: &str) -> bool {
    let words: Vec<&str> = if key.is_empty() { Vec::new() } else { key.split('.').collect() };
    // After how many words of the key the pattern can stand so far.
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
    /// The bindings, each with its number among those of its queue.
    pub fn numbered(&self) -> impl Iterator<Item = (&Binding, u16)> {
        let mut next: BTreeMap<usize, u16> = BTreeMap::new();
        self.bindings.iter().map(move |binding| {
            let next = next.entry(binding.queue).or_default();
            *next += 1;
            (binding, *next - 1)
        })
    }

    /// Whether more than the names of queues decides where messages go.
    pub fn routes_by_more(&self) -> bool {
        matches!(self.kind, ExchangeKind::Topic | ExchangeKind::Headers)
            || self.bindings.iter().any(|binding| *binding != Binding::of(binding.queue))
    }
}

impl Scenario {
    /// The bindings of an exchange that take a message, by their queues and numbers among those of their queue.
    pub fn taken_by(&self, exchange: usize, key: &str, headers: &BTreeMap<String, String>) -> Vec<(QueueId, u16)> {
        let exchange = &self.exchanges[exchange];
        // What gets through each exchange behind this one.
        let mut behind: BTreeMap<usize, BTreeSet<QueueId>> = BTreeMap::new();
        let mut leads = |next: usize, queue: QueueId| {
            let taken = || self.taken_by(next, key, headers).into_iter().map(|(to, _)| to).collect();
            behind.entry(next).or_insert_with(taken).contains(&queue)
        };
        let (mut is_taken, mut taken, mut otherwise) = (false, Vec::new(), Vec::new());
        for (binding, number) in exchange.numbered() {
            let here = (QueueId(binding.queue as u32), number);
            if binding.way == Way::Alternate {
                otherwise.push(here);
            } else if binding.takes(exchange.kind, &self.queues, key, headers) {
                is_taken = true;
                let arrives = match binding.way {
                    Way::Exchange(next) => leads(next, here.0),
                    _ => true,
                };
                taken.extend(arrives.then_some(here));
            }
        }
        match exchange.alternate {
            Some(next) if !is_taken => {
                otherwise.retain(|(queue, _)| leads(next, *queue));
                otherwise
            }
            _ => taken,
        }
    }

    /// The exchange whose alternate one gets the messages of a queue that is deleted, if there is one.
    pub fn straying(&self, queue: usize) -> Option<&Exchange> {
        let leads = |binding: &Binding| binding.queue == queue && binding.way != Way::Alternate;
        self.exchanges.iter().find(|exchange| exchange.alternate.is_some() && exchange.bindings.iter().any(leads))
    }

    /// Whether other exchanges, or queues that give messages up, send to the exchange.
    pub fn is_sent_to(&self, exchange: usize) -> bool {
        let name = &self.exchanges[exchange].name;
        let from = |other: &Exchange| {
            let bound = other.bindings.iter().any(|binding| binding.way == Way::Exchange(exchange));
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
    fn a_pattern_takes_words_one_by_one_or_any_number_of_them() {
        for (pattern, key, taken) in [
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
            assert_eq!(matches(pattern, key), taken, "{pattern} and {key}");
        }
    }

    #[test]
    fn messages_go_on_through_exchanges_and_to_the_alternate_one_if_nothing_takes_them() {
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
        let scenario = Scenario::parse("ways.toml", text).expect("it is sound");
        let to = |key: &str| {
            let taken = scenario.taken_by(3, key, &BTreeMap::new());
            taken.iter().map(|(queue, _)| scenario.queues[queue.0 as usize].name.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(to("order.eu"), ["eu"]);
        assert_eq!(to("order.all"), ["all", "rest"]);
        // A binding takes it, and the exchange behind that has none for it.
        assert!(to("order.us").is_empty());
        assert_eq!(to("refund.us"), ["rest"]);
    }

    #[test]
    fn headers_are_wanted_all_or_any() {
        let headers = |pairs: &[(&str, &str)]| -> BTreeMap<String, String> {
            pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect()
        };
        let wanted = Routing { key: None, headers: headers(&[("region", "eu"), ("kind", "new")]) };
        let of = |any, sent: &[(&str, &str)]| {
            let binding = Binding { queue: 0, wanted: wanted.clone(), any, way: Way::Straight };
            binding.takes(ExchangeKind::Headers, &[], "", &headers(sent))
        };
        assert!(of(true, &[("region", "eu")]) && !of(false, &[("region", "eu")]));
        assert!(of(false, &[("region", "eu"), ("kind", "new"), ("more", "1")]));
        assert!(!of(true, &[("region", "us")]) && !of(true, &[]));
    }
}
