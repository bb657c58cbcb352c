//! Identifies node processes and the members of Raft groups.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Term};

/// One run of a node's process. Incarnations of a node rise with each start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Session {
    pub node: NodeId,
    pub incarnation: u64,
}

impl fmt::Display for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}#{}", self.node, self.incarnation)
    }
}

/// Voters and learners of a group.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Members {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
}

/// The leader and members of a Raft group, as seen by the replying node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupMembers {
    /// The queue's name; `None` for the metadata.
    pub queue: Option<String>,
    pub leader: Option<NodeId>,
    pub term: Term,
    pub members: Members,
}
