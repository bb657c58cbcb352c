//! Barriers: points from which on this node's metadata holds everything that was committed before.
//!
//! A node that was away, or is a moment behind, does not know the newest queues and bindings. "There is no such queue"
//! and "no queue is bound there" are only true behind a barrier: an operation of the metadata's log that changes
//! nothing and, once applied here, has brought all that was before it. One is under way at a time, for whoever waits.

use std::cell::Cell;

use tokio::sync::Notify;

use super::Cluster;
use crate::{
    platform::{Platform, Sabotage},
    routing::MetaOperation,
};

#[derive(Default)]
pub(super) struct Barriers {
    /// The number of the last one that was begun.
    begun: Cell<u64>,
    /// The last one that was applied.
    passed: Cell<u64>,
    moved: Notify,
}

impl<P: Platform> Cluster<P> {
    /// The number of the next barrier that begins: behind it is all that is committed by now.
    pub(crate) fn next_barrier(&self) -> u64 {
        if self.platform().sabotaged(Sabotage::BarrierUnderWay) {
            return self.inner.barriers.passed.get() + 1;
        }
        self.inner.barriers.begun.get() + 1
    }

    /// Waits until this node has passed that barrier, and sees to it that it begins. Cancel-safe. Without a majority of
    /// the metadata within reach this takes for ever.
    pub(crate) async fn pass(&self, barrier: u64) {
        let barriers = &self.inner.barriers;
        while barriers.passed.get() < barrier {
            let moved = barriers.moved.notified();
            if barriers.begun.get() == barriers.passed.get() {
                self.begin_barrier();
            }
            moved.await;
        }
    }

    /// Waits until this node's metadata holds everything that is committed by now.
    pub(crate) async fn catch_up(&self) {
        self.pass(self.next_barrier()).await;
    }

    /// Waits until this node's metadata holds everything that was committed when the node started.
    pub(crate) async fn caught_up(&self) {
        self.pass(1).await;
    }

    /// Whether the cluster has that virtual host. Before it says no, it makes sure that this node's view is not stale.
    pub(crate) async fn has_vhost(&self, name: &str) -> bool {
        if self.meta().has_vhost(name) {
            return true;
        }
        self.catch_up().await;
        self.meta().has_vhost(name)
    }

    fn begin_barrier(&self) {
        let cluster = self.clone();
        let number = self.next_barrier();
        self.inner.barriers.begun.set(number);
        // A task of its own: whoever waits may stop waiting.
        self.platform().spawn("barrier", async move {
            // Whatever comes of it: it was applied here, or a snapshot was that has it behind it.
            cluster.change_meta(MetaOperation::Barrier).await;
            let barriers = &cluster.inner.barriers;
            barriers.passed.set(number);
            if cluster.platform().sabotaged(Sabotage::BarrierWakesOne) {
                return barriers.moved.notify_one();
            }
            barriers.moved.notify_waiters();
        });
    }
}
