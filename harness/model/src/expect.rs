//! The pass criteria of a scenario: invariants, coverage conditions and thresholds.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_check::{Invariant, LivenessCheck};

use crate::{KnownBug, fates::ExpectedFates, findings::Severity};

/// The pass criteria of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Expect {
    /// Invariants that must hold and must be exercised. `["all"]` in the file selects every invariant that the
    /// scenario's clients and faults exercise. The others are checked too, but may hold vacuously.
    pub invariants: BTreeSet<Invariant>,
    /// The invariants that the file lists by name, as opposed to through `all`.
    pub named: Vec<Invariant>,
    /// The run passes only if exactly these invariants are violated. Used in scenarios with a planted bug.
    pub violated: BTreeSet<Invariant>,
    /// The checks to which the file narrows an expected violation of `liveness`. Empty if it does not narrow it.
    pub violated_liveness: Vec<LivenessCheck>,
    /// Coverage conditions: events that must each occur in at least one seed.
    pub sometimes: BTreeSet<Sometimes>,
    pub thresholds: Vec<Threshold>,
    /// The threshold [`crate::findings::STANDSTILL_MAX`].
    pub standstill: Option<StandstillLimit>,
    /// The severities that the file sets, by the name of the finding.
    pub severities: BTreeMap<String, Severity>,
    pub fates: ExpectedFates,
    /// The known bugs that give a warning in place of a failure.
    pub accepted: BTreeSet<KnownBug>,
    /// Whether `accepted` comes from `tolerate-known-bugs`. Only a bug that `accept` names may lose messages.
    pub only_tolerates: bool,
    /// The minimum number of faults that must have an effect for the run to pass.
    pub effective_faults: u64,
}

/// A coverage condition: an event that must occur to show that the scenario exercised the intended behavior.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Sometimes {
    /// A queue's leader changed after the first election.
    LeaderChanged,
    /// A delivery was flagged as redelivered.
    Redelivered,
    /// A publish received neither an ack nor a nack.
    UnknownOutcome,
    /// A publish was nacked.
    Nacked,
    /// A replica received a snapshot from its leader.
    SnapshotInstalled,
    /// A log was compacted after a snapshot.
    Compacted,
    /// A client lost its connection and reconnected.
    Reconnected,
    /// A get found the queue empty.
    GetEmpty,
    /// A publish was returned as unroutable.
    Returned,
    /// A client acquired a lock while a disconnected client still assumed that it held the lock.
    LockOverlap,
    /// A delivery stayed unacked beyond the consumer timeout, and the broker closed the channel.
    ConsumerTimeout,
}

impl Sometimes {
    pub const ALL: [Self; 11] = [
        Self::LeaderChanged,
        Self::Redelivered,
        Self::UnknownOutcome,
        Self::Nacked,
        Self::SnapshotInstalled,
        Self::Compacted,
        Self::Reconnected,
        Self::GetEmpty,
        Self::Returned,
        Self::LockOverlap,
        Self::ConsumerTimeout,
    ];

    /// The name in scenario files and reports.
    pub fn name(self) -> &'static str {
        match self {
            Self::LeaderChanged => "leader-changed",
            Self::Redelivered => "redelivered",
            Self::UnknownOutcome => "unknown-outcome",
            Self::Nacked => "nacked",
            Self::SnapshotInstalled => "snapshot-installed",
            Self::Compacted => "compacted",
            Self::Reconnected => "reconnected",
            Self::GetEmpty => "get-empty",
            Self::Returned => "returned",
            Self::LockOverlap => "lock-overlap",
            Self::ConsumerTimeout => "consumer-timeout",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }
}

/// A limit on a metric that is measured over the whole run.
#[derive(Clone, Debug, PartialEq)]
pub struct Threshold {
    pub metric: Metric,
    pub comparison: Comparison,
    pub limit: Limit,
    /// The limit as written in the scenario, such as `< 400ms`.
    pub text: String,
}

/// A limit on the longest standstill of an application's client.
#[derive(Clone, Debug, PartialEq)]
pub struct StandstillLimit {
    pub comparison: Comparison,
    pub limit: Limit,
    /// The limit as written in the scenario, such as `< 5s`.
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Metric {
    /// The latency from a publish to its confirm.
    Confirm(Quantile),
    /// The latency from a publish to its first delivery.
    EndToEnd(Quantile),
    /// The longest time without any confirm while publishes were outstanding.
    UnavailableMax,
    /// The longest time from the end of a fault to the next confirm.
    RecoveryMax,
    /// Confirms per second in the slowest whole second of the load.
    ThroughputMin,
    /// The peak disk usage of any node, including log and snapshots.
    DiskMax,
    /// The peak number of message bytes in the memory of any node.
    MemoryMax,
    /// The peak number of messages in any queue, including unacked deliveries.
    QueueDepthMax,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Quantile {
    P50,
    P90,
    P99,
    Max,
}

impl Metric {
    pub const ALL: [Self; 14] = [
        Self::Confirm(Quantile::P50),
        Self::Confirm(Quantile::P90),
        Self::Confirm(Quantile::P99),
        Self::Confirm(Quantile::Max),
        Self::EndToEnd(Quantile::P50),
        Self::EndToEnd(Quantile::P90),
        Self::EndToEnd(Quantile::P99),
        Self::EndToEnd(Quantile::Max),
        Self::UnavailableMax,
        Self::RecoveryMax,
        Self::ThroughputMin,
        Self::DiskMax,
        Self::MemoryMax,
        Self::QueueDepthMax,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Confirm(Quantile::P50) => "confirm.p50",
            Self::Confirm(Quantile::P90) => "confirm.p90",
            Self::Confirm(Quantile::P99) => "confirm.p99",
            Self::Confirm(Quantile::Max) => "confirm.max",
            Self::EndToEnd(Quantile::P50) => "end-to-end.p50",
            Self::EndToEnd(Quantile::P90) => "end-to-end.p90",
            Self::EndToEnd(Quantile::P99) => "end-to-end.p99",
            Self::EndToEnd(Quantile::Max) => "end-to-end.max",
            Self::UnavailableMax => "unavailable.max",
            Self::RecoveryMax => "recovery.max",
            Self::ThroughputMin => "throughput.min",
            Self::DiskMax => "disk.max",
            Self::MemoryMax => "memory.max",
            Self::QueueDepthMax => "queue-depth.max",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|metric| metric.name() == name)
    }

    /// Returns an example limit for this metric, in scenario syntax.
    pub fn example(self) -> &'static str {
        match self {
            Self::ThroughputMin => "> 100",
            Self::DiskMax | Self::MemoryMax => "< 64MiB",
            Self::QueueDepthMax => "< 5000 messages",
            _ => "< 400ms",
        }
    }
}

/// The operator that compares a measured value with its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Comparison {
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Limit {
    /// The limit for metrics that are durations.
    Time(Duration),
    /// For [`Metric::ThroughputMin`].
    PerSecond(f64),
    /// For [`Metric::DiskMax`] and [`Metric::MemoryMax`].
    Bytes(u64),
    /// For [`Metric::QueueDepthMax`].
    Messages(u64),
}

impl Comparison {
    /// Returns whether `measured` satisfies `limit`. Both must have the same unit.
    pub fn holds<T: PartialOrd>(self, measured: T, limit: T) -> bool {
        match self {
            Self::Less => measured < limit,
            Self::LessOrEqual => measured <= limit,
            Self::Greater => measured > limit,
            Self::GreaterOrEqual => measured >= limit,
        }
    }
}

/// Returns the invariant that a name in `[expect]` selects. The name of a liveness check selects `liveness`.
pub(crate) fn invariant_of(name: &str) -> Option<Invariant> {
    Invariant::from_name(name).or_else(|| LivenessCheck::from_name(name).map(|_| Invariant::Liveness))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Scenario;

    #[test]
    fn delivery_limit_is_an_alias_of_the_delivery_count_invariant() {
        let text = r#"
version = 1
name = "limit"
run = { duration = "1s" }
cluster = { nodes = 1 }
queues = [{ name = "orders", delivery-limit = 3 }]
publishers = [{ name = "pub", queue = "orders", rate = 1 }]
expect = { invariants = ["delivery-limit"] }
"#;
        let scenario = Scenario::parse("limit.toml", text).expect("the scenario is valid");
        assert_eq!(scenario.expect.invariants, BTreeSet::from([Invariant::DeliveryCount]));
    }
}
