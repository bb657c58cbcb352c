//! Runs each simulation on a new thread, because the entropy and time overrides that make it deterministic are
//! thread-local. A panic in the harness becomes a run record with an internal error.

use std::{
    any::Any,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use ferret_app::Observations;
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_events::History;
use ferret_record::{Reason, RunResult};
use ferret_scenario::Scenario;
use ferret_search::thread_cpu;
use ferret_sim::SimError;

use crate::{
    memory::runs::{Stop, UPDATE_INTERVAL, run_within_memory},
    runner::{
        interrupt::Interrupt,
        simulate::{RunRequest, Simulate},
    },
};

/// The stack size of a simulation thread. Its futures are large, and the checkers recurse deeply.
const STACK_BYTES: usize = 32 * 1024 * 1024;

/// Runs one simulation on a new thread.
pub(crate) fn simulate_on_new_thread(
    simulate: &dyn Simulate,
    request: RunRequest<'_>,
    interrupt: &Interrupt,
) -> FinishedRun<Option<Observations>> {
    simulate_and_time(simulate, request, interrupt, &Progress::default()).simulated
}

/// Returns the scenario with the steps that its swarm draws for `seed`, and without the swarm.
pub(crate) fn with_drawn_steps(
    simulate: &dyn Simulate,
    scenario: Scenario,
    seed: u64,
    interrupt: &Interrupt,
) -> Scenario {
    let run = || simulate_on_new_thread(simulate, RunRequest::new(&scenario, seed), interrupt);
    // Such a seed is drawn again if its first faults test nothing, so only its run shows the steps.
    let is_swarm_on_warren = scenario.swarm.is_some() && !scenario.has_processes() && !scenario.uses_rabbitmq();
    let aimed = if scenario.needs_survey(seed) {
        run().observations.and_then(|observations| observations.drawn)
    } else if scenario.chains_faults(seed) || is_swarm_on_warren {
        Scenario::parse(&scenario.path, &run().record.scenario.text).ok()
    } else {
        None
    };
    Scenario { swarm: None, ..aimed.unwrap_or_else(|| scenario.drawn_by_swarm(seed)) }
}

pub(crate) struct Timed {
    pub(crate) simulated: FinishedRun<Option<Observations>>,
    /// The CPU time of all the run's threads, or its wall time if the OS does not report CPU time.
    pub(crate) cpu: Duration,
}

/// Like [`simulate_on_new_thread`], but reports its progress and measures its cost.
pub(crate) fn simulate_and_time(
    simulate: &dyn Simulate,
    request: RunRequest<'_>,
    interrupt: &Interrupt,
    progress: &Progress,
) -> Timed {
    run_within_memory(interrupt, |stop| simulate_once(simulate, request, stop, progress))
}

fn simulate_once(simulate: &dyn Simulate, request: RunRequest<'_>, stop: &Stop<'_>, progress: &Progress) -> Timed {
    let result = thread::scope(|scope| {
        // Nothing is sent: the channel closes when the run returns or panics.
        let (running, ended) = mpsc::channel::<()>();
        let run = move || {
            let _running = running;
            let simulated = simulate.simulate(request, stop.own.flag(), progress);
            let spent = thread_cpu().map(|judging| judging + simulated.cpu.unwrap_or_default());
            (simulated, spent)
        };
        let name = format!("{} {}", request.scenario.name, request.seed);
        let thread = thread::Builder::new().name(name).stack_size(STACK_BYTES).spawn_scoped(scope, run);
        let thread = thread.map_err(|error| ThreadError::Spawn(ferret_sim::spawn_error(error)))?;

        while ended.recv_timeout(UPDATE_INTERVAL) == Err(RecvTimeoutError::Timeout) {
            stop.update();
        }
        thread.join().map_err(|panic| ThreadError::Panic(panic_message(&*panic)))
    });
    let (simulated, spent) = result.unwrap_or_else(|error| {
        (FinishedRun::new(internal_error_record(request, &error), History::default(), None), None)
    });
    let wall = Duration::try_from_secs_f64(simulated.record.wall_seconds).unwrap_or_default();
    Timed { simulated, cpu: spent.unwrap_or(wall) }
}

#[derive(Debug, thiserror::Error)]
enum ThreadError {
    #[error(transparent)]
    Spawn(SimError),
    #[error("the simulation panicked: {0}")]
    Panic(String),
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    message.unwrap_or("(no message)").to_owned()
}

/// Builds the record of a run that failed because of an error in the harness, or had no thread.
fn internal_error_record(request: RunRequest<'_>, error: &ThreadError) -> RunResult {
    let RunRequest { scenario, seed, options, .. } = request;
    let scenario = Scenario { sabotage: options.sabotage.or(scenario.sabotage), ..scenario.clone() };
    let mut record = RunResult { trace_hash: "0".repeat(16), ..ferret_engine::blank_record(&scenario, seed, &options) };
    record.add_problem(match error {
        ThreadError::Spawn(SimError::OutOfMemory) => Reason::OutOfMemory,
        error => Reason::Internal { error: error.to_string() },
    });
    record
}
