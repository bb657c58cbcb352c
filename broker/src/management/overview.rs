//! Builds the responses for `/api/overview` and `/api/nodes`.

use serde_json::{Value as Json, json};

use super::{Management, objects::has_spare_replica, principal::Principal, problems, rates, values};
use crate::{
    RABBITMQ_VERSION,
    amqp::AmqpConfig,
    operator::NodeReport,
    platform::{NodeId, Platform},
};

impl<P: Platform> Management<P> {
    pub(super) fn cluster_name(&self) -> String {
        self.cluster.meta().cluster().map_or_else(|| "warren".to_owned(), |name| format!("warren-{name:016x}"))
    }

    pub(super) async fn overview(&self, principal: &Principal) -> Json {
        let (view, activity) = tokio::join!(self.view_with_node_states(), self.activity());
        let mut queues = self.queues_in_view(&view, None, None).await;
        let sees = |item: &Json| principal.can_see(item, self.cluster.meta().access());
        let counts = |item: &Json| principal.can_monitor() || sees(item);
        queues.retain(counts);
        activity.count_stalled(&mut queues);
        let stats =
            activity.message_stats(self.cluster.meta().vhosts().filter(|vhost| counts(&json!({"vhost": vhost}))));
        let sum = rates::sum(queues.iter());
        let queue_count = queues.len();
        // A monitor gets the totals of all virtual hosts, but not the names of their queues.
        queues.iter_mut().filter(|queue| !sees(queue)).for_each(|queue| queue["name"] = problems::HIDDEN.into());
        let connections = || {
            let all = view.reports.values().flat_map(|report| &report.connections);
            all.filter(|connection| principal.can_monitor() || connection.user == principal.user)
        };
        let channels: usize = connections().map(|connection| connection.channels.len()).sum();
        let node = self.cluster.session().node.to_string();
        let listeners = self.amqp_addresses.iter().filter_map(|address| address.rsplit_once(':')).map(|(host, port)| {
            json!({"node": node, "protocol": "amqp", "ip_address": host, "port": port.parse::<u16>().unwrap_or(0)})
        });
        let types = ["direct", "fanout", "headers", "topic"].map(|name| json!({"name": name, "enabled": true}));
        json!({
            "management_version": RABBITMQ_VERSION, "rabbitmq_version": RABBITMQ_VERSION, "erlang_version": "",
            "product_name": "Warren", "product_version": env!("CARGO_PKG_VERSION"), "rates_mode": "basic",
            "cluster_name": self.cluster_name(), "node": node, "statistics_db_event_queue": 0,
            "exchange_types": types,
            "queue_totals": sum,
            "object_totals": {
                "channels": channels, "connections": connections().count(), "consumers": sum["consumers"],
                "exchanges": self.exchanges(None).into_iter().filter(counts).count(), "queues": queue_count,
            },
            "message_stats": stats.as_ref().unwrap_or(&sum["message_stats"]),
            "message_stats_source": if stats.is_some() { "clients" } else { "queues" },
            "listeners": listeners.collect::<Vec<_>>(),
            "redundancy": {
                "nodes": view.members.len(),
                "queues_without_spare_replica": queues.iter().filter(|queue| !has_spare_replica(queue)).count(),
            },
            "attention": problems::find(&view, &queues, &self.server.config),
        })
    }

    pub(super) async fn nodes(&self) -> Vec<Json> {
        let view = self.view_with_node_states().await;
        let node = |node: &NodeId| {
            let mut json = self::node(*node, view.reports.get(node), &self.server.config);
            // `being_drained` is RabbitMQ's field for a node in maintenance mode.
            json["being_drained"] = view.drained.contains(node).into();
            values::merge(json, &view.details(*node)["node"])
        };
        view.members.iter().map(node).collect()
    }
}

/// Describes a node as JSON. The limits come from the local `config`, assuming that all nodes have the same limits.
fn node(node: NodeId, report: Option<&NodeReport>, config: &AmqpConfig) -> Json {
    let Some(report) = report else {
        return json!({"name": node.to_string(), "type": "disc", "running": false});
    };
    json!({
        "name": node.to_string(), "type": "disc", "running": true, "uptime": report.uptime.as_millis() as u64,
        "mem_used": report.memory, "mem_alarm": report.contents > config.contents_alarm(),
        "message_bytes": report.contents, "message_bytes_limit": config.contents_max,
        "disk_free_alarm": report.disk_is_low, "partitions": [],
        "rates_mode": "basic", "version": report.version, "connections": report.connections.len(),
        "connection_created": report.connections_total, "rabbitmq_version": RABBITMQ_VERSION,
    })
}
