//! The queues, bindings and policies of an existing cluster, as far as `--api` shows them.

use std::{collections::BTreeSet, iter};

use ferret_analysis::ledger::{
    recording::Name,
    topology::{ExchangeSpec, Policies, QueueRules, QueueSpec},
};
use ferret_events::conditions::Broker;
use ferret_scenario::{ExchangeKind, binding_matches};
use serde_json::Value;

pub(super) struct Definitions {
    export: Value,
    policies: Policies,
}

impl Definitions {
    /// `export` is null if the cluster has no known API.
    pub fn new(export: Value) -> Self {
        let text = |key: &str| export[key].as_str();
        let product = text("product_name").unwrap_or("RabbitMQ");
        let broker = Broker::from_product(&format!("{product} {}", text("rabbit_version").unwrap_or_default()));
        Self { policies: Policies::of(broker, [&export].into_iter(), &[]), export }
    }

    pub fn declaration(&self, queue: &Name) -> Option<QueueSpec> {
        let entry = self.entries("queues", "name", queue).next()?;
        let mut arguments = entry["arguments"].as_object().cloned().unwrap_or_default();
        arguments.entry("x-queue-type").or_insert_with(|| entry["type"].clone());
        let durable = entry["durable"] != false;
        Some(QueueSpec { durable, exclusive: false, auto_delete: entry["auto_delete"] == true, arguments })
    }

    /// Applies the policies to a declaration.
    pub fn rules(&self, queue: &Name, declaration: &QueueSpec) -> QueueRules {
        self.policies.queue(queue, declaration)
    }

    /// Returns the queues that a message may reach. Without a `key`, or for a routing by headers, all bindings count.
    pub fn destinations(&self, exchange: &Name, key: Option<&str>) -> BTreeSet<Name> {
        if exchange.name.is_empty() {
            return key.map(|key| exchange.sibling(key)).into_iter().collect();
        }

        let mut queues = BTreeSet::new();
        let mut visited = BTreeSet::new();
        let mut open = vec![exchange.clone()];
        while let Some(source) = open.pop() {
            if !visited.insert(source.clone()) {
                continue;
            }

            let rules = self.policies.exchange(&source, &self.exchange(&source));
            let mut is_routed = false;
            for binding in self.entries("bindings", "source", &source) {
                let pattern = binding["routing_key"].as_str().unwrap_or_default();
                if let (Some(kind @ (ExchangeKind::Direct | ExchangeKind::Topic)), Some(key)) = (rules.kind, key) {
                    if !binding_matches(kind, pattern, key, false, iter::empty()) {
                        continue;
                    }
                    is_routed = true;
                }

                let destination = source.sibling(binding["destination"].as_str().unwrap_or_default());
                if binding["destination_type"] == "exchange" {
                    open.push(destination);
                } else {
                    queues.insert(destination);
                }
            }
            if !is_routed {
                open.extend(rules.alternate);
            }
        }
        queues
    }

    fn exchange(&self, name: &Name) -> ExchangeSpec {
        let entry = self.entries("exchanges", "name", name).next().unwrap_or(&Value::Null);
        // An export omits `amq.direct`, `amq.topic` and the like.
        let kind = entry["type"].as_str().or(name.name.strip_prefix("amq.")).unwrap_or_default();
        ExchangeSpec { kind: kind.to_owned(), arguments: entry["arguments"].as_object().cloned().unwrap_or_default() }
    }

    /// Returns the entries of `list` whose `field` is `name`.
    fn entries<'a>(&'a self, list: &str, field: &'a str, name: &'a Name) -> impl Iterator<Item = &'a Value> {
        let all = self.export[list].as_array().into_iter().flatten();
        all.filter(move |entry| entry[field] == *name.name && entry["vhost"] == *name.vhost)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_message_reaches_the_queues_of_matching_bindings_or_of_the_alternate_exchange() {
        let bind = |source: &str, key: &str, kind: &str, to: &str| {
            let mut binding = json!({ "vhost": "/", "source": source, "routing_key": key, "destination": to });
            binding["destination_type"] = kind.into();
            binding
        };
        let arguments = json!({ "alternate-exchange": "amq.fanout" });
        let definitions = Definitions::new(json!({
            "exchanges": [{ "vhost": "/", "name": "events", "type": "topic", "arguments": arguments }],
            "bindings": [
                bind("events", "order.*", "queue", "orders"),
                bind("events", "order.*", "exchange", "events"),
                bind("amq.fanout", "", "queue", "unrouted"),
            ],
        }));
        let reached = |key| {
            Vec::from_iter(definitions.destinations(&Name::new("/", "events"), key).iter().map(ToString::to_string))
        };

        assert_eq!(reached(Some("order.paid")), ["orders"]);
        assert_eq!(reached(Some("user.new")), ["unrouted"]);
        assert_eq!(reached(None), ["orders", "unrouted"]);
    }
}
