//! The released forms of a run's results.

use std::time::Duration;

use ferret_check::Invariant;
use ferret_events::{
    Nanos, Spool,
    simulation::{LogLine, Packet, SimError, TraceEvent},
};
use ferret_history::History;
use ferret_record::{
    ChaosRecord,
    compat::{FaultRecord, InvariantResult, RunRecord},
};

use crate::ClientRole;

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
    /// Whether this is a live run, whose history has no events from inside the nodes.
    pub from_outside: bool,
    /// Whether the run was interrupted.
    pub stopped: bool,
    /// The error that aborted the simulation, such as a task panic. The other fields cover the run up to that error.
    pub failure: Option<SimError>,
}

impl RawRun {
    /// Adds the log, whose times count from the start of the simulation.
    #[must_use]
    pub fn with_log(self, log: Vec<LogLine>) -> Self {
        let rebased = crate::RawRun { load_began: self.load_began, ..Default::default() }.with_log(log);
        Self { log: rebased.log, ..self }
    }
}

impl From<RawRun> for crate::RawRun {
    fn from(raw: RawRun) -> Self {
        Self {
            history: raw.history.into(),
            roles: raw.roles,
            faults: raw.faults.into_iter().map(Into::into).collect(),
            chaos: raw.chaos,
            trace_hash: raw.trace_hash,
            trace_events: raw.trace_events,
            work: Default::default(),
            trace: raw.trace,
            packets: raw.packets,
            machines: raw.machines,
            log: raw.log,
            load_began: raw.load_began,
            owed: raw.owed,
            found: raw.found.into_iter().map(Into::into).collect(),
            from_outside: raw.from_outside,
            has_supervised_nodes: false,
            sampled_leaders: Vec::new(),
            destroyed: Vec::new(),
            cluster: None,
            operator: Default::default(),
            has_failed_to_start: false,
            refused_declaration: None,
            stopped: raw.stopped,
            failure: raw.failure,
        }
    }
}

impl From<crate::RawRun> for RawRun {
    fn from(raw: crate::RawRun) -> Self {
        Self {
            history: raw.history.into(),
            roles: raw.roles,
            faults: raw.faults.into_iter().map(Into::into).collect(),
            chaos: raw.chaos,
            trace_hash: raw.trace_hash,
            trace_events: raw.trace_events,
            trace: raw.trace,
            packets: raw.packets,
            machines: raw.machines,
            log: raw.log,
            load_began: raw.load_began,
            owed: raw.owed,
            found: raw.found.into_iter().map(Into::into).collect(),
            from_outside: raw.from_outside,
            stopped: raw.stopped,
            failure: raw.failure,
        }
    }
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

impl From<RunOutput> for crate::RunOutput {
    fn from(output: RunOutput) -> Self {
        Self {
            record: output.record.into(),
            trace: output.trace,
            packets: output.packets,
            machines: output.machines,
            history: output.history.into(),
            spool: output.spool,
            log: output.log,
            cpu: output.cpu,
            work: Default::default(),
        }
    }
}

impl From<crate::RunOutput> for RunOutput {
    fn from(output: crate::RunOutput) -> Self {
        Self {
            record: output.record.into(),
            trace: output.trace,
            packets: output.packets,
            machines: output.machines,
            history: output.history.into(),
            spool: output.spool,
            log: output.log,
            cpu: output.cpu,
        }
    }
}
