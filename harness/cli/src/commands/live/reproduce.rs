//! Tries to reproduce a live run's violation in the simulator, where it can be replayed, shrunk and explained.

use std::time::{Duration, Instant};

use ferret_record::RunResult;
use ferret_scenario::Scenario;

use crate::runner::{
    interrupt::Interrupt,
    run_thread::simulate_on_new_thread,
    simulate::{RunRequest, Simulate},
};

/// The maximum number of seeds to try. `BUDGET` also limits the wall time of the search.
const SEEDS: u64 = 30;
const BUDGET: Duration = Duration::from_secs(20);

/// Returns the first seed for which the simulation violates an invariant that the `live` run violated.
#[expect(clippy::disallowed_methods, reason = "the search budget is wall time")]
pub(crate) fn find_reproducing_seed(
    simulate: &dyn Simulate,
    scenario: &Scenario,
    live: &RunResult,
    interrupt: &Interrupt,
) -> Option<u64> {
    let violated: Vec<&str> = live.violated().map(|result| result.name.as_str()).collect();
    let began = Instant::now();
    let seeds = (1..=SEEDS).take_while(|_| !violated.is_empty() && began.elapsed() < BUDGET);
    let mut seeds = seeds.take_while(|_| !interrupt.asked());
    seeds.find(|seed| {
        let record = simulate_on_new_thread(simulate, RunRequest::new(scenario, *seed), interrupt).record;
        record.violated().any(|result| violated.contains(&result.name.as_str()))
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicBool;

    use ferret_engine::{RunOptions, blank_record, progress::Progress};
    use ferret_events::History;
    use ferret_record::InvariantResult;

    use ferret_app::Observations;
    use ferret_engine::FinishedRun;

    use super::*;

    fn violating(scenario: &Scenario, name: &str) -> RunResult {
        let mut record = blank_record(scenario, 1, &RunOptions::default());
        record.invariants.push(InvariantResult::holding(name, "", 1, "").violated(None, String::new()));
        record
    }

    /// A fake simulator that reports the loss of a confirmed message for every third seed.
    struct Lossy;

    impl Simulate for Lossy {
        fn simulate(&self, request: RunRequest<'_>, _: &AtomicBool, _: &Progress) -> FinishedRun<Option<Observations>> {
            let RunRequest { scenario, seed, options, .. } = request;
            let lost = seed.is_multiple_of(3);
            let record =
                if lost { violating(scenario, "no-confirmed-loss") } else { blank_record(scenario, seed, &options) };
            FinishedRun::new(record, History::default(), None)
        }
    }

    #[test]
    fn a_reproducing_seed_must_violate_the_same_invariant() {
        let text = "version = 1\nname = \"s\"\nrun = { duration = \"4s\" }\ncluster = { nodes = 3 }\n\
                    queues = [{ name = \"q\" }]\npublishers = [{ name = \"p\", queue = \"q\", rate = 300 }]";
        let scenario = Scenario::parse("s.toml", text).expect("it is valid");
        let shown = |name| find_reproducing_seed(&Lossy, &scenario, &violating(&scenario, name), &Interrupt::default());
        assert_eq!(shown("no-confirmed-loss"), Some(3));
        assert_eq!(shown("priority"), None);
    }
}
