//! Follows a routing key through the exchanges of one virtual host.
//!
//! The keys that publishers use are not in the definitions. Behind a topic or fanout exchange, only a pattern of them
//! is known. A route then has every queue that some key of the pattern reaches.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::{Arc, Mutex, PoisonError},
};

use serde_json::Value as Json;

use super::{export::ExportedHost, survey::is_plugin_type};
use crate::{
    ExchangeKind,
    key_index::{KeyIndex, key_words, pattern_words},
    rabbitmq::Arguments,
    router::binding_words,
    topology::builtin_exchange_kind,
};

/// The known constraints on a message's routing key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Known(String),
    /// It matches this pattern of a topic exchange.
    Matching(String),
}

/// Where an exchange can send a message.
#[derive(Default)]
pub(super) struct Route {
    /// Indexes of queues.
    pub(super) queues: BTreeSet<usize>,
    /// Each part of the route that Ferret cannot follow, such as ``the exchange `later` (x-delayed-message)``.
    pub(super) unfollowed: BTreeSet<String>,
    /// Whether an exchange on the route drops some of the possible messages.
    pub(super) may_drop: bool,
    /// For a known key: whether a message gets to a queue or to an unfollowed part, whatever its headers are.
    pub(super) is_certain: bool,
}

/// A binding through which clients can publish to a queue.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Entrance {
    pub(super) exchange: String,
    pub(super) kind: ExchangeKind,
    pub(super) binding_key: String,
}

/// The bindings that lead to one queue.
#[derive(Default)]
pub(super) struct Inbound {
    pub(super) keys: BTreeSet<Key>,
    pub(super) entrance: Option<Entrance>,
    /// The exchanges of plugins that route to it, also through other exchanges.
    pub(super) plugin_exchanges: BTreeSet<String>,
}

pub(super) struct Router {
    exchanges: BTreeMap<String, Exchange>,
    queue_by_name: BTreeMap<String, usize>,
    /// By the index of the queue.
    pub(super) inbound: Vec<Inbound>,
    /// Thousands of queues can share one dead-letter exchange.
    known_routes: Mutex<BTreeMap<(String, Key), Arc<Route>>>,
}

struct Exchange {
    /// The error has the type of a plugin.
    kind: Result<ExchangeKind, String>,
    is_internal: bool,
    alternate: Option<String>,
    /// By the binding key.
    bindings: BTreeMap<String, Vec<Destination>>,
    binding_keys: KeyIndex<String>,
}

enum Destination {
    Queue(usize),
    /// A queue with the type of a plugin.
    ForeignQueue(String),
    Exchange(String),
}

impl Key {
    pub(super) fn any() -> Self {
        Self::Matching("#".to_owned())
    }

    fn of_binding(kind: Option<ExchangeKind>, binding_key: &str) -> Self {
        let has_wildcard = binding_key.split('.').any(|word| word == "*" || word == "#");
        match kind {
            Some(ExchangeKind::Topic) if has_wildcard => Self::Matching(binding_key.to_owned()),
            Some(ExchangeKind::Topic | ExchangeKind::Direct) => Self::Known(binding_key.to_owned()),
            Some(ExchangeKind::Fanout | ExchangeKind::Headers) | None => Self::any(),
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Known(key) => write!(f, "the key `{key}`"),
            Self::Matching(pattern) if pattern == "#" => f.write_str("any key"),
            Self::Matching(pattern) => write!(f, "a key like `{pattern}`"),
        }
    }
}

impl Router {
    /// `policies` has the effective policy of each exchange.
    pub(super) fn new(
        host: &ExportedHost,
        policies: &BTreeMap<String, Arguments>,
        queue_by_name: BTreeMap<String, usize>,
    ) -> Self {
        let mut router = Self {
            exchanges: BTreeMap::new(),
            inbound: queue_by_name.keys().map(|_| Inbound::default()).collect(),
            queue_by_name,
            known_routes: Mutex::default(),
        };

        for (name, entry) in &host.exchanges {
            let kind = entry["type"].as_str().unwrap_or("direct");
            let by_policy = policies.get(name).and_then(|policy| policy.get("alternate-exchange"));
            let alternate = entry["arguments"].get("alternate-exchange").or(by_policy).and_then(Json::as_str);
            let exchange = Exchange {
                kind: ExchangeKind::from_name(kind).ok().filter(|_| !is_plugin_type(kind)).ok_or(kind.to_owned()),
                is_internal: entry["internal"] == true,
                alternate: alternate.map(str::to_owned),
                bindings: BTreeMap::new(),
                binding_keys: KeyIndex::default(),
            };
            router.exchanges.insert(name.clone(), exchange);
        }
        for binding in &host.bindings {
            router.add_binding(host, binding);
        }
        router.mark_queues_behind_plugins();
        router
    }

    pub(super) fn has_exchange(&self, name: &str) -> bool {
        name.is_empty() || self.exchanges.contains_key(name) || builtin_exchange_kind(name).is_some()
    }

    pub(super) fn alternate(&self, exchange: &str) -> Option<&str> {
        self.exchanges.get(exchange)?.alternate.as_deref()
    }

    pub(super) fn route(&self, exchange: &str, key: &Key) -> Arc<Route> {
        let mut known = self.known_routes.lock().unwrap_or_else(PoisonError::into_inner);
        let route =
            known.entry((exchange.to_owned(), key.clone())).or_insert_with(|| self.follow(exchange, key).into());
        Arc::clone(route)
    }

    /// Like an import, this skips a binding whose source or destination does not exist.
    fn add_binding(&mut self, host: &ExportedHost, binding: &Json) {
        let text = |field: &str| binding[field].as_str().unwrap_or_default();
        let name = text("destination");
        let destination = if binding["destination_type"] == "exchange" {
            if !self.has_exchange(name) {
                return;
            }
            Destination::Exchange(name.to_owned())
        } else if let Some(queue) = self.queue_by_name.get(name) {
            Destination::Queue(*queue)
        } else if host.queues.contains_key(name) {
            Destination::ForeignQueue(name.to_owned())
        } else {
            return;
        };

        // An export omits the built-in exchanges.
        if let Some(kind) = builtin_exchange_kind(text("source")) {
            let builtin = Exchange {
                kind: Ok(kind),
                is_internal: false,
                alternate: None,
                bindings: BTreeMap::new(),
                binding_keys: KeyIndex::default(),
            };
            self.exchanges.entry(text("source").to_owned()).or_insert(builtin);
        }
        let Some(source) = self.exchanges.get_mut(text("source")) else { return };

        let binding_key = text("routing_key");
        if let Destination::Queue(queue) = destination {
            let kind = source.kind.as_ref().ok().copied();
            let inbound = &mut self.inbound[queue];
            inbound.keys.insert(Key::of_binding(kind, binding_key));

            if let Some(kind) = kind.filter(|kind| *kind != ExchangeKind::Headers && !source.is_internal) {
                let exchange = text("source").to_owned();
                inbound.entrance.get_or_insert(Entrance { exchange, kind, binding_key: binding_key.to_owned() });
            }
        }
        if let Ok(kind) = source.kind
            && !source.bindings.contains_key(binding_key)
        {
            source.binding_keys.insert(&binding_words(kind, binding_key), binding_key.to_owned());
        }
        source.bindings.entry(binding_key.to_owned()).or_default().push(destination);
    }

    fn mark_queues_behind_plugins(&mut self) {
        for (name, exchange) in &self.exchanges {
            let Err(kind) = &exchange.kind else { continue };
            let mut behind = BTreeSet::new();
            for destination in exchange.bindings.values().flatten() {
                match destination {
                    Destination::Queue(queue) => behind.extend([*queue]),
                    Destination::Exchange(next) => behind.extend(&self.route(next, &Key::any()).queues),
                    Destination::ForeignQueue(_) => {}
                }
            }
            for queue in behind {
                self.inbound[queue].plugin_exchanges.insert(plugin_exchange(name, kind));
            }
        }
    }

    fn follow<'a>(&'a self, first: &'a str, key: &Key) -> Route {
        let mut route = Route::default();
        let mut visited = BTreeSet::from_iter([(first, true)]);
        let mut pending = vec![(first, true)];
        while let Some((name, is_certain)) = pending.pop() {
            if name.is_empty() {
                self.follow_default_exchange(key, &mut route);
                continue;
            }
            let Some(exchange) = self.exchanges.get(name) else { continue };
            let kind = match &exchange.kind {
                Ok(kind) => *kind,
                Err(kind) => {
                    route.unfollowed.insert(plugin_exchange(name, kind));
                    route.is_certain |= is_certain;
                    continue;
                }
            };

            let mut next = Vec::new();
            let (destinations, takes_all) = exchange.destinations(kind, key);
            for destination in destinations {
                route.is_certain |= is_certain && takes_all && !matches!(destination, Destination::Exchange(_));
                match destination {
                    Destination::Queue(queue) => route.queues.extend([*queue]),
                    Destination::ForeignQueue(name) => route.unfollowed.extend([format!("the queue `{name}`")]),
                    Destination::Exchange(name) => next.push((name.as_str(), is_certain && takes_all)),
                }
            }

            // An exchange uses its alternate only for a message that matches none of its own bindings.
            match &exchange.alternate {
                Some(alternate) if !takes_all => next.push((alternate, is_certain)),
                None if !takes_all && name == first => route.may_drop = true,
                _ => {}
            }
            pending.extend(next.into_iter().filter(|step| visited.insert(*step)));
        }
        route
    }

    fn follow_default_exchange(&self, key: &Key, route: &mut Route) {
        match key {
            Key::Known(name) => route.queues.extend(self.queue_by_name.get(name)),
            Key::Matching(_) => route.unfollowed.extend(["the queue that their routing key names".to_owned()]),
        }
    }
}

impl Exchange {
    /// Returns the destinations that a message can have, and whether every message has one.
    fn destinations(&self, kind: ExchangeKind, key: &Key) -> (Vec<&Destination>, bool) {
        let words = match key {
            Key::Known(key) => key_words(key),
            Key::Matching(pattern) => pattern_words(pattern),
        };

        let mut destinations = Vec::new();
        let mut takes_all = false;
        for binding_key in self.binding_keys.overlapping(&words) {
            destinations.extend(&self.bindings[binding_key]);
            takes_all |= match (kind, key) {
                // The headers of a message are not known.
                (ExchangeKind::Headers, _) | (ExchangeKind::Direct, Key::Matching(_)) => false,
                (ExchangeKind::Fanout, _) | (_, Key::Known(_)) => true,
                (ExchangeKind::Topic, Key::Matching(pattern)) => binding_key == "#" || binding_key == pattern,
            };
        }
        (destinations, takes_all)
    }
}

fn plugin_exchange(name: &str, kind: &str) -> String {
    format!("the exchange `{name}` ({kind})")
}
