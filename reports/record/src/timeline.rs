//! The parts of a run's record that vary over time: connections, leaders, downtimes, latency and throughput.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The phases, connections, leaders and downtimes that the report's timeline shows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Timeline {
    /// When the run ended.
    pub end_ns: u64,
    pub load_stopped_ns: Option<u64>,
    pub healed_ns: Option<u64>,
    pub drain_began_ns: Option<u64>,
    pub nodes: Vec<String>,
    pub clients: Vec<ClientLane>,
    /// Leadership of each queue (and of the metadata group, "meta"), in order of time.
    pub leaders: Vec<LeaderSpan>,
    /// Intervals in which a node's process was not running.
    pub down: Vec<DownSpan>,
    /// The longest stall of each client of an application, the longest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub standstills: Vec<Standstill>,
}

/// A stall: an interval in which a client was disconnected or waited for confirms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Standstill {
    pub client: String,
    pub from_ns: u64,
    pub to_ns: u64,
    /// Whether the client resumed before the load ended.
    pub went_on: bool,
    /// The connection on which the client resumed, if it was a different one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub went_on_as: Option<String>,
}

impl Standstill {
    #[must_use]
    pub fn lasted_ns(&self) -> u64 {
        self.to_ns.saturating_sub(self.from_ns)
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ClientLane {
    pub name: String,
    /// "publisher", "consumer", "getter".
    pub role: String,
    /// The lifetime and the node of each connection.
    pub connections: Vec<ConnectionSpan>,
    /// Operation counts per bucket of [`Latency::bucket_ns`].
    pub operations: Vec<OperationBucket>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ConnectionSpan {
    pub from_ns: u64,
    pub to_ns: Option<u64>,
    pub node: String,
}

/// A client's operation counts in one time bucket. Empty buckets are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct OperationBucket {
    pub bucket: u32,
    /// Confirms, or fresh deliveries.
    pub ok: u32,
    /// Unknown or nacked publishes, or redeliveries.
    pub other: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaderSpan {
    /// A queue's name, or "meta".
    pub group: String,
    /// 0 in a live run, whose leaders are sampled.
    pub term: u64,
    pub node: String,
    pub from_ns: u64,
    pub to_ns: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DownSpan {
    pub node: String,
    pub from_ns: u64,
    pub to_ns: Option<u64>,
    /// "killed", "lost power", "exited by itself: …".
    pub how: String,
}

/// Confirm latency and throughput over virtual time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Latency {
    /// Length of the buckets below, and of [`OperationBucket`]s.
    pub bucket_ns: u64,
    pub buckets: Vec<LatencyBucket>,
    /// From a publish to its outcome, for the worst queue. `None` if no publish awaited a confirm.
    pub confirm: Option<Quantiles>,
    /// From a publish to its first delivery from a queue, for the worst queue. `None` without deliveries.
    pub end_to_end: Option<Quantiles>,
    /// The longest interval in which a queue served none of its waiting publishers, or none of its waiting consumers.
    pub unavailable_max_ns: u64,
    /// The queue of [`Self::unavailable_max_ns`]; `None` in records of earlier versions, which judged all queues as
    /// one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable_max_queue: Option<String>,
    /// The duration so far of an outage that was still in progress when the load ended and the faults were healed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unended_ns: Option<u64>,
    /// The queue of [`Self::unended_ns`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unended_queue: Option<String>,
    /// The longest time that the clients of a queue waited after the end of the fault that had caused their outage.
    pub recovery_max_ns: u64,
    /// The queue of [`Self::recovery_max_ns`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovery_max_queue: Option<String>,
    /// Whether that queue had not recovered when the load ended. If so, [`Self::recovery_max_ns`] is the time waited.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub not_recovered: bool,
    /// The longest finished recovery. Set only if [`Self::not_recovered`] is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub recovered_max_ns: Option<u64>,
    /// Whether a fault ended during the load and clients waited then, so that there was a recovery to measure.
    #[serde(default)]
    pub recovery_measured: bool,
}

/// One bucket of time. Latency counts in the bucket in which the confirm arrived.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LatencyBucket {
    pub published: u32,
    pub confirmed: u32,
    pub delivered: u32,
    pub confirm: Option<Quantiles>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Quantiles {
    pub count: u64,
    pub p50_ns: u64,
    pub p90_ns: u64,
    pub p99_ns: u64,
    pub max_ns: u64,
}
