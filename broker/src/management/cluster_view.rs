//! Builds a view of the whole cluster by querying each node for its local state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde_json::Value as Json;
use tokio::sync::mpsc;

use super::{Management, node_details::NODE_DETAILS_PATH};
use crate::{
    operator::{self, NodeReport, Reply, Request, request_once},
    platform::{GroupId, NodeId, Platform},
};

/// A node that does not reply within this time counts as unreachable.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);

/// The reports of the nodes that answered.
#[derive(Default)]
pub(super) struct ClusterView {
    pub(super) members: Vec<NodeId>,
    pub(super) reports: BTreeMap<NodeId, NodeReport>,
    pub(super) details: BTreeMap<NodeId, Json>,
    /// The drained nodes. Filled only by `view_with_node_states`.
    pub(super) drained: BTreeSet<NodeId>,
    /// Whether this node knows no leader of the metadata.
    pub(super) leaderless: bool,
    /// Nodes that belong to a different cluster with the same founders.
    pub(super) other_cluster_nodes: Vec<NodeId>,
}

impl ClusterView {
    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.reports.contains_key(&node)
    }

    /// Returns a node's additional details as JSON. Null for older nodes, which do not report them.
    pub(super) fn details(&self, node: NodeId) -> &Json {
        self.details.get(&node).unwrap_or(&Json::Null)
    }

    /// Returns the members that did not reply.
    pub(super) fn unreachable(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().copied().filter(|node| !self.is_up(*node))
    }
}

impl<P: Platform> Management<P> {
    pub(super) async fn view(&self) -> ClusterView {
        let own = self.cluster.session().node;
        let members = self.cluster.nodes();
        let mut reports = BTreeMap::from_iter([(own, NodeReport::collect(&self.cluster))]);
        let mut details = BTreeMap::from_iter([(own, self.node_details().await)]);
        let details_request =
            Request::Api { method: "GET".to_owned(), path: NODE_DETAILS_PATH.to_owned(), body: Vec::new() };
        let (others, known) = tokio::join!(self.query_peers(&Request::Report), self.query_peers(&details_request));
        for (node, reply) in others.into_iter().chain(known) {
            match reply {
                Reply::Report(report) => {
                    reports.insert(node, *report);
                }
                Reply::Api(200, body) => {
                    details.insert(node, serde_json::from_slice(&body).unwrap_or_default());
                }
                _ => {}
            }
        }
        ClusterView { members, reports, details, ..ClusterView::default() }
    }

    /// Returns the cluster view, including drained nodes, nodes of another cluster and whether the metadata has a
    /// leader.
    pub(super) async fn view_with_node_states(&self) -> ClusterView {
        let (view, drained, meta) = tokio::join!(self.view(), self.drained(), self.driver.status(GroupId::META));
        let leaderless = meta.is_none_or(|meta| meta.leader.is_none());
        ClusterView { drained, leaderless, other_cluster_nodes: self.cluster.other_cluster_nodes(), ..view }
    }

    /// Sends `request` to all other nodes concurrently. Returns the replies that arrive within `REPLY_TIMEOUT`.
    pub(super) async fn query_peers(&self, request: &Request) -> Vec<(NodeId, Reply)> {
        self.query_peers_within(request, REPLY_TIMEOUT).await
    }

    /// Sends `request` to all other nodes concurrently. Returns the replies that arrive within `timeout`.
    pub(super) async fn query_peers_within(&self, request: &Request, timeout: Duration) -> Vec<(NodeId, Reply)> {
        let platform = self.cluster.platform();
        let own = self.cluster.session().node;
        let (replies, mut replied) = mpsc::unbounded_channel();
        for (node, address) in self.addresses().into_iter().filter(|(node, _)| *node != own) {
            let transport = platform.clone();
            let request = request.clone();
            let replies = replies.clone();
            drop(platform.spawn("http-ask", async move {
                tokio::select! {
                    biased;
                    reply = request_once(&transport, &address, &request) => if let Ok(reply) = reply {
                        // The send fails only if the caller was cancelled.
                        replies.send((node, reply)).ok();
                    },
                    () = Platform::sleep(&transport, timeout) => {}
                }
            }));
        }
        drop(replies);
        let mut all = Vec::new();
        while let Some(reply) = replied.recv().await {
            all.push(reply);
        }
        all
    }

    /// Returns the members' addresses for an operator request. This node comes first, because it can redirect to the
    /// right node.
    pub(super) fn own_address_first(&self) -> Vec<String> {
        let mut addresses = self.addresses();
        let own = addresses.remove(&self.cluster.session().node);
        own.into_iter().chain(addresses.into_values()).collect()
    }

    /// Returns how many log entries each replica of a queue lags behind. Empty if the leader does not reply.
    pub(super) async fn replication_lag(&self, queue: &str) -> BTreeMap<NodeId, u64> {
        let request = Request::Behind { queue: queue.to_owned() };
        match operator::send_request(self.cluster.platform(), &self.own_address_first(), &request, REPLY_TIMEOUT).await
        {
            Ok(Reply::Behind(behind)) => behind,
            _ => BTreeMap::new(),
        }
    }

    async fn drained(&self) -> BTreeSet<NodeId> {
        let replies = self.query_peers(&Request::IsDrained).await;
        let others = replies.into_iter().filter(|(_, reply)| *reply == Reply::Drained(true)).map(|(node, _)| node);
        let own = Some(self.cluster.session().node).filter(|_| self.cluster.is_leaving());
        others.chain(own).collect::<BTreeSet<_>>()
    }

    /// Returns the cluster address of each member.
    pub(super) fn addresses(&self) -> BTreeMap<NodeId, String> {
        let address = |node: NodeId| self.cluster.address_of(node).or_else(|| self.peers.get(&node).cloned());
        self.cluster.meta().members().filter_map(|node| Some((node, address(node)?))).collect::<BTreeMap<_, _>>()
    }
}
