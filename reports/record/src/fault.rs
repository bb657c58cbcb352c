//! A fault of a run: its action, its targets and its effect.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A fault from the timeline, with its measured effect.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FaultRecord {
    /// 1-based position among the timeline's steps.
    pub step: u32,
    /// The 1-based line of the step in the scenario file; 0 if the fault was requested during the run.
    pub line: u32,
    pub kind: crate::RecordedKind,
    /// The step in words, with targets resolved: "isolate n2 (leader of orders) from n1, n3 for 6s".
    pub description: String,
    pub began_ns: Option<u64>,
    pub ended_ns: Option<u64>,
    /// How long the step was to last, if it has `for` or is a rolling restart.
    pub planned_ns: Option<u64>,
    /// Whether the end of the load ended the step before that time had passed.
    pub is_cut_short: bool,
    /// For a step of several parts that did not finish: the parts that are missing, such as "n3 was not restarted".
    pub unfinished: Option<String>,
    /// The failure that has ended such a step, such as that of a boot or a command. `None` if it only lacked time.
    pub failure: Option<String>,
    /// The period and effect on each node, link, client or process.
    pub targets: Vec<FaultTarget>,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// The affected processes of the application.
    pub processes: Vec<String>,
    pub lost_writes: LostWrites,
    /// The commands of RabbitMQ's tools that the step has run.
    pub commands: Vec<CommandRecord>,
    /// A description of the effect, such as "dropped 1,204 packets", or of the reason for none.
    pub effect: String,
    /// Whether the fault had any effect.
    pub bit: bool,
    /// Whether the step is allowed to have no effect.
    pub may_miss: bool,
}

impl FaultRecord {
    /// The line of the step in the scenario file, if the fault comes from the file.
    #[must_use]
    pub fn written_at(&self) -> Option<u32> {
        (self.line > 0).then_some(self.line)
    }
}

/// One line that ran with RabbitMQ's tools. Passwords are masked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CommandRecord {
    /// The node on whose machine it ran.
    pub node: String,
    pub line: String,
    /// `None` if it was still running at its timeout, or at the end of the run.
    pub exit_code: Option<i32>,
    pub lasted_ns: u64,
    /// The beginning of its standard output and standard error.
    pub output: String,
}

impl CommandRecord {
    /// Returns a phrase such as "exited with 69 after 0.8 s".
    pub fn ending(&self) -> String {
        let seconds = self.lasted_ns as f64 / 1e9;
        match self.exit_code {
            Some(code) => format!("exited with {code} after {seconds:.1} s"),
            None => format!("was still running after {seconds:.1} s"),
        }
    }
}

/// The period and effect of one step on one of its targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FaultTarget {
    /// A node, a client, a process, or one direction of a link, such as `n1→n2`.
    pub name: String,
    pub began_ns: u64,
    pub ended_ns: Option<u64>,
    /// How much of that period the fault was active. It is less if the fault pauses, as `flap` does.
    pub active_ns: u64,
    /// The successive strengths, combined with other steps on the target. Empty if the backend does not know them.
    pub strengths: Vec<String>,
    /// The effect on this target. `None` if it is known only for the whole step.
    pub effect: Option<String>,
}

/// The unsynced writes of an application that a power loss has undone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostWrites {
    pub bytes: u64,
    /// The number of other file operations, such as renames.
    pub changes: u64,
    /// A file with a shared mapping, whose unsynced writes are not known. They were kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unknown_file: Option<String>,
}

impl LostWrites {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
