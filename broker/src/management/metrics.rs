//! Metrics in the Prometheus text format. They use RabbitMQ's names, so that its dashboards work.
//!
//! Each node reports only the queues that it leads, its own clients and its own process, so sums over the cluster are
//! correct.

use std::fmt::Write;

use super::{Management, response::ApiResponse};
use crate::{
    RABBITMQ_VERSION,
    amqp::ClientCounter,
    cluster::QueueStatus,
    operator::NodeReport,
    platform::{Disk, Platform},
    routing::split,
};

const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

type Field = fn(&QueueStatus) -> u64;

/// The queue metrics: name, help text, whether the metric is a counter, and its accessor.
const QUEUE_METRICS: [(&str, &str, bool, Field); 9] = [
    ("rabbitmq_queue_messages_ready", "Messages ready to be delivered to consumers", false, |it| it.ready),
    ("rabbitmq_queue_messages_unacked", "Messages delivered to consumers but not yet acknowledged", false, |it| {
        it.unacked
    }),
    ("rabbitmq_queue_messages", "Sum of ready and unacknowledged messages - total queue depth", false, |it| {
        it.ready + it.unacked
    }),
    ("rabbitmq_queue_consumers", "Consumers on a queue", false, |it| it.consumers),
    ("rabbitmq_queue_messages_bytes", "Size in bytes of ready and unacknowledged messages", false, |it| it.bytes),
    ("rabbitmq_queue_messages_published_total", "Total number of messages published to queues", true, |it| {
        it.traffic.published
    }),
    ("rabbitmq_queue_messages_delivered_total", "Total number of messages delivered from queues", true, |it| {
        it.traffic.delivered
    }),
    ("rabbitmq_queue_messages_redelivered_total", "Total number of messages redelivered from queues", true, |it| {
        it.traffic.redelivered
    }),
    ("rabbitmq_queue_messages_acked_total", "Total number of messages acknowledged or dropped", true, |it| {
        it.traffic.settled
    }),
];

/// The counters of client activity on this node: name, help text and source.
const CLIENT_METRICS: [(&str, &str, ClientCounter); 14] = [
    (
        "rabbitmq_global_messages_received_total",
        "Total number of messages received from publishers",
        ClientCounter::Received,
    ),
    (
        "rabbitmq_global_messages_received_confirm_total",
        "Total number of messages received from publishers using confirms",
        ClientCounter::ReceivedConfirm,
    ),
    (
        "rabbitmq_global_messages_confirmed_total",
        "Total number of messages confirmed to publishers",
        ClientCounter::Confirmed,
    ),
    ("rabbitmq_global_messages_routed_total", "Total number of messages routed to queues", ClientCounter::Routed),
    (
        "rabbitmq_global_messages_unroutable_dropped_total",
        "Total number of unroutable messages dropped",
        ClientCounter::Dropped,
    ),
    (
        "rabbitmq_global_messages_unroutable_returned_total",
        "Total number of unroutable messages returned to publishers",
        ClientCounter::Returned,
    ),
    (
        "rabbitmq_global_messages_delivered_total",
        "Total number of messages delivered to clients",
        ClientCounter::Delivered,
    ),
    (
        "rabbitmq_global_messages_delivered_consume_manual_ack_total",
        "Total number of messages delivered to consumers that acknowledge",
        ClientCounter::ConsumedManualAck,
    ),
    (
        "rabbitmq_global_messages_delivered_consume_auto_ack_total",
        "Total number of messages delivered to consumers that do not acknowledge",
        ClientCounter::ConsumedAutoAck,
    ),
    (
        "rabbitmq_global_messages_delivered_get_manual_ack_total",
        "Total number of messages fetched by basic.get, to be acknowledged",
        ClientCounter::GetManualAck,
    ),
    (
        "rabbitmq_global_messages_delivered_get_auto_ack_total",
        "Total number of messages fetched by basic.get, without acknowledgement",
        ClientCounter::GetAutoAck,
    ),
    (
        "rabbitmq_global_messages_get_empty_total",
        "Total number of times that basic.get found an empty queue",
        ClientCounter::GetEmpty,
    ),
    (
        "rabbitmq_global_messages_redelivered_total",
        "Total number of messages redelivered to clients",
        ClientCounter::Redelivered,
    ),
    (
        "rabbitmq_global_messages_acknowledged_total",
        "Total number of message acknowledgements received from clients",
        ClientCounter::Acked,
    ),
];

impl<P: Platform> Management<P> {
    /// Renders all metrics. With `per_object`, each queue has its own series instead of being summed.
    pub(super) async fn metrics(&self, per_object: bool) -> ApiResponse {
        let own = self.cluster.session().node;
        let queues: Vec<(String, QueueStatus)> = {
            let meta = self.cluster.meta();
            let led = meta.queues().filter(|(_, queue)| self.cluster.leader(queue.group) == Some(own));
            let led = led.filter_map(|(name, queue)| Some((name.to_owned(), self.cluster.queue_status(queue.group)?)));
            led.chain(self.cluster.local_queues().into_iter().map(|queue| (queue.name, queue.status))).collect()
        };
        let report = NodeReport::collect(&self.cluster);
        let mut text = String::new();
        for (name, help, is_counter, field) in QUEUE_METRICS {
            write_header(&mut text, name, help, is_counter);
            if per_object {
                for (full_name, status) in &queues {
                    let (vhost, queue) = split(full_name);
                    write_sample(&mut text, name, &[("vhost", vhost), ("queue", queue)], field(status));
                }
            } else {
                write_sample(&mut text, name, &[], queues.iter().map(|(_, status)| field(status)).sum());
            }
        }
        let counters = &self.server.counters;
        let consumers = |report: &NodeReport| -> u64 {
            let channels = report.connections.iter().flat_map(|connection| &connection.channels);
            channels.map(|channel| channel.consumers.len() as u64).sum()
        };
        let channels = || report.connections.iter().flat_map(|connection| &connection.channels);
        let opened = counters.get(ClientCounter::ChannelsOpened);
        let node_metrics = [
            ("rabbitmq_queues", "Queues available", false, queues.len() as u64),
            ("rabbitmq_connections", "Connections currently open", false, report.connections.len() as u64),
            ("rabbitmq_connections_opened_total", "Total number of connections opened", true, report.connections_total),
            ("rabbitmq_channels", "Channels currently open", false, channels().count() as u64),
            ("rabbitmq_channels_opened_total", "Total number of channels opened", true, opened),
            (
                "rabbitmq_channels_closed_total",
                "Total number of channels closed",
                true,
                opened.saturating_sub(channels().count() as u64),
            ),
            ("rabbitmq_consumers", "Consumers currently connected", false, consumers(&report)),
            (
                "rabbitmq_queues_declared_total",
                "Total number of queues declared",
                true,
                counters.get(ClientCounter::QueuesDeclared),
            ),
            ("rabbitmq_process_resident_memory_bytes", "Memory used in bytes", false, report.memory.unwrap_or(0)),
            ("rabbitmq_erlang_uptime_seconds", "Node uptime", false, report.uptime.as_secs()),
        ];
        for (name, help, is_counter, value) in node_metrics.into_iter().chain(self.resource_metrics(&report).await) {
            write_header(&mut text, name, help, is_counter);
            write_sample(&mut text, name, &[], value);
        }
        for (name, help, count) in CLIENT_METRICS {
            write_header(&mut text, name, help, true);
            write_sample(&mut text, name, &[("protocol", "amqp091")], counters.get(count));
        }
        let now = [("publishers", counters.publishers()), ("consumers", consumers(&report))];
        for (role, count) in now {
            let name = format!("rabbitmq_global_{role}");
            write_header(&mut text, &name, &format!("Current number of {role}"), false);
            write_sample(&mut text, &name, &[("protocol", "amqp091")], count);
        }
        let node = own.to_string();
        let cluster = self.cluster_name();
        let version = env!("CARGO_PKG_VERSION");
        write_header(&mut text, "rabbitmq_identity_info", "RabbitMQ node & cluster identity info", false);
        let identity = [
            ("rabbitmq_node", node.as_str()),
            ("rabbitmq_cluster", &cluster),
            ("rabbitmq_cluster_permanent_id", &cluster),
        ];
        write_sample(&mut text, "rabbitmq_identity_info", &identity, 1);
        write_header(&mut text, "rabbitmq_build_info", "RabbitMQ & Erlang/OTP version info", false);
        write_sample(
            &mut text,
            "rabbitmq_build_info",
            &[("rabbitmq_version", RABBITMQ_VERSION), ("product_name", "Warren"), ("product_version", version)],
            1,
        );
        ApiResponse::text(CONTENT_TYPE, text)
    }

    /// Returns the metrics for the node's resource use, limits and alarms.
    async fn resource_metrics(&self, report: &NodeReport) -> Vec<(&'static str, &'static str, bool, u64)> {
        let platform = self.cluster.platform();
        let config = &self.server.config;
        let memory = u64::from(report.contents > config.contents_alarm());
        let (clients, limit) = self.server.connection_slots();
        let mut all = vec![
            ("rabbitmq_process_open_tcp_sockets", "Open TCP sockets", false, clients as u64),
            ("rabbitmq_process_max_tcp_sockets", "Open TCP sockets limit", false, limit as u64),
            ("rabbitmq_alarms_memory_used_watermark", "Whether messages take too much memory", false, memory),
            (
                "rabbitmq_alarms_free_disk_space_watermark",
                "Whether the disk is nearly full",
                false,
                u64::from(report.disk_is_low),
            ),
            ("rabbitmq_resident_memory_limit_bytes", "Memory limit for messages in bytes", false, config.contents_max),
            (
                "rabbitmq_disk_space_available_limit_bytes",
                "Free disk space in bytes below which publishers are blocked",
                false,
                self.cluster.disk_min(),
            ),
            (
                "rabbitmq_connections_closed_total",
                "Total number of connections closed or terminated",
                true,
                report.connections_total - report.connections.len() as u64,
            ),
        ];
        if let Ok(Some(free)) = platform.disk().free().await {
            all.push(("rabbitmq_disk_space_available_bytes", "Disk space available in bytes", false, free));
        }
        if let Some((open, limit)) = platform.files_open() {
            all.push(("rabbitmq_process_open_fds", "Open file descriptors", false, open));
            all.push(("rabbitmq_process_max_fds", "Open file descriptors limit", false, limit));
        }
        all
    }
}

fn write_header(text: &mut String, name: &str, help: &str, is_counter: bool) {
    let kind = if is_counter { "counter" } else { "gauge" };
    writeln!(text, "# TYPE {name} {kind}\n# HELP {name} {help}").expect("writing to memory does not fail");
}

fn write_sample(text: &mut String, name: &str, labels: &[(&str, &str)], value: u64) {
    text.push_str(name);
    for (position, (label, value)) in labels.iter().enumerate() {
        let value = value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        write!(text, "{}{label}=\"{value}\"", if position == 0 { '{' } else { ',' })
            .expect("writing to memory does not fail");
    }
    let end = if labels.is_empty() { "" } else { "}" };
    writeln!(text, "{end} {value}").expect("writing to memory does not fail");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_names_are_escaped_in_labels() {
        let mut text = String::new();
        write_sample(&mut text, "m", &[("vhost", "/"), ("queue", "a\"} 1\nm{b=\"\\")], 3);
        assert_eq!(text, "m{vhost=\"/\",queue=\"a\\\"} 1\\nm{b=\\\"\\\\\"} 3\n");
    }
}
