//! The typed facts of a result. Grouping, advice and layout use these, and never the result's sentences.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Advice, DataLine, Subjects};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Finding {
    pub source: Source,
    /// Distinguishes the ways in which one invariant can fail, such as `liveness/leaderless`. Empty if it has only one.
    pub kind: String,
    /// The number of occurrences, or 0 if they were not counted.
    pub cases: u64,
    /// The lost messages of each queue. Only `no-confirmed-loss` counts them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cases_by_queue: BTreeMap<String, u64>,
    /// The first violation in each other queue. Only checks of the clients' events on RabbitMQ look for them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub further: Vec<FurtherViolation>,
    /// Whether each event of the witness is a separate occurrence. The explanation then describes the first.
    pub lists_cases: bool,
    pub subjects: Subjects,
    /// A sentence for each event that may explain the finding, such as a refusal by the broker.
    pub circumstances: Vec<String>,
    /// The last output of the process or the check.
    pub output: QuotedOutput,
    /// Present only if the run shows that the remedy applies.
    pub advice: Option<Advice>,
    /// The entries of `ignore-data` that would accept this result. Only `app-effects` has them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub data_lines: Vec<DataLine>,
}

/// A violation of the same invariant in other queues than those of its finding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct FurtherViolation {
    /// As [`Finding::kind`].
    pub kind: String,
    pub queues: BTreeSet<String>,
    pub explanation: String,
}

/// The origin of the rule that a result checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Source {
    #[default]
    Ferret,
    /// One of the scenario's `[[checks]]`.
    Check,
    /// An assertion in the application's code.
    Assertion,
}

/// The consequence of a finding that occurs. The most serious is last.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    /// The finding is not reported.
    Off,
    /// A correct application can have the finding, so it is only counted.
    Note,
    /// Something should be changed, but the run passes.
    Warn,
    /// The run fails.
    #[default]
    Fail,
}

impl Severity {
    pub const ALL: [Self; 4] = [Self::Off, Self::Note, Self::Warn, Self::Fail];

    /// Returns the name in a scenario.
    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Note => "note",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|severity| severity.name() == name)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QuotedOutput {
    pub lines: Vec<String>,
    /// Whether earlier lines are left out.
    pub is_tail: bool,
}

impl QuotedOutput {
    /// Leaves out all but the last `count` lines.
    pub fn keep_last(&mut self, count: usize) {
        let surplus = self.lines.len().saturating_sub(count);
        self.lines.drain(..surplus);
        self.is_tail |= surplus > 0;
    }
}
