//! How replication keeps a disk from running full: what a follower accepts, and how the log lets go of old segments.
//!
//! Publishers wait while a disk is nearly full, but a follower that catches up gets at once what took the others a long
//! time. So it accepts entries only as far as it has room. To Raft the rest is lost on the way, and it is sent again.
//! Only a follower that is behind the leader's commit index does so: a majority had these entries without it.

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

/// A message is written twice before any of it is given back: to the log, and to a page or with a snapshot.
pub(super) const COPIES: u64 = 2;

impl<P: Platform, H: Host> Driver<P, H> {
    /// Cuts those entries off a message for which the disk has no room.
    pub(super) fn admit_entries(&self, id: GroupId, message: &mut WireMessage) {
        let (room, log) = (self.pages.room(), &self.groups[&id].node.raft.raft_log);
        if message.kind != MessageKind::Append || !room.is_limited() || !log.match_term(message.index, message.log_term)
        {
            return;
        }
        // A queue that is deleted makes room, so the metadata never waits.
        let needed = id == GroupId::META || log.persisted >= message.commit;
        let admitted = message.entries.iter().take_while(|entry| {
            let is_new = !log.match_term(entry.index.0, entry.term.0);
            let bytes = if is_new { COPIES * entry.data.len() as u64 } else { 0 };
            if needed {
                room.reserve(bytes);
            }
            needed || room.try_reserve(bytes)
        });
        let admitted = admitted.count();
        message.entries.truncate(admitted);
    }

    /// To be called at each tick: counts what this node has accepted and is going to write.
    pub(super) fn recount_room(&self) {
        let room = self.pages.room();
        if room.is_limited() {
            let unapplied =
                self.awake_groups().flat_map(|(_, group)| group.unapplied()).map(|entry| entry.data.len() as u64);
            let reserved = unapplied.sum::<u64>() + self.unwritten_bytes() + self.transfers.unwritten_bytes();
            room.recount(reserved, self.transfers.declined_bytes());
        }
    }

    /// What was applied since the last snapshots can go from the log, with new ones.
    pub(super) fn make_room(&mut self) {
        let grown = self.groups.iter().filter(|(_, group)| group.has_grown()).map(|(id, _)| *id).collect();
        for id in self.without_snapshot_under_way(grown) {
            self.compact(id);
        }
        self.gathering.tidies = true;
    }

    /// Moves all that these groups have in the log to its end, so that its oldest segment can go.
    pub(super) fn unpin(&mut self, pinning: Vec<GroupId>) {
        for id in self.without_snapshot_under_way(pinning) {
            let Some(group) = self.groups.get(&id).filter(|group| group.installing == 0) else { continue };
            // A snapshot moves only what is applied. The last entries of a group that stands still, without a leader
            // or behind it, would keep their segment and all later ones.
            if !group.has_grown() && group.unapplied().next().is_some() {
                let entries = Record::Append(id, group.unapplied().map(entry_from_raft).collect());
                if !self.pages.room().try_reserve(entries.bytes() as u64) {
                    continue;
                }
                self.gathering.records.push(entries);
            }
            self.compact(id);
        }
    }

    /// A second snapshot would take as much room as the first, and free none.
    fn without_snapshot_under_way(&self, mut groups: Vec<GroupId>) -> Vec<GroupId> {
        if !groups.is_empty() {
            let gathered = self.gathering.records.iter().filter(|record| matches!(record, Record::Snapshot(..)));
            let under_way: BTreeSet<GroupId> = gathered.map(Record::group).chain(self.transfers.early()).collect();
            groups.retain(|id| !under_way.contains(id));
        }
        groups
    }
}
