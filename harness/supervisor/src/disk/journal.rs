//! The changes of a data folder that are not yet durable, with the bytes that are needed to undo them.
//!
//! The rules are those of ext4 with its default options. The *writes* to each file become durable independently of
//! other files. All other *changes* become durable in the order in which they were made, on each machine.
//!
//! ext4 flushes a file that was truncated to zero and rewritten when it is closed. The journal does not see `close`, so
//! each write in the 5 s after the truncation counts as flushed.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Inode, Node};
use crate::clock::{Nanos, SECOND};

/// ext4 commits its journal this often.
pub(crate) const COMMIT_INTERVAL: Nanos = 5 * SECOND;
/// A dirty page expires after 30 s, and Linux looks for such pages every 5 s.
const WRITEBACK_DELAY: Nanos = 35 * SECOND;

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Journal {
    /// The position of the next record.
    end: u64,
    pub(super) changes: VecDeque<Record<Change>>,
    /// No list is empty.
    pub(super) writes: BTreeMap<Inode, VecDeque<Record<Write>>>,
    /// The time at which old records were last dropped.
    expired_at: Nanos,
    /// The position before which each machine has last committed its changes.
    committed_ends: BTreeMap<Machine, u64>,
}

/// A sync commits only the caller's machine. A [`Disk`](super::Disk) has just the default machine.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Machine(pub usize);

/// Where and when a call is made.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub machine: Machine,
    /// The virtual wall clock.
    pub time: Nanos,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record<T> {
    /// Orders all writes and changes.
    pub position: u64,
    origin: Origin,
    pub action: T,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Write {
    pub offset: u64,
    pub length: u64,
    pub old_size: u64,
    /// The bytes that it replaced. An append has none.
    #[serde(with = "crate::stored::shared")]
    pub old_bytes: Arc<[u8]>,
}

/// Paths are relative to the data folder, and are those at the time of the change.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Change {
    /// Adds a file, a folder or a link.
    Create(PathBuf),
    /// Removes an entry, or replaces it with a file from outside the data folder.
    Remove(PathBuf, Removed),
    Rename {
        file: Inode,
        from: PathBuf,
        to: PathBuf,
        replaced: Option<Removed>,
    },
    Resize {
        file: Inode,
        old_size: u64,
        /// The bytes that it cut off.
        #[serde(with = "crate::stored::shared")]
        old_tail: Arc<[u8]>,
    },
    /// The file system begins to write the file back.
    Flush(Inode),
}

/// A node as it was when it lost a name.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Removed {
    pub inode: Inode,
    pub node: Node,
}

/// The files whose writes a sync covers. Every sync also covers all changes of its machine.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Scope {
    Files(Vec<Inode>),
    All,
}

impl Journal {
    /// Returns the position that separates the records so far from later ones.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns the files that have unsynced writes.
    pub fn written_files(&self) -> impl Iterator<Item = Inode> {
        self.writes.keys().copied()
    }

    pub fn push_write(&mut self, file: Inode, write: Write, origin: Origin) {
        let record = self.record(write, origin);
        self.writes.entry(file).or_default().push_back(record);
    }

    pub fn push_change(&mut self, change: Change, origin: Origin) {
        change.entries().for_each(|path| self.keep_entry(path, Some(origin.machine)));
        let record = self.record(change, origin);
        self.changes.push_back(record);
    }

    /// Makes the records before `end` durable that a sync on `machine` covers.
    pub fn sync(&mut self, machine: Machine, scope: &Scope, end: u64) {
        self.commit_machine(machine, end);
        match scope {
            Scope::Files(files) => files.iter().for_each(|file| self.write_back(*file, end)),
            Scope::All => self.drop_writes(|write| write.origin.machine == machine && write.position < end),
        }
    }

    /// Makes everything durable.
    pub fn clear(&mut self) {
        self.changes.clear();
        self.writes.clear();
    }

    /// Commits each machine's changes up to its last one that affects the entry `path`. `user` is left out.
    pub fn keep_entry(&mut self, path: &Path, user: Option<Machine>) {
        let is_related = |other: &PathBuf| path.starts_with(other) || other.starts_with(path);
        let of_others = self.changes.iter().filter(|change| Some(change.origin.machine) != user);
        let related = of_others.filter(|change| change.action.entries().any(is_related));
        let ends = related.map(|change| (change.origin.machine, change.position + 1)).collect::<BTreeMap<_, _>>();
        ends.into_iter().for_each(|(machine, end)| self.commit_machine(machine, end));
    }

    /// Takes out the records that `machines` can lose if they are one machine. `is_private` returns whether no other
    /// machine uses a file.
    pub fn split_off(&mut self, machines: &BTreeSet<Machine>, is_private: impl Fn(Inode) -> bool) -> Self {
        let is_own = |change: &Record<Change>| machines.contains(&change.origin.machine);
        let is_shared = |change: &&Record<Change>| is_own(change) && change.action.files().any(|it| !is_private(it));
        let shared_end = self.changes.iter().rfind(is_shared).map(|change| change.position + 1);
        let ends = machines.iter().filter_map(|machine| self.committed_ends.get(machine).copied());
        let end = ends.chain(shared_end).max().unwrap_or(0);
        self.commit(|change| is_own(change) && change.position < end);
        let (own, others) = mem::take(&mut self.changes).into_iter().partition(is_own);
        self.changes = others;
        let writes = self.writes.extract_if(.., |file, _| is_private(*file)).collect::<BTreeMap<_, _>>();
        Self { end: self.end, changes: own, writes, ..Self::default() }
    }

    /// Drops the records that have become durable by their age.
    pub fn expire(&mut self, now: Nanos) {
        self.expired_at = now;
        let first_young = self.changes.iter().find(|change| now < change.origin.time + COMMIT_INTERVAL);
        let end = first_young.map_or(self.end, |change| change.position);
        self.commit(|change| change.position < end);
        self.drop_writes(|write| write.origin.time + WRITEBACK_DELAY <= now);
    }

    /// Makes the changes durable that `select` accepts. They must be a prefix of each machine's changes.
    pub(super) fn commit(&mut self, select: impl Fn(&Record<Change>) -> bool) {
        let (durable, rest): (VecDeque<_>, _) = mem::take(&mut self.changes).into_iter().partition(select);
        self.changes = rest;
        for change in durable {
            match change.action {
                // ext4 writes a file back before it commits a rename that replaces another (`auto_da_alloc`).
                Change::Rename { file, replaced: Some(_), .. } | Change::Resize { file, .. } | Change::Flush(file) => {
                    self.write_back(file, change.position);
                }
                Change::Create(_) | Change::Remove(..) | Change::Rename { .. } => {}
            }
        }
    }

    fn commit_machine(&mut self, machine: Machine, end: u64) {
        self.commit(|change| change.origin.machine == machine && change.position < end);
        let committed_end = self.committed_ends.entry(machine).or_default();
        *committed_end = end.max(*committed_end);
    }

    fn write_back(&mut self, file: Inode, end: u64) {
        let Some(writes) = self.writes.get_mut(&file) else { return };
        writes.drain(..writes.partition_point(|write| write.position < end));
        if writes.is_empty() {
            self.writes.remove(&file);
        }
    }

    /// Drops the oldest writes of each file, while `is_durable` accepts them.
    fn drop_writes(&mut self, is_durable: impl Fn(&Record<Write>) -> bool) {
        self.writes.retain(|_, writes| {
            writes.drain(..writes.iter().take_while(|write| is_durable(write)).count());
            !writes.is_empty()
        });
    }

    fn record<T>(&mut self, action: T, origin: Origin) -> Record<T> {
        if origin.time >= self.expired_at + SECOND {
            self.expire(origin.time);
        }
        self.end += 1;
        Record { position: self.end - 1, origin, action }
    }
}

impl Change {
    /// Returns the existing files that it affects.
    pub fn files(&self) -> impl Iterator<Item = Inode> + use<> {
        let files = match self {
            Self::Create(_) => [None, None],
            Self::Remove(_, removed) => [Some(removed.inode), None],
            Self::Rename { file, replaced, .. } => [Some(*file), replaced.as_ref().map(|replaced| replaced.inode)],
            Self::Resize { file, .. } | Self::Flush(file) => [Some(*file), None],
        };
        files.into_iter().flatten()
    }

    fn entries(&self) -> impl Iterator<Item = &PathBuf> {
        let entries = match self {
            Self::Create(entry) | Self::Remove(entry, _) => [Some(entry), None],
            Self::Rename { from, to, .. } => [Some(from), Some(to)],
            Self::Resize { .. } | Self::Flush(_) => [None, None],
        };
        entries.into_iter().flatten()
    }
}
