//! The results of a run, before and after its evaluation.

use std::time::Duration;

use ferret_check::{Invariant, LivenessCheck, internal::violated_check};
use ferret_events::{
    History, Nanos, Spool,
    simulation::{LogLine, Packet, SimError, TraceEvent},
};
use ferret_model::KnownBug;
use ferret_record::{ChaosRecord, FaultRecord, InvariantResult, LeaderSpan, RunRecord};

/// The raw results of a run, before the invariants are checked.
#[derive(Default)]
pub struct RawRun {
    pub history: History,
    pub roles: Vec<ClientRole>,
    pub faults: Vec<FaultRecord>,
    /// The counts for each chaos point. Empty if chaos is disabled.
    pub chaos: Vec<ChaosRecord>,
    pub trace_hash: u64,
    pub trace_events: u64,
    pub trace: Vec<TraceEvent>,
    /// The captured packets. Empty unless packet capture is enabled.
    pub packets: Vec<Packet>,
    /// Machine names, indexed by the machine ids in `trace` and `packets`.
    pub machines: Vec<String>,
    /// The brokers' log lines. Empty unless log capture is enabled.
    pub log: Vec<LogLine>,
    /// The start of the load phase, in simulation time. All other times in this struct are relative to it.
    pub load_began: Nanos,
    /// The invariants to check for an application. For the built-in clients, all that apply are checked.
    pub owed: Option<&'static [Invariant]>,
    /// The results of checks made by the caller. They count towards the verdict.
    pub found: Vec<InvariantResult>,
    /// Whether the history has no events from inside the nodes, as in a live run.
    pub from_outside: bool,
    /// Whether the nodes were supervised programs in the simulation. A bug can be planted in their disks, and their
    /// sizes are not measured.
    pub has_supervised_nodes: bool,
    /// The queues' leaders, if the history does not have the elections.
    pub sampled_leaders: Vec<LeaderSpan>,
    pub excuses: Vec<Excuse>,
    /// Whether the run was interrupted.
    pub stopped: bool,
    /// The error that aborted the simulation, such as a task panic. The other fields cover the run up to that error.
    pub failure: Option<SimError>,
}

impl RawRun {
    /// Adds the log, whose times count from the start of the simulation.
    #[must_use]
    pub fn with_log(self, mut log: Vec<LogLine>) -> Self {
        log.iter_mut().for_each(|line| line.at = line.at.since(self.load_began));
        Self { log, ..self }
    }
}

/// The effects of an accepted bug, which do not fail the run.
pub enum Excuse {
    /// The bug has destroyed data of the broker. Any invariant can fail after that.
    LostData(KnownBug),
    /// The bug has held back the deliveries of a node.
    StalledDeliveries(KnownBug),
}

impl Excuse {
    pub(crate) fn apply(&self, result: &mut InvariantResult) {
        use LivenessCheck::{IgnoredSettle, StarvedConsumer, UnreleasedChannel, UnsentDelivery};
        let is_stall = matches!(
            violated_check(result),
            Some(UnreleasedChannel | IgnoredSettle | StarvedConsumer | UnsentDelivery)
        );
        match self {
            Self::LostData(bug) if Invariant::from_name(&result.name).is_some() => bug.excuse(result),
            Self::StalledDeliveries(bug) if is_stall => bug.excuse(result),
            Self::LostData(_) | Self::StalledDeliveries(_) => {}
        }
    }
}

/// A client's display name and role.
pub struct ClientRole {
    pub name: String,
    /// "publisher", "consumer", "getter", "locker", "subscriber", "seeder" or "drain".
    pub role: &'static str,
}

/// The results of an evaluated run.
pub struct RunOutput {
    pub record: RunRecord,
    /// The trace events. Empty unless [`RunOptions::record_trace`](crate::RunOptions::record_trace) is set.
    pub trace: Vec<TraceEvent>,
    /// The captured packets. Empty unless [`RunOptions::packets`](crate::RunOptions::packets) is set.
    pub packets: Vec<Packet>,
    /// Machine names, indexed by the machine ids in `trace` and `packets`.
    pub machines: Vec<String>,
    pub history: History,
    /// The full history on disk. Present if [`RunOptions::spool`](crate::RunOptions::spool) is set and events were
    /// discarded from `history`.
    pub spool: Option<Spool>,
    /// The brokers' log lines. Empty unless [`RunOptions::log`](crate::RunOptions::log) is set.
    pub log: Vec<LogLine>,
    /// The CPU time of the run's threads, if the operating system reports it.
    pub cpu: Option<Duration>,
}

/// Makes a fault's start and end times relative to `zero`, the start of the load phase.
pub fn rebase_fault_times(fault: &mut FaultRecord, zero: Nanos) {
    for time in [&mut fault.began_ns, &mut fault.ended_ns].into_iter().flatten() {
        *time = time.saturating_sub(zero.0);
    }
}

#[cfg(test)]
mod tests {
    use ferret_record::InvariantVerdict;

    use super::*;

    #[test]
    fn stalled_deliveries_excuse_a_waiting_consumer_and_no_waiting_publisher() {
        let verdict = |check: LivenessCheck| {
            let mut result =
                ferret_check::internal::check(&History::default(), &Default::default(), &[Invariant::Liveness])
                    .remove(0);
            result.verdict = InvariantVerdict::Violated;
            result.finding.kind = check.name().to_owned();
            Excuse::StalledDeliveries(KnownBug::IgnoredSnapshot).apply(&mut result);
            result.verdict
        };
        assert_eq!(verdict(LivenessCheck::UnsentDelivery), InvariantVerdict::NotRecoverable);
        assert_eq!(verdict(LivenessCheck::UnansweredPublish), InvariantVerdict::Violated);
    }
}
