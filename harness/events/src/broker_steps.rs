//! The steps that a broker's nodes make inside: their file operations, and the messages and transitions of Raft.
//!
//! Steps with the same name form a *class*. A timeline can aim a fault at the nth step of a class on one node. Steps
//! are not events of the history, because no checker reads them.

use std::collections::BTreeMap;

use warren_platform::NodeId;

use crate::Nanos;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepKind {
    Write,
    /// An fsync has begun, and has made nothing durable yet.
    Sync,
    /// A file is created, renamed, truncated or removed.
    Names,
    /// A replica sends or receives a message of Raft.
    Message,
    /// A replica changes its role, its members or the extent of its log.
    Transition,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepClass {
    /// The process and what it does, such as `ra_log_wal syncs quorum/*.wal`.
    pub name: String,
    pub kind: StepKind,
    /// Whether a supervised Erlang process makes the step, which `kill-erlang-process` can end.
    pub has_process: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerStep {
    pub at: Nanos,
    pub node: NodeId,
    /// An index into [`BrokerSteps::classes`].
    pub class: usize,
    /// Counts the steps of the class on this node, from 1.
    pub nth: u64,
}

/// The steps of one run, from the start of its load.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BrokerSteps {
    /// In the order of their first steps.
    pub classes: Vec<StepClass>,
    /// In time order.
    pub steps: Vec<BrokerStep>,
}

impl BrokerSteps {
    /// Returns the number of steps of each class, by its name.
    pub fn counts(&self) -> BTreeMap<String, u64> {
        let mut counts = vec![0; self.classes.len()];
        for step in &self.steps {
            counts[step.class] += 1;
        }
        self.classes.iter().map(|class| class.name.clone()).zip(counts).collect()
    }
}
