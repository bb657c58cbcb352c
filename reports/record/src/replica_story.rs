//! The events of one Raft group's replicas before a violation, for the page of a failed run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplicaStory {
    /// The queue, or `meta` for the definitions.
    pub group: String,
    /// Sentences about the entry that the violation concerns. Empty if it concerns no single entry.
    pub summary: Vec<String>,
    /// The index of that entry.
    pub index: Option<u64>,
    pub nodes: Vec<String>,
    /// In time order.
    pub events: Vec<ReplicaEvent>,
    /// The index of the event that matters most.
    pub key_event: usize,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplicaEvent {
    pub at_ns: u64,
    /// An index into [`ReplicaStory::nodes`]. Absent for the start or the end of a fault.
    pub node: Option<usize>,
    /// The sender and the receiver, if the event is a message between two replicas.
    pub message: Option<[usize; 2]>,
    /// A sentence without a full stop.
    pub what: String,
    /// The state of each node's replica after the event.
    pub replicas: Vec<ReplicaState>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ReplicaState {
    pub role: ReplicaRole,
    pub term: u64,
    /// The log begins after this index.
    pub snapshot: u64,
    /// The entries of the log, term by term.
    pub log: Vec<LogSpan>,
    /// The last entry that the replica has reported as durable.
    pub durable: u64,
    /// The last entry that it knows to be committed.
    pub committed: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReplicaRole {
    /// The node has no replica.
    #[default]
    Absent,
    Down,
    /// A candidate counts as a follower.
    Follower,
    Leader,
}

/// Consecutive entries of one term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LogSpan {
    pub term: u64,
    pub first: u64,
    pub last: u64,
}

impl ReplicaRole {
    pub fn is_running(self) -> bool {
        matches!(self, Self::Follower | Self::Leader)
    }

    pub fn word(self) -> &'static str {
        match self {
            Self::Absent => "no replica",
            Self::Down => "down",
            Self::Follower => "follower",
            Self::Leader => "leader",
        }
    }
}

impl ReplicaState {
    pub fn last(&self) -> u64 {
        self.log.last().map_or(self.snapshot, |span| span.last)
    }

    /// Returns the term of the entry at `index`, if the log has it.
    pub fn term_at(&self, index: u64) -> Option<u64> {
        self.log.iter().find(|span| (span.first..=span.last).contains(&index)).map(|span| span.term)
    }
}
