//! The changes of a data folder that are not yet durable, with the bytes that are needed to undo them.
//!
//! The rules are those of ext4 with its default options. The *writes* to each file become durable independently of
//! other files. All other *changes* become durable in the order in which they were made.

use std::{
    collections::{BTreeMap, VecDeque},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{Inode, Node};
use crate::clock::{Nanos, SECOND};

/// ext4 commits its journal this often.
pub(crate) const COMMIT_INTERVAL: Nanos = 5 * SECOND;
/// A dirty page expires after 30 s, and Linux looks for such pages every 5 s.
const WRITEBACK_DELAY: Nanos = 35 * SECOND;

#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Journal {
    /// The position of the next record.
    end: u64,
    pub(super) changes: VecDeque<Record<Change>>,
    /// No list is empty.
    pub(super) writes: BTreeMap<Inode, VecDeque<Record<Write>>>,
    /// The time at which old records were last dropped.
    expired_at: Nanos,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) struct Record<T> {
    /// Orders all writes and changes.
    pub position: u64,
    /// The virtual wall clock.
    time: Nanos,
    pub action: T,
}

#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Write {
    pub offset: u64,
    pub length: u64,
    pub old_size: u64,
    /// The bytes that it replaced. An append has none.
    pub old_bytes: Arc<[u8]>,
}

/// Paths are relative to the data folder, and are those at the time of the change.
#[derive(Clone, PartialEq, Eq)]
pub(crate) enum Change {
    /// Adds a file, a folder or a link.
    Create(PathBuf),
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
        old_tail: Arc<[u8]>,
    },
    /// The file system begins to write the file back.
    Flush(Inode),
}

/// A node as it was when it lost a name.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Removed {
    pub inode: Inode,
    pub node: Node,
}

/// The files whose writes a sync covers. Every sync also covers all changes.
#[derive(Clone)]
pub(crate) enum Scope {
    Files(Vec<Inode>),
    All,
}

impl Journal {
    /// Returns the position that separates the records so far from later ones.
    pub fn end(&self) -> u64 {
        self.end
    }

    pub fn push_write(&mut self, file: Inode, write: Write, now: Nanos) {
        let record = self.record(write, now);
        self.writes.entry(file).or_default().push_back(record);
    }

    pub fn push_change(&mut self, change: Change, now: Nanos) {
        let record = self.record(change, now);
        self.changes.push_back(record);
    }

    /// Makes the records before `end` durable, except for writes outside `scope`.
    pub fn sync(&mut self, scope: &Scope, end: u64) {
        self.commit(self.changes.partition_point(|change| change.position < end));
        match scope {
            Scope::Files(files) => files.iter().for_each(|file| self.write_back(*file, end)),
            Scope::All => self.drop_writes(|write| write.position < end),
        }
    }

    /// Commits the changes up to the last one that affects the entry `path`.
    pub fn keep_entry(&mut self, path: &Path) {
        let is_related = |other: &PathBuf| path.starts_with(other) || other.starts_with(path);
        let last = self.changes.iter().rposition(|change| match &change.action {
            Change::Create(entry) | Change::Remove(entry, _) => is_related(entry),
            Change::Rename { from, to, .. } => is_related(from) || is_related(to),
            Change::Resize { .. } | Change::Flush(_) => false,
        });
        self.commit(last.map_or(0, |index| index + 1));
    }

    /// Drops the records that have become durable by their age.
    pub(super) fn expire(&mut self, now: Nanos) {
        self.expired_at = now;
        self.commit(self.changes.iter().take_while(|change| change.time + COMMIT_INTERVAL <= now).count());
        self.drop_writes(|write| write.time + WRITEBACK_DELAY <= now);
    }

    /// Makes the oldest `count` changes durable.
    pub(super) fn commit(&mut self, count: usize) {
        for change in self.changes.drain(..count).collect::<Vec<_>>() {
            match change.action {
                // ext4 writes a file back before it commits a rename that replaces another (`auto_da_alloc`).
                Change::Rename { file, replaced: Some(_), .. } | Change::Resize { file, .. } | Change::Flush(file) => {
                    self.write_back(file, change.position);
                }
                Change::Create(_) | Change::Remove(..) | Change::Rename { .. } => {}
            }
        }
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

    fn record<T>(&mut self, action: T, now: Nanos) -> Record<T> {
        if now >= self.expired_at + SECOND {
            self.expire(now);
        }
        self.end += 1;
        Record { position: self.end - 1, time: now, action }
    }
}
