//! Tests whether this node can commit, for health checks.
//!
//! A node may know every leader and still serve no client: its disk is stalled, a link works in one direction only, or
//! the cluster does not admit its session. The test proposes one metadata barrier, and watches the queue operations
//! that are pending anyway. It proposes nothing to a queue, so hibernating queues stay asleep.

use std::time::Duration;

use super::Cluster;
use crate::platform::{GroupId, NodeId, Platform};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Peers ping each other twice a second. A link counts as broken after this long without any message.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// The result of [`Cluster::probe_progress`].
pub(crate) struct Progress {
    /// Whether the barrier was applied on this node in time.
    pub(crate) metadata_commits: bool,
    /// The full names of the queues that did not apply this node's oldest pending operation in time.
    pub(crate) stalled_queues: Vec<String>,
    /// The members from which this node receives nothing.
    pub(crate) silent_peers: Vec<NodeId>,
}

impl<P: Platform> Cluster<P> {
    /// Returns as soon as everything has made progress, or after `timeout`. A busy queue passes whatever its backlog,
    /// because only its oldest operation has to be applied.
    pub(crate) async fn probe_progress(&self, timeout: Duration) -> Progress {
        let mut oldest: Vec<(GroupId, u64)> = {
            let queues = self.inner.queues.borrow();
            queues.active().filter_map(|(group, queue)| Some((*group, queue.pending.oldest()?))).collect()
        };
        let is_pending = |(group, sequence): &(GroupId, u64)| {
            self.inner.queues.borrow().get(group).is_some_and(|queue| !queue.pending.has_applied(*sequence))
        };
        let mut metadata_commits = false;
        let progress = async {
            self.catch_up().await;
            metadata_commits = true;
            while oldest.iter().any(is_pending) {
                self.platform().sleep(POLL_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = progress => {}
            () = self.platform().sleep(timeout) => {}
        }
        oldest.retain(is_pending);
        let meta = self.meta();
        let stalled_queues = oldest.iter().filter_map(|(group, _)| Some(meta.queue_of(*group)?.0.to_owned())).collect();
        let peers = meta.members().filter(|node| *node != self.session().node);
        let silent_peers = peers.filter(|node| self.inner.links.silence(*node) > SILENCE_MAX).collect();
        Progress { metadata_commits, stalled_queues, silent_peers }
    }
}
