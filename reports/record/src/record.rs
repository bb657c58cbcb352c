//! The result of one run, as stored in `run.json`. Reports and gates read it.
//!
//! Unless a name says otherwise, times are virtual nanoseconds since the start of the load, as in the scenario. Earlier
//! events have time 0.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Latency, Timeline};

/// The format version of [`RunRecord`]. It increases when a field changes its meaning or is removed.
pub const RECORD_VERSION: u32 = 1;

/// The result of running one scenario with one seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RunRecord {
    /// [`RECORD_VERSION`].
    pub version: u32,
    #[serde(serialize_with = "crate::broker::serialize_with_broker")]
    pub scenario: ScenarioInfo,
    pub seed: u64,
    /// The planted bug that was enabled, if any.
    pub sabotage: Option<String>,
    /// The client that overrides the scenario's client, if the command line set one.
    #[serde(default)]
    pub client: Option<String>,
    /// The name and version of the broker in a live run. `None` in a simulation, whose scenario names the broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<String>,
    /// A rolling hash of all simulation events, as 16 hexadecimal digits. Equal hashes mean identical runs.
    pub trace_hash: String,
    /// The number of hashed events.
    pub trace_events: u64,
    /// The command that repeats this run.
    pub replay: String,
    pub verdict: Verdict,
    /// The reasons for the verdict, one sentence each. Empty for an ordinary pass.
    pub reasons: Vec<String>,
    #[serde(serialize_with = "crate::warning::serialize_marked")]
    pub invariants: Vec<InvariantResult>,
    pub faults: Vec<FaultRecord>,
    /// Every chaos point of the broker; empty for a run without chaos.
    #[serde(default)]
    pub chaos: Vec<ChaosRecord>,
    pub sometimes: Vec<SometimesResult>,
    pub thresholds: Vec<ThresholdResult>,
    pub messages: MessageCounts,
    pub virtual_seconds: f64,
    pub wall_seconds: f64,
    pub timeline: Timeline,
    pub latency: Latency,
    /// Peak resource usage; `None` in records of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub growth: Option<Growth>,
}

/// The peak resource usage of nodes and queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Growth {
    /// The peak disk usage of any node, for its log and snapshots.
    pub disk_max_bytes: u64,
    /// The node with the peak disk usage.
    pub disk_max_node: String,
    /// The peak size of the messages in any node's memory; `None` in records of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_max_bytes: Option<u64>,
    /// The node with the peak memory usage.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub memory_max_node: String,
    /// The peak number of messages in any queue, including unacked messages.
    pub queue_depth_max: u64,
    /// The queue with the peak depth. Empty if all queues stayed empty.
    pub queue_depth_max_queue: String,
}

/// The invariant name under which a failed assertion in the broker is reported.
pub const PANIC: &str = "panic";

impl RunRecord {
    /// The violated invariants, including expected violations. See [`violated`] for the order.
    pub fn violated(&self) -> impl Iterator<Item = &InvariantResult> {
        violated(&self.invariants)
    }

    /// The label of the `replay` command. A live run is not deterministic, so it can be repeated but not replayed.
    #[must_use]
    pub fn replay_label(&self) -> &'static str {
        if self.broker.is_some() { "Run again" } else { "Replay" }
    }

    /// Whether an assertion failed in the broker.
    pub fn panicked(&self) -> bool {
        self.violated().any(|result| result.name == PANIC)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::broker::describe_broker)]
pub struct ScenarioInfo {
    pub name: String,
    pub description: String,
    /// As given on the command line.
    pub path: String,
    /// The file's text.
    pub text: String,
    pub tags: Vec<String>,
}

/// The outcome of a run, ordered by severity with the worst last. The worst verdict determines the exit code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// Every required invariant holds; for a scenario that expects violations, exactly those were found.
    Pass,
    /// A required "sometimes" was never reached, a fault had no effect, or a required invariant had nothing to check.
    Vacuous,
    /// A metric is worse than in the baseline. Applies to sweeps only.
    Regression,
    /// A threshold was crossed.
    Threshold,
    /// The run was stopped early.
    Incomplete,
    /// A checker could not decide, or the final drain failed.
    Undecided,
    /// An invariant was violated, or an expected violation was not found.
    Violated,
    /// Two runs with the same seed differed.
    NotDeterministic,
    /// A bug in the harness.
    Internal,
}

impl Verdict {
    /// All verdicts, the worst last.
    pub const ALL: [Self; 9] = [
        Self::Pass,
        Self::Vacuous,
        Self::Regression,
        Self::Threshold,
        Self::Incomplete,
        Self::Undecided,
        Self::Violated,
        Self::NotDeterministic,
        Self::Internal,
    ];

    /// The machine-readable name, as used in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pass => "pass",
            Self::Vacuous => "vacuous",
            Self::Regression => "regression",
            Self::Threshold => "threshold",
            Self::Incomplete => "incomplete",
            Self::Undecided => "undecided",
            Self::Violated => "violated",
            Self::NotDeterministic => "not-deterministic",
            Self::Internal => "internal",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|verdict| verdict.name() == name)
    }

    /// The human-readable label.
    pub fn word(self) -> &'static str {
        match self {
            Self::Pass => "Pass",
            Self::Vacuous => "Vacuous",
            Self::Regression => "Regression",
            Self::Threshold => "Threshold crossed",
            Self::Incomplete => "Incomplete",
            Self::Undecided => "Undecided",
            Self::Violated => "Violated",
            Self::NotDeterministic => "Not deterministic",
            Self::Internal => "Internal error",
        }
    }

    /// The process exit code for this verdict.
    pub fn exit_code(self) -> u8 {
        match self {
            Self::Pass => 0,
            Self::Vacuous => 104,
            Self::Regression => 10,
            Self::Threshold => 99,
            Self::Incomplete => 5,
            Self::Undecided => 102,
            Self::Violated => 100,
            Self::NotDeterministic => 103,
            Self::Internal => 1,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = crate::warning::describe_mark)]
pub struct InvariantResult {
    /// The invariant's name, such as `no-confirmed-loss`.
    pub name: String,
    /// The guarantee that the invariant checks, as a sentence without a full stop.
    #[serde(default)]
    pub promise: String,
    pub verdict: InvariantVerdict,
    /// Whether the scenario requires the invariant.
    pub required: bool,
    /// The number of items checked (messages, deliveries, terms, …); 0 only when vacuous.
    pub checked: u64,
    /// The unit of `checked`, in the plural: "confirmed messages".
    pub unit: String,
    /// The impact of a violation on the user: "3 confirmed messages were lost". `None` in records of earlier versions.
    /// A result that holds has it only if it is a warning.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<String>,
    /// The witness of a violation, or the reason for being undecided, in one or two sentences.
    pub explanation: Option<String>,
    /// The events that make up the witness, in order.
    pub witness: Vec<WitnessEvent>,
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

/// Whether `reason` reports a violation of `invariant`.
pub fn is_reason(reason: &str, invariant: &str) -> bool {
    let phrase = format!("{invariant} is violated");
    // Records of earlier versions begin with the invariant.
    reason.starts_with(&format!("{phrase}: ")) || reason.contains(&format!(" ({phrase}): "))
}

impl InvariantResult {
    /// Describes the violation as a reason for a verdict: the impact, the invariant's name and the explanation.
    pub fn reason(&self) -> String {
        let why = self.explanation.as_deref().unwrap_or("no explanation");
        match &self.lost {
            Some(lost) => format!("{lost} ({} is violated): {why}", self.name),
            None => format!("{} is violated: {why}", self.name),
        }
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
    /// Index into [`RunRecord::faults`].
    FaultBegan(u32),
    FaultEnded(u32),
    /// A phase of the run.
    Run,
}

/// A fault from the timeline, with its measured effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct FaultRecord {
    /// 1-based position among the timeline's steps.
    pub step: u32,
    /// The 1-based line of the step in the scenario file; 0 if the fault was requested during the run.
    pub line: u32,
    /// The action's name, such as `partition`.
    pub kind: String,
    /// The step in words, with targets resolved: "isolate n2 (leader of orders) from n1, n3 for 6s".
    pub description: String,
    pub began_ns: Option<u64>,
    pub ended_ns: Option<u64>,
    /// The affected nodes.
    pub nodes: Vec<String>,
    /// A description of the effect: "dropped 1,204 packets".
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

/// The counters of a chaos point: a place where the simulation can make the broker take a rare but valid code path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChaosRecord {
    /// Such as `raft.message-lost`.
    pub point: String,
    /// The effect of the point when it fires.
    pub sentence: String,
    /// How often the broker reached the point.
    pub asked: u64,
    /// How often the point fired.
    pub fired: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SometimesResult {
    pub name: String,
    pub required: bool,
    pub count: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ThresholdResult {
    pub name: String,
    /// The limit as written in the scenario: "< 400ms".
    pub limit: String,
    /// "312ms"; `None` when there was nothing to measure.
    pub measured: Option<String>,
    pub held: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MessageCounts {
    /// Publish attempts written to a socket.
    pub published: u64,
    pub confirmed: u64,
    pub nacked: u64,
    pub returned: u64,
    pub unknown: u64,
    /// Deliveries and successful gets, the final drain included.
    pub delivered: u64,
    pub redelivered: u64,
    /// Acks, rejects and nacks sent.
    pub settled: u64,
    /// Found in the queues by the final drain.
    pub drained: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn verdict_names_match_their_json_values() {
        for verdict in Verdict::ALL {
            assert_eq!(serde_json::json!(verdict), verdict.name());
            assert_eq!(Verdict::from_name(verdict.name()), Some(verdict));
        }
        assert!(Verdict::ALL.is_sorted(), "the worst last");
        assert_eq!(Verdict::from_name("splendid"), None);
        for verdict in InvariantVerdict::ALL {
            assert_eq!(serde_json::json!(verdict), verdict.name());
        }
    }
}
