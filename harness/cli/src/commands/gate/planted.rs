//! Runs each planted bug of a policy with successive seeds until an expected invariant detects it.

use std::sync::atomic::{AtomicUsize, Ordering};

use ferret_engine::RunOptions;
use ferret_reports::Stopped;
use ferret_scenario::Scenario;
use ferret_search::{PlantedBugResult, catch, gate::policy::Planted};

use crate::{
    runner::{
        determinism,
        interrupt::Interrupt,
        limits::Limits,
        reporter::HEARTBEAT,
        simulate::{RunRequest, Simulate},
        trial_runner::PanicSilencer,
        workers::{Event, TICK, Workers},
    },
    terminal::{escape::CLEAR_LINE, streams::Streams},
};

/// A planted bug and the scenarios to run it in.
pub(crate) struct HuntTarget<'a> {
    pub(crate) planted: &'a Planted,
    pub(crate) scenarios: &'a [Scenario],
}

/// The stop conditions and the run counter shared by all hunts for planted bugs.
struct HuntContext<'a> {
    interrupt: &'a Interrupt,
    limits: &'a Limits,
    runs: AtomicUsize,
}

/// Hunts the planted bugs on `workers` threads, within the budget of `limits`. Returns the results in the order of
/// `bugs`.
pub(crate) fn hunt_all(
    bugs: &[HuntTarget<'_>],
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    limits: &Limits,
    workers: usize,
    streams: &mut Streams<'_>,
) -> Vec<PlantedBugResult> {
    let _silence = PanicSilencer::install();
    let context = HuntContext { interrupt, limits, runs: AtomicUsize::new(0) };
    let mut found = vec![PlantedBugResult::default(); bugs.len()];
    let workers = Workers::new(workers, bugs.len()).with_tick(if streams.progress { TICK } else { HEARTBEAT });
    // A failure to write the progress line must not stop the hunt.
    let mut show = |line: &str| {
        let _ =
            if streams.progress { write!(streams.err, "{CLEAR_LINE}{line}") } else { writeln!(streams.err, "{line}") };
        let _ = streams.err.flush();
    };

    let work = |bug| hunt_bug(bug, simulate, &context);
    workers.run(work, |queue| {
        let mut done = 0;
        while let Some(event) = queue.next(|index| bugs.get(index)) {
            match event {
                Event::Finished { index, result } => {
                    found[index] = result;
                    done += 1;
                }
                Event::Tick => {
                    let runs = context.runs.load(Ordering::Relaxed);
                    show(&format!("{done}/{} planted bugs | {runs} runs", bugs.len()));
                }
            }
        }
    });

    if streams.progress {
        let _ = write!(streams.err, "{CLEAR_LINE}");
    }
    found
}

/// Runs seeds until the bug is caught. Each seed is tried in every scenario before the next seed.
fn hunt_bug(bug: &HuntTarget<'_>, simulate: &dyn Simulate, context: &HuntContext<'_>) -> PlantedBugResult {
    let mut result = PlantedBugResult::default();
    let last = bug.planted.seeds.last.unwrap_or(u64::MAX);
    for seed in bug.planted.seeds.first..=last {
        for scenario in bug.scenarios {
            let interrupted = context.interrupt.asked();
            if interrupted || context.limits.is_past_deadline() {
                result.stopped = Some(if interrupted { Stopped::Interrupt } else { Stopped::Budget });
                return result;
            }
            let options = RunOptions { sabotage: Some(bug.planted.bug), ..RunOptions::default() };
            let record = determinism::simulate_with_bug(
                simulate,
                RunRequest::new(scenario, seed).with_options(options),
                context.interrupt,
            )
            .record;
            result.runs += 1;
            context.runs.fetch_add(1, Ordering::Relaxed);
            let Some(catch) = catch(&record) else { continue };
            if ferret_search::is_expected_catch(bug.planted, &catch) {
                result.catch = Some(catch);
                return result;
            }
            for other in catch.by {
                if !result.others.contains(&other) {
                    result.others.push(other);
                }
            }
        }
    }
    result
}
