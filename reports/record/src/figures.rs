//! The metrics of a run for each queue, its outages, and its recoveries from faults.
//!
//! [`Latency`](crate::Latency) has the worst values. `docs/reference/metrics.md` has the definitions.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{MessageLedger, Quantiles};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Figures {
    pub queues: Vec<QueueFigures>,
    /// The longest outages of at least 200 ms, in time order.
    pub outages: Vec<Outage>,
    /// The slowest recovery from each fault that has one, in the order of the faults.
    pub recoveries: Vec<FaultRecovery>,
    /// The confirms in the slowest whole second of the load.
    pub throughput_min: Option<u32>,
    /// A queue whose availability is unknown, because no client waits for a confirm or a get reply from it.
    pub unwatched_queue: Option<String>,
    /// `None` without an application.
    pub standstill: Option<LongestStandstill>,
    /// The fate of every publish. For an application, it lacks the queues and the messages, which `ledger` has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<MessageLedger>,
}

impl Figures {
    /// Returns the worst queue's value of each quantile, with the number of samples in all queues.
    pub fn worst(&self, latency: impl Fn(&QueueFigures) -> Option<Quantiles>) -> Option<Quantiles> {
        self.queues.iter().filter_map(latency).reduce(|one, other| Quantiles {
            count: one.count + other.count,
            p50_ns: one.p50_ns.max(other.p50_ns),
            p90_ns: one.p90_ns.max(other.p90_ns),
            p99_ns: one.p99_ns.max(other.p99_ns),
            max_ns: one.max_ns.max(other.max_ns),
        })
    }
}

/// The metrics of one queue. Each is absent if it was not measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct QueueFigures {
    pub queue: String,
    pub confirm: Option<Quantiles>,
    pub due_to_confirm: Option<Quantiles>,
    /// Present if `confirm` has waits that had not ended with the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unended_confirm: Option<UnendedPercentiles>,
    /// Present if `due_to_confirm` has waits that had not ended with the load.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unended_due_to_confirm: Option<UnendedPercentiles>,
    pub end_to_end: Option<Quantiles>,
    pub publish_outage: Option<LongestOutage>,
    pub delivery_outage: Option<LongestOutage>,
    /// Deliveries of a message that the queue had delivered before, and that no consumer had rejected or nacked.
    pub repeated: u64,
    /// First deliveries of a message after a later message of its publisher.
    pub reordered: u64,
    /// Confirmed messages that no queue has delivered, also if a TTL or a limit explains that.
    pub undelivered: u64,
    /// Rejected messages that never arrived in a dead-letter queue.
    pub missing_dead_letters: u64,
    /// Confirmed messages that are lost, in this queue or as its dead letters.
    pub lost: u64,
    /// The part of `undelivered` and `missing_dead_letters` that a correct broker may have removed.
    pub dropped: u64,
    /// Confirmed messages whose fates are unknown, as after a failed final drain. They may be lost or dropped.
    pub unchecked: u64,
}

/// The percentiles of a latency if its unended waits count as the longest. A percentile is absent if it is such a wait.
/// The maximum always is one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UnendedPercentiles {
    pub p50_ns: Option<u64>,
    pub p90_ns: Option<u64>,
    pub p99_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LongestOutage {
    pub length_ns: u64,
    /// The age of an outage that had not ended with the load. Its full length is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unended_ns: Option<u64>,
}

/// A period in which clients waited for a queue, and it served none of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Outage {
    pub queue: String,
    pub service: Service,
    pub from_ns: u64,
    pub to_ns: u64,
}

impl Outage {
    pub fn length_ns(&self) -> u64 {
        self.to_ns - self.from_ns
    }
}

/// What the clients of a queue wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Service {
    Confirms,
    /// Deliveries and the replies to `basic.get`.
    Deliveries,
}

/// How long the clients of a queue waited after the end of the fault that had caused their outage.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FaultRecovery {
    /// The index in the record's `faults`.
    pub fault: u32,
    pub queue: String,
    pub length_ns: u64,
    /// If false, the queue had not recovered when the load ended, and `length_ns` is the time until then.
    pub is_finished: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct LongestStandstill {
    pub length_ns: u64,
    /// `None` if no client had a standstill.
    pub client: Option<String>,
    pub is_unended: bool,
}

/// Reports do not show shorter outages.
pub const OUTAGE_MIN_NS: u64 = 200_000_000;
