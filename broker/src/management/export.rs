//! Exports definitions in the JSON format that RabbitMQ also imports.

use serde_json::{Value as Json, json};

use super::{Management, definitions::OPERATOR_POLICY};
use crate::{
    RABBITMQ_VERSION,
    platform::Platform,
    routing::{QueueSpec, QueueType, ROOT, split},
};

impl<P: Platform> Management<P> {
    /// Exports all definitions except exclusive queues. With `vhost`, exports only that virtual host and omits the
    /// `vhost` fields.
    pub(super) fn definitions(&self, vhost: Option<&str>) -> Json {
        let keep = |mut object: Json, names: &[&str]| {
            if let Some(object) = object.as_object_mut() {
                object.retain(|name, _| names.contains(&name.as_str()) || name == "vhost" && vhost.is_none());
            }
            object
        };
        let in_scope = |name: &str| vhost.is_none_or(|vhost| vhost == name);
        let meta = self.cluster.meta();
        // Skip the internal queues of delayed exchanges, which are created automatically.
        let is_exported = |queue: &QueueSpec| !queue.exclusive && queue.waits_for().is_none();
        let queues = meta.queues().filter(|(name, queue)| is_exported(&queue.spec) && in_scope(split(name).0));
        let queues: Vec<Json> = queues
            .map(|(full_name, queue)| {
                let (vhost, name) = split(full_name);
                let arguments = super::values::arguments(&queue.spec.declared_arguments());
                let queue = json!({"name": name, "vhost": vhost, "durable": queue.spec.durable, "auto_delete": queue.spec.auto_delete, "arguments": arguments});
                keep(queue, &["name", "durable", "auto_delete", "arguments"])
            })
            .collect();
        let has_exported_queue = |name: &str, vhost: &Json| {
            meta.queue(&crate::routing::full_name(vhost.as_str().unwrap_or(ROOT), name))
                .is_some_and(|queue| is_exported(&queue.spec))
        };
        let exchanges: Vec<Json> = self
            .exchanges(vhost)
            .into_iter()
            .filter(|exchange| {
                exchange["name"].as_str().is_some_and(|name| !name.is_empty() && !name.starts_with("amq."))
            })
            .map(|exchange| keep(exchange, &["name", "type", "durable", "auto_delete", "internal", "arguments"]))
            .collect();
        let is_exported_binding = |binding: &Json| {
            let destination = binding["destination"].as_str().unwrap_or_default();
            binding["source"] != ""
                && (binding["destination_type"] == "exchange" || has_exported_queue(destination, &binding["vhost"]))
        };
        let bindings: Vec<Json> = self
            .bindings(vhost, is_exported_binding)
            .into_iter()
            .map(|binding| keep(binding, &["source", "destination", "destination_type", "routing_key", "arguments"]))
            .collect();
        let policies = |operator| {
            let mut policies = self.policies(operator);
            policies.retain(|it| vhost.is_none_or(|vhost| it["vhost"] == vhost));
            policies
        };
        let parameter = |policy: Json| {
            let parameter = json!({
                "component": OPERATOR_POLICY, "name": policy["name"], "vhost": policy["vhost"],
                "value": {
                    "pattern": policy["pattern"], "apply-to": policy["apply-to"],
                    "definition": policy["definition"], "priority": policy["priority"],
                },
            });
            keep(parameter, &["component", "name", "value"])
        };
        let parameters: Vec<Json> = policies(true).into_iter().map(parameter).collect();
        let names = ["name", "pattern", "apply-to", "definition", "priority"];
        let policies: Vec<Json> = policies(false).into_iter().map(|policy| keep(policy, &names)).collect();
        let mut definitions = json!({
            "rabbit_version": RABBITMQ_VERSION, "product_name": "Warren", "product_version": env!("CARGO_PKG_VERSION"),
            "policies": policies, "parameters": parameters, "queues": queues, "exchanges": exchanges, "bindings": bindings,
        });
        let with_settings = |json: Json, vhost: &str| match meta.default_queue_type(vhost) {
            QueueType::Classic => json,
            kind => super::values::merge(json, &json!({"metadata": {"default_queue_type": kind.name()}})),
        };
        if let Some(vhost) = vhost {
            definitions = with_settings(definitions, vhost);
        } else {
            definitions["vhosts"] = meta.vhosts().map(|name| with_settings(json!({"name": name}), name)).collect();
            // Users from a node's configuration are not exported.
            let is_stored_user =
                |item: &Json, field: &str| item[field].as_str().is_some_and(|name| meta.access().user(name).is_some());
            definitions["users"] = self.users().into_iter().filter(|it| is_stored_user(it, "name")).collect();
            definitions["permissions"] =
                self.permissions().into_iter().filter(|it| is_stored_user(it, "user")).collect();
            definitions["topic_permissions"] = self.topic_permissions().into();
        }
        definitions
    }
}
