//! Metrics in the Prometheus text format. They use RabbitMQ's names, so that its dashboards work.
//!
//! Each node reports only the queues that it leads, its own clients and its own process, so sums over the cluster are
//! correct.

use std::fmt::Write;

use super::{Management, answer::Answer};
use crate::{
    RABBITMQ_VERSION,
    amqp::Counted,
    cluster::QueueStatus,
    operator::NodeReport,
    platform::{Disk, Platform},
    routing::split,
};

const KIND: &str = "text/plain; version=0.0.4; charset=utf-8";

type Field = fn(&QueueStatus) -> u64;

/// The queue metrics: name, help text, whether the metric is a counter, and its accessor.
const OF_QUEUES: [(&str, &str, bool, Field); 9] = [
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
const OF_CLIENTS: [(&str, &str, Counted); 14] = [
    ("rabbitmq_global_messages_received_total", "Total number of messages received from publishers", Counted::Received),
    (
        "rabbitmq_global_messages_received_confirm_total",
        "Total number of messages received from publishers using confirms",
        Counted::ReceivedConfirm,
    ),
    (
        "rabbitmq_global_messages_confirmed_total",
        "Total number of messages confirmed to publishers",
        Counted::Confirmed,
    ),
    ("rabbitmq_global_messages_routed_total", "Total number of messages routed to queues", Counted::Routed),
    (
        "rabbitmq_global_messages_unroutable_dropped_total",
        "Total number of unroutable messages dropped",
        Counted::Dropped,
    ),
    (
        "rabbitmq_global_messages_unroutable_returned_total",
        "Total number of unroutable messages returned to publishers",
        Counted::Returned,
    ),
    ("rabbitmq_global_messages_delivered_total", "Total number of messages delivered to clients", Counted::Delivered),
    (
        "rabbitmq_global_messages_delivered_consume_manual_ack_total",
        "Total number of messages delivered to consumers that acknowledge",
        Counted::ConsumedManualAck,
    ),
    (
        "rabbitmq_global_messages_delivered_consume_auto_ack_total",
        "Total number of messages delivered to consumers that do not acknowledge",
        Counted::ConsumedAutoAck,
    ),
    (
        "rabbitmq_global_messages_delivered_get_manual_ack_total",
        "Total number of messages fetched by basic.get, to be acknowledged",
        Counted::GotManualAck,
    ),
    (
        "rabbitmq_global_messages_delivered_get_auto_ack_total",
        "Total number of messages fetched by basic.get, without acknowledgement",
        Counted::GotAutoAck,
    ),
    (
        "rabbitmq_global_messages_get_empty_total",
        "Total number of times that basic.get found an empty queue",
        Counted::GotNothing,
    ),
    (
        "rabbitmq_global_messages_redelivered_total",
        "Total number of messages redelivered to clients",
        Counted::Redelivered,
    ),
    (
        "rabbitmq_global_messages_acknowledged_total",
        "Total number of message acknowledgements received from clients",
        Counted::Acked,
    ),
];

impl<P: Platform> Management<P> {
    /// Renders all metrics. With `per_object`, each queue has its own series instead of being summed.
    pub(super) async fn metrics(&self, per_object: bool) -> Answer {
        let own = self.cluster.session().node;
        let queues: Vec<(String, QueueStatus)> = {
            let meta = self.cluster.meta();
            let led = meta.queues().filter(|(_, queue)| self.cluster.leader(queue.group) == Some(own));
            let led = led.filter_map(|(name, queue)| Some((name.to_owned(), self.cluster.queue_status(queue.group)?)));
            led.chain(self.cluster.local_queues().into_iter().map(|queue| (queue.name, queue.status))).collect()
        };
        let report = NodeReport::of(&self.cluster);
        let mut text = String::new();
        for (name, help, rises, field) in OF_QUEUES {
            head(&mut text, name, help, rises);
            if per_object {
                for (full_name, status) in &queues {
                    let (vhost, queue) = split(full_name);
                    line(&mut text, name, &[("vhost", vhost), ("queue", queue)], field(status));
                }
            } else {
                line(&mut text, name, &[], queues.iter().map(|(_, status)| field(status)).sum());
            }
        }
        let tally = &self.server.tally;
        let consumers = |report: &NodeReport| -> u64 {
            let channels = report.connections.iter().flat_map(|connection| &connection.channels);
            channels.map(|channel| channel.consumers.len() as u64).sum()
        };
        let channels = || report.connections.iter().flat_map(|connection| &connection.channels);
        let opened = tally.of(Counted::ChannelsOpened);
        let of_node = [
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
                tally.of(Counted::QueuesDeclared),
            ),
            ("rabbitmq_process_resident_memory_bytes", "Memory used in bytes", false, report.memory.unwrap_or(0)),
            ("rabbitmq_erlang_uptime_seconds", "Node uptime", false, report.uptime.as_secs()),
        ];
        for (name, help, rises, value) in of_node.into_iter().chain(self.of_machine(&report).await) {
            head(&mut text, name, help, rises);
            line(&mut text, name, &[], value);
        }
        for (name, help, count) in OF_CLIENTS {
            head(&mut text, name, help, true);
            line(&mut text, name, &[("protocol", "amqp091")], tally.of(count));
        }
        let now = [("publishers", tally.publishers()), ("consumers", consumers(&report))];
        for (who, count) in now {
            let name = format!("rabbitmq_global_{who}");
            head(&mut text, &name, &format!("Current number of {who}"), false);
            line(&mut text, &name, &[("protocol", "amqp091")], count);
        }
        let (node, cluster, version) = (own.to_string(), self.cluster_name(), env!("CARGO_PKG_VERSION"));
        head(&mut text, "rabbitmq_identity_info", "RabbitMQ node & cluster identity info", false);
        let identity = [
            ("rabbitmq_node", node.as_str()),
            ("rabbitmq_cluster", &cluster),
            ("rabbitmq_cluster_permanent_id", &cluster),
        ];
        line(&mut text, "rabbitmq_identity_info", &identity, 1);
        head(&mut text, "rabbitmq_build_info", "RabbitMQ & Erlang/OTP version info", false);
        line(
            &mut text,
            "rabbitmq_build_info",
            &[("rabbitmq_version", RABBITMQ_VERSION), ("product_name", "Warren"), ("product_version", version)],
            1,
        );
        Answer::text(KIND, text)
    }

    /// Returns the metrics for the node's resource use, limits and alarms.
    async fn of_machine(&self, report: &NodeReport) -> Vec<(&'static str, &'static str, bool, u64)> {
        let platform = self.cluster.platform();
        let config = &self.server.config;
        let memory = u64::from(report.contents > config.contents_alarm());
        let (clients, most) = self.server.seats();
        let mut all = vec![
            ("rabbitmq_process_open_tcp_sockets", "Open TCP sockets", false, clients as u64),
            ("rabbitmq_process_max_tcp_sockets", "Open TCP sockets limit", false, most as u64),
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
        if let Some((open, most)) = platform.files_open() {
            all.push(("rabbitmq_process_open_fds", "Open file descriptors", false, open));
            all.push(("rabbitmq_process_max_fds", "Open file descriptors limit", false, most));
        }
        all
    }
}

fn head(text: &mut String, name: &str, help: &str, rises: bool) {
    let kind = if rises { "counter" } else { "gauge" };
    writeln!(text, "# TYPE {name} {kind}\n# HELP {name} {help}").expect("writing to memory does not fail");
}

fn line(text: &mut String, name: &str, labels: &[(&str, &str)], value: u64) {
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
    fn what_clients_call_their_queues_stays_one_label() {
        let mut text = String::new();
        line(&mut text, "m", &[("vhost", "/"), ("queue", "a\"} 1\nm{b=\"\\")], 3);
        assert_eq!(text, "m{vhost=\"/\",queue=\"a\\\"} 1\\nm{b=\\\"\\\\\"} 3\n");
    }
}
