//! Keeps replication from filling the disk, by limiting the entries that a follower accepts and by freeing old
//! segments.
//!
//! A disk alarm blocks publishers, but a follower that is catching up receives a large backlog at once. So it accepts
//! only the entries that fit. Raft treats the rest as lost and resends them. This applies only to a follower behind the
//! leader's commit index, because a majority already has those entries.

use std::collections::BTreeSet;

use crate::{
    platform::{GroupId, Platform},
    replication::{
        driver::Driver,
        host::Host,
        wire::{MessageKind, WireMessage, entry_from_raft},
    },
    storage::Record,
};

/// How many copies of a message are written before any space is freed: one in the log, and one in a page or snapshot.
pub(super) const COPIES: u64 = 2;

impl<P: Platform, H: Host> Driver<P, H> {
    /// Truncates an append message to the entries that fit on disk, and reserves space for them.
    pub(super) fn admit_entries(&self, id: GroupId, message: &mut WireMessage) {
        let space = self.pages.free_space();
        let log = &self.groups[&id].node.raft.raft_log;
        let needs_reservation = message.kind == MessageKind::Append
            && space.is_limited()
            && log.match_term(message.index, message.log_term);
        if !needs_reservation {
            return;
        }
        // Metadata entries are always accepted, because deleting a queue frees space.
        let needed = id == GroupId::META || log.persisted >= message.commit;
        let admitted = message.entries.iter().take_while(|entry| {
            let is_new = !log.match_term(entry.index.0, entry.term.0);
            let bytes = if is_new { COPIES * entry.data.len() as u64 } else { 0 };
            if needed {
                space.reserve(bytes);
            }
            needed || space.try_reserve(bytes)
        });
        let admitted = admitted.count();
        message.entries.truncate(admitted);
    }

    /// Recomputes the bytes that this node has accepted and not yet written. Called on every tick.
    pub(super) fn recount_reserved_space(&self) {
        let space = self.pages.free_space();
        if space.is_limited() {
            let unapplied =
                self.awake_groups().flat_map(|(_, group)| group.unapplied()).map(|entry| entry.data.len() as u64);
            let reserved = unapplied.sum::<u64>() + self.unwritten_bytes() + self.transfers.unwritten_bytes();
            space.recount(reserved, self.transfers.declined_bytes());
        }
    }

    /// Snapshots every group that has applied entries since its last snapshot, so that log segments can be freed.
    pub(super) fn reclaim_space(&mut self) {
        let grown = self.groups.iter().filter(|(_, group)| group.has_grown()).map(|(id, _)| *id).collect();
        for id in self.without_pending_snapshot(grown) {
            self.compact(id);
        }
        self.next_batch.reclaims_space = true;
    }

    /// Rewrites the live records of these groups at the end of the log, so that the oldest segment can be freed.
    pub(super) fn unpin(&mut self, pinning: Vec<GroupId>) {
        for id in self.without_pending_snapshot(pinning) {
            let Some(group) = self.groups.get(&id).filter(|group| group.installing == 0) else { continue };
            // A snapshot covers only applied entries. Append the unapplied entries of a stalled group again, or they
            // would pin their segment and all later ones.
            if !group.has_grown() && group.unapplied().next().is_some() {
                let entries = Record::Append(id, group.unapplied().map(entry_from_raft).collect());
                if !self.pages.free_space().try_reserve(entries.bytes() as u64) {
                    continue;
                }
                self.next_batch.records.push(entries);
            }
            self.compact(id);
        }
    }

    /// Filters out groups with a snapshot waiting to be written. A second snapshot would use more space and free none.
    fn without_pending_snapshot(&self, mut groups: Vec<GroupId>) -> Vec<GroupId> {
        if !groups.is_empty() {
            let gathered = self.next_batch.records.iter().filter(|record| matches!(record, Record::Snapshot(..)));
            let under_way: BTreeSet<GroupId> =
                gathered.map(Record::group).chain(self.transfers.awaiting_flush()).collect();
            groups.retain(|id| !under_way.contains(id));
        }
        groups
    }
}
