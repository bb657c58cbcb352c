//! Fatal errors of the replication driver.

use crate::{
    platform::{GroupId, LogIndex, NodeId},
    replication::inputs::LogError,
};

/// The error that stopped the driver.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    #[error("{0}")]
    Log(#[from] LogError),
    #[error("the state of group {group} at log index {} cannot be restored: {reason}", index.0)]
    Snapshot { group: GroupId, index: LogIndex, reason: String },
    #[error("group {group} has a command at log index {} that this node does not understand: {reason}", index.0)]
    Command { group: GroupId, index: LogIndex, reason: String },
    #[error("group {group} cannot start: {source}")]
    Raft { group: GroupId, source: raft::Error },
    #[error("this node was removed from its cluster, says {by}: it cannot come back under its number")]
    Removed { by: NodeId },
    #[error("the node's other parts are gone")]
    Abandoned,
}
