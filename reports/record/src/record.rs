//! The result of one run, as stored in `run.json`. Reports and gates read it.
//!
//! Unless a name says otherwise, times are virtual nanoseconds since the start of the load, as in the scenario. Earlier
//! events have time 0.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{FaultRecord, Figures, FunctionCoverage, InvariantResult, Latency, Results, Timeline, violated};

/// The format version of [`RunResult`]. It increases when a field changes its meaning or is removed.
pub const RECORD_VERSION: u32 = 1;

/// The typed result of running one scenario with one seed. [`crate::run_json`] has its form in a file.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "crate::run_json::StoredRecord", into = "crate::run_json::StoredRecord")]
pub struct RunResult {
    /// [`RECORD_VERSION`].
    pub version: u32,
    pub scenario: ScenarioInfo,
    pub seed: u64,
    /// The planted bug that was enabled, if any.
    pub sabotage: Option<String>,
    /// The client that overrides the scenario's client, if the command line set one.
    pub client: Option<String>,
    /// The name and version of the broker in a live run. `None` in a simulation, whose scenario names the broker.
    pub broker: Option<String>,
    /// A rolling hash of all simulation events, as 16 hexadecimal digits. Equal hashes mean identical runs.
    pub trace_hash: String,
    /// The number of hashed events.
    pub trace_events: u64,
    /// The command that repeats this run.
    pub replay: String,
    /// They decide the [reasons](Self::reasons) and the [verdict](Self::verdict).
    pub invariants: Results,
    pub faults: Vec<FaultRecord>,
    /// Every chaos point of the broker; empty for a run without chaos.
    pub chaos: Vec<ChaosRecord>,
    pub sometimes: Vec<SometimesResult>,
    pub thresholds: Vec<ThresholdResult>,
    pub messages: MessageCounts,
    pub virtual_seconds: f64,
    pub wall_seconds: f64,
    pub timeline: Timeline,
    pub latency: Latency,
    /// Peak resource usage; `None` in records of earlier versions.
    pub growth: Option<Growth>,
    /// `None` in records of earlier versions.
    pub figures: Option<Figures>,
    /// `None` unless the scenario has `function-coverage`, and the nodes can measure it.
    pub coverage: Option<FunctionCoverage>,
    /// `None` unless the run had RabbitMQ nodes in virtual time.
    pub cluster: Option<crate::ClusterStates>,
    /// The number of the broker's steps of each class. Empty unless the run has recorded them.
    pub step_counts: std::collections::BTreeMap<String, u64>,
    /// `None` unless a violation concerns a Raft group.
    pub replicas: Option<crate::replica_story::ReplicaStory>,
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

impl RunResult {
    /// The violated invariants, including expected violations. See [`violated`] for the order.
    pub fn violated(&self) -> impl Iterator<Item = &InvariantResult> {
        violated(&self.invariants)
    }

    /// The label of the `replay` command. A live run is not deterministic, so it can be repeated but not replayed.
    #[must_use]
    pub fn replay_label(&self) -> &'static str {
        if self.broker.is_some() { "Run again" } else { "Replay" }
    }

    pub fn result(&self, name: &str) -> Option<&InvariantResult> {
        self.invariants.iter().find(|result| result.name == name)
    }

    /// Returns a name such as `RabbitMQ 4.2.5` if the run had RabbitMQ nodes in virtual time.
    pub fn simulated_rabbitmq(&self) -> Option<String> {
        if self.broker.is_some() { None } else { self.scenario.rabbitmq() }
    }

    /// Describes the broker for a report, such as `RabbitMQ 4.2.5, in virtual time, with Khepri`. `None` for simulated
    /// Warren.
    pub fn broker_label(&self) -> Option<String> {
        if self.broker.is_some() {
            return self.broker.clone();
        }

        let mut label = format!("{}, in virtual time", self.simulated_rabbitmq()?);
        if let Some(stores) = self.cluster.as_ref().and_then(crate::ClusterStates::stores) {
            label += &format!(", with {stores}");
        }
        Some(label)
    }

    /// Whether an assertion failed in the broker.
    pub fn panicked(&self) -> bool {
        self.violated().any(|result| result.name == PANIC)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ScenarioInfo {
    pub name: String,
    pub description: String,
    /// As given on the command line.
    pub path: String,
    /// The file's text.
    pub text: String,
    pub tags: Vec<String>,
    /// `rabbitmq` if the scenario or `--broker` selects RabbitMQ for runs in virtual time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker: Option<String>,
    /// The version of that RabbitMQ.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_version: Option<String>,
}

impl ScenarioInfo {
    /// Returns a name such as `RabbitMQ 4.2.5`, if the scenario selects RabbitMQ for runs in virtual time.
    pub fn rabbitmq(&self) -> Option<String> {
        self.broker.as_ref()?;
        Some(crate::rabbitmq_name(self.broker_version.as_deref()))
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
    /// How far the value is beyond the limit, in the metric's unit. Absent if it has held or was not measured.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub excess: Option<u64>,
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
