//! Durable storage for all Raft groups of a node: one shared, segmented write-ahead log on top of [`Disk`].
//!
//! It is implemented here because no maintained crate lets the caller control fsync, errors and time. Its guarantees:
//!
//! - Every write has a CRC32C. Recovery truncates a torn tail (an unsynced write interrupted by a power loss).
//!   Corruption of synced data is an error that names the file and offset.
//! - The manifest records how far the log was durable, so a log that was shortened later is an error too.
//! - A failed fsync stops the node and is never retried, because the state of the page cache is then unknown.
//! - An old unacked message does not block compaction. A snapshot contains all live data, so the log before it can be
//!   freed.

mod compaction;
mod create;
mod error;
mod folder;
mod frame;
mod free_space;
mod incarnation;
mod log_end;
mod manifest;
mod page_cache;
mod pages;
#[cfg(feature = "planted-bugs")]
pub(crate) mod planted_bugs;
mod recovery;
mod replace;
pub(crate) mod reserve;
mod segment;
mod wal;

use bytes::Bytes;
pub use error::StorageError;
pub(crate) use folder::{PEERS_FILE, check_folder, is_data_file, mark_rolled_back};
pub use incarnation::{DiskId, Start, next_start};
pub(crate) use incarnation::{SessionTooLow, raise_incarnation};
pub(crate) use log_end::record_log_end_until;
pub(crate) use pages::{PAGE_FILE_BYTES, PagePlace};
pub use pages::{PAGE_FILE_PREFIX, Page, Pages};
pub(crate) use pages::{count_pages, encode_page_list, split_page_list};
pub use reserve::RESERVE_FILE;
use serde::{Deserialize, Serialize};
pub use wal::{Wal, WalConfig};
pub use warren_platform::Members;

use crate::platform::{GroupId, LogIndex, NodeId, Term};

/// A position in a node's write-ahead log. Positions only increase, also across restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct LogPosition {
    segment: u64,
    offset: u64,
}

/// One entry of a group's Raft log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogEntry {
    pub index: LogIndex,
    pub term: Term,
    pub kind: EntryKind,
    pub data: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    Command,
    /// A change of the group's members.
    Members,
}

/// Raft's persistent state other than the log entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HardState {
    pub term: Term,
    pub vote: Option<NodeId>,
    pub commit: LogIndex,
    /// Whether this disk has all the state that the node may have acknowledged to the group. False while a new disk is
    /// on probation.
    pub whole: bool,
}

/// The state machine's state right after `index`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Snapshot {
    pub index: LogIndex,
    pub term: Term,
    pub members: Members,
    pub data: Bytes,
}

/// One durable change of one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Record {
    /// Consecutive entries, which replace any existing entries from their first index on.
    Append(GroupId, Vec<LogEntry>),
    HardState(GroupId, HardState),
    /// A snapshot that supersedes the log up to its index.
    ///
    /// Later entries are kept if the log has an entry with the snapshot's index and term. Otherwise they conflict with
    /// the leader's log and are discarded. A snapshot older than the current one is ignored. Writing the same snapshot
    /// again only moves it to the end of the log on disk.
    Snapshot(GroupId, Snapshot),
    /// Deletes all state of the group.
    Forget(GroupId),
    /// The first disk id that this node received from another founder.
    Known(NodeId, DiskId),
    /// The cluster that this disk belongs to.
    Home(Home),
    /// The storage format of the commands that follow, from `docs/warren/operate.md`. Versions that use formats 1
    /// and 2 cannot decode this record, so they refuse a log that they would misread.
    Format(u8),
}

/// The cluster that a disk belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Home {
    /// The cluster id: the disk id of the first metadata leader.
    pub cluster: Option<DiskId>,
    /// Whether this disk has been a member since the cluster was bootstrapped.
    pub original: bool,
}

impl Record {
    /// Returns the size of the record's entry or snapshot data, or 0 for other records.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Append(_, entries) => entries.iter().map(|entry| entry.data.len()).sum(),
            Self::Snapshot(_, snapshot) => snapshot.data.len(),
            _ => 0,
        }
    }

    /// Returns the record's group. Node-wide records belong to the metadata group.
    pub(crate) fn group(&self) -> GroupId {
        match self {
            Self::Known(..) | Self::Home(_) | Self::Format(_) => GroupId::META,
            Self::Append(group, _) | Self::HardState(group, _) | Self::Snapshot(group, _) | Self::Forget(group) => {
                *group
            }
        }
    }
}

/// A group's state as recovered from disk. The first entry is at `snapshot.index + 1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecoveredGroup {
    pub hard_state: HardState,
    pub snapshot: Option<Snapshot>,
    pub entries: Vec<LogEntry>,
}
