//! The released functions of the crate's root. Each forwards to an internal function.

use ferret_check::Invariant;
use ferret_engine::{Clients, Evaluation, RunOptions, Stall, client_roles, evaluate};
pub use ferret_engine::{RawRun, RunOutput, blank_record, empty_history, event_log, replay_command};
use ferret_events::History;
use ferret_model::Scenario;
use ferret_record::{FaultRecord, InvariantResult, RunRecord, Standstill};

pub use crate::internal::{SimBackend, add_clients, bare, run};
use crate::{Release, internal};

/// The run engine: one sequence of phases and one fault scheduler for all backends.
pub mod engine {
    pub use ferret_engine::{
        ArmedStep, Backend, BegunStep, BuiltinClients, DueStep, Faults, Halt, Leaders, PhaseResult, ProcessStep,
        Roster, Scheduler, Support, Workload, completed, run_phases,
    };
}

/// Returns the older release that the scenario's cluster starts with, if it names one.
///
/// # Errors
/// Returns a message if this program does not include that release.
pub fn release_of(scenario: &Scenario) -> Result<Option<Release>, String> {
    internal::release_of(scenario).map_err(|error| error.to_string())
}

/// Checks an externally supplied history as a run of `scenario`, and returns the run record.
pub fn evaluate_history(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    history: History,
    faults: Vec<FaultRecord>,
) -> RunRecord {
    let raw = RawRun { history, faults, roles: client_roles(scenario), ..RawRun::default() };
    evaluate(Evaluation { scenario, seed, options, raw, clients: Clients::Builtin }).record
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
    let raw =
        RawRun { history, faults, roles: client_roles(scenario), stopped, from_outside: true, ..RawRun::default() };
    let options = &RunOptions::default();
    let output = evaluate(Evaluation { scenario, seed, options, raw, clients: Clients::Builtin });
    (output.record, output.history)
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
    let clients = Clients::Application { standstills, longest_stall: None };
    evaluate(Evaluation { scenario, seed, options, raw, clients })
}

#[doc(hidden)]
pub fn evaluate_stalled_application(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    raw: RawRun,
    standstills: Vec<Standstill>,
    stall: Option<(u64, String)>,
) -> RunOutput {
    let longest_stall = stall.map(|(length_ns, queue)| Stall { length_ns, queue });
    evaluate(Evaluation { scenario, seed, options, raw, clients: Clients::Application { standstills, longest_stall } })
}
