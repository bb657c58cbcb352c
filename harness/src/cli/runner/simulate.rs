//! The interface between the command line and the simulator. Command-line tests implement it with a scripted fake.

use std::{sync::atomic::AtomicBool, time::Duration};

use ferret_app::Observations;
use ferret_events::{History, Spool};
use ferret_model::Scenario;
use ferret_reports::RunRecord;
use ferret_run::{Bare, RunOptions, progress::Progress};
use ferret_sim::{LogLine, Packet};

/// A finished run.
#[derive(Debug)]
pub struct Simulated<E> {
    pub record: RunRecord,
    /// The trace events. Empty unless requested in the run options.
    pub trace: Vec<E>,
    /// The captured packets. Empty unless requested in the run options.
    pub packets: Vec<Packet>,
    /// The machine names, indexed by the machine numbers in the trace and the packets.
    pub machines: Vec<String>,
    pub history: History,
    /// The complete event log on disk. Present if it was requested and events were evicted from `history`.
    pub spool: Option<Spool>,
    /// The brokers' log lines. Empty unless requested in the run options.
    pub log: Vec<LogLine>,
    /// The CPU time used by threads other than the caller, if the OS reports it.
    pub cpu: Option<Duration>,
}

impl<E> Simulated<E> {
    /// Creates a result with only a record and a history, without trace, packets or logs.
    pub fn of(record: RunRecord, history: History) -> Self {
        let trace = Vec::new();
        let packets = Vec::new();
        let machines = Vec::new();
        let log = Vec::new();
        Self { record, trace, packets, machines, history, spool: None, log, cpu: None }
    }
}

/// Runs scenarios.
pub trait Simulate: Sync {
    /// An event of the simulation.
    type Event: PartialEq + Send;

    /// Runs `scenario` with `seed` on the calling thread, which must be new. If `stop` becomes true, returns promptly
    /// with partial results and the verdict `incomplete`.
    fn simulate(
        &self,
        scenario: &Scenario,
        seed: u64,
        request: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Simulated<Self::Event>;

    /// Like [`Self::simulate`], but also returns the results that only a scenario with processes has.
    fn observe(
        &self,
        scenario: &Scenario,
        seed: u64,
        request: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> (Simulated<Self::Event>, Option<Observations>) {
        (self.simulate(scenario, seed, request, stop, progress), None)
    }

    /// Measures the engine's own cost by replaying the packets of a traced run without brokers or clients. Returns
    /// `None` if it cannot be measured.
    fn bare(&self, scenario: &Scenario, simulated: &Simulated<Self::Event>) -> Option<Bare>;

    /// Formats an event with its time, machine and description.
    fn describe(event: &Self::Event, machines: &[String]) -> String;
}
