//! Runs extra seeds of scenarios that look worse than the baseline.
//!
//! A few runs cannot distinguish a regression from random variation, which is the more common cause. A gate therefore
//! runs a few seeds of every scenario, and adds seeds only for suspected regressions.

use std::collections::BTreeMap;

use ferret_model::Scenario;
use ferret_record::RunRecord;
use ferret_search::{
    gate::{
        Baseline, Tolerance,
        baseline::name_in_baseline,
        comparison::{Comparison, KnownTexts, compare_runs},
    },
    internal::{measure_run, slim},
};

use crate::cli::runner::{
    cutoff::Cutoff,
    interrupt::Interrupt,
    limits::Limits,
    run_thread::simulate_on_new_thread,
    simulate::{RunRequest, Simulate},
    trial_runner::PanicSilencer,
    workers::Workers,
};

/// The number of extra seeds per scenario in the first round. This is usually enough to rule out a regression.
const FIRST_ROUND_SEEDS: usize = 4;

/// The final comparison with the baseline, and the extra runs made for it.
pub(crate) struct FinalComparison {
    pub(crate) comparison: Comparison,
    pub(crate) records: Vec<RunRecord>,
}

/// The scenarios and resources that a gate uses to run extra seeds.
pub(crate) struct MoreSeeds<'a, S> {
    pub(crate) scenarios: &'a [Scenario],
    pub(crate) simulate: &'a S,
    pub(crate) interrupt: &'a Interrupt,
    pub(crate) limits: &'a Limits,
    pub(crate) workers: usize,
}

impl<S: Simulate> MoreSeeds<'_, S> {
    /// Compares `records` with the baseline, and runs extra seeds until each suspected regression is confirmed or ruled
    /// out. The extra seeds follow the highest seed in `records`, so the gate is reproducible.
    pub(crate) fn compare_until_decided(
        &self,
        baseline: &Baseline,
        records: &[RunRecord],
        tolerance: &Tolerance,
    ) -> FinalComparison {
        let _silence = PanicSilencer::install();
        let known = KnownTexts::of(baseline);
        let mut runs: Vec<_> = records.iter().map(|record| measure_run(&known, record)).collect();
        let mut more: Vec<RunRecord> = Vec::new();
        let mut made: BTreeMap<String, usize> = BTreeMap::new();
        loop {
            let comparison = compare_runs(baseline, &runs, tolerance);
            // One confirmed regression fails the gate, so no more seeds are needed.
            let decided = comparison.moves.iter().any(|one| one.regression);
            let mut jobs: Vec<RunRequest<'_>> = Vec::new();
            for open in comparison.open.iter().filter(|_| !decided) {
                let is_same_scenario = |name: &str, hash: &str| (name, hash) == (&open.scenario, &open.text_hash);
                let mut scenarios = self.scenarios.iter();
                let scenario = scenarios.find(|one| {
                    let name = name_in_baseline(&one.name, one.uses_rabbitmq());
                    is_same_scenario(&name, &known.hash(&one.name, &one.text))
                });
                let Some(scenario) = scenario else { continue };
                let Some(enough) = open.seeds else { continue };
                let seeds =
                    runs.iter().filter(|run| is_same_scenario(&run.scenario, &run.text_hash)).map(|run| run.seed);
                let (count, last) = seeds.fold((0, 0), |(count, last), seed| (count + 1, last.max(seed)));
                let before = made.entry(open.text_hash.clone()).or_default();
                let round = (*before).max(FIRST_ROUND_SEEDS).min(enough.saturating_sub(count).max(FIRST_ROUND_SEEDS));
                *before += round;
                jobs.extend(
                    (1..=round as u64).filter_map(|next| Some(RunRequest::new(scenario, last.checked_add(next)?))),
                );
            }
            let fresh = self.run(&jobs);
            if fresh.is_empty() {
                return FinalComparison { comparison, records: more };
            }
            runs.extend(fresh.iter().map(|record| measure_run(&known, record)));
            more.extend(fresh);
        }
    }

    /// Runs `jobs` in parallel and returns their records in order. Jobs that did not finish within the budget are
    /// omitted.
    fn run(&self, jobs: &[RunRequest<'_>]) -> Vec<RunRecord> {
        let may_start = || !self.interrupt.asked() && !self.limits.is_past_deadline();
        let cutoff = Cutoff::new(self.interrupt, self.limits.deadline);
        let records = Workers::new(self.workers, jobs.len()).map(may_start, |index| {
            let stop = if jobs[index].scenario.has_processes() { &cutoff.stop } else { self.interrupt };
            let simulated = simulate_on_new_thread(self.simulate, jobs[index], stop);
            (!stop.asked()).then(|| slim(simulated.record))
        });
        records.into_iter().flatten().collect()
    }
}
