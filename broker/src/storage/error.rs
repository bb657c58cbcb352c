//! Storage errors.

use std::io;

use crate::platform::{GroupId, NodeId};

/// A fatal storage error. The node must exit, and recover from disk when it restarts.
#[derive(Debug, thiserror::Error)]
pub enum StorageError {
    #[error("cannot {operation} {file}: {source}")]
    Io { operation: &'static str, file: String, source: io::Error },
    #[error(
        "the data folder has no log, but a file named `{file}`, which this node would overwrite. Move that file away, \
         or name an empty folder with --data"
    )]
    WouldOverwrite { file: String },
    /// Synced data is missing or altered. Discarding it could lose a vote or a confirmed message, so the node does not
    /// start.
    #[error(
        "{file} is damaged{}: {detail}. This node has acknowledged that data as durable, so it cannot start without it. \
         Put back the latest version. If a majority of the cluster runs without this node, you can instead move the \
         folder away and start on an empty one: the node then copies their data. Otherwise keep the folder, and see \
         docs/warren/recover.md",
        if *offset > 0 { format!(" at byte {offset}") } else { String::new() }
    )]
    Corrupt { file: String, offset: u64, detail: String },
    /// The data folder belongs to another node. Using that node's votes and log would violate Raft's safety.
    #[error(
        "this is the data folder of {owner}, and this node is {node}. Start it with --node {owner}, or give it a folder \
         of its own with --data"
    )]
    Foreign { node: NodeId, owner: NodeId },
    #[error("the data folder is of format {0}, which a later version of Warren wrote: start that version")]
    Later(u8),
    /// An earlier write or fsync failed or was cancelled, so the state on disk is unknown.
    #[error("the log takes nothing more after an earlier failure: what the disk holds is unknown until a restart")]
    Failed,
    /// The caller's bug: the records do not continue the group's log.
    #[error("records of group {group} do not continue its log: {detail}")]
    Discontinuous { group: GroupId, detail: String },
}

impl StorageError {
    /// Returns the error for a file that is missing or out of date.
    pub(super) fn lost(file: &str, detail: &str) -> Self {
        Self::Corrupt { file: file.to_owned(), offset: 0, detail: detail.to_owned() }
    }

    /// Returns the error for a leader whose log conflicts with an entry that this node has committed.
    pub(crate) fn diverged(group: GroupId, index: u64, leader: NodeId) -> Self {
        let detail = format!(
            "the leader {leader} lacks entry {index} of group {group}, which this node has committed. A majority has lost \
             writes, perhaps by a restore, and this folder may hold their only copy"
        );
        Self::lost("the cluster's log", &detail)
    }

    pub(super) fn is_disk_full(&self) -> bool {
        matches!(self, Self::Io { source, .. } if source.kind() == io::ErrorKind::StorageFull)
    }

    /// Returns a closure that adds the operation and file name to an I/O error.
    pub(super) fn io(operation: &'static str, file: &str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { operation, file: file.to_owned(), source }
    }
}
