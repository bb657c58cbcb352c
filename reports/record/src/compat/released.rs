//! Frozen copies of the released types. They also define the released fields of `run.json`.
//!
//! A warning is an [`InvariantResult`] that holds and has a `lost` text. A reader of `run.json` that predates warnings
//! therefore sees no violation and no unknown verdict. For newer readers it is written with `"warning": true`.

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize, Serializer};
use warren_collections::SharedSort;

use crate::{
    ApplicationRecord, ChaosRecord, Growth, InvariantVerdict, Latency, MessageCounts, MessageLedger, PANIC,
    REPLICATION_INVARIANTS, ScenarioInfo, SometimesResult, ThresholdResult, Timeline, Verdict, WitnessEvent,
};

/// The result of running one scenario with one seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RunRecord {
    /// The format version.
    pub version: u32,
    #[serde(serialize_with = "super::broker::serialize_with_broker")]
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
    #[serde(serialize_with = "serialize_marked")]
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(transform = describe_mark)]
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

/// The violated invariants: required before optional, client-visible before internal, and then in time order, because
/// later violations often follow from earlier ones.
pub fn violated(invariants: &[InvariantResult]) -> impl Iterator<Item = &InvariantResult> {
    let mut violated: Vec<_> =
        invariants.iter().filter(|result| result.verdict == InvariantVerdict::Violated).collect();
    let is_internal = |result: &InvariantResult| REPLICATION_INVARIANTS.contains(&result.name.as_str());
    violated.shared_sort_by_key(|result| (!result.required, is_internal(result), result.broken_ns()));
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
        self.to_model().violation().to_string()
    }

    /// Returns the remedy that ends the explanation of a finding.
    #[doc(hidden)]
    pub fn remedy(&self) -> Option<&str> {
        super::sentences::split_first_case(self.explanation.as_deref()?, &self.witness)?.remedy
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

impl InvariantResult {
    /// Whether this is a finding that occurred and does not fail the run.
    pub fn is_warning(&self) -> bool {
        self.verdict == InvariantVerdict::Holds && self.lost.is_some()
    }

    /// Turns a violation into a warning with the same explanation and witness.
    pub fn make_warning(&mut self) {
        self.verdict = InvariantVerdict::Holds;
        self.required = false;
        self.lost.get_or_insert_default();
    }

    /// The verdict in words, or `warning`.
    pub fn word(&self) -> &'static str {
        if self.is_warning() { "warning" } else { self.verdict.word() }
    }

    /// The consequence of a warning, followed by its explanation.
    pub fn warning_text(&self) -> String {
        let parts = [self.lost.as_deref(), self.explanation.as_deref()];
        parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join(". ")
    }
}

impl RunRecord {
    /// The findings that occurred and do not fail the run.
    pub fn warnings(&self) -> impl Iterator<Item = &InvariantResult> {
        self.invariants.iter().filter(|result| result.is_warning())
    }
}

/// One warning of one scenario, over all its seeds.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioWarning<'a> {
    /// The first run that has the warning.
    pub run: &'a RunRecord,
    pub result: &'a InvariantResult,
    seeds: usize,
}

impl<'a> ScenarioWarning<'a> {
    /// The warnings of `runs`, once for each scenario and name, in order of first occurrence.
    pub fn all(runs: impl IntoIterator<Item = &'a RunRecord>) -> Vec<Self> {
        let key = |it: &Self| (&it.run.scenario.path, &it.run.scenario.name, &it.result.name);
        let mut all: Vec<Self> = Vec::new();
        for new in runs.into_iter().flat_map(|run| run.warnings().map(move |result| Self { run, result, seeds: 1 })) {
            match all.iter_mut().find(|known| key(known) == key(&new)) {
                Some(known) => known.seeds += 1,
                None => all.push(new),
            }
        }
        all
    }

    /// The name with the seeds: `app-poison (seed 1 and 2 more)`.
    pub fn title(&self) -> String {
        let more = if self.seeds > 1 { format!(" and {} more", self.seeds - 1) } else { String::new() };
        format!("{} (seed {}{more})", self.result.name, self.run.seed)
    }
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

/// The result of running one scenario with one seed.
#[derive(Serialize, JsonSchema)]
#[schemars(rename = "RunRecord")]
pub struct RunFile<'a> {
    #[serde(flatten)]
    record: &'a RunRecord,
    /// Present only for runs of an application.
    #[serde(skip_serializing_if = "Option::is_none")]
    ledger: Option<&'a MessageLedger>,
    /// The processes and checks of an application.
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<&'a ApplicationRecord>,
}

impl<'a> RunFile<'a> {
    /// The contents of `run.json`.
    pub fn new(record: &'a RunRecord, ledger: Option<&'a MessageLedger>) -> Self {
        Self { record, ledger, application: None }
    }

    #[must_use]
    pub fn with_application(self, application: Option<&'a ApplicationRecord>) -> Self {
        Self { application, ..self }
    }
}

/// Serializes results, with `"warning": true` on each warning.
fn serialize_marked<S: Serializer>(results: &[InvariantResult], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Marked<'a> {
        #[serde(flatten)]
        result: &'a InvariantResult,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        warning: bool,
    }
    serializer.collect_seq(results.iter().map(|result| Marked { result, warning: result.is_warning() }))
}

/// Adds the field that [`serialize_marked`] writes to the schema of a result.
fn describe_mark(schema: &mut Schema) {
    if let Some(properties) = schema.get_mut("properties") {
        let description = "True for a finding that occurred and does not fail the run. Its verdict is `holds`.";
        properties["warning"] = serde_json::json!({ "description": description, "type": "boolean" });
    }
}
