//! Cuts a few queues out of a virtual host, each with one way in and one way out for its dead letters.
//!
//! A scenario imports all queues of an exchange that it uses, which could be thousands. It gets such an excerpt.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::classes::obstacle;
use crate::{
    ExchangeKind, binding_matches,
    definitions::{
        broker::{VhostDefinitions, queue_type},
        convert::text,
    },
    rabbitmq::ExportedQueue,
    topology::builtin_exchange_kind,
};

/// The longest chain of dead-letter queues behind a tested queue.
const CHAIN_MAX: usize = 3;

pub(super) struct Excerpt<'a> {
    broker: &'a VhostDefinitions,
    /// The value of `quorum_queue.initial_cluster_size`.
    default_replicas: Option<u64>,
    queues: BTreeMap<&'a str, ExportedQueue>,
    exchanges: BTreeMap<&'a str, Json>,
    bindings: Vec<&'a Json>,
}

impl<'a> Excerpt<'a> {
    pub(super) fn new(broker: &'a VhostDefinitions, default_replicas: Option<u64>) -> Self {
        Self { broker, default_replicas, queues: BTreeMap::new(), exchanges: BTreeMap::new(), bindings: Vec::new() }
    }

    /// Adds a queue whose messages arrive with `key`.
    pub(super) fn add_queue(&mut self, name: &str, key: &str, has_dead_letters: bool) {
        self.add_chain(name, key, if has_dead_letters { CHAIN_MAX } else { 0 });
    }

    /// Adds a binding and its exchange.
    pub(super) fn add_binding(&mut self, binding: &'a Json) {
        let source = binding["source"].as_str().unwrap_or_default();
        if let Some(item) = self.broker.exchanges.get(source) {
            let mut item = item.clone();
            item["arguments"] = self.broker.exchange_arguments(&item).into();
            self.exchanges.insert(source, item);
        }
        if !self.bindings.contains(&binding) {
            self.bindings.push(binding);
        }
    }

    /// Returns whether the queue has a destination for its dead letters.
    pub(super) fn forwards(&self, queue: &str) -> bool {
        self.queues.get(queue).is_some_and(|it| it.effective(false).contains_key("x-dead-letter-exchange"))
    }

    /// Returns a definitions file. Each queue has a policy of its own, with the keys that apply to it.
    pub(super) fn to_json(&self) -> String {
        let vhost = &self.broker.vhost;
        let mut queues = Vec::new();
        let mut policies = Vec::new();
        let mut parameters = Vec::new();
        for (name, exported) in &self.queues {
            let kind = queue_type(&self.broker.queues[*name]).unwrap_or("classic");
            queues.push(json!({ "vhost": vhost, "name": name, "type": kind, "arguments": exported.arguments }));

            let pattern = format!("^{}$", fancy_regex::escape(name));
            let policy = |definition| json!({ "vhost": vhost, "name": name, "pattern": pattern, "apply-to": "queues", "definition": definition });
            policies.push(policy(&exported.policy));
            let value = policy(&exported.operator_policy);
            parameters.push(json!({ "vhost": vhost, "name": name, "component": "operator_policy", "value": value }));
        }

        let exchanges: Vec<_> = self.exchanges.values().collect();
        let file = json!({
            "queues": queues,
            "exchanges": exchanges,
            "bindings": self.bindings,
            "policies": policies,
            "parameters": parameters,
        });
        file.to_string()
    }

    fn add_chain(&mut self, name: &str, key: &str, depth: usize) {
        let Some((name, item)) = self.broker.queues.get_key_value(name) else { return };
        if self.queues.contains_key(name.as_str()) {
            return;
        }

        // The node that declares a queue must hold it, so that one fault hits all queues.
        let mut exported = self.broker.exported_queue(item);
        exported.remove("queue-leader-locator");
        exported.remove("queue-master-locator");
        if let Some(replicas) = self.default_replicas.filter(|_| queue_type(item) == Some("quorum")) {
            exported.arguments.entry("x-quorum-initial-group-size").or_insert(replicas.into());
        }

        let (arguments, _) = self.broker.queue_arguments(item);
        let key = text(&arguments, "x-dead-letter-routing-key").unwrap_or(key);
        let destination = match text(&arguments, "x-dead-letter-exchange").filter(|_| depth > 0) {
            None => None,
            Some("") => (key != name && self.is_testable(key)).then_some(key),
            Some(exchange) => self.follow(exchange, key),
        };
        if destination.is_some() {
            // The key is fixed, because the queue may get further messages with another one.
            if !arguments.contains_key("x-dead-letter-routing-key") {
                exported.arguments.insert("x-dead-letter-routing-key".to_owned(), key.into());
            }
        } else {
            exported.remove("dead-letter-exchange");
            exported.remove("dead-letter-routing-key");
        }

        self.queues.insert(name, exported);
        if let Some(destination) = destination {
            self.add_chain(destination, key, depth - 1);
        }
    }

    /// Adds the first binding through which `exchange` routes `key` to a queue, and returns that queue.
    fn follow(&mut self, exchange: &str, key: &str) -> Option<&'a str> {
        let declared = self.broker.exchanges.get(exchange).and_then(|item| item["type"].as_str());
        let mut kinds = [ExchangeKind::Direct, ExchangeKind::Fanout, ExchangeKind::Topic].into_iter();
        let wanted = declared.or(builtin_exchange_kind(exchange).map(ExchangeKind::name))?;
        let kind = kinds.find(|kind| kind.name() == wanted)?;

        let binding = self.broker.bindings.get(exchange)?.iter().find(|binding| {
            let pattern = binding["routing_key"].as_str().unwrap_or_default();
            binding["destination_type"] != "exchange"
                && binding_matches(kind, pattern, key, false, std::iter::empty())
                && binding["destination"].as_str().is_some_and(|queue| self.is_testable(queue))
        })?;
        self.add_binding(binding);
        binding["destination"].as_str()
    }

    fn is_testable(&self, queue: &str) -> bool {
        self.broker.queues.get(queue).is_some_and(|item| obstacle(item).is_none())
    }
}
