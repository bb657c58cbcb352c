//! Reads the undo journal of the preloaded library, and finds the changes that are not yet durable.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsStr,
    os::unix::ffi::OsStrExt,
    path::Path,
};

use crate::machine::page::{COMMIT_INTERVAL_NS, FIELDS, entry};

/// Linux writes dirty pages back after this many nanoseconds (`vm.dirty_expire_centisecs`).
pub(super) const WRITEBACK_DELAY_NS: u64 = 30_000_000_000;

/// A change of the node's files. The call that was to make it may have failed.
pub(super) struct Change<'a> {
    /// The file's path right after the change.
    pub(super) path: &'a Path,
    pub(super) inode: u64,
    pub(super) kind: Kind<'a>,
    pub(super) is_durable: bool,
    /// The entry's offset in the journal.
    offset: u64,
}

pub(super) enum Kind<'a> {
    Write(Extent<'a>),
    Truncate(Extent<'a>),
    /// A file that was emptied and rewritten is closed. ext4 and XFS then start to write its data back.
    Flush,
    Create,
    Remove(Backup),
    Rename {
        from: &'a Path,
        replaced: Option<Backup>,
    },
}

/// The part of a file that a write or a truncation changed.
#[derive(Clone, Copy)]
pub(super) struct Extent<'a> {
    pub(super) at: u64,
    /// The number of bytes written.
    pub(super) bytes: u64,
    /// The file's previous length.
    pub(super) length: u64,
    /// The previous contents, from `at` on.
    pub(super) old: &'a [u8],
}

/// A file that was removed or replaced.
#[derive(Clone, Copy)]
pub(super) struct Backup {
    pub(super) inode: u64,
    /// The file name in the backup directory.
    pub(super) number: u64,
}

impl Change<'_> {
    pub(super) fn is_metadata(&self) -> bool {
        !matches!(self.kind, Kind::Write(_))
    }
}

/// All changes in order. `now` is the time of the power loss, on the journal's clock.
pub(super) fn changes(journal: &[u8], now: u64) -> Vec<Change<'_>> {
    let mut changes = Vec::new();
    // Offsets in the journal: metadata is durable before `committed`, and an inode's data before its `synced`.
    let mut committed = 0;
    let mut synced: BTreeMap<u64, u64> = BTreeMap::new();
    // The last entry that changed the size or the blocks of each inode.
    let mut resized: BTreeMap<u64, u64> = BTreeMap::new();
    let mut emptied = BTreeSet::new();
    let mut rest = journal;
    while let Some((head, tail)) = rest.split_at_checked(FIELDS * 8) {
        let offset = (journal.len() - rest.len()) as u64;
        let mut fields = head.chunks_exact(8).map(|field| u64::from_le_bytes(field.try_into().expect("eight bytes")));
        let [kind, inode, at, bytes, length, when, path, old] = std::array::from_fn(|_| fields.next().unwrap_or(0));
        // The last entry is incomplete if the node was killed while writing it.
        let Some((path, tail)) = tail.split_at_checked(path as usize) else { break };
        let Some((old, tail)) = tail.split_at_checked(old as usize) else { break };
        rest = tail;
        // Zeros may be a hole or preallocated space, where a write allocates blocks.
        let allocates = || at + bytes > length || old.iter().all(|byte| *byte == 0);
        let resizes = match kind {
            entry::TRUNCATE => true,
            entry::WRITE => allocates(),
            _ => false,
        };
        if resizes {
            resized.insert(inode, offset);
        }
        let extent = Extent { at, bytes, length, old };
        let backup = Backup { inode: at, number: bytes };
        let flushed_after = if kind == entry::WRITE { WRITEBACK_DELAY_NS } else { COMMIT_INTERVAL_NS };
        let kind = match kind {
            entry::WRITE => Kind::Write(extent),
            entry::TRUNCATE => {
                emptied.extend((at == 0).then_some(inode));
                Kind::Truncate(extent)
            }
            entry::CLOSE if emptied.remove(&inode) => Kind::Flush,
            entry::CLOSE => continue,
            entry::CREATE => Kind::Create,
            entry::REMOVE => Kind::Remove(backup),
            entry::RENAME => Kind::Rename { from: as_path(old), replaced: (backup.inode != 0).then_some(backup) },
            entry::SYNC | entry::DATA_SYNC => {
                let synced = synced.entry(inode).or_default();
                if kind == entry::SYNC || resized.get(&inode).is_some_and(|resized| *resized >= *synced) {
                    committed = at.max(committed);
                }
                *synced = at.max(*synced);
                continue;
            }
            _ => break,
        };
        let is_durable = now.saturating_sub(when) >= flushed_after;
        changes.push(Change { path: as_path(path), inode, kind, is_durable, offset });
    }
    for change in &mut changes {
        let until = if change.is_metadata() { committed } else { synced.get(&change.inode).copied().unwrap_or(0) };
        change.is_durable |= change.offset < until;
    }
    changes
}

fn as_path(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}
