//! Read barriers, which bring this node's metadata up to date.
//!
//! A lagging node may not know the newest queues and bindings. It may answer "no such queue" or "no queue is bound"
//! only after a barrier. A barrier is a no-op in the metadata log: once it is applied locally, so are all earlier
//! entries. One barrier is in flight at a time, shared by all waiters.

use std::cell::Cell;

use tokio::sync::Notify;

use super::Cluster;
use crate::{platform::Platform, routing::MetaOperation};

#[derive(Default)]
pub(super) struct Barriers {
    /// The number of the last barrier started.
    begun: Cell<u64>,
    /// The number of the last barrier applied.
    passed: Cell<u64>,
    advanced: Notify,
}

impl<P: Platform> Cluster<P> {
    /// Returns the number of the next barrier to start. That barrier covers every entry committed so far.
    pub(crate) fn next_barrier(&self) -> u64 {
        let barriers = &self.inner.barriers;
        planted!(self.platform(), barriers.begun.get() + 1, BarrierUnderWay => barriers.passed.get() + 1)
    }

    /// Waits until `barrier` is applied on this node, starting it if necessary. Cancel-safe.
    ///
    /// Waits indefinitely while the metadata group has no reachable majority.
    pub(crate) async fn wait_for_barrier(&self, barrier: u64) {
        let barriers = &self.inner.barriers;
        while barriers.passed.get() < barrier {
            let advanced = barriers.advanced.notified();
            if barriers.begun.get() == barriers.passed.get() {
                self.begin_barrier();
            }
            advanced.await;
        }
    }

    /// Waits until this node has applied all metadata changes committed before the call.
    pub(crate) async fn catch_up(&self) {
        self.wait_for_barrier(self.next_barrier()).await;
    }

    /// Waits until this node has applied all metadata changes committed before the node started.
    pub(crate) async fn caught_up(&self) {
        self.wait_for_barrier(1).await;
    }

    /// Returns whether the virtual host exists. Catches up with the metadata log before returning false.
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
        // Use a separate task, because the caller may be cancelled.
        self.platform().spawn("barrier", async move {
            // The outcome does not matter: either the barrier or a later snapshot has been applied.
            cluster.change_meta(MetaOperation::Barrier).await;
            let barriers = &cluster.inner.barriers;
            barriers.passed.set(number);
            planted!(
                cluster.platform(),
                barriers.advanced.notify_waiters(),
                BarrierWakesOne => barriers.advanced.notify_one()
            );
        });
    }
}
