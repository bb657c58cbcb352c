//! The documented fields of `run.json`.
//!
//! A warning is an [`InvariantEntry`] that holds and has a `lost` text. A reader of `run.json` that predates warnings
//! therefore sees no violation and no unknown verdict. For newer readers it is written with `"warning": true`.

use schemars::{JsonSchema, Schema};
use serde::{Deserialize, Serialize, Serializer};

use crate::{
    ChaosRecord, Growth, InvariantVerdict, Latency, MessageCounts, ScenarioInfo, SometimesResult, ThresholdResult,
    Timeline, Verdict, WitnessEvent,
};

/// The result of running one scenario with one seed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct RunRecord {
    /// The format version.
    pub version: u32,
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
    pub invariants: Vec<InvariantEntry>,
    pub faults: Vec<FaultEntry>,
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

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "InvariantResult", transform = describe_mark)]
pub struct InvariantEntry {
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

impl InvariantEntry {
    /// Whether this is a finding that occurred and does not fail the run.
    pub fn is_warning(&self) -> bool {
        self.verdict == InvariantVerdict::Holds && self.lost.is_some()
    }
}

/// A fault from the timeline, with its measured effect.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FaultRecord")]
pub struct FaultEntry {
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

/// Serializes results, with `"warning": true` on each warning.
fn serialize_marked<S: Serializer>(results: &[InvariantEntry], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Marked<'a> {
        #[serde(flatten)]
        result: &'a InvariantEntry,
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
