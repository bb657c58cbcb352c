//! Runs each simulation on a new thread, because the entropy and time overrides that make it deterministic are
//! thread-local. A panic in the harness becomes a run record with an internal error.

use std::{any::Any, thread, time::Duration};

use ferret_app::Observations;
use ferret_events::History;
use ferret_model::Scenario;
use ferret_reports::{RunRecord, Verdict};
use ferret_run::{RunOptions, progress::Progress};
use ferret_search::thread_cpu;

use crate::cli::runner::{
    interrupt::Interrupt,
    simulate::{Simulate, Simulated},
};

/// The stack size of a simulation thread. Its futures are large, and the checkers recurse deeply.
const STACK_BYTES: usize = 32 * 1024 * 1024;

/// Runs one simulation on a new thread. Returns the result and its CPU time, or its wall time if the OS does not report
/// CPU time.
pub(crate) fn simulate_on_new_thread<S: Simulate>(
    simulate: &S,
    scenario: &Scenario,
    seed: u64,
    request: &RunOptions,
    interrupt: &Interrupt,
    progress: &Progress,
) -> (Simulated<S::Event>, Duration) {
    let (simulated, _, spent) = observe_on_new_thread(simulate, scenario, seed, request, interrupt, progress);
    (simulated, spent)
}

/// Like [`simulate_on_new_thread`], with the observations of an application.
pub(crate) fn observe_on_new_thread<S: Simulate>(
    simulate: &S,
    scenario: &Scenario,
    seed: u64,
    request: &RunOptions,
    interrupt: &Interrupt,
    progress: &Progress,
) -> (Simulated<S::Event>, Option<Observations>, Duration) {
    let result = thread::scope(|scope| {
        let run = || {
            let (simulated, observations) = simulate.observe(scenario, seed, request, interrupt.flag(), progress);
            let spent = thread_cpu().map(|judging| judging + simulated.cpu.unwrap_or_default());
            (simulated, observations, spent)
        };
        let name = format!("{} {}", scenario.name, seed);
        let thread = thread::Builder::new().name(name).stack_size(STACK_BYTES).spawn_scoped(scope, run);
        thread
            .map_err(|error| format!("cannot start the simulation thread: {error}"))?
            .join()
            .map_err(|panic| describe_panic(&*panic))
    });
    let (simulated, observations, spent) = result.unwrap_or_else(|reason| {
        let record = internal_error_record(scenario, seed, request, reason);
        let history = History::default();
        (Simulated::of(record, history), None, None)
    });
    let wall = Duration::try_from_secs_f64(simulated.record.wall_seconds).unwrap_or_default();
    (simulated, observations, spent.unwrap_or(wall))
}

fn describe_panic(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    format!("the simulation panicked: {}", message.unwrap_or("(no message)"))
}

/// Builds the record of a run that failed because of an error in the harness.
fn internal_error_record(scenario: &Scenario, seed: u64, request: &RunOptions, reason: String) -> RunRecord {
    let scenario = Scenario { sabotage: request.sabotage.or(scenario.sabotage), ..scenario.clone() };
    RunRecord {
        trace_hash: "0".repeat(16),
        verdict: Verdict::Internal,
        reasons: vec![reason],
        ..ferret_run::blank_record(&scenario, seed, request)
    }
}
