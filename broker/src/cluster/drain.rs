//! Maintenance mode: moves leaders and clients off a node.

use std::{collections::BTreeMap, time::Duration};

use super::Cluster;
use crate::platform::Platform;

/// The close reason sent to clients, copied from RabbitMQ.
const DRAINED: &str = "Node was put into maintenance mode";
const REMOVED: &str = "Node was removed from its cluster";

/// How often a drained node checks whether it has become a leader again.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl<P: Platform> Cluster<P> {
    /// Returns whether this node refuses clients because it is drained or shutting down.
    pub(crate) fn is_leaving(&self) -> bool {
        self.inner.leaving.get()
    }

    pub(crate) fn set_leaving(&self, leaving: bool) {
        self.inner.leaving.set(leaving);
        if !leaving {
            self.clients().resume_accepting();
        }
        self.inner.leaving_changed.notify_waiters();
    }

    /// Waits until [`Self::is_leaving`] equals `leaving`. Cancel-safe.
    pub(crate) async fn until_leaving(&self, leaving: bool) {
        while self.is_leaving() != leaving {
            self.inner.leaving_changed.notified().await;
        }
    }

    /// Enters maintenance mode: closes client connections, and transfers leadership to other nodes until the mode ends.
    /// The node remains a voting follower, so fault tolerance is unchanged.
    pub(crate) async fn drain(&self) {
        self.leave(DRAINED).await;
    }

    /// Waits until this node is removed from the cluster, then drains it. A removed node drops out of each queue's
    /// group, so it would not learn the outcome of its clients' publishes.
    pub(crate) async fn leave_when_removed(&self) {
        let own = self.platform().node();
        while !self.meta().removed().contains(&own) {
            self.inner.leaving_changed.notified().await;
        }
        self.leave(REMOVED).await;
    }

    async fn leave(&self, reason: &str) {
        if self.is_leaving() {
            return;
        }
        self.set_leaving(true);
        let mut recent = BTreeMap::new();
        self.hand_over_excluding(&mut recent).await;
        // Maintenance mode may have ended during the transfer.
        if !self.is_leaving() {
            return;
        }
        planted!(self.platform(), self.clients().close_all(reason), DrainKeepsClients => {});
        let cluster = self.clone();
        drop(self.platform().spawn("drained", async move {
            loop {
                cluster.platform().sleep(LEADER_CHECK_INTERVAL).await;
                if !cluster.is_leaving() {
                    return;
                }
                cluster.hand_over_excluding(&mut recent).await;
            }
        }));
    }
}
