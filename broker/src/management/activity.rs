//! Client activity, which only the client's node knows: message counters by virtual host, and the progress of
//! consumers. Nodes exchange it as JSON, and only for the responses that show it.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json, json};

use super::{Management, clients::channel_name, rates};
use crate::{
    operator::{Reply, Request},
    platform::Platform,
    routing::full_name,
};

/// The API path from which other nodes fetch this node's activity.
const ACTIVITY_PATH: &str = "/api/nodes/here/activity";

/// The activity of all nodes that answered.
pub(super) struct Activity {
    nodes: Vec<Json>,
    /// Whether a node is too old to report its activity.
    has_older_node: bool,
}

impl<P: Platform> Management<P> {
    pub(super) async fn activity(&self) -> Activity {
        let request = Request::Api { method: "GET".to_owned(), path: ACTIVITY_PATH.to_owned(), body: Vec::new() };
        let replies = self.query_peers(&request).await;
        Activity::new(self.local_activity(), replies.into_iter().map(|(_, reply)| reply))
    }

    /// Returns `message_stats` by virtual host, and the consumers with manual acks by the full name of their queue.
    pub(super) fn local_activity(&self) -> Json {
        // A node without an HTTP listener runs no sampling task.
        self.sample_if_due();
        let vhosts: Map<String, Json> = (self.vhost_counts().iter())
            .map(|(vhost, counts)| (vhost.clone(), self.rates.client_stats(vhost, counts)))
            .collect();
        let clients = self.cluster.clients();
        let mut consumers: BTreeMap<String, Vec<Json>> = BTreeMap::new();
        for connection in clients.status(self.cluster.platform().now()) {
            for channel in &connection.channels {
                for it in &channel.consumers {
                    let status = it.place.and_then(|(_, key)| clients.acks.status(key.channel.channel, &it.tag));
                    let Some(status) = status else { continue };
                    consumers.entry(it.queue.clone()).or_default().push(json!({
                        "channel": channel_name(&connection, channel), "consumer_tag": it.tag,
                        "messages_unacknowledged": status.unacked, "ack_wait_ms": status.wait.as_millis() as u64,
                        "stalled": status.is_stalled,
                    }));
                }
            }
        }
        json!({"vhosts": vhosts, "consumers": consumers})
    }
}

impl Activity {
    fn new(own: Json, replies: impl IntoIterator<Item = Reply>) -> Self {
        let mut activity = Self { nodes: vec![own], has_older_node: false };
        for reply in replies {
            match reply {
                Reply::Api(200, body) => activity.nodes.extend(serde_json::from_slice(&body).ok()),
                Reply::Api(404, _) => activity.has_older_node = true,
                _ => {}
            }
        }
        activity
    }

    /// Sums the `message_stats` of `vhosts` over all nodes. Returns `None` if an older node's clients would be missing.
    pub(super) fn message_stats<'a>(&self, vhosts: impl IntoIterator<Item = &'a str>) -> Option<Json> {
        let stats = vhosts.into_iter().flat_map(|vhost| self.nodes.iter().map(move |node| &node["vhosts"][vhost]));
        (!self.has_older_node).then(|| rates::sum_client_stats(stats.filter(|stats| !stats.is_null())))
    }

    /// Returns the progress of the consumers of the queue with this full name.
    pub(super) fn consumers(&self, queue: &str) -> impl Iterator<Item = &Json> {
        self.nodes.iter().filter_map(move |node| node["consumers"][queue].as_array()).flatten()
    }

    /// Adds the field `consumers_stalled` to each queue.
    pub(super) fn count_stalled(&self, queues: &mut [Json]) {
        for queue in queues {
            let [vhost, name] = ["vhost", "name"].map(|field| queue[field].as_str().unwrap_or_default());
            let stalled = self.consumers(&full_name(vhost, name)).filter(|it| it["stalled"] == true).count();
            queue["consumers_stalled"] = stalled.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_summed_unless_a_node_is_too_old_to_report_them() {
        let node = json!({"vhosts": {"/": {"publish": 2}, "shop": {"publish": 5}}});
        let published = |reply| Some(Activity::new(node.clone(), [reply]).message_stats(["/"])?["publish"].clone());
        assert_eq!(published(Reply::Api(200, node.to_string().into())), Some(json!(4)));
        assert_eq!(published(Reply::Api(404, Vec::new())), None);
    }
}
