//! Handles nodes that were removed or belong to a different cluster.

use super::{BACKOFF_MAX, Links, PING_INTERVAL, UNANSWERED_PINGS_MAX};
use crate::platform::{NodeId, Platform};

impl Links {
    /// Closes the links to a removed node and refuses its future connections. Idempotent.
    pub(crate) fn dismiss<P: Platform>(&self, platform: &P, peer: NodeId) {
        self.removed.borrow_mut().insert(peer);
        let Some(removed) = self.peers.borrow_mut().remove(&peer) else { return };
        if let Some(task) = removed.connect_task.take() {
            task.abort();
        }
        if self.bootstrap.borrow().is_founder(peer) {
            let links = self.clone();
            let platform_ = platform.clone();
            let address = removed.address.borrow().clone();
            drop(
                platform.spawn(
                    "link-removed",
                    async move { links.announce_to_removed_founder(&platform_, &address).await },
                ),
            );
        }
    }

    /// Sends handshakes to a removed founder's address indefinitely. If the founder restarts with an empty disk, this
    /// stops it from bootstrapping a second cluster. It learns of its removal when it connects back.
    async fn announce_to_removed_founder<P: Platform>(&self, platform: &P, address: &str) {
        loop {
            platform.sleep(BACKOFF_MAX).await;
            let announce = async { self.exchange_hello(&mut platform.connect(address).await?, None).await };
            tokio::select! {
                biased;
                // The reply is ignored.
                _ = announce => {}
                () = platform.sleep(PING_INTERVAL * UNANSWERED_PINGS_MAX) => {}
            }
        }
    }

    /// Keeps a founder with an empty disk from starting a cluster, because `node` may be a member of an existing one.
    pub(super) fn postpone_bootstrap(&self, node: &str, sign: &str) {
        if self.bootstrap.borrow_mut().postpone() {
            self.warn_once(format!(
                "this node's data folder is empty, but it starts no new cluster while {node} {sign}. To join the \
                 cluster of {node}, use its secret, --peers and --founders. To start a new one, stop {node}"
            ));
        }
    }

    /// Records a handshake from a different cluster with the same founders, if this node is a founder and `node` is
    /// not. This node must then have belonged to that cluster before its disk was wiped.
    pub(super) fn note_older_cluster(&self, node: NodeId) {
        let bootstrap = self.bootstrap.borrow();
        if bootstrap.is_founder(self.node) && !bootstrap.is_founder(node) {
            self.older_cluster_member.set(Some(node));
        }
    }

    /// Returns a member of this founder's previous cluster, if one has connected since the last call.
    pub(crate) fn take_older_cluster_member(&self) -> Option<NodeId> {
        self.older_cluster_member.take()
    }

    /// Returns the nodes that belong to a different cluster with the same founders.
    pub(crate) fn other_cluster_nodes(&self) -> Vec<NodeId> {
        self.other_cluster_nodes.borrow().iter().copied().collect()
    }
}
