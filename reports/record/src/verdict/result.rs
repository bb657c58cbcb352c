//! The result of one invariant, finding or check.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Standing;
use crate::{Finding, FindingName, Severity};

/// The texts are only for readers. Code takes its facts from [`Self::verdict`] and `finding`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvariantResult {
    /// The invariant's name, such as `no-confirmed-loss`.
    pub name: String,
    /// The guarantee that the invariant checks, as a sentence without a full stop.
    pub promise: String,
    pub(super) standing: Standing,
    /// Whether it was undecided outside the checkers of the history. Neither an expectation nor an excuse covers that.
    pub(super) must_be_decided: bool,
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
/// later violations often follow from earlier ones. The state in which an operator has left the cluster comes before
/// the other required ones, because it is their cause.
pub fn violated(invariants: &[InvariantResult]) -> impl Iterator<Item = &InvariantResult> {
    let mut violated: Vec<_> =
        invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Violated).collect();
    let is_internal = |result: &InvariantResult| REPLICATION_INVARIANTS.contains(&result.name.as_str());
    violated.sort_by_key(|result| {
        (!result.required, result.name != crate::CLUSTER_STATE, is_internal(result), result.broken_ns())
    });
    violated.into_iter()
}

impl InvariantResult {
    /// Returns an optional result that holds, or that is vacuous if nothing was checked.
    pub fn holding(name: impl AsRef<str>, promise: &str, checked: u64, unit: &str) -> Self {
        let observed = if checked == 0 { InvariantVerdict::Vacuous } else { InvariantVerdict::Holds };
        Self {
            name: name.as_ref().to_owned(),
            promise: promise.to_owned(),
            standing: Standing::new(observed, Severity::Fail),
            must_be_decided: false,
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
    pub fn warning(name: impl AsRef<str>, promise: &str, lost: String, explanation: String) -> Self {
        Self::holding(name, promise, 1, "run").at_risk(lost, explanation)
    }

    /// Records a violation.
    #[must_use]
    pub fn violated(mut self, lost: impl Into<Option<String>>, explanation: String) -> Self {
        self.standing = Standing::new(InvariantVerdict::Violated, Severity::Fail);
        Self { lost: lost.into(), explanation: Some(explanation), ..self }
    }

    /// Records that nothing was violated, but that the user should change something. A worse result is unchanged.
    #[must_use]
    pub fn at_risk(mut self, lost: String, explanation: String) -> Self {
        if self.has_problem() {
            return self;
        }
        self.standing = Standing::new(InvariantVerdict::Violated, Severity::Warn);
        Self { lost: Some(lost), explanation: Some(explanation), ..self }
    }

    /// Records why the result cannot be decided. A violation is unchanged.
    #[must_use]
    pub fn undecided(mut self, why: String) -> Self {
        if self.has_problem() {
            return self;
        }
        self.standing.observed = InvariantVerdict::Undecided;
        Self { explanation: Some(why), ..self }
    }

    /// Counts one more checked item.
    pub fn count_check(&mut self) {
        self.checked += 1;
        if self.standing.observed == InvariantVerdict::Vacuous {
            self.standing.observed = InvariantVerdict::Holds;
        }
    }

    /// Whether the checker saw a violation or a risk, or could not decide, whatever the excuses are.
    pub fn has_problem(&self) -> bool {
        !matches!(self.standing.observed, InvariantVerdict::Holds | InvariantVerdict::Vacuous)
    }

    /// `None` for an invariant, a check or an assertion.
    pub fn finding_name(&self) -> Option<FindingName> {
        FindingName::from_name(&self.name)
    }

    /// Whether this finding occurred, does not fail the run, and asks for a change.
    pub fn is_warning(&self) -> bool {
        self.standing.weigh() == (InvariantVerdict::Holds, Severity::Warn)
    }

    /// Whether this finding occurred, and asks for no change.
    pub fn is_note(&self) -> bool {
        self.standing.weigh() == (InvariantVerdict::Holds, Severity::Note)
    }

    pub fn is_violated(&self) -> bool {
        self.verdict() == InvariantVerdict::Violated
    }

    pub fn has_occurred(&self) -> bool {
        self.is_violated() || self.is_warning() || self.is_note()
    }

    pub(crate) fn standing(&self) -> &Standing {
        &self.standing
    }

    /// Gives a result the facts that a file has for it.
    pub(crate) fn restore(&mut self, standing: Standing) {
        self.standing = standing;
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
    /// Violated only after damage that the scenario accepts, such as a majority losing fsynced data. Counts as a pass.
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
