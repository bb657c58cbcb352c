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
    Clients, Evaluation, RawRun, RunOptions, RunOutput, evaluate, evaluate_measured,
    progress::{Phase, Progress},
};
use ferret_model::Scenario;
use ferret_sim::SimError;

use crate::{
    backend,
    cpu_time::thread_cpu,
    event_sink::{BatchSender, EventSink},
    nodes::release_of,
};

/// The wall-clock timeout for one tick. A tick normally takes microseconds, but takes seconds if it moves hundreds of
/// megabytes.
const TICK_TIMEOUT: Duration = Duration::from_secs(60);

/// Runs `scenario` with `seed` on a dedicated thread, until it finishes or `stop` is set.
pub fn run(scenario: &Scenario, seed: u64, options: &RunOptions, stop: &AtomicBool, progress: &Progress) -> RunOutput {
    #[expect(clippy::disallowed_methods, reason = "wall time is only reported; it does not affect the simulation")]
    let began = Instant::now();
    let scenario = options.scenario_for_seed(scenario, seed);
    let execute = |handover| {
        if scenario.has_processes() {
            return Err(SimError::Engine("a scenario with `[[processes]]` needs `ferret::bridge::run`".to_owned()));
        }
        release_of(&scenario).map_err(SimError::Release)?;
        let scenario = scenario.clone();
        let options = *options;
        on_simulation_thread(seed, stop, progress, move |stop, progress| {
            (backend::execute(&scenario, seed, &options, handover, stop, progress), thread_cpu())
        })
    };
    let (raw, sink, sink_cpu) = match options.hold {
        Some(hold) => with_event_sink(&scenario, hold, options.spool, execute),
        None => (execute(None), None, None),
    };
    let sink = sink.filter(|_| raw.is_ok());
    let (mut raw, cpu) = raw.unwrap_or_else(|error| (RawRun { failure: Some(error), ..RawRun::default() }, None));
    progress.enter(Phase::Judging);
    let evaluation = |raw| Evaluation { scenario: &scenario, seed, options, raw, clients: Clients::Builtin };
    let mut output = match sink {
        Some(sink) => {
            let (history, figures, spool) = sink.finish(std::mem::take(&mut raw.history));
            RunOutput { spool, ..evaluate_measured(evaluation(RawRun { history, ..raw }), figures) }
        }
        None => evaluate(evaluation(raw)),
    };
    output.cpu = cpu.map(|cpu| cpu + sink_cpu.unwrap_or_default());
    output.record.wall_seconds = began.elapsed().as_secs_f64();
    progress.enter(Phase::Done);
    output
}

/// Calls `execute` while an event sink consumes batches of events on another thread. Returns the result, the sink if it
/// received any events, and the sink's CPU time.
fn with_event_sink<T>(
    scenario: &Scenario,
    hold: usize,
    spool: Option<&Path>,
    execute: impl FnOnce(Option<BatchSender>) -> Result<T, SimError>,
) -> (Result<T, SimError>, Option<EventSink>, Option<Duration>) {
    let (handover, batches) = BatchSender::new(hold);
    thread::scope(|scope| {
        let serve = move || (EventSink::serve(&batches, scenario, spool), thread_cpu());
        let sink = match thread::Builder::new().name("clerk".to_owned()).spawn_scoped(scope, serve) {
            Ok(sink) => sink,
            Err(error) => return (Err(ferret_sim::spawn_error(error)), None, None),
        };
        let raw = execute(Some(handover.clone()));
        handover.close();
        let (sink, cpu) = sink.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        (raw, sink, cpu)
    })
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
    let shared = Arc::new((Arc::new(AtomicBool::new(false)), Progress::default()));
    let relay = || {
        shared.0.store(stop.load(Ordering::Relaxed), Ordering::Relaxed);
        progress.set_virtual_time(shared.1.virtual_time());
        progress.enter(shared.1.phase());
    };
    let thread_shared = Arc::clone(&shared);
    let simulate = move || work(&thread_shared.0, &thread_shared.1);
    relay();
    let raw = ferret_sim::run_watched(seed, TICK_TIMEOUT, simulate, relay);
    relay();
    raw
}
