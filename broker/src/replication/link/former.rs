//! Handles nodes that were removed or belong to a different cluster.

use super::{BACKOFF_MAX, Links, PING_INTERVAL, UNANSWERED_PINGS_MAX};
use crate::platform::{NodeId, Platform};

impl Links {
    /// Closes the links to a removed node and refuses its future connections. Idempotent.
    pub fn dismiss<P: Platform>(&self, platform: &P, peer: NodeId) {
        self.dismissed.borrow_mut().insert(peer);
        let Some(gone) = self.peers.borrow_mut().remove(&peer) else { return };
        if let Some(task) = gone.dialling.take() {
            task.abort();
        }
        if self.founding.borrow().is_founder(peer) {
            let (links, platform_, address) = (self.clone(), platform.clone(), gone.address.borrow().clone());
            drop(platform.spawn("link-removed", async move { links.remind(&platform_, &address).await }));
        }
    }

    /// Sends handshakes to a removed founder's address indefinitely. If the founder restarts with an empty disk, this
    /// stops it from bootstrapping a second cluster. It learns of its removal when it connects back.
    async fn remind<P: Platform>(&self, platform: &P, address: &str) {
        loop {
            platform.sleep(BACKOFF_MAX).await;
            tokio::select! {
                biased;
                // The reply is ignored.
                _ = self.greet(platform, address, None) => {}
                () = platform.sleep(PING_INTERVAL * UNANSWERED_PINGS_MAX) => {}
            }
        }
    }

    /// Records a handshake from a different cluster with the same founders, if this node is a founder and `node` is
    /// not. This node must then have belonged to that cluster before its disk was wiped.
    pub(super) fn note_veto(&self, node: NodeId) {
        let founding = self.founding.borrow();
        if founding.is_founder(self.node) && !founding.is_founder(node) {
            self.veto.set(Some(node));
        }
    }

    /// Returns a member of this founder's previous cluster, if one has connected since the last call.
    pub(crate) fn take_veto(&self) -> Option<NodeId> {
        self.veto.take()
    }

    /// Returns the nodes that belong to a different cluster with the same founders.
    pub(crate) fn foreign(&self) -> Vec<NodeId> {
        self.foreign.borrow().iter().copied().collect()
    }
}
