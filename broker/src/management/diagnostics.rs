//! The fields that `?diagnostics=true` adds to queues: stalled consumers, effective settings and dead-letter targets.
//!
//! They cost another request to every node, so tools that only poll a queue's depth do not get them.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};

use super::{Management, cluster_view::ClusterView, request::ApiRequest, values};
use crate::{
    platform::Platform,
    routing::{Arguments, CONSUMER_TIMEOUT, QueueSpec, Value, full_name, split},
};

/// The settings that limit a queue or direct its dead letters, named as in policies.
const SETTINGS: [&str; 10] = [
    "max-length",
    "max-length-bytes",
    "overflow",
    "message-ttl",
    "expires",
    "delivery-limit",
    "consumer-timeout",
    "dead-letter-exchange",
    "dead-letter-routing-key",
    "dead-letter-strategy",
];

fn wants_diagnostics(request: &ApiRequest) -> bool {
    request.query.get("diagnostics").is_some_and(|value| value == "true")
}

impl<P: Platform> Management<P> {
    /// Lists queues, with diagnostics if the request asks for them.
    pub(super) async fn requested_queues(&self, request: &ApiRequest, vhost: Option<&str>) -> Vec<Json> {
        if !wants_diagnostics(request) {
            return self.queues(vhost, None).await;
        }
        let (mut queues, activity) = tokio::join!(self.queues(vhost, None), self.activity());
        activity.count_stalled(&mut queues);
        queues
    }

    /// Describes one queue, with diagnostics if the request asks for them.
    pub(super) async fn requested_queue(&self, request: &ApiRequest, vhost: &str, name: &str) -> Option<Json> {
        if !wants_diagnostics(request) {
            return self.queue_details(vhost, name).await;
        }
        let (queue, activity, view) = tokio::join!(self.queue_details(vhost, name), self.activity(), self.view());
        let mut queue = queue?;
        let full_name = full_name(vhost, name);
        activity.count_stalled(std::slice::from_mut(&mut queue));
        let progress = activity
            .consumers(&full_name)
            .map(|it| ((it["channel"].as_str(), it["consumer_tag"].as_str()), it))
            .collect::<BTreeMap<_, _>>();
        for consumer in queue["consumer_details"].as_array_mut().into_iter().flatten() {
            let key = (consumer["channel_details"]["name"].as_str(), consumer["consumer_tag"].as_str());
            let found = progress.get(&key).map_or(Json::Null, |it| (*it).clone());
            for field in ["messages_unacknowledged", "ack_wait_ms", "stalled"] {
                consumer[field] = found[field].clone();
            }
        }
        let spec = self.queue_spec(&view, &full_name)?;
        // The queue of a delayed exchange has no settings, and policies do not affect it.
        if spec.waits_for().is_some() {
            return Some(queue);
        }
        let effective = self.effective_arguments(vhost, name, &spec);
        queue["effective_settings"] = self.settings(vhost, name, &spec, &effective);
        queue["dead_letter_target"] = self.dead_letter_target(&view, vhost, &effective).into();
        Some(queue)
    }

    /// Finds a queue's stored declaration. Only its home node knows that of a broker-named exclusive queue.
    fn queue_spec(&self, view: &ClusterView, full_name: &str) -> Option<QueueSpec> {
        let mut transient = view.reports.values().flat_map(|report| &report.queues);
        let listed = self.cluster.meta().queue(full_name).map(|queue| queue.spec.clone());
        listed.or_else(|| Some(transient.find(|queue| queue.name == full_name)?.spec.clone()))
    }

    fn effective_arguments(&self, vhost: &str, name: &str, spec: &QueueSpec) -> Arguments {
        let meta = self.cluster.meta();
        let mut arguments = meta.policies().in_force(vhost, name, &spec.arguments);
        let timeout = meta.policies().consumer_timeout(vhost, name, &spec.arguments);
        let timeout = timeout.unwrap_or(self.server.config.consumer_timeout);
        if !timeout.is_zero() {
            arguments.insert(CONSUMER_TIMEOUT.to_owned(), Value::Integer(timeout.as_millis() as i64));
        }
        arguments
    }

    /// Returns the `value` and the `source` of each setting that is in effect.
    fn settings(&self, vhost: &str, name: &str, spec: &QueueSpec, effective: &Arguments) -> Json {
        let meta = self.cluster.meta();
        let declared = spec.declared_arguments();
        let shown = values::arguments(effective);
        let [policy, operator_policy] = meta.policies().definitions_for(vhost, name, &spec.arguments);
        let setting = |key: &str| {
            let argument = format!("x-{key}");
            let value = effective.get(&argument)?;
            let sources = [
                ("argument", declared.get(&argument)),
                ("policy", policy.and_then(|it| it.get(key))),
                ("operator_policy", operator_policy.and_then(|it| it.get(key))),
            ];
            let source = sources.iter().find(|(_, set)| *set == Some(value)).map_or("default", |(source, _)| source);
            Some((key.to_owned(), json!({"value": shown[&argument], "source": source})))
        };
        SETTINGS.into_iter().filter_map(setting).collect::<Map<_, _>>().into()
    }

    /// Returns whether the dead-letter exchange exists, and the queues that it can route to. `queues` is null for the
    /// default exchange without a fixed routing key, which can route to any queue.
    fn dead_letter_target(&self, view: &ClusterView, vhost: &str, effective: &Arguments) -> Option<Json> {
        let text = |argument: &str| effective.get(argument).and_then(Value::as_text);
        let exchange = text("x-dead-letter-exchange")?;
        let key = text("x-dead-letter-routing-key");
        if exchange.is_empty() {
            let exists = |name: &&str| self.queue_spec(view, &full_name(vhost, name)).is_some();
            let queues = key.map(|name| Vec::from_iter(Some(name).filter(exists)));
            return Some(json!({"exchange_exists": true, "queues": queues}));
        }
        let meta = self.cluster.meta();
        let exchange = meta.resolve(vhost, exchange);
        let queues = meta.reachable_queues(&exchange, key);
        let names = queues.map(|queues| queues.into_iter().map(|queue| split(queue).1).collect::<Vec<_>>());
        Some(json!({"exchange_exists": meta.exchange(&exchange).is_some(), "queues": names}))
    }
}
