//! Spreads queue leaders evenly over the nodes in service. Restarts concentrate leaders on the remaining nodes.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde_json::Value as Json;

use super::{Management, response::ApiResponse};
use crate::{
    operator::{self, Request},
    platform::{NodeId, Platform},
    routing::full_name,
};

impl<P: Platform> Management<P> {
    /// Starts a background task that transfers leaderships one at a time.
    pub(super) async fn rebalance(&self) -> ApiResponse {
        let view = self.view_with_node_states().await;
        let queues = self.queues_in_view(&view, None, None).await;
        let serves = |node: &NodeId| view.is_up(*node) && !view.drained.contains(node);
        let nodes: Vec<NodeId> = view.members.iter().copied().filter(serves).collect();
        let transfers = plan_transfers(&queues, &nodes);
        let platform = self.cluster.platform().clone();
        let addresses = self.own_address_first();
        tracing::info!("rebalancing: transferring the leadership of {} queues", transfers.len());
        drop(self.cluster.platform().spawn("rebalance", async move {
            for (queue, to) in transfers {
                let request = Request::TransferLeader { queue, to };
                if let Err(error) =
                    operator::send_request(&platform, &addresses, &request, super::REQUEST_TIMEOUT).await
                {
                    tracing::warn!("leadership transfer failed: {error}");
                }
            }
        }));
        ApiResponse::status(StatusCode::NO_CONTENT)
    }
}

/// Plans leadership transfers so that the leader counts of `nodes` differ by at most one, as far as the queues' voters
/// allow.
fn plan_transfers(queues: &[Json], nodes: &[NodeId]) -> Vec<(String, NodeId)> {
    let named = |value: &Json| nodes.iter().copied().find(|node| *value == node.to_string());
    let led = |queue: &&Json| queue["type"] == "quorum" && queue["node"].is_string();
    let mut leader_counts: BTreeMap<NodeId, usize> = nodes.iter().map(|node| (*node, 0)).collect();
    for node in queues.iter().filter(led).filter_map(|queue| named(&queue["node"])) {
        *leader_counts.entry(node).or_default() += 1;
    }
    let mut transfers = Vec::new();
    for queue in queues.iter().filter(led) {
        let from = named(&queue["node"]);
        let others = queue["online"].as_array().into_iter().flatten().filter_map(named);
        let Some(to) = others.min_by_key(|node| leader_counts[node]) else { continue };
        // Always move leadership away from a node that is out of service.
        if from.is_none_or(|from| leader_counts[&from] > leader_counts[&to] + 1) {
            from.into_iter().for_each(|from| *leader_counts.entry(from).or_default() -= 1);
            *leader_counts.entry(to).or_default() += 1;
            let text = |field: &str| queue[field].as_str().unwrap_or_default();
            transfers.push((full_name(text("vhost"), text("name")), to));
        }
    }
    transfers
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn queue(name: usize, node: &str, online: &[&str]) -> Json {
        json!({"type": "quorum", "vhost": "/", "name": format!("q{name}"), "node": node, "online": online})
    }

    #[test]
    fn leaders_are_spread_and_stay_where_they_are_even() {
        let nodes = [1, 2, 3].map(NodeId);
        let all = ["n1", "n2", "n3"];
        let unbalanced: Vec<Json> = (0..9).map(|n| queue(n, "n1", &all)).collect();
        let moved = plan_transfers(&unbalanced, &nodes);
        let to = |node| moved.iter().filter(|(_, to)| *to == NodeId(node)).count();
        assert_eq!((moved.len(), to(2), to(3)), (6, 3, 3));
        let even: Vec<Json> = (0..9).map(|n| queue(n, all[n % 3], &all)).collect();
        assert_eq!(plan_transfers(&even, &nodes), []);
        // n1 is out of service, and is the only voter of the second queue.
        let some = [queue(0, "n1", &all), queue(1, "n1", &["n1"])];
        assert_eq!(plan_transfers(&some, &nodes[1..]), [("q0".to_owned(), NodeId(2))]);
    }
}
