//! The pass criteria of a scenario: invariants and coverage conditions. Thresholds are in `metric.rs`.

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::{Invariant, LivenessCheck};

use crate::{
    KnownBug, Threshold,
    fates::ExpectedFates,
    findings::{FindingName, Severity},
};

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
    /// The invariants whose violation gives only a warning.
    pub tolerated: BTreeSet<Invariant>,
    /// Coverage conditions: events that must each occur in at least one seed.
    pub sometimes: BTreeSet<Sometimes>,
    pub thresholds: Vec<Threshold>,
    /// The thresholds that the command line has added, each as an argument of `--threshold`.
    pub added_thresholds: Vec<String>,
    /// The severities that the file sets.
    pub severities: BTreeMap<FindingName, Severity>,
    pub fates: ExpectedFates,
    /// The known bugs that give a warning in place of a failure.
    pub accepted: BTreeSet<KnownBug>,
    /// Whether `accepted` comes from `tolerate-known-bugs`. Then only `tolerated_losses` may lose messages.
    pub only_tolerates: bool,
    /// The exceptions to that.
    pub tolerated_losses: BTreeSet<KnownBug>,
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
