//! Reconstructs each node's Raft log for each group from the node's observations.

use std::collections::{BTreeMap, VecDeque};

use warren_platform::{GroupId, NodeId, Observation};

use super::unsynced::UnsyncedAppends;

/// The term and content hash of a log entry. Together with the index, they identify the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) term: u64,
    pub(crate) hash: u64,
}

/// One group's log on one node: the entries after `base`, as far as they are known.
#[derive(Clone, Default)]
pub(crate) struct Log {
    base: u64,
    /// The entries after `base`. An entry is `None` if the node recovered it but the history does not show its append.
    entries: VecDeque<Option<Entry>>,
    /// The entries up to this index have been verified against the committed entries and not overwritten since.
    pub(crate) verified: u64,
    /// Whether the end of the log is unknown, because a snapshot was reported after entries beyond its index. The next
    /// append shows whether those entries were kept.
    end_unknown: bool,
    unsynced: UnsyncedAppends,
}

impl Log {
    /// Returns the index just before the first entry of the log.
    pub(crate) fn base(&self) -> u64 {
        self.base
    }

    pub(crate) fn last(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    pub(crate) fn get(&self, index: u64) -> Option<Entry> {
        let offset = index.checked_sub(self.base + 1)?;
        self.entries.get(usize::try_from(offset).ok()?).copied().flatten()
    }

    /// Returns whether the log definitely ends before `index`.
    pub(crate) fn ends_before(&self, index: u64) -> bool {
        !self.end_unknown && index > self.last()
    }

    /// Returns whether the log contains, or has compacted, the entry with this index and term. If so, a snapshot at
    /// `index` is local, because Raft installs a leader's snapshot only when the log lacks its last entry.
    pub(crate) fn contains(&self, index: u64, term: u64) -> bool {
        index <= self.base || self.get(index).is_some_and(|entry| entry.term == term)
    }

    fn append(&mut self, index: u64, entry: Entry) {
        self.end_unknown = false;
        let before = index.saturating_sub(1);
        if before < self.base || before > self.last() {
            self.reset(before);
        }
        self.unsynced.append(index, before < self.last());
        self.truncate(before);
        self.entries.push_back(Some(entry));
    }

    /// Removes the entries after `last`.
    pub(crate) fn truncate(&mut self, last: u64) {
        self.entries.truncate(usize::try_from(last.saturating_sub(self.base)).unwrap_or(usize::MAX));
        self.verified = self.verified.min(last);
    }

    /// Clears the log, so that the next entry has index `base + 1`.
    fn reset(&mut self, base: u64) {
        self.base = base;
        self.entries.clear();
        self.verified = self.verified.min(base);
    }

    fn compact(&mut self, index: u64) {
        if index >= self.last() {
            let verified = self.verified;
            self.reset(index);
            self.verified = verified;
            return;
        }
        let gone = index.saturating_sub(self.base);
        self.entries.drain(..usize::try_from(gone).unwrap_or(0));
        self.base = self.base.max(index);
    }

    /// Applies a snapshot. A node reports a snapshot only once it is durable, so it may already have appended later
    /// entries.
    fn install_snapshot(&mut self, index: u64, term: u64) {
        if self.contains(index, term) {
            self.compact(index);
        } else {
            self.end_unknown = self.last() > index;
            self.reset(index);
        }
    }

    fn recover(&mut self, snapshot: u64, last: u64, term: u64) {
        self.end_unknown = false;
        let last = last.max(snapshot);
        let replaced_from = std::mem::take(&mut self.unsynced)
            .overwritten_from()
            .filter(|_| self.get(last).is_none_or(|entry| entry.term != term));
        self.compact(snapshot);
        if last < self.base {
            self.reset(last);
        }
        self.truncate(last);
        // No run appends this many entries. A larger gap means that the recovered log is unrelated to this history.
        const UNKNOWN_MAX: u64 = 1 << 20;
        if last - self.last() > UNKNOWN_MAX {
            self.reset(last);
        }
        while self.last() < last {
            self.entries.push_back(None);
        }
        // The overwrite was not durable and some old entries may be back, so mark the range as unknown.
        if let Some(from) = replaced_from {
            let known = usize::try_from(from.saturating_sub(self.base + 1)).unwrap_or(usize::MAX);
            self.entries.iter_mut().skip(known).for_each(|entry| *entry = None);
            self.verified = self.verified.min(from - 1);
        }
    }
}

#[derive(Default)]
pub(crate) struct Logs {
    logs: BTreeMap<(NodeId, GroupId), Log>,
}

impl Logs {
    pub(crate) fn of(&mut self, node: NodeId, group: GroupId) -> &mut Log {
        self.logs.entry((node, group)).or_default()
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = (GroupId, &Log)> {
        self.logs.iter().map(|((_, group), log)| (*group, log))
    }

    /// Returns all logs of `node`.
    pub(crate) fn of_node(&self, node: NodeId) -> impl Iterator<Item = (GroupId, &Log)> {
        self.logs.range((node, GroupId(0))..=(node, GroupId(u64::MAX))).map(|((_, group), log)| (*group, log))
    }

    /// Updates the logs of `node` from one of its observations.
    pub(crate) fn observe(&mut self, node: NodeId, observation: &Observation) {
        match *observation {
            Observation::Appended { group, index, term, hash } => {
                self.of(node, group).append(index.0, Entry { term: term.0, hash });
            }
            Observation::Recovered(ref state) => {
                let (snapshot_index, _) = state.snapshot;
                let (last_index, last_term) = state.last;
                self.of(node, state.group).recover(snapshot_index.0, last_index.0, last_term.0);
            }
            Observation::Persisted { group, last } => self.of(node, group).unsynced.persist(last.0),
            Observation::SnapshotInstalled { group, index, term, .. } => {
                self.of(node, group).install_snapshot(index.0, term.0);
            }
            Observation::Compacted { group, index, .. } => self.of(node, group).compact(index.0),
            Observation::GroupClosed { group } => {
                self.logs.remove(&(node, group));
            }
            _ => {}
        }
    }
}
