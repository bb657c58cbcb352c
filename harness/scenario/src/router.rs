//! Routes a message through a scenario's exchanges. The cost follows the matching bindings, and not all of them.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use ferret_events::QueueId;

use crate::{
    BindingPath, Exchange, ExchangeKind, Publishers, Scenario,
    dead_letters::Arriving,
    key_index::{KeyIndex, Word, key_words, pattern_words},
};

type Headers = BTreeMap<String, String>;

/// The routes of a scenario. It keeps what it has worked out, so one router should answer many questions.
pub struct Router<'a> {
    pub(crate) scenario: &'a Scenario,
    indexes: Vec<OnceCell<BindingIndex>>,
    /// The index of each queue's dead-letter exchange.
    pub(crate) letter_exchanges: Vec<Option<usize>>,
    /// The keys of all messages that reach each queue, also as dead letters.
    pub(crate) incoming: OnceCell<Arriving>,
}

/// The bindings of one exchange, each by its position there.
#[derive(Default)]
struct BindingIndex {
    by_key: KeyIndex<usize>,
    of_alternate: Vec<usize>,
    /// See [`Exchange::numbered`].
    numbers: Vec<u16>,
}

/// One message on its way.
struct Message<'a> {
    key: &'a str,
    headers: &'a Headers,
    /// The queues that it reaches through each exchange. Many paths can lead to one exchange.
    reached: BTreeMap<usize, BTreeSet<QueueId>>,
}

impl Scenario {
    pub fn router(&self) -> Router<'_> {
        let by_name: BTreeMap<&String, usize> = self.exchanges.iter().map(|it| &it.name).zip(0..).collect();
        let letter_exchanges = self.queues.iter().map(|it| by_name.get(it.rules.letter_exchange.as_ref()?).copied());
        Router {
            scenario: self,
            indexes: self.exchanges.iter().map(|_| OnceCell::new()).collect(),
            letter_exchanges: letter_exchanges.collect(),
            incoming: OnceCell::new(),
        }
    }
}

impl Router<'_> {
    /// Returns the bindings of the group's exchange that match its messages, or `None` for the default exchange.
    pub fn bindings_of(&self, group: &Publishers) -> Option<Vec<(QueueId, u16)>> {
        let key = self.scenario.routing_key(&group.routing, group.queue);
        Some(self.matching_bindings(group.exchange?, &key, &group.routing.headers))
    }

    /// Returns the bindings of `exchange` that match a message. Each is identified by its queue and its index among
    /// that queue's bindings.
    pub(crate) fn matching_bindings(&self, exchange: usize, key: &str, headers: &Headers) -> Vec<(QueueId, u16)> {
        self.route(exchange, &mut Message { key, headers, reached: BTreeMap::new() })
    }

    fn route(&self, position: usize, message: &mut Message<'_>) -> Vec<(QueueId, u16)> {
        let Scenario { exchanges, queues, .. } = self.scenario;
        let exchange = &exchanges[position];
        let index = self.indexes[position].get_or_init(|| BindingIndex::new(exchange, self.scenario));

        let mut matching = Vec::from_iter(index.by_key.overlapping(&key_words(message.key)).into_iter().copied());
        matching
            .retain(|at| exchange.bindings[*at].matches_message(exchange.kind, queues, message.key, message.headers));
        matching.sort_unstable();

        let mut arriving = Vec::new();
        for &at in if matching.is_empty() { &index.of_alternate } else { &matching } {
            let binding = &exchange.bindings[at];
            let queue = QueueId(binding.queue as u32);
            let next = match binding.way {
                BindingPath::Straight => None,
                BindingPath::Exchange(next) => Some(next),
                BindingPath::Alternate => exchange.alternate,
            };
            if next.is_none_or(|next| self.reaches(next, queue, message)) {
                arriving.push((queue, index.numbers[at]));
            }
        }
        arriving
    }

    fn reaches(&self, exchange: usize, queue: QueueId, message: &mut Message<'_>) -> bool {
        if !message.reached.contains_key(&exchange) {
            let queues = self.route(exchange, message).into_iter().map(|(queue, _)| queue).collect::<BTreeSet<_>>();
            message.reached.insert(exchange, queues);
        }
        message.reached[&exchange].contains(&queue)
    }
}

impl BindingIndex {
    fn new(exchange: &Exchange, scenario: &Scenario) -> Self {
        let mut index = Self::default();
        for (at, (binding, number)) in exchange.numbered().enumerate() {
            index.numbers.push(number);
            if binding.way == BindingPath::Alternate {
                index.of_alternate.push(at);
                continue;
            }

            let key = binding.key(exchange.kind, &scenario.queues);
            index.by_key.insert(&binding_words(exchange.kind, &key), at);
        }
        index
    }
}

/// Returns the pattern of the routing keys that a binding can match.
pub(crate) fn binding_words(kind: ExchangeKind, binding_key: &str) -> Vec<Word<'_>> {
    match kind {
        ExchangeKind::Direct => key_words(binding_key),
        ExchangeKind::Topic => pattern_words(binding_key),
        ExchangeKind::Fanout | ExchangeKind::Headers => vec![Word::Any],
    }
}

#[cfg(test)]
mod tests {
    use std::fmt::Write;

    use super::*;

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
            let matched = scenario.router().matching_bindings(3, key, &BTreeMap::new());
            matched.iter().map(|(queue, _)| scenario.queues[queue.0 as usize].name.as_str()).collect::<Vec<_>>()
        };
        assert_eq!(to("order.eu"), ["eu"]);
        assert_eq!(to("order.all"), ["all", "rest"]);
        // A binding matches, so the alternate exchange is not used. The downstream exchange has no matching binding.
        assert!(to("order.us").is_empty());
        assert_eq!(to("refund.us"), ["rest"]);
    }

    /// The message has 2 to the power of 40 paths.
    #[test]
    fn an_exchange_on_many_paths_is_followed_once() {
        let mut text = r#"
            version = 1
            name = "layers"
            cluster.nodes = 1
            run.duration = "1s"
            queues = [{ name = "q" }]
            publishers = [{ name = "p", queue = "q", exchange = "x40", rate = 1 }]
            exchanges = [{ name = "x0", queues = ["q"] }, { name = "y0", queues = ["q"] },
        "#
        .to_owned();
        for (layer, name) in (1..=40).flat_map(|layer| [(layer, "x"), (layer, "y")]) {
            let bindings = format!(r#"[{{ exchange = "x{0}" }}, {{ exchange = "y{0}" }}]"#, layer - 1);
            writeln!(text, r#"{{ name = "{name}{layer}", type = "fanout", bindings = {bindings} }},"#).unwrap();
        }

        let scenario = Scenario::parse("layers.toml", &(text + "]")).unwrap();
        assert_eq!(scenario.router().bindings_of(&scenario.publishers[0]).unwrap(), [(QueueId(0), 0), (QueueId(0), 1)]);
    }
}
