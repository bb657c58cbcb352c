//! Limits the total memory used by the logs of all groups.
//!
//! Each group limits its own log, but there may be thousands of groups. When their applied entries exceed the limit,
//! groups take turns to snapshot and drop the older half. A busy queue thus keeps more entries than an idle one, and a
//! slightly lagging follower still needs no snapshot.

use crate::{
    platform::{GroupId, Platform},
    replication::{driver::Driver, group::Group, host::Host},
};

/// The memory limit for all logs is at least this multiple of one group's compaction threshold.
const LOGS_MIN: u64 = 4;

/// A group that uses less than 1/N of an equal share of the limit is not trimmed.
const SHARE_DIVISOR: u64 = 4;

/// Trimming stops for the tick after this many bytes of snapshots, because taking snapshots delays publishers.
const SNAPSHOT_BYTES_PER_TICK: u64 = 8 << 20;

impl<P: Platform, H: Host> Driver<P, H> {
    /// Trims logs in round-robin order until they fit the memory limit. Called on every tick.
    pub(super) fn limit_log_memory(&mut self) {
        let limit = self.host.memory_for_logs().max(self.config.compaction.bytes.saturating_mul(LOGS_MIN));
        if self.log_bytes <= limit {
            return;
        }
        let mut used: u64 = self.groups.values().map(applied_bytes).sum();
        let group_bytes_min = limit / SHARE_DIVISOR / self.groups.len() as u64;
        let mut turns: Vec<GroupId> = self.groups.keys().copied().collect();
        let next = turns.partition_point(|id| *id <= self.last_trimmed);
        turns.rotate_left(next);
        let mut written = 0;
        for id in turns {
            if used <= limit || written >= SNAPSHOT_BYTES_PER_TICK {
                break;
            }
            let group = &self.groups[&id];
            let before = applied_bytes(group);
            let grown = group.has_grown();
            // Count the old snapshot too: it may contain messages that have since been consumed.
            let outdated = if grown { group.node.store().snapshot_bytes() } else { 0 };
            if before + outdated < group_bytes_min || !group.can_compact() {
                continue;
            }
            if grown {
                self.compact(id);
            }
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            written += if grown { group.node.store().snapshot_bytes() } else { 0 };
            group.node.mut_store().trim_tail(u64::MAX, before / 2);
            used -= before - applied_bytes(group);
            self.last_trimmed = id;
            self.count_log_bytes(id);
        }
    }

    /// Updates the total size of the logs after the log of one group has changed.
    pub(super) fn count_log_bytes(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        assert!(group.log_bytes_counted <= self.log_bytes, "the total size of the logs includes each open group");
        let bytes = group.node.store().bytes();
        self.log_bytes = self.log_bytes + bytes - std::mem::replace(&mut group.log_bytes_counted, bytes);
    }
}

/// Returns the bytes of applied entries in memory. Unapplied entries cannot be trimmed, and are limited by the
/// publishing nodes.
fn applied_bytes(group: &Group) -> u64 {
    group.node.store().bytes() - group.unapplied().map(|entry| entry.data.len() as u64).sum::<u64>()
}
