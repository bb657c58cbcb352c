//! Finds the publish routes and the dead-letter routes of the queues in a definitions file.

use std::collections::{BTreeMap, BTreeSet};

use super::{broker::VhostDefinitions, convert::text};
use crate::topology::builtin_exchange_kind;

/// The exchange, routing key and headers with which a message reaches a queue.
pub(super) struct PublishRoute<'a> {
    pub(super) exchange: &'a str,
    pub(super) key: Option<String>,
    pub(super) headers: BTreeMap<String, String>,
}

/// The bindings and the dead-letter settings, for the questions that are asked about every queue.
#[derive(Default)]
pub(super) struct RouteIndex {
    /// The source and the key of each binding, by its destination.
    inbound: BTreeMap<String, Vec<(String, Option<String>)>>,
    /// The keys of each exchange's bindings.
    binding_keys: BTreeMap<String, BTreeSet<String>>,
    /// The `x-dead-letter-routing-key` of the queues that use each dead-letter exchange.
    letter_keys: BTreeMap<String, BTreeSet<Option<String>>>,
}

impl RouteIndex {
    fn new(definitions: &VhostDefinitions) -> Self {
        let mut index = Self::default();
        for (source, bindings) in &definitions.bindings {
            for binding in bindings {
                let destination = binding["destination"].as_str().unwrap_or_default().to_owned();
                let key = binding["routing_key"].as_str().map(str::to_owned);
                index.binding_keys.entry(source.clone()).or_default().extend(key.clone());
                index.inbound.entry(destination).or_default().push((source.clone(), key));
            }
        }

        for item in definitions.queues.values() {
            let (arguments, _) = definitions.queue_arguments(item);
            let Some(exchange) = text(&arguments, "x-dead-letter-exchange") else { continue };
            let key = text(&arguments, "x-dead-letter-routing-key").map(str::to_owned);
            index.letter_keys.entry(exchange.to_owned()).or_default().insert(key);
        }
        index
    }
}

impl VhostDefinitions {
    fn index(&self) -> &RouteIndex {
        self.route_index.get_or_init(|| RouteIndex::new(self))
    }

    /// Returns a route to `queue` through an exchange that clients can publish to.
    pub(super) fn route_to(&self, queue: &str) -> Option<PublishRoute<'_>> {
        let is_open = |exchange: &str| self.exchanges.get(exchange).is_some_and(|it| it["internal"] != true);
        let all = self.bindings.iter().filter(|(exchange, _)| is_open(exchange));
        let mut all = all.flat_map(|(exchange, bindings)| bindings.iter().map(move |binding| (exchange, binding)));
        let (exchange, binding) =
            all.find(|(_, binding)| binding["destination_type"] != "exchange" && binding["destination"] == queue)?;
        let key = binding["routing_key"].as_str().unwrap_or_default();
        let item = &self.exchanges[exchange];
        let is_delayed = item["type"] == "x-delayed-message";
        let kind = if is_delayed { &item["arguments"]["x-delayed-type"] } else { &item["type"] };
        let route = |key, headers| Some(PublishRoute { exchange, key, headers });
        match kind.as_str() {
            // Replace each wildcard with an arbitrary word.
            Some("topic") => {
                let words = key.split('.').map(|word| if matches!(word, "*" | "#") { "any" } else { word });
                route(Some(words.collect::<Vec<_>>().join(".")), BTreeMap::new())
            }
            Some("headers") => {
                let wanted = binding["arguments"].as_object().into_iter().flatten();
                let wanted = wanted.filter(|(name, _)| *name != "x-match");
                route(
                    None,
                    wanted
                        .filter_map(|(name, value)| Some((name.clone(), value.as_str()?.to_owned())))
                        .collect::<BTreeMap<_, _>>(),
                )
            }
            Some("fanout") => route(None, BTreeMap::new()),
            _ => route(Some(key.to_owned()), BTreeMap::new()),
        }
    }

    /// Returns why the queue's dead letters are unroutable. Returns `None` if they may be routable, or if the queue has
    /// no dead-letter exchange.
    pub(super) fn dead_letter_loss_reason(&self, queue: &str) -> Option<String> {
        let (arguments, _) = self.queue_arguments(self.queues.get(queue)?);
        let exchange = text(&arguments, "x-dead-letter-exchange")?;
        let key = text(&arguments, "x-dead-letter-routing-key");
        if exchange.is_empty() {
            let to = key.filter(|to| !self.queues.contains_key(*to))?;
            return Some(format!("there is no queue `{to}`"));
        }
        let bindings = self.bindings.get(exchange).map(Vec::as_slice).unwrap_or_default();
        let Some(item) = self.exchanges.get(exchange) else {
            let is_builtin = builtin_exchange_kind(exchange).is_some();
            return (!is_builtin || bindings.is_empty())
                .then(|| format!("there is no exchange `{exchange}` with a queue"));
        };
        if self.exchange_arguments(item).contains_key("alternate-exchange") {
            return None;
        }
        if bindings.is_empty() {
            return Some(format!("nothing is bound to the exchange `{exchange}`"));
        }
        if item["type"] != "direct" {
            return None;
        }
        // Without a dead-letter routing key, messages keep their original key. That key is known only for direct
        // exchanges.
        let incoming = self.index().inbound.get(queue).into_iter().flatten();
        let keys: Option<Vec<&str>> = match key {
            Some(key) => Some(vec![key]),
            None => incoming
                .map(|(from, key)| {
                    let is_direct = self.exchanges.get(from).is_some_and(|from| from["type"] == "direct");
                    if is_direct { key.as_deref() } else { None }
                })
                .chain([Some(queue)])
                .collect(),
        };
        let keys = keys?;
        let fits = keys.iter().any(|key| self.index().binding_keys[exchange].contains(*key));
        (!fits).then(|| format!("nothing is bound to the exchange `{exchange}` with the key {}", keys.join(" or ")))
    }

    /// Returns the dead-letter targets that are either delay queues or final destinations.
    pub(super) fn dead_letter_queues(&self) -> BTreeSet<&str> {
        let mut found = BTreeSet::new();
        for (exchange, keys) in &self.index().letter_keys {
            if exchange.is_empty() {
                let named = keys.iter().flatten().filter_map(|key| self.queues.get_key_value(key));
                found.extend(named.map(|(name, _)| name.as_str()));
            } else {
                let bindings = self.bindings.get(exchange).into_iter().flatten();
                found.extend(bindings.filter_map(|binding| binding["destination"].as_str()));
            }
        }
        found.retain(|queue| self.is_delay_queue(queue) || !self.has_argument(queue, "x-dead-letter-exchange"));
        found
    }

    /// Returns the routing key of all messages in `queue`, if it gets only dead letters, and those have one fixed key.
    pub(super) fn dead_letter_key_into(&self, queue: &str) -> Option<String> {
        let RouteIndex { inbound, letter_keys, .. } = self.index();
        let mut keys = inbound.get(queue)?.iter().filter_map(|(source, _)| letter_keys.get(source)).flatten();
        let first = keys.next()?;
        if keys.all(|key| key == first) { first.clone() } else { None }
    }

    /// Returns whether the queue has a TTL and a dead-letter exchange, so that it forwards messages after a delay.
    pub(super) fn is_delay_queue(&self, queue: &str) -> bool {
        self.has_argument(queue, "x-message-ttl") && self.has_argument(queue, "x-dead-letter-exchange")
    }

    pub(super) fn has_argument(&self, queue: &str, argument: &str) -> bool {
        let item = self.queues.get(queue);
        item.is_some_and(|item| self.queue_arguments(item).0.contains_key(argument))
    }
}
