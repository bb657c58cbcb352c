//! Lists the connections, channels and consumers of all nodes.

use std::collections::BTreeSet;

use serde_json::{Value as Json, json};

use super::{Management, response::ApiResponse};
use crate::{
    cluster::{ChannelStatus, ConnectionStatus, ConsumerName},
    operator::{Reply, Request},
    platform::{NodeId, Platform},
    routing::{Arguments, QueueRecord, split},
};

impl<P: Platform> Management<P> {
    /// Calls `items` for every connection of every reachable node, and concatenates the results.
    async fn flat_map_connections(&self, items: impl Fn(NodeId, &ConnectionStatus) -> Vec<Json>) -> Vec<Json> {
        let view = self.view().await;
        let all = view.reports.iter().flat_map(|(node, report)| report.connections.iter().map(|it| (*node, it)));
        all.flat_map(|(node, connection)| items(node, connection)).collect()
    }

    pub(super) async fn connections(&self) -> Vec<Json> {
        let wall = self.cluster.platform().wall();
        self.flat_map_connections(|node, it| {
            let (peer, host) = it.name.split_once(" -> ").unwrap_or((&it.name, ""));
            let (peer_host, peer_port) = address(peer);
            let (host, port) = address(host);
            let mut properties = json!({"product": it.library});
            // rabbitmqadmin v2 accepts a missing name, but not a null.
            if let Some(name) = &it.client_name {
                properties["connection_name"] = json!(name);
            }
            vec![json!({
                "name": it.name, "user_provided_name": it.client_name, "node": node.to_string(), "vhost": it.vhost,
                "user": it.user, "protocol": "AMQP 0-9-1", "state": if it.blocked { "blocked" } else { "running" },
                "channels": it.channels.len(), "channel_max": it.channel_max, "frame_max": it.frame_max,
                "timeout": it.heartbeat, "connected_at": wall.saturating_sub(it.age).as_millis() as u64,
                "peer_host": peer_host, "peer_port": peer_port, "host": host, "port": port, "type": "network",
                "client_properties": properties,
            })]
        })
        .await
    }

    pub(super) async fn channels(&self) -> Vec<Json> {
        self.flat_map_connections(|node, connection| {
            connection.channels.iter().map(|it| channel(node, connection, it)).collect()
        })
        .await
    }

    pub(super) async fn consumers(&self) -> Vec<Json> {
        let waiting = self.waiting_consumers().await;
        self.flat_map_connections(|node, connection| {
            let all =
                connection.channels.iter().flat_map(|channel| channel.consumers.iter().map(move |it| (channel, it)));
            let item = |(of, it): (&ChannelStatus, &crate::cluster::ConsumerStatus)| {
                let (vhost, queue) = split(&it.queue);
                let waits = waiting.contains(&(connection.name.clone(), of.number, it.tag.clone()));
                json!({
                    "consumer_tag": it.tag, "queue": {"name": queue, "vhost": vhost}, "ack_required": it.acks,
                    "exclusive": it.exclusive, "prefetch_count": it.prefetch, "active": !waits,
                    "activity_status": if waits { "waiting" } else { "up" }, "arguments": {},
                    "channel_details": details(node, connection, of),
                    "consumer_timeout": self.consumer_timeout_ms(&it.queue),
                })
            };
            all.map(item).collect()
        })
        .await
    }

    /// Returns the consumer timeout from the queue's arguments or policies, or else this node's default. 0 means no
    /// timeout.
    fn consumer_timeout_ms(&self, queue: &str) -> u64 {
        let meta = self.cluster.meta();
        let (vhost, name) = split(queue);
        let none = Arguments::new();
        let declared = meta.queue(queue).map_or(&none, |queue| &queue.spec.arguments);
        let timeout = meta.policies().consumer_timeout(vhost, name, declared);
        timeout.unwrap_or(self.server.config.consumer_timeout).as_millis() as u64
    }

    /// Returns the standby consumers of single-active-consumer queues, from all nodes that report them.
    async fn waiting_consumers(&self) -> BTreeSet<ConsumerName> {
        let single = |(_, queue): (&str, &QueueRecord)| self.cluster.has_single_active_consumer(queue.group);
        if !self.cluster.meta().queues().any(single) {
            return BTreeSet::new();
        }
        let others =
            self.query_peers(&Request::WaitingConsumers).await.into_iter().flat_map(|(_, reply)| match reply {
                Reply::WaitingConsumers(waiting) => waiting,
                _ => Vec::new(),
            });
        self.cluster.waiting_consumers().into_iter().chain(others).collect::<BTreeSet<_>>()
    }

    /// Closes the named connection on the node that has it.
    pub(super) async fn close_connection(&self, name: &str, reason: &str) -> Result<ApiResponse, ApiResponse> {
        let request = Request::CloseConnection { name: name.to_owned(), reason: reason.to_owned() };
        let here = self.cluster.clients().close(name, reason);
        let closed = here || self.query_peers(&request).await.iter().any(|(_, reply)| *reply == Reply::Closed(true));
        if closed { Ok(ApiResponse::status(hyper::StatusCode::NO_CONTENT)) } else { Err(ApiResponse::not_found()) }
    }
}

fn channel(node: NodeId, connection: &ConnectionStatus, it: &ChannelStatus) -> Json {
    let (peer_host, peer_port) = peer(connection);
    json!({
        "name": channel_name(connection, it), "number": it.number, "node": node.to_string(), "vhost": connection.vhost,
        "user": connection.user, "state": "running", "confirm": it.confirms, "transactional": it.transactional,
        "prefetch_count": it.prefetch, "global_prefetch_count": it.prefetch_shared,
        "messages_unacknowledged": it.unacked, "messages_unconfirmed": it.unconfirmed,
        "consumer_count": it.consumers.len(),
        "connection_details": {"name": connection.name, "peer_host": peer_host, "peer_port": peer_port},
    })
}

fn details(node: NodeId, connection: &ConnectionStatus, it: &ChannelStatus) -> Json {
    let (peer_host, peer_port) = peer(connection);
    json!({
        "name": channel_name(connection, it), "number": it.number, "node": node.to_string(), "user": connection.user,
        "connection_name": connection.name, "peer_host": peer_host, "peer_port": peer_port,
    })
}

pub(super) fn channel_name(connection: &ConnectionStatus, channel: &ChannelStatus) -> String {
    format!("{} ({})", connection.name, channel.number)
}

fn peer(connection: &ConnectionStatus) -> (&str, u16) {
    address(connection.name.split(" -> ").next().unwrap_or_default())
}

fn address(text: &str) -> (&str, u16) {
    text.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?))).unwrap_or((text, 0))
}
