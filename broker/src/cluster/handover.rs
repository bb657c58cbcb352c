//! Transfers leadership away from a node before it stops, so that clients do not wait for an election.

use std::{collections::BTreeMap, time::Duration};

use super::Cluster;
use crate::platform::{GroupId, NodeId, Platform};

/// How long to keep trying to transfer leadership. A lagging follower must catch up before it can lead.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(5);

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The time of the last leadership transfer for each group and target node.
pub(super) type RecentTransfers = BTreeMap<(GroupId, NodeId), Duration>;

/// The minimum time between two transfers of a group to the same node.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(3);

impl<P: Platform> Cluster<P> {
    /// Transfers leadership of every group that another node can lead. Gives up after [`HANDOVER_TIMEOUT`].
    pub(crate) async fn hand_over(&self) {
        self.hand_over_excluding(&mut BTreeMap::new()).await;
    }

    /// Transfers leadership of all groups, skipping the targets in `recent`. A node that hands leadership straight back
    /// is itself drained or shutting down.
    pub(super) async fn hand_over_excluding(&self, recent: &mut RecentTransfers) {
        let deadline = self.platform().now() + HANDOVER_TIMEOUT;
        while self.platform().now() < deadline {
            let led: Vec<GroupId> = {
                let queues = self.inner.queues.borrow();
                let all = queues.keys().copied().chain([GroupId::META]);
                all.filter(|group| self.inner.leads(*group)).collect()
            };
            let now = self.platform().now();
            recent.retain(|_, at| now < *at + TRANSFER_COOLDOWN);
            let mut unfinished = false;
            for group in led {
                unfinished |= self.hand_over_group(group, recent).await;
            }
            if !unfinished {
                return;
            }
            self.platform().sleep(POLL_INTERVAL).await;
        }
    }

    /// Tries to transfer leadership of `group`. Returns true while a transfer is in progress or still possible.
    async fn hand_over_group(&self, group: GroupId, recent: &mut RecentTransfers) -> bool {
        let own = self.platform().node();
        let Some(status) = self.driver().status(group).await.filter(|status| status.leader == Some(own)) else {
            return false;
        };
        let mut others: Vec<NodeId> = status.members.voters.iter().copied().filter(|node| *node != own).collect();
        if status.transferring {
            return true;
        }
        let now = self.platform().now();
        others
            .retain(|node| self.inner.links.silence(*node) < HANDOVER_TIMEOUT && !recent.contains_key(&(group, *node)));
        others.sort_by_key(|node| self.inner.links.silence(*node));
        for &to in &others {
            if self.driver().transfer_leader(group, to).await.is_ok() {
                recent.insert((group, to), now);
                break;
            }
        }
        !others.is_empty()
    }
}
