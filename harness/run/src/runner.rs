//! Runs a simulation on a thread of its own, and evaluates it.

use std::{
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use ferret_engine::{
    Clients, Evaluation, FinishedRun, RawRun, RunOptions, evaluate, evaluate_measured,
    progress::{Phase, Progress},
};
use ferret_record::{Reason, Verdict};
use ferret_scenario::Scenario;
use ferret_sim::SimError;

use crate::{
    backend,
    cpu_time::thread_cpu,
    event_sink::{BatchSender, EventSink},
    nodes::release_of,
    tenants::check_client_events,
};

/// The wall-clock timeout for one tick. A tick normally takes microseconds, but takes seconds if it moves hundreds of
/// megabytes.
const TICK_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `scenario` with `seed` on a dedicated thread, until it finishes or `stop` is set.
pub fn run(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    stop: &AtomicBool,
    progress: &Progress,
) -> FinishedRun {
    let output = run_once(scenario, seed, options, stop, progress);

    // The faults of a swarm can all hit idle targets, or leave an invariant nothing to check. Only such a seed is drawn
    // again, so stored seeds keep their steps.
    let record = &output.record;
    let has_no_effect = record.faults.iter().all(|fault| !fault.bit);
    let lacks_evidence = record.reasons().iter().any(|reason| matches!(reason, Reason::NothingToCheck { .. }));
    let has_tested_nothing = record.verdict() == Verdict::Vacuous && (has_no_effect || lacks_evidence);
    if has_tested_nothing && let Some(scenario) = scenario.with_certain_faults() {
        return run_once(&scenario, seed, options, stop, progress);
    }
    output
}

fn run_once(
    scenario: &Scenario,
    seed: u64,
    options: &RunOptions,
    stop: &AtomicBool,
    progress: &Progress,
) -> FinishedRun {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported; it does not affect the simulation")]
    let began = Instant::now();
    let scenario = options.scenario_for_seed(scenario, seed);
    let execute = |handover| {
        if scenario.has_processes() {
            return Err(SimError::Engine("a scenario with `[[processes]]` needs `ferret::bridge::run`".to_owned()));
        }
        if scenario.uses_rabbitmq() {
            return Err(SimError::Engine("a scenario on RabbitMQ needs `ferret::bridge::run`".to_owned()));
        }
        release_of(&scenario).map_err(|error| SimError::Release(error.to_string()))?;
        let scenario = scenario.clone();
        let options = *options;
        on_simulation_thread(seed, stop, progress, move |stop, progress| {
            ferret_sim::skip_tasks_after(Arc::clone(stop));
            Executed { raw: backend::execute(&scenario, seed, &options, handover, stop, progress), cpu: thread_cpu() }
        })
    };
    let (simulated, consumed) = match options.hold {
        Some(hold) => with_event_sink(&scenario, hold, options.spool, execute),
        None => (execute(None), Consumed::default()),
    };
    let sink = consumed.sink.filter(|_| simulated.is_ok());
    let Executed { mut raw, cpu } = simulated
        .unwrap_or_else(|error| Executed { raw: RawRun { failure: Some(error), ..RawRun::default() }, cpu: None });
    progress.enter(Phase::Judging);
    let evaluation = |mut raw| {
        check_client_events(&scenario, &mut raw);
        Evaluation { scenario: &scenario, seed, options, raw, clients: Clients::Builtin }
    };
    let mut output = match sink {
        Some(sink) => {
            let (history, meter, spool) = sink.finish(std::mem::take(&mut raw.history));
            FinishedRun { spool, ..evaluate_measured(evaluation(RawRun { history, ..raw }), Some(meter)) }
        }
        None => evaluate(evaluation(raw)),
    };
    output.cpu = cpu.map(|cpu| cpu + consumed.cpu.unwrap_or_default());
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    output
}

/// The result of the simulation's thread.
struct Executed {
    raw: RawRun,
    cpu: Option<Duration>,
}

/// The result of the event sink's thread.
#[derive(Default)]
struct Consumed {
    /// `None` if the run sent no batch.
    sink: Option<EventSink>,
    cpu: Option<Duration>,
}

/// Calls `execute` while an event sink consumes batches of events on another thread.
fn with_event_sink(
    scenario: &Scenario,
    hold: usize,
    spool: Option<&Path>,
    execute: impl FnOnce(Option<BatchSender>) -> Result<Executed, SimError>,
) -> (Result<Executed, SimError>, Consumed) {
    let (handover, batches) = BatchSender::new(hold);
    thread::scope(|scope| {
        let serve = move || Consumed { sink: EventSink::serve(&batches, scenario, spool), cpu: thread_cpu() };
        let consumer = match thread::Builder::new().name("event sink".to_owned()).spawn_scoped(scope, serve) {
            Ok(consumer) => consumer,
            Err(error) => return (Err(ferret_sim::spawn_error(error)), Consumed::default()),
        };
        let simulated = execute(Some(handover.clone()));
        handover.close();
        (simulated, consumer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
    })
}

/// The copies of a run's stop flag and progress that the simulation's thread owns.
struct Relayed {
    stop: Arc<AtomicBool>,
    progress: Progress,
}

/// Runs the simulation on a thread that is abandoned if a tick times out. That thread cannot borrow from the caller, so
/// `stop` and `progress` are relayed through shared copies.
///
/// # Errors
/// If `work` panics, or a tick times out.
pub fn on_simulation_thread<T: Send + 'static>(
    seed: u64,
    stop: &AtomicBool,
    progress: &Progress,
    work: impl FnOnce(&Arc<AtomicBool>, &Progress) -> T + Send + 'static,
) -> Result<T, SimError> {
    let shared = Arc::new(Relayed { stop: Arc::default(), progress: progress.fork() });
    let relay = || {
        shared.stop.store(stop.load(Ordering::Relaxed), Ordering::Relaxed);
        progress.set_virtual_time(shared.progress.virtual_time());
        progress.enter(shared.progress.phase());
    };
    let thread_shared = Arc::clone(&shared);
    let simulate = move || work(&thread_shared.stop, &thread_shared.progress);
    relay();
    let raw = ferret_sim::run_watched(seed, TICK_TIMEOUT, simulate, relay);
    relay();
    raw
}
