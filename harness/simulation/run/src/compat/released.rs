//! The released functions of the crate's root. Each forwards to an internal function.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc, sync::atomic::AtomicBool};

use ferret_check::Invariant;
pub use ferret_engine::compat::{RawRun, RunOutput};
use ferret_engine::{
    Clients, Evaluation, Measured, RunOptions, WorkloadState, client_roles, evaluate, progress::Progress,
};
use ferret_events::{ClusterView, Nanos};
use ferret_history::History;
use ferret_model::ClientKind;
use ferret_record::{
    EventLog, Latency, Standstill,
    compat::{FaultRecord, InvariantResult, RunRecord},
};
use ferret_scenario::{Metric, Scenario};
use ferret_sim::{MachineId, SimError, TraceEvent};
use warren_platform::Sabotage;

use crate::{Bare, ClientHost, Release, faults::PublisherControls, internal};

/// The run engine: one sequence of phases and one fault scheduler for all backends.
pub mod engine {
    pub use ferret_engine::{
        Backend, DueStep, Faults, Halt, Leaders, PhaseResult, Roster, Scheduler, Support, Workload,
        compat::{ArmedStep, BegunStep, BuiltinClients, ProcessStep},
        completed, run_phases,
    };
}

/// Runs `scenario` with `seed` on a dedicated thread, until it finishes or `stop` is set.
pub fn run(scenario: &Scenario, seed: u64, options: &RunOptions, stop: &AtomicBool, progress: &Progress) -> RunOutput {
    internal::run(&scenario.to_model(), seed, options, stop, progress).into()
}

/// Replays the packets of a recorded `trace` between `machines` otherwise idle machines, and measures the wall time.
///
/// # Errors
/// Returns the engine's error if the simulation fails.
pub fn bare(scenario: &Scenario, trace: &[TraceEvent], machines: usize) -> Result<Bare, SimError> {
    internal::bare(&scenario.to_model(), trace, machines)
}

/// Adds the scenario's clients to `host`. Returns each group's machines by group name, and the controls for publisher
/// misbehaviour.
pub fn add_clients<V: ClientHost>(
    host: &V,
    scenario: &Rc<Scenario>,
    workload: &Rc<WorkloadState>,
    view: &Rc<RefCell<ClusterView>>,
) -> (BTreeMap<String, Vec<MachineId>>, PublisherControls) {
    internal::add_clients(host, &Rc::new(scenario.to_model()), workload, view)
}

/// Returns a history with no events and with the names of the scenario's clients, queues and nodes.
pub fn empty_history(scenario: &Scenario) -> History {
    ferret_engine::empty_history(&scenario.to_model()).into()
}

/// Converts all events of `history` into report rows.
pub fn event_log(history: &History) -> EventLog {
    ferret_engine::event_log(&history.to_model())
}

/// Returns a run record with the scenario's metadata and no results.
pub fn blank_record(scenario: &Scenario, seed: u64, options: &RunOptions) -> RunRecord {
    ferret_engine::blank_record(&scenario.to_model(), seed, options).into()
}

/// Returns the command that reproduces the run, including command-line overrides of the planted bug and the client.
pub fn replay_command(
    scenario: &Scenario,
    seed: u64,
    sabotage: Option<Sabotage>,
    client: Option<ClientKind>,
) -> String {
    ferret_engine::replay_command(&scenario.to_model(), seed, sabotage, client)
}

/// Returns the older release that the scenario's cluster starts with, if it names one.
///
/// # Errors
/// Returns a message if this program does not include that release.
pub fn release_of(scenario: &Scenario) -> Result<Option<Release>, String> {
    internal::release_of(&scenario.to_model()).map_err(|error| error.to_string())
}

/// Checks an externally supplied history as a run of `scenario`, and returns the run record.
pub fn evaluate_history(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    history: History,
    faults: Vec<FaultRecord>,
) -> RunRecord {
    let scenario = &scenario.to_model();
    let history = history.into();
    let faults = faults.into_iter().map(Into::into).collect();
    let raw = ferret_engine::RawRun { history, faults, roles: client_roles(scenario), ..Default::default() };
    evaluate(Evaluation { scenario, seed, options, raw, clients: Clients::Builtin }).record.into()
}

/// Checks the history of a live run, which has no events from inside the nodes. `stopped` is true if the run was
/// interrupted.
pub fn evaluate_live_run(
    scenario: &Scenario,
    seed: u64,
    history: History,
    faults: Vec<FaultRecord>,
    stopped: bool,
) -> (RunRecord, History) {
    let scenario = &scenario.to_model();
    let history = history.into();
    let faults = faults.into_iter().map(Into::into).collect();
    let raw = ferret_engine::RawRun {
        history,
        faults,
        roles: client_roles(scenario),
        stopped,
        from_outside: true,
        ..Default::default()
    };
    let options = &RunOptions::default();
    let output = evaluate(Evaluation { scenario, seed, options, raw, clients: Clients::Builtin });
    (output.record.into(), output.history.into())
}

/// Checks an application's run and returns its record and history.
///
/// This function checks `invariants`, and adds the caller's own results from `found`. A violation in `found` may become
/// a warning. An undecided result in `found` makes the run undecided.
pub fn evaluate_app_run(
    scenario: &Scenario,
    seed: u64,
    history: History,
    faults: Vec<FaultRecord>,
    (invariants, found): (&'static [Invariant], Vec<InvariantResult>),
    stopped: bool,
    standstills: Vec<Standstill>,
) -> (RunRecord, History) {
    let from_outside = true;
    let raw = RawRun { history, faults, stopped, from_outside, owed: Some(invariants), found, ..RawRun::default() };
    let output = evaluate_application(scenario, seed, &RunOptions::default(), raw, standstills);
    (output.record, output.history)
}

/// Like [`evaluate_app_run`], for a live or a simulated run.
pub fn evaluate_application(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    raw: RawRun,
    standstills: Vec<Standstill>,
) -> RunOutput {
    let clients = Clients::Application { standstills, stalls: Vec::new() };
    evaluate(Evaluation { scenario: &scenario.to_model(), seed, options, raw: raw.into(), clients }).into()
}

/// Returns a metric's value from a run's record, or `None` if there was nothing to measure.
pub fn measured(metric: Metric, record: &RunRecord) -> Option<Measured> {
    ferret_engine::measured(metric.to_model(), &record.to_model())
}

/// Returns the value of a time metric in nanoseconds, or `None` if there was nothing to measure.
pub fn metric_time(metric: Metric, latency: &Latency) -> Option<u64> {
    let record = ferret_record::RunRecord { latency: latency.clone(), ..ferret_engine::sample_record() };
    Some(ferret_engine::reading(metric.to_model(), &record)?.amount)
}

/// Makes a fault's start and end times relative to `zero`, the start of the load phase.
pub fn rebase_fault_times(fault: &mut FaultRecord, zero: Nanos) {
    let mut rebased = fault.to_model();
    ferret_engine::rebase_fault_times(&mut rebased, zero);
    fault.began_ns = rebased.began_ns;
    fault.ended_ns = rebased.ended_ns;
}

#[doc(hidden)]
pub fn sample_record() -> RunRecord {
    ferret_engine::sample_record().into()
}
