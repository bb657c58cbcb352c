//! Memory alarms of other nodes, for the transient queues that live there.
//!
//! A transient queue cannot move its messages to disk, and its own node blocks only its own publishers. So a node
//! reports in its heartbeat that such queues fill its memory, and the other nodes stop publishing to them.

use std::time::Duration;

use super::{Cluster, Inner};
use crate::platform::{GroupId, NodeId, Platform};

/// How often a blocked publisher checks the alarm. Polling is needed because the alarm also ends, without a
/// notification, when the node becomes unreachable.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

impl<P: Platform> Inner<P> {
    /// Whether the queues exceed `--memory`, and transient queues take more than half of it.
    pub(super) fn has_memory_alarm(&self) -> bool {
        let half = self.resources.messages_max();
        self.memory_bytes() > half.saturating_mul(2) && self.transient.borrow().local_bytes() > half
    }

    pub(super) fn set_memory_alarm(&self, node: NodeId, is_raised: bool) {
        let mut alarms = self.resources.memory_alarms.borrow_mut();
        if !is_raised {
            alarms.remove(&node);
        } else if alarms.insert(node) {
            tracing::warn!("non-durable queues fill the memory of {node}: their publishers are blocked");
        }
    }
}

impl<P: Platform> Cluster<P> {
    /// Whether `group` is a transient queue of another node that has a memory alarm.
    pub(crate) fn is_out_of_memory(&self, group: GroupId) -> bool {
        let inner = &self.inner;
        let alarms = inner.resources.memory_alarms.borrow();
        if alarms.is_empty() || !group.is_transient() {
            return false;
        }
        let home = inner.transient.borrow().session_of(group).or_else(|| self.meta().queue_of(group)?.1.session());
        home.is_some_and(|home| {
            alarms.contains(&home.node) && inner.links.silence(home.node) < inner.config.node_lost_after
        })
    }

    /// Waits until [`Self::is_out_of_memory`] holds for none of `groups`. Cancel-safe.
    pub(crate) async fn await_memory(&self, groups: &[GroupId]) {
        while groups.iter().any(|group| self.is_out_of_memory(*group)) {
            self.platform().sleep(POLL_INTERVAL).await;
        }
    }
}
