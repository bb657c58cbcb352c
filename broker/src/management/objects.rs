//! Describes queues, exchanges, bindings and virtual hosts in the JSON format of RabbitMQ's API.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};
use xxhash_rust::xxh3::xxh3_64;

use super::{Management, cluster_view::ClusterView, join::join_all, rates, values};
use crate::{
    cluster::QueueStatus,
    platform::{NodeId, Platform},
    routing::{Binding, Destination, QueueRecord, QueueSpec, full_name, split},
};

/// The number of queue statuses requested from the Raft driver at once. Each batch waits for one driver iteration, and
/// the driver cannot run while a batch is converted to JSON.
const STATUS_BATCH: usize = 256;

/// The nodes that host a queue, and the queue's availability.
struct QueueLocation {
    state: &'static str,
    /// The queue's leader, or the home node of a transient queue.
    node: Option<NodeId>,
    voters: Vec<NodeId>,
    /// The reachable voters.
    online: Vec<NodeId>,
}

impl<P: Platform> Management<P> {
    /// Lists queues, optionally filtered by virtual host and name.
    pub(super) async fn queues(&self, vhost: Option<&str>, name: Option<&str>) -> Vec<Json> {
        let view = self.view().await;
        self.queues_in_view(&view, vhost, name).await
    }

    /// Describes one queue, including its consumers and the replication lag reported by its leader.
    pub(super) async fn queue_details(&self, vhost: &str, name: &str) -> Option<Json> {
        let mut queue = self.queues(Some(vhost), Some(name)).await.pop()?;
        if queue["type"] == "quorum" && !queue["node"].is_null() {
            let behind = self.replication_lag(&full_name(vhost, name)).await;
            let behind: Map<String, Json> =
                behind.into_iter().map(|(node, entries)| (node.to_string(), entries.into())).collect();
            queue["behind"] = behind.into();
        }
        let mut consumers = self.consumers().await;
        consumers.retain(|it| it["queue"]["vhost"] == vhost && it["queue"]["name"] == name);
        queue["consumer_details"] = consumers.into();
        Some(queue)
    }

    pub(super) async fn queues_in_view(
        &self,
        view: &ClusterView,
        vhost: Option<&str>,
        name: Option<&str>,
    ) -> Vec<Json> {
        let wanted = |full: &str| {
            let (own_vhost, own_name) = split(full);
            vhost.is_none_or(|vhost| vhost == own_vhost) && name.is_none_or(|name| name == own_name)
        };
        let replicated: Vec<(String, QueueRecord)> = {
            let meta = self.cluster.meta();
            let all = meta.queues().filter(|(name, queue)| queue.session().is_none() && wanted(name));
            all.map(|(name, queue)| (name.to_owned(), queue.clone())).collect()
        };
        let mut queues = Vec::new();
        for chunk in replicated.chunks(STATUS_BATCH) {
            let groups = join_all(chunk.iter().map(|(_, queue)| self.driver.status(queue.group))).await;
            for ((name, queue), known) in chunk.iter().zip(groups) {
                let status = self.cluster.queue_status(queue.group).unwrap_or_default();
                let voters = known.as_ref().map(|known| known.members.voters.clone()).unwrap_or_default();
                let online: Vec<NodeId> = voters.iter().copied().filter(|voter| view.is_up(*voter)).collect();
                let node = known.and_then(|known| known.leader).filter(|leader| view.is_up(*leader));
                let state = match node {
                    Some(_) => "running",
                    None if 2 * online.len() <= voters.len() => "minority",
                    None => "down",
                };
                queues.push(self.queue(name, &queue.spec, status, &QueueLocation { state, node, voters, online }));
            }
        }
        for (node, report) in &view.reports {
            for queue in report.queues.iter().filter(|queue| wanted(&queue.name)) {
                let location =
                    QueueLocation { state: "running", node: Some(*node), voters: vec![*node], online: vec![*node] };
                let seen = self.queue(&queue.name, &queue.spec, queue.status, &location);
                // Only the home node knows the message rates of a transient queue.
                queues.push(values::merge(seen, &view.details(*node)["queues"][&queue.name]));
                // Yield, because matching a queue against the policies can be slow.
                tokio::task::yield_now().await;
            }
        }
        sorted_by_name(queues)
    }

    fn queue(&self, full_name: &str, spec: &QueueSpec, status: QueueStatus, location: &QueueLocation) -> Json {
        let (vhost, name) = split(full_name);
        let names = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>();
        let node = location.node.map(|node| node.to_string());
        let kind = if spec.is_replicated() { "quorum" } else { "classic" };
        let meta = self.cluster.meta();
        let [policy, operator_policy] = meta.policies().of_queue(vhost, name, &spec.arguments);
        let effective_policy = meta.policies().meant_for(vhost, name, &spec.arguments);
        let effective_policy = effective_policy
            .into_iter()
            .map(|(name, value)| (name.trim_start_matches("x-").to_owned(), value))
            .collect::<BTreeMap<_, _>>();
        let queue = json!({
            "name": name, "vhost": vhost, "type": kind, "state": location.state,
            "durable": spec.durable, "exclusive": spec.exclusive, "auto_delete": spec.auto_delete,
            "arguments": values::arguments(&spec.declared_arguments()),
            "delivery_limit": meta.policies().delivery_limit(vhost, name, &spec.arguments),
            "policy": policy, "operator_policy": operator_policy,
            "effective_policy_definition": values::arguments(&effective_policy),
            "node": node, "leader": node, "members": names(&location.voters), "online": names(&location.online),
        });
        values::merge(queue, &self.rates.queue_stats(full_name, status))
    }

    pub(super) fn exchanges(&self, vhost: Option<&str>) -> Vec<Json> {
        let meta = self.cluster.meta();
        let default_exchanges = meta.vhosts().filter(|own_vhost| vhost.is_none_or(|vhost| vhost == *own_vhost)).map(|vhost| {
            json!({
                "name": "", "vhost": vhost, "type": "direct", "durable": true, "auto_delete": false, "internal": false,
                "arguments": {}, "policy": null, "user_who_performed_action": "warren",
            })
        });
        let policies = meta.policies();
        let declared = meta.exchanges().map(|(name, exchange)| (split(name), &exchange.spec));
        let declared = declared.filter(|((own_vhost, _), _)| vhost.is_none_or(|vhost| vhost == *own_vhost)).map(
            |((vhost, name), spec)| {
                json!({
                    "name": name, "vhost": vhost, "type": spec.type_name(), "durable": spec.durable,
                    "auto_delete": spec.auto_delete, "internal": spec.internal,
                    "arguments": values::arguments(&spec.declared_arguments()),
                    "policy": policies.of_exchange(vhost, name),
                })
            },
        );
        sorted_by_name(default_exchanges.chain(declared))
    }

    /// Lists the bindings that match `wanted`, including each queue's implicit binding to the default exchange.
    pub(super) fn bindings(&self, vhost: Option<&str>, wanted: impl Fn(&Json) -> bool) -> Vec<Json> {
        let meta = self.cluster.meta();
        let in_vhost = |full: &str| vhost.is_none_or(|vhost| vhost == split(full).0);
        let implicit = meta.queues().filter(|(name, _)| in_vhost(name)).map(|(full, _)| {
            let (vhost, name) = split(full);
            let to = Destination::Queue(full.to_owned());
            binding(vhost, "", &Binding { to, routing_key: name.to_owned(), arguments: Default::default() })
        });
        let declared = meta.exchanges().filter(|(name, _)| in_vhost(name)).flat_map(|(full, exchange)| {
            let (vhost, name) = split(full);
            exchange.bindings().iter().map(move |it| binding(vhost, name, it))
        });
        implicit.chain(declared).filter(wanted).collect()
    }

    pub(super) async fn vhosts(&self) -> Vec<Json> {
        let (queues, activity) = tokio::join!(self.queues(None, None), self.activity());
        let meta = self.cluster.meta();
        let mut all: BTreeMap<&str, Vec<&Json>> = BTreeMap::new();
        for queue in &queues {
            all.entry(queue["vhost"].as_str().unwrap_or_default()).or_default().push(queue);
        }
        let vhost = |name: &str| {
            let kind = meta.default_queue_type(name).name();
            let metadata = json!({"description": "", "tags": [], "default_queue_type": kind});
            let about = json!({"name": name, "tracing": false, "cluster_state": {}, "metadata": metadata});
            let about = values::merge(about, &metadata);
            let mut vhost = values::merge(about, &rates::sum(all.remove(name).into_iter().flatten()));
            if let Some(stats) = activity.message_stats([name]) {
                vhost["message_stats"] = stats;
            }
            vhost
        };
        meta.vhosts().map(vhost).collect()
    }

    pub(super) fn has_queue(&self, vhost: &str, name: &str) -> bool {
        let name = self.cluster.meta().resolve(vhost, name);
        self.cluster.meta().queue(&name).is_some() || self.cluster.private_queue(&name).is_some()
    }
}

/// Returns whether a replicated queue would lose its majority if one more voter failed. `nodes` is the cluster size.
/// False in a single-node cluster, where redundancy is impossible.
pub(super) fn is_quorum_critical(queue: &Json, nodes: usize) -> bool {
    let members = queue["members"].as_array().map_or(0, Vec::len);
    (members > 1 || nodes > 1) && !has_spare_replica(queue)
}

/// Returns whether a queue stays available if any one more node fails.
pub(super) fn has_spare_replica(queue: &Json) -> bool {
    let count = |field: &str| queue[field].as_array().map_or(0, Vec::len);
    2 * count("online").saturating_sub(1) > count("members")
}

/// Sorts items by virtual host, then by name.
pub(super) fn sorted_by_name(items: impl IntoIterator<Item = Json>) -> Vec<Json> {
    let mut items: Vec<Json> = items.into_iter().collect();
    let text = |item: &Json, field: &str| item[field].as_str().unwrap_or_default().to_owned();
    items.sort_by_cached_key(|item| (text(item, "vhost"), text(item, "name")));
    items
}

/// Percent-encodes a name as a path segment, as RabbitMQ does.
pub(super) fn encode_segment(name: &str) -> String {
    form_urlencoded::byte_serialize(name.as_bytes()).collect::<String>().replace('*', "%2A")
}

fn binding(vhost: &str, source: &str, binding: &Binding) -> Json {
    let kind = match binding.to {
        Destination::Queue(_) => "queue",
        Destination::Exchange(_) => "exchange",
    };
    json!({
        "source": source, "vhost": vhost, "destination": split(binding.to.name()).1, "destination_type": kind,
        "routing_key": binding.routing_key, "arguments": values::arguments(&binding.arguments),
        "properties_key": properties_key(&binding.routing_key, &binding.arguments),
    })
}

/// Returns a path-safe key that distinguishes bindings with the same source and destination.
pub(super) fn properties_key(routing_key: &str, arguments: &crate::routing::Arguments) -> String {
    let key = encode_segment(routing_key);
    match (key.as_str(), arguments.is_empty()) {
        ("", true) => "~".to_owned(),
        (_, true) => key,
        (_, false) => {
            let bytes = postcard::to_stdvec(arguments).expect("maps, strings and integers always encode");
            format!("{key}~{:016x}", xxh3_64(&bytes))
        }
    }
}
