//! The processes and the checks of an application's run.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ProcessStacks, WitnessEvent, WorkStory};

/// The output has no control characters and no known passwords. Long output keeps only its first and last lines.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ApplicationRecord {
    pub processes: Vec<ProcessRecord>,
    pub checks: Vec<CheckRecord>,
    /// Facts about the run that are not part of its verdict.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Whether a second simulation gave the same run. Absent for a live run, and if the run was not repeated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replayable: Option<bool>,
    /// The piece of work that a failed check or a fault concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub story: Option<WorkStory>,
    /// How the data differs from that of a run without faults. Only a run with faults has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub data: Option<crate::DataComparison>,
    /// The stacks of the processes at the faults and at the end. Only a failed run in virtual time has them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stacks: Vec<ProcessStacks>,
    /// Not stored. An exploration reads it when the run ends.
    #[serde(skip)]
    pub traffic: crate::traffic::Traffic,
}

/// A process or a setup command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessRecord {
    pub name: String,
    /// One for each start. Empty for a setup command.
    pub lives: Vec<ProcessLife>,
    pub output: Vec<OutputLine>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ProcessLife {
    pub from_ns: u64,
    pub to_ns: Option<u64>,
    /// How the process ended, such as "exited with status 1".
    pub end: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OutputLine {
    pub at_ns: u64,
    pub text: String,
}

/// The last run of a check. Its verdict is that of the invariant of the same name.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct CheckRecord {
    pub name: String,
    /// How the check ended, such as "exited with status 1".
    pub outcome: String,
    pub output: Vec<String>,
    pub messages: Vec<LinkedMessage>,
    /// The incidents of the first of `messages`, if the check failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub incidents: Vec<MessageIncident>,
}

/// Something unusual that happened to a message, such as a second delivery. It need not be why a check failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MessageIncident {
    pub what: String,
    pub remedy: Option<String>,
    /// The faults that were active at that time, as indices into the run's `faults`.
    pub faults: Vec<u32>,
}

/// A `message_id` that a check printed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LinkedMessage {
    pub id: String,
    /// The publishes with this id, such as `orders/17`.
    pub names: Vec<String>,
    /// Their publishes, confirms, deliveries and acks, in order.
    pub events: Vec<WitnessEvent>,
}

impl CheckRecord {
    pub fn new(name: String, outcome: String, output: Vec<String>, messages: Vec<LinkedMessage>) -> Self {
        Self { name, outcome, output, messages, incidents: Vec::new() }
    }
}
