//! Nodes that are no peers: they were removed, or have begun another cluster.

use super::{BACKOFF_MAX, Links, PING_INTERVAL, UNANSWERED_PINGS_MAX};
use crate::platform::{NodeId, Platform};

impl Links {
    /// Ends the links to a node that was removed from the cluster, and all talk with it. Safe to repeat.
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

    /// Says hello for ever where a removed founder was. If it comes back on an empty disk, it hears of the cluster
    /// before it begins one of its own; and once it calls back, that it was removed.
    async fn remind<P: Platform>(&self, platform: &P, address: &str) {
        loop {
            platform.sleep(BACKOFF_MAX).await;
            tokio::select! {
                biased;
                // Whatever the answer is.
                _ = self.greet(platform, address, None) => {}
                () = platform.sleep(PING_INTERVAL * UNANSWERED_PINGS_MAX) => {}
            }
        }
    }

    /// A node of another cluster of the same founders has said hello. If it is none of them, and this node is one, then
    /// that cluster had this node as a member before its disk was emptied.
    pub(super) fn note_veto(&self, node: NodeId) {
        let founding = self.founding.borrow();
        if founding.is_founder(self.node) && !founding.is_founder(node) {
            self.veto.set(Some(node));
        }
    }

    /// A member of the cluster that this founder has forgotten, if one has said hello since the last call.
    pub(crate) fn take_veto(&self) -> Option<NodeId> {
        self.veto.take()
    }

    /// The nodes that belong to another cluster of the same founders.
    pub(crate) fn foreign(&self) -> Vec<NodeId> {
        self.foreign.borrow().iter().copied().collect()
    }
}
