//! How the logs of all groups together stay within the node's memory.
//!
//! Each group bounds its own log, but there may be thousands of groups. So when their applied entries take too much,
//! one group after the other takes a snapshot and forgets the older half of them. A busy queue keeps more than an idle
//! one that way, and a follower that is only a little late still needs no snapshot.

use crate::{
    platform::{GroupId, Platform},
    replication::{driver::Driver, group::Group, host::Host},
};

/// However little memory there is, the logs may take as much as so many logs that are due for a snapshot.
const LOGS_MIN: u64 = 4;

/// A group that has less than this part of an even share is not worth a snapshot.
const SHARE_PART: u64 = 4;

/// Once the snapshots of one tick have so many bytes, the other groups wait for the next: publishers wait meanwhile.
const SNAPSHOT_BYTES_PER_TICK: u64 = 8 << 20;

impl<P: Platform, H: Host> Driver<P, H> {
    /// To be called at each tick.
    pub(super) fn bound_logs(&mut self) {
        let most = self.host.memory_for_logs().max(self.config.compaction.bytes.saturating_mul(LOGS_MIN));
        if self.log_bytes <= most {
            return;
        }
        let mut held: u64 = self.groups.values().map(applied_bytes).sum();
        let least = most / SHARE_PART / self.groups.len() as u64;
        let mut turns: Vec<GroupId> = self.groups.keys().copied().collect();
        let next = turns.partition_point(|id| *id <= self.shortened_last);
        turns.rotate_left(next);
        let mut written = 0;
        for id in turns {
            if held <= most || written >= SNAPSHOT_BYTES_PER_TICK {
                break;
            }
            let group = &self.groups[&id];
            let (before, grown) = (applied_bytes(group), group.has_grown());
            // The snapshot of a queue that was emptied since has messages that nobody needs.
            let outdated = if grown { group.node.store().snapshot_bytes() } else { 0 };
            if before + outdated < least || !group.can_compact() {
                continue;
            }
            if grown {
                self.compact(id);
            }
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            written += if grown { group.node.store().snapshot_bytes() } else { 0 };
            group.node.mut_store().cut_tail(u64::MAX, before / 2);
            held -= before - applied_bytes(group);
            self.shortened_last = id;
            self.count_log_bytes(id);
        }
    }

    /// Updates the total size of the logs after the log of one group has changed.
    pub(super) fn count_log_bytes(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let bytes = group.node.store().bytes();
        self.log_bytes = self.log_bytes + bytes - std::mem::replace(&mut group.log_bytes_counted, bytes);
    }
}

/// What is not applied cannot be forgotten. Its publishers' nodes bound it.
fn applied_bytes(group: &Group) -> u64 {
    group.node.store().bytes() - group.unapplied().map(|entry| entry.data.len() as u64).sum::<u64>()
}
