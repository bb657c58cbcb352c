//! Recognizes a follower that waits for entries which its leader has already compacted.
//!
//! After a conflict, a follower waits for the leader to send its log again. If the leader can send only a snapshot, and
//! that ends before the follower's own conflicting entries, the follower ignores it until a timeout of 30 s. Meanwhile
//! the consumers of its node get nothing, because the local replica sends their deliveries.

use std::collections::BTreeMap;

use ferret_events::Nanos;
use warren_platform::{GroupId, LogIndex, NodeId};

use super::{replica::Replica, report::Role};

/// A wait of a follower that has such a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotWait {
    pub node: NodeId,
    pub began: Nanos,
    pub ended: Option<Nanos>,
}

#[derive(Default)]
pub(super) struct IgnoredSnapshots {
    /// The index of each leader's snapshot.
    compacted: BTreeMap<GroupId, LogIndex>,
    waiting: BTreeMap<(NodeId, GroupId), SnapshotWait>,
    ended: Vec<(GroupId, SnapshotWait)>,
}

impl IgnoredSnapshots {
    /// Looks at a replica after its step.
    pub fn observe(&mut self, replica: &Replica, now: Nanos) {
        let Replica { node, group, ref status, .. } = *replica;
        if replica.elected_at.is_some() {
            self.compacted.insert(group, status.snapshot.index);
        }

        let is_within_tail = |index: &LogIndex| replica.applied < *index && *index <= status.last.index;
        if status.role != Role::AwaitCondition {
            let wait = self.waiting.remove(&(node, group));
            self.ended.extend(wait.map(|wait| (group, SnapshotWait { ended: Some(now), ..wait })));
        } else if self.compacted.get(&group).is_some_and(is_within_tail) {
            self.waiting.entry((node, group)).or_insert(SnapshotWait { node, began: now, ended: None });
        }
    }

    /// Returns the waits that lasted longer than a transfer of the snapshot could.
    pub fn long_waits(&self) -> impl Iterator<Item = (GroupId, SnapshotWait)> {
        const LONG: Nanos = Nanos(10_000_000_000);
        let waiting = self.waiting.iter().map(|((_, group), wait)| (*group, *wait));
        let all = self.ended.iter().copied().chain(waiting);
        all.filter(|(_, wait)| wait.ended.is_none_or(|ended| ended.since(wait.began) > LONG))
    }
}
