//! The clients, nodes, queues and messages of a finding. `ferret explain` looks them up in the run's history.

use std::collections::BTreeSet;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The clients, nodes, queues and messages of a finding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Subjects {
    /// The application's processes, or the built-in clients.
    pub clients: BTreeSet<String>,
    /// The ids by which the application's check names messages. The most relevant message is first.
    pub messages: Vec<String>,
    pub nodes: BTreeSet<String>,
    /// Includes `meta` if the finding is about the Raft group of the definitions.
    pub queues: BTreeSet<String>,
    /// The messages of the evidence. The most relevant message is first.
    pub references: Vec<MessageReference>,
    /// The events of the witness in which a queue detached a consumer or requeued a message.
    pub releases: Vec<Release>,
    /// True if the finding comes from an earlier version, which named its subjects only in sentences.
    pub are_in_sentences: bool,
}

/// Identifies messages in a history. `group` is the Raft group of a queue; a redeclared queue has a new one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum MessageReference {
    /// The message that reports call `PUBLISHER/SEQUENCE`.
    Published { publisher: String, sequence: u64 },
    /// The message with this number in its queue.
    Numbered { group: u64, number: u64 },
    /// The messages that a log entry enqueued.
    Entry { group: u64, index: u64, term: Option<u64> },
}

/// Identifies an event by its contents, because its position changes when a history is pruned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Release {
    pub at_ns: u64,
    /// The number of the node that applied the change.
    pub node: u64,
    /// The Raft group of the queue.
    pub group: u64,
    pub released: Released,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "kebab-case")]
pub enum Released {
    /// A consumer on a channel of the node `owner`.
    Consumer {
        owner: u64,
        channel: u64,
    },
    Message {
        number: u64,
    },
}
