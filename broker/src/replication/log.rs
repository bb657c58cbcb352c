//! The in-memory log of a group, which Raft reads. The write-ahead log makes it durable.
//!
//! Entries are added here before they are synced. Raft tracks the persisted index, and neither acknowledges nor applies
//! entries beyond it. After a crash, recovery rebuilds this log from disk.

use std::collections::VecDeque;

use raft::{
    GetEntriesContext, RaftState, Storage, StorageError,
    eraftpb::{Entry, HardState, Snapshot as RaftSnapshot},
};

use crate::{
    replication::wire::{entry_to_raft, members_to_raft, snapshot_to_raft},
    storage::{Members, RecoveredGroup, Snapshot},
};

/// The bytes added to each entry's data size when limiting the size of a Raft message.
const ENTRY_OVERHEAD_BYTES: u64 = 24;

/// The maximum bytes of entries kept in memory although a snapshot covers them.
const TAIL_BYTES_MAX: u64 = 8 << 20;

/// Identifies a log entry. The order is Raft's "more up to date": first by term, then by index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EntryId {
    pub(crate) term: u64,
    pub(crate) index: u64,
}

impl EntryId {
    fn of(entry: &Entry) -> Self {
        Self { term: entry.term, index: entry.index }
    }

    /// The last entry that the snapshot covers.
    fn last_of(snapshot: &Snapshot) -> Self {
        Self { term: snapshot.term.0, index: snapshot.index.0 }
    }
}

pub(crate) struct GroupLog {
    hard_state: HardState,
    members: Members,
    /// The latest snapshot, for followers that need entries older than `entries`.
    snapshot: Option<Snapshot>,
    /// The entry just before `entries`. Its index is at most that of the snapshot.
    before: EntryId,
    entries: VecDeque<Entry>,
    /// The total data size of `entries`.
    bytes: u64,
}

fn bytes_of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> u64 {
    entries.into_iter().map(|entry| entry.data.len() as u64).sum()
}

impl GroupLog {
    /// Builds the log from recovered state. `members` is used if there is no snapshot.
    pub(crate) fn new(members: Members, recovered: Option<RecoveredGroup>) -> Self {
        let Some(recovered) = recovered else {
            let hard_state = HardState::default();
            let entries = VecDeque::new();
            return Self { hard_state, members, snapshot: None, before: EntryId::default(), entries, bytes: 0 };
        };
        let hard_state = HardState {
            term: recovered.hard_state.term.0,
            vote: recovered.hard_state.vote.map_or(0, |node| node.0),
            commit: recovered.hard_state.commit.0,
            ..Default::default()
        };
        let before = recovered.snapshot.as_ref().map(EntryId::last_of).unwrap_or_default();
        let members = recovered.snapshot.as_ref().map_or(members, |snapshot| snapshot.members.clone());
        let entries: VecDeque<Entry> = recovered.entries.iter().map(entry_to_raft).collect();
        Self { hard_state, members, snapshot: recovered.snapshot, before, bytes: bytes_of(&entries), entries }
    }

    /// Returns the membership in effect at the applied index.
    pub(crate) fn members(&self) -> &Members {
        &self.members
    }

    /// Sets the membership after a change is applied.
    pub(crate) fn set_members(&mut self, members: Members) {
        self.members = members;
    }

    pub(crate) fn set_hard_state(&mut self, hard_state: HardState) {
        self.hard_state = hard_state;
    }

    /// Appends `entries`, replacing any existing entries from their first index on.
    pub(crate) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        assert!(first.index > self.before.index, "an entry at {} would replace compacted ones", first.index);
        let keep = (first.index - self.before.index - 1) as usize;
        assert!(keep <= self.entries.len(), "an entry at {} would leave a gap in the log", first.index);
        self.bytes = self.bytes - bytes_of(self.entries.range(keep..)) + bytes_of(entries);
        self.entries.truncate(keep);
        self.entries.extend(entries.iter().cloned());
    }

    /// Replaces the whole log by `snapshot`, which came from the leader.
    pub(crate) fn install(&mut self, snapshot: Snapshot) {
        self.before = EntryId::last_of(&snapshot);
        self.entries.clear();
        self.bytes = 0;
        self.members = snapshot.members.clone();
        self.hard_state.commit = self.hard_state.commit.max(snapshot.index.0);
        self.snapshot = Some(snapshot);
    }

    /// Stores `snapshot` and drops the entries that it covers, except the last `tail` (fewer if they are large). The
    /// tail lets a slow follower catch up without the snapshot.
    pub(crate) fn compact(&mut self, snapshot: Snapshot, tail: u64) {
        self.snapshot = Some(snapshot);
        self.trim_tail(tail, TAIL_BYTES_MAX);
    }

    /// Drops the entries covered by the snapshot, keeping at most the last `tail` entries and `bytes_max` bytes.
    pub(crate) fn trim_tail(&mut self, tail: u64, bytes_max: u64) {
        let Some(snapshot) = &self.snapshot else { return };
        let covered = self.entries.partition_point(|entry| entry.index <= snapshot.index.0);
        let mut bytes = 0;
        let kept = self
            .entries
            .range(..covered)
            .rev()
            .take(tail as usize)
            .take_while(|entry| {
                bytes += entry.data.len() as u64;
                bytes <= bytes_max
            })
            .count();
        for entry in self.entries.drain(..covered - kept) {
            self.before = EntryId::of(&entry);
            self.bytes -= entry.data.len() as u64;
        }
        assert!(!self.entries.is_empty() || self.bytes == 0, "an empty log counts {} bytes", self.bytes);
    }

    /// Returns the total data size of the entries in memory.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn snapshot_bytes(&self) -> u64 {
        self.snapshot.as_ref().map_or(0, |snapshot| snapshot.data.len() as u64)
    }

    /// Frees the current snapshot. The caller must then call [`Self::compact`].
    pub(crate) fn drop_snapshot(&mut self) {
        self.snapshot = None;
    }

    /// The entries after `index`.
    pub(crate) fn after(&self, index: u64) -> impl Iterator<Item = &Entry> {
        self.entries.range(self.entries.partition_point(|entry| entry.index <= index)..)
    }

    /// Index and term of the last entry.
    pub(crate) fn last(&self) -> EntryId {
        self.entries.back().map_or(self.before, EntryId::of)
    }

    fn term_at(&self, index: u64) -> Result<u64, StorageError> {
        if index < self.before.index {
            return Err(StorageError::Compacted);
        }
        if index == self.before.index {
            return Ok(self.before.term);
        }
        let position = (index - self.before.index - 1) as usize;
        self.entries.get(position).map(|entry| entry.term).ok_or(StorageError::Unavailable)
    }
}

impl Storage for GroupLog {
    fn initial_state(&self) -> raft::Result<RaftState> {
        Ok(RaftState::new(self.hard_state.clone(), members_to_raft(&self.members)))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _context: GetEntriesContext,
    ) -> raft::Result<Vec<Entry>> {
        if low <= self.before.index {
            return Err(StorageError::Compacted.into());
        }
        if high > self.last().index + 1 {
            return Err(StorageError::Unavailable.into());
        }
        let range = (low - self.before.index - 1) as usize..(high - self.before.index - 1) as usize;
        let max_size = max_size.into().unwrap_or(u64::MAX);
        let mut size = 0;
        let mut entries = Vec::new();
        for entry in self.entries.range(range) {
            size += entry.data.len() as u64 + ENTRY_OVERHEAD_BYTES;
            if size > max_size && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }

    fn term(&self, index: u64) -> raft::Result<u64> {
        Ok(self.term_at(index)?)
    }

    fn first_index(&self) -> raft::Result<u64> {
        Ok(self.before.index + 1)
    }

    fn last_index(&self) -> raft::Result<u64> {
        Ok(self.last().index)
    }

    fn snapshot(&self, request_index: u64, _to: u64) -> raft::Result<RaftSnapshot> {
        match &self.snapshot {
            Some(snapshot) if snapshot.index.0 >= request_index => Ok(snapshot_to_raft(snapshot)),
            _ => Err(StorageError::SnapshotTemporarilyUnavailable.into()),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::platform::{LogIndex, NodeId, Term};

    fn entry(index: u64, term: u64) -> Entry {
        Entry { index, term, data: Bytes::from(vec![0; 100]), ..Default::default() }
    }

    fn log(last: u64) -> GroupLog {
        let mut log = GroupLog::new(Members { voters: vec![NodeId(1)], learners: Vec::new() }, None);
        log.append(&(1..=last).map(|index| entry(index, 1)).collect::<Vec<_>>());
        log
    }

    fn snapshot(index: u64) -> Snapshot {
        let members = Members { voters: vec![NodeId(1)], learners: Vec::new() };
        Snapshot { index: LogIndex(index), term: Term(1), members, data: Bytes::new() }
    }

    #[test]
    fn a_conflicting_entry_replaces_the_tail() {
        let mut log = log(9);
        log.append(&[entry(5, 2)]);
        assert_eq!(log.last(), EntryId { term: 2, index: 5 });
        assert_eq!(log.term(4), Ok(1));
    }

    #[test]
    fn compaction_keeps_a_tail_for_slow_followers() {
        let mut log = log(9);
        log.compact(snapshot(8), 3);
        assert_eq!((log.first_index(), log.last_index()), (Ok(6), Ok(9)));
        assert_eq!(log.term(5), Ok(1));
        assert_eq!(log.term(4), Err(StorageError::Compacted.into()));
        let entries = log.entries(6, 10, 250, GetEntriesContext::empty(false)).expect("within the log");
        assert_eq!(entries.iter().map(|entry| entry.index).collect::<Vec<_>>(), [6, 7]);
    }

    #[test]
    fn trimming_frees_only_entries_covered_by_the_snapshot() {
        let mut log = log(9);
        let each = entry(1, 1).data.len() as u64;
        log.trim_tail(u64::MAX, 0);
        assert_eq!((log.first_index(), log.bytes()), (Ok(1), 9 * each), "there is no snapshot");
        log.compact(snapshot(6), 4);
        log.trim_tail(u64::MAX, 2 * each);
        assert_eq!((log.first_index(), log.bytes()), (Ok(5), 5 * each));
        log.append(&[entry(8, 2)]);
        log.trim_tail(u64::MAX, 0);
        assert_eq!((log.first_index(), log.term(6), log.bytes()), (Ok(7), Ok(1), 2 * each));
        log.install(snapshot(20));
        assert_eq!(log.bytes(), 0);
    }

    #[test]
    fn an_installed_snapshot_replaces_the_whole_log() {
        let mut log = log(9);
        log.install(snapshot(20));
        assert_eq!((log.first_index(), log.last_index(), log.term(20)), (Ok(21), Ok(20), Ok(1)));
        log.append(&[entry(21, 1)]);
        assert_eq!(log.last(), EntryId { term: 1, index: 21 });
    }
}
