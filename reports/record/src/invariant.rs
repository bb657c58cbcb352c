//! The result of one invariant, finding or check.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Finding, Severity};

/// The texts are only for readers. Code takes its facts from `verdict` and `finding`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvariantResult {
    /// The invariant's name, such as `no-confirmed-loss`.
    pub name: String,
    /// The guarantee that the invariant checks, as a sentence without a full stop.
    pub promise: String,
    /// A warning or a note holds.
    pub verdict: InvariantVerdict,
    /// Whether the scenario requires the invariant.
    pub required: bool,
    /// The number of items checked (messages, deliveries, terms, …); 0 only when vacuous.
    pub checked: u64,
    /// The unit of `checked`, in the plural: "confirmed messages".
    pub unit: String,
    /// The impact on the user: "3 confirmed messages were lost". For a check, this is the last line of its output.
    pub lost: Option<String>,
    /// The evidence, or the reason for being undecided. It has neither the remedy nor the output of a process.
    pub explanation: Option<String>,
    /// The events that make up the witness, in order.
    pub witness: Vec<WitnessEvent>,
    pub finding: Finding,
}

/// Invariants of the replication protocol. They are listed after violations that clients can observe.
pub const REPLICATION_INVARIANTS: [&str; 7] = [
    "one-leader-per-term",
    "log-matching",
    "committed-stays",
    "replica-agreement",
    "quorum",
    "monotonic",
    "durability",
];

/// The violated invariants: required before optional, client-visible before internal, and then in time order, because
/// later violations often follow from earlier ones.
pub fn violated(invariants: &[InvariantResult]) -> impl Iterator<Item = &InvariantResult> {
    let mut violated: Vec<_> =
        invariants.iter().filter(|result| result.verdict == InvariantVerdict::Violated).collect();
    let is_internal = |result: &InvariantResult| REPLICATION_INVARIANTS.contains(&result.name.as_str());
    violated.sort_by_key(|result| (!result.required, is_internal(result), result.broken_ns()));
    violated.into_iter()
}

impl InvariantResult {
    /// Returns an optional result that holds, or that is vacuous if nothing was checked.
    pub fn holding(name: &str, promise: &str, checked: u64, unit: &str) -> Self {
        Self {
            name: name.to_owned(),
            promise: promise.to_owned(),
            verdict: if checked == 0 { InvariantVerdict::Vacuous } else { InvariantVerdict::Holds },
            required: false,
            checked,
            unit: unit.to_owned(),
            lost: None,
            explanation: None,
            witness: Vec::new(),
            finding: Finding::default(),
        }
    }

    /// Returns a warning about the run as a whole.
    pub fn warning(name: &str, promise: &str, lost: String, explanation: String) -> Self {
        Self {
            lost: Some(lost),
            explanation: Some(explanation),
            finding: Finding { severity: Severity::Warn, ..Finding::default() },
            ..Self::holding(name, promise, 1, "run")
        }
    }

    /// Whether this finding occurred, does not fail the run, and asks for a change.
    pub fn is_warning(&self) -> bool {
        self.verdict == InvariantVerdict::Holds && self.finding.severity == Severity::Warn
    }

    /// Whether this finding occurred, and asks for no change.
    pub fn is_note(&self) -> bool {
        self.verdict == InvariantVerdict::Holds && self.finding.severity == Severity::Note
    }

    pub fn has_occurred(&self) -> bool {
        self.verdict == InvariantVerdict::Violated || self.is_warning() || self.is_note()
    }

    /// Gives a finding that has occurred its severity, and the verdict that follows from that.
    pub fn set_severity(&mut self, severity: Severity) {
        match severity {
            Severity::Fail => self.verdict = InvariantVerdict::Violated,
            Severity::Warn | Severity::Note => {
                self.verdict = InvariantVerdict::Holds;
                self.required = false;
            }
            // It must not appear to hold.
            Severity::Off => {
                *self = Self::holding(&self.name, &self.promise, 0, &self.unit);
                self.explanation = Some("the scenario switches this finding off".to_owned());
            }
        }
        self.finding.severity = severity;
    }

    /// The time of the violation, which is that of the last client or node event in the witness. `u64::MAX` if there is
    /// none.
    pub fn broken_ns(&self) -> u64 {
        self.deeds().map(|event| event.at_ns).max().unwrap_or(u64::MAX)
    }

    /// The client and node events of the witness. Events of faults and run phases are excluded, because they can occur
    /// long after the violation.
    pub fn deeds(&self) -> impl Iterator<Item = &WitnessEvent> {
        self.witness.iter().filter(|event| event.who != "run" && event.who != "faults")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum InvariantVerdict {
    Holds,
    Violated,
    Undecided,
    /// There was nothing to check.
    Vacuous,
    /// Violated only after damage that no broker can tolerate, such as a majority losing fsynced data. Counts as a
    /// pass.
    NotRecoverable,
}

impl InvariantVerdict {
    pub const ALL: [Self; 5] = [Self::Holds, Self::Violated, Self::Undecided, Self::Vacuous, Self::NotRecoverable];

    /// The machine-readable name, as used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::NotRecoverable => "not-recoverable",
            Self::Holds | Self::Violated | Self::Undecided | Self::Vacuous => self.word(),
        }
    }

    /// The human-readable label.
    pub fn word(self) -> &'static str {
        match self {
            Self::Holds => "holds",
            Self::Violated => "violated",
            Self::Undecided => "undecided",
            Self::Vacuous => "vacuous",
            Self::NotRecoverable => "not recoverable",
        }
    }
}

/// One line of a witness.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WitnessEvent {
    pub at_ns: u64,
    /// The name of the client or node that produced the event.
    pub who: String,
    pub kind: WitnessKind,
    pub what: String,
}

/// The kind of a witness event, which determines its lifeline and symbol in the diagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WitnessKind {
    Client,
    Node,
    /// A node reports data as durable, or reads its state from disk.
    Disk,
    /// The node's process stopped.
    NodeDown,
    NodeUp,
    /// Index into the run's `faults`.
    FaultBegan(u32),
    FaultEnded(u32),
    /// A phase of the run.
    Run,
}
