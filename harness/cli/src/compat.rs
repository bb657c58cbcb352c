//! The released interface of the command line, as wrappers around the internal one.

use std::{ffi::OsString, sync::atomic::AtomicBool, time::Duration};

use ferret_app::Observations;
use ferret_history::{History, Spool};
use ferret_record::compat::RunRecord;
use ferret_run::{Bare, RunOptions, progress::Progress};
use ferret_scenario::Scenario;
use ferret_sim::{LogLine, Packet, TraceEvent};

#[doc(hidden)]
#[deprecated = "renamed"]
pub use crate::register_builtin_scenarios as bring_scenarios;
use crate::{
    Interrupt, Simulation, Streams,
    internal::{self, RunRequest, Simulator},
};

/// Exit codes that do not come from a run's verdict. For verdicts, see [`ferret_reports::Verdict::exit_code`].
pub mod exit {
    use crate::internal::Exit;

    pub const PASS: u8 = Exit::Pass.code();
    /// A bug in Ferret.
    pub const INTERNAL: u8 = Exit::Internal.code();
    /// Invalid arguments, or an output location that is full, read-only or locked by another Ferret process.
    pub const USAGE: u8 = Exit::Usage.code();
    pub const INVALID_SCENARIO: u8 = Exit::InvalidInput.code();
    pub const NOTHING_SELECTED: u8 = Exit::NothingSelected.code();
    pub const INCOMPLETE: u8 = Exit::Incomplete.code();
}

/// Runs the command line `args` (the program's name first) and returns the exit code.
///
/// `interrupt` signals that the user wants to stop. `simulate` runs the scenarios.
pub fn main<S: Simulate>(
    args: impl IntoIterator<Item = OsString>,
    simulate: &S,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> u8 {
    internal::execute(args, &Adapter(simulate), interrupt, streams).code()
}

/// Runs the command line like [`main`], with the real simulator.
pub fn program(args: Vec<OsString>, interrupt: &Interrupt, streams: &mut Streams<'_>) -> u8 {
    internal::execute(args, &Simulator::default(), interrupt, streams).code()
}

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

    /// Runs `scenario` with `seed` on the calling thread, which must be new. If `stop` becomes true, returns
    /// promptly with partial results and the verdict `incomplete`.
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

impl Simulate for Simulation {
    type Event = TraceEvent;

    fn simulate(
        &self,
        scenario: &Scenario,
        seed: u64,
        options: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Simulated<TraceEvent> {
        self.observe(scenario, seed, options, stop, progress).0
    }

    fn observe(
        &self,
        scenario: &Scenario,
        seed: u64,
        options: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> (Simulated<TraceEvent>, Option<Observations>) {
        let scenario = scenario.to_model();
        let request = RunRequest::new(&scenario, seed).with_options(*options);
        to_released(internal::Simulate::simulate(&Simulator::without_snapshots(), request, stop, progress))
    }

    fn bare(&self, scenario: &Scenario, simulated: &Simulated<TraceEvent>) -> Option<Bare> {
        ferret_run::internal::bare(&scenario.to_model(), &simulated.trace, simulated.machines.len()).ok()
    }

    fn describe(event: &TraceEvent, machines: &[String]) -> String {
        event.describe(machines)
    }
}

/// Lets the command line use an implementation of the released trait.
struct Adapter<'a, S>(&'a S);

impl<S: Simulate> internal::Simulate for Adapter<'_, S> {
    type Event = S::Event;

    fn simulate(
        &self,
        request: RunRequest<'_>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> internal::Simulated<S::Event> {
        let scenario = Scenario::from(request.scenario.clone());
        let (simulated, observations) = self.0.observe(&scenario, request.seed, &request.options, stop, progress);
        let Simulated { record, trace, packets, machines, history, spool, log, cpu } = simulated;
        internal::Simulated {
            record: record.into(),
            trace,
            packets,
            machines,
            history: history.into(),
            spool,
            log,
            cpu,
            work: Default::default(),
            observations: observations.map(Into::into),
        }
    }

    fn bare(&self, scenario: &ferret_model::Scenario, simulated: internal::Simulated<S::Event>) -> Option<Bare> {
        self.0.bare(&scenario.clone().into(), &to_released(simulated).0)
    }

    fn describe(event: &S::Event, machines: &[String]) -> String {
        S::describe(event, machines)
    }
}

fn to_released<E>(simulated: internal::Simulated<E>) -> (Simulated<E>, Option<Observations>) {
    let internal::Simulated { record, trace, packets, machines, history, spool, log, cpu, observations, .. } =
        simulated;
    (
        Simulated { record: record.into(), trace, packets, machines, history: history.into(), spool, log, cpu },
        observations.map(Observations::from),
    )
}
