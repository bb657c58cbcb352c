//! Applies committed entries, restores snapshots and compacts logs.

use raft::eraftpb::Entry;

use crate::{
    platform::{Chaos, GroupId, LogIndex, Observation, Platform, Term},
    replication::{
        driver::Driver,
        error::DriverError,
        group::{Group, entry_hash},
        host::Host,
        membership::{MemberChange, replica_hash},
        wire::entry_from_raft,
    },
    storage::Snapshot,
};

impl<P: Platform, H: Host> Driver<P, H> {
    /// Discards recovered data of groups that do not exist after a metadata snapshot is installed. Their deletion was
    /// in the skipped entries, so this node would never open them.
    pub(super) fn close_deleted_groups(&mut self) {
        let existing = self.host.groups();
        let deleted: Vec<GroupId> = self.unopened.keys().filter(|group| !existing.contains(group)).copied().collect();
        for group in deleted {
            self.close(group);
        }
    }

    pub(super) fn restore(&mut self, id: GroupId, snapshot: &Snapshot) -> Result<(), DriverError> {
        self.host.restore(id, &snapshot.data).map_err(|reason| DriverError::Snapshot {
            group: id,
            index: snapshot.index,
            reason,
        })?;
        self.pages.free_space().spend(snapshot.data.len() as u64);
        if let Some(state) = self.host.state_hash(id) {
            let index = snapshot.index;
            let term = snapshot.term;
            let state_hash = replica_hash(state, &snapshot.members);
            self.platform.observe(Observation::SnapshotInstalled { group: id, index, term, state_hash });
        }
        if id == GroupId::META {
            self.note_metadata_applied(snapshot.index.0);
        }
        Ok(())
    }

    /// Applies committed entries. A snapshot ends a page, so a large queue takes it exactly at the entry where it is
    /// due. Otherwise replicas would fill their pages differently, and a follower would have to fetch them all again.
    pub(super) fn apply(&mut self, id: GroupId, mut entries: &[Entry]) -> Result<(), DriverError> {
        while let Some(due) = self.groups[&id].paged_snapshot_within(entries, &self.config.compaction) {
            self.apply_entries(id, &entries[..due])?;
            self.compact(id);
            entries = &entries[due..];
        }
        self.apply_entries(id, entries)
    }

    fn apply_entries(&mut self, id: GroupId, entries: &[Entry]) -> Result<(), DriverError> {
        let Some(last) = entries.last() else { return Ok(()) };
        assert!(self.groups.contains_key(&id), "only an open group applies entries");
        #[cfg(feature = "planted-bugs")]
        let leads = self.groups.get(&id).is_some_and(Group::leads);
        for entry in entries {
            // A new leader's first entry is empty.
            let has_command = planted!(
                self.platform,
                !entry.data.is_empty(),
                SkipEntry if !leads && entry.index % 100 == 10 => false
            );
            if let Some(change) = MemberChange::of_entry(entry) {
                self.apply_change(id, entry.index, change);
            } else if has_command {
                let result = self.host.apply(id, &entry.data);
                let index = LogIndex(entry.index);
                result.map_err(|reason| DriverError::Command { group: id, index, reason })?;
            }
            if id == GroupId::META {
                self.note_metadata_applied(entry.index);
            }
            if !self.platform.observes_entries() {
                continue;
            }
            // A queue that was just deleted has no state to report.
            let Some(state) = self.host.state_hash(id) else { continue };
            let state_hash = replica_hash(state, self.groups[&id].members());
            let index = LogIndex(entry.index);
            let term = Term(entry.term);
            let hash = entry_hash(&entry_from_raft(entry));
            self.platform.observe(Observation::Applied { group: id, index, term, hash, state_hash });
        }
        let group = self.groups.get_mut(&id).expect("a group is closed between rounds only");
        group.node.advance_apply_to(last.index);
        for entry in entries {
            group.count_applied(entry.data.len());
            self.pages.free_space().spend(entry.data.len() as u64);
        }
        Ok(())
    }

    pub(super) fn compact_if_due(&mut self, id: GroupId) {
        let outdated = self.outdated.remove(&id);
        let early = |group: &Group| group.has_grown() && self.platform.chance(Chaos::CompactEarly);
        let due = |group: &Group| group.needs_snapshot(&self.config.compaction) || early(group);
        if outdated || self.groups.get(&id).is_some_and(due) {
            self.compact(id);
        }
    }

    pub(super) fn compact(&mut self, id: GroupId) {
        let Some(group) = self.groups.get_mut(&id).filter(|group| group.can_compact()) else { return };
        let tail = if self.platform.chance(Chaos::TailForgotten) { 0 } else { self.config.compaction.tail };
        // Free the old snapshot first. It can be as large as the queue, and this avoids a third copy in memory.
        group.drop_snapshot();
        let snapshot = group.compact(&self.platform, self.host.snapshot(id), tail);
        let index = snapshot.index;
        let term = snapshot.term;
        self.platform.observe(Observation::Compacted { group: id, index, term });
        self.write_snapshot(id, snapshot);
        self.count_log_bytes(id);
    }
}
