//! The results of a run, before and after its evaluation.

use std::time::Duration;

use ferret_check::Invariant;
use ferret_events::{
    Event, History, Nanos, Spool,
    broker_steps::BrokerSteps,
    operator::OperatorEffects,
    simulation::{LogLine, Packet, SimError, TraceEvent, WorkCounts},
};
use ferret_record::{ByWord, ChaosRecord, ClusterStates, FaultRecord, InvariantResult, LeaderSpan, RunResult};
use ferret_scenario::KnownBug;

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
    pub work: WorkCounts,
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
    pub destroyed: Vec<DestroyedData>,
    pub inside: Inside,
    /// Whether the nodes ran a copy of RabbitMQ with a planted bug.
    pub has_planted_bug: bool,
    /// For an application on Warren: why RabbitMQ can have lost some of its messages, as a clause.
    pub loss_on_rabbitmq: Option<String>,
    /// The state of the nodes and queues of RabbitMQ, before and after the timeline.
    pub cluster: Option<ClusterStates>,
    /// For an application, which has its own numbers for the queues. Its times count from the start of the simulation.
    pub operator: OperatorEffects<String>,
    /// For an application: the settings with which the nodes ran its queues. The times are as in `operator`.
    pub running_queues: Vec<(Nanos, ferret_scenario::rabbitmq::RunningQueue)>,
    /// Whether a process of the application could not start.
    pub has_failed_to_start: bool,
    /// See [`WorkloadState::refused_declaration`](crate::WorkloadState::refused_declaration).
    pub refused_declaration: Option<String>,
    /// Whether the run was interrupted.
    pub stopped: bool,
    /// The error that aborted the simulation, such as a task panic. The other fields cover the run up to that error.
    pub failure: Option<SimError>,
}

/// The steps and Raft events that the history lacks. Its times count from the start of the load.
#[derive(Default)]
pub struct Inside {
    /// The steps during the load. Empty unless the scenario records them.
    pub steps: BrokerSteps,
    /// The observations of RabbitMQ's replicas, in time order. Warren's are in the history.
    pub replica_events: Vec<Event>,
}

impl RawRun {
    /// Adds the log, whose times count from the start of the simulation.
    #[must_use]
    pub fn with_log(self, mut log: Vec<LogLine>) -> Self {
        log.iter_mut().for_each(|line| line.at = line.at.since(self.load_began));
        Self { log, ..self }
    }
}

/// An accepted bug has destroyed data of a queue. That queue's invariants can fail from then on.
pub struct DestroyedData {
    pub bug: KnownBug,
    pub queue: String,
    pub from: Nanos,
    /// Whether a loss of the queue's messages passes. For built-in clients, the checkers decide that by message.
    pub covers_loss: bool,
}

impl DestroyedData {
    pub(crate) fn apply(&self, result: &mut InvariantResult) {
        let Some(invariant) = Invariant::from_name(&result.name) else { return };
        let is_loss = matches!(invariant, Invariant::NoConfirmedLoss | Invariant::DeadLetter);
        let queues = &result.finding.subjects.queues;
        let is_of_queue = queues.len() == 1 && queues.contains(&self.queue);
        if is_of_queue && result.broken_ns() >= self.from.0 && (self.covers_loss || !is_loss) {
            let evidence = format!("that follows from the accepted bug {}", self.bug.name());
            result.excuse(ByWord::AfterAcceptedBug.because(evidence));
        }
    }
}

/// A client's display name and role.
pub struct ClientRole {
    pub name: String,
    /// "publisher", "consumer", "getter", "locker", "subscriber", "seeder" or "drain".
    pub role: &'static str,
}

/// The results of an evaluated run, from any backend.
pub struct FinishedRun<A = ()> {
    pub record: RunResult,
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
    pub work: WorkCounts,
    pub inside: Inside,
    /// The results of an application's run. The engine does not know that type.
    pub observations: A,
}

impl<A> FinishedRun<A> {
    /// Returns a run without a trace, packets or a log.
    pub fn new(record: RunResult, history: History, observations: A) -> Self {
        Self {
            record,
            history,
            observations,
            trace: Vec::new(),
            packets: Vec::new(),
            machines: Vec::new(),
            spool: None,
            log: Vec::new(),
            cpu: None,
            work: WorkCounts::default(),
            inside: Inside::default(),
        }
    }

    pub fn map_observations<B>(self, map: impl FnOnce(A) -> B) -> FinishedRun<B> {
        let Self { record, trace, packets, machines, history, spool, log, cpu, work, inside, observations } = self;
        FinishedRun {
            record,
            trace,
            packets,
            machines,
            history,
            spool,
            log,
            cpu,
            work,
            inside,
            observations: map(observations),
        }
    }

    pub fn with_observations<B>(self, observations: B) -> FinishedRun<B> {
        self.map_observations(|_| observations)
    }
}

/// Makes a fault's start and end times relative to `zero`, the start of the load phase.
pub fn rebase_fault_times(fault: &mut FaultRecord, zero: Nanos) {
    for time in [&mut fault.began_ns, &mut fault.ended_ns].into_iter().flatten() {
        *time = time.saturating_sub(zero.0);
    }
    for target in &mut fault.targets {
        target.began_ns = target.began_ns.saturating_sub(zero.0);
        target.ended_ns = target.ended_ns.map(|time| time.saturating_sub(zero.0));
    }
}

#[cfg(test)]
mod tests {
    use ferret_record::{InvariantVerdict, WitnessEvent, WitnessKind};

    use super::*;

    /// Returns whether destroyed data of `orders` at 5 ns excuses this violation.
    fn is_excused(invariant: Invariant, queue: &str, at_ns: u64, covers_loss: bool) -> bool {
        let mut result = InvariantResult::holding(invariant.name(), "", 1, "entries").violated(None, String::new());
        result.finding.subjects.queues.insert(queue.to_owned());
        result.witness.push(WitnessEvent { at_ns, who: "n1".into(), kind: WitnessKind::Node, what: String::new() });

        let excuse =
            DestroyedData { bug: KnownBug::StaleWrittenIndex, queue: "orders".into(), from: Nanos(5), covers_loss };
        excuse.apply(&mut result);
        result.verdict() == InvariantVerdict::NotRecoverable
    }

    #[test]
    fn destroyed_data_excuses_only_later_violations_of_its_queue() {
        assert!(is_excused(Invariant::CommittedStays, "orders", 5, false));
        assert!(!is_excused(Invariant::CommittedStays, "orders", 4, false));
        assert!(!is_excused(Invariant::CommittedStays, "other", 5, false));
    }

    #[test]
    fn destroyed_data_excuses_a_loss_only_if_the_user_accepts_that() {
        assert!(is_excused(Invariant::NoConfirmedLoss, "orders", 5, true));
        assert!(!is_excused(Invariant::NoConfirmedLoss, "orders", 5, false));
    }
}
