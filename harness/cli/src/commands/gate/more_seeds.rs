//! Runs extra seeds of scenarios that look worse than the baseline.
//!
//! A few runs cannot distinguish a regression from random variation, which is the more common cause. A gate therefore
//! runs a few seeds of every scenario, and adds seeds only for suspected regressions.

use std::collections::BTreeMap;

use ferret_engine::RunOptions;
use ferret_record::RunResult;
use ferret_reports::{PlannedRun, SweptRun};
use ferret_scenario::Scenario;
use ferret_search::{
    gate::{
        Baseline, Tolerance,
        baseline::{BaselineRun, name_in_baseline},
        comparison::{Comparison, KnownTexts, compare_runs},
    },
    measure_run, slim,
};

use crate::{
    files::{
        artifacts::{Artifacts, Keep, RunFiles},
        layout::{folder_names, run_folder},
        node_logs,
    },
    runner::{
        cutoff::Cutoff,
        interrupt::Interrupt,
        limits::Limits,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        trial_runner::PanicSilencer,
        workers::Workers,
    },
};

/// The number of extra seeds per scenario in the first round. This is usually enough to rule out a regression.
const FIRST_ROUND_SEEDS: usize = 4;

/// The final comparison with the baseline, and the extra runs made for it.
pub(crate) struct FinalComparison {
    pub(crate) comparison: Comparison,
    pub(crate) extra: ExtraRuns,
}

#[derive(Default)]
pub(crate) struct ExtraRuns {
    pub(crate) records: Vec<RunResult>,
    /// The folder of each record.
    pub(crate) entries: Vec<SweptRun>,
}

/// The scenarios and resources that a gate uses to run extra seeds.
pub(crate) struct MoreSeeds<'a> {
    pub(crate) scenarios: &'a [Scenario],
    pub(crate) simulate: &'a dyn Simulate,
    pub(crate) interrupt: &'a Interrupt,
    pub(crate) limits: &'a Limits,
    pub(crate) workers: usize,
    pub(crate) artifacts: &'a Artifacts,
    pub(crate) keep: Keep,
}

impl MoreSeeds<'_> {
    /// Compares `runs` with the baseline, and runs extra seeds until each suspected regression is confirmed or ruled
    /// out. The extra seeds follow the highest seed in `runs`, so the gate is reproducible.
    pub(crate) fn compare_until_decided(
        &self,
        baseline: &Baseline,
        mut runs: Vec<BaselineRun>,
        tolerance: &Tolerance,
    ) -> FinalComparison {
        let _silence = PanicSilencer::install();
        let known = KnownTexts::of(baseline);
        let mut extra = ExtraRuns::default();
        let mut made: BTreeMap<usize, usize> = BTreeMap::new();
        loop {
            let comparison = compare_runs(baseline, &runs, tolerance);
            // One confirmed regression fails the gate, so no more seeds are needed.
            let decided = comparison.moves.iter().any(|one| one.regression);
            let mut jobs: Vec<PlannedRun> = Vec::new();
            for open in comparison.open.iter().filter(|_| !decided) {
                let is_same_scenario = |name: &str, hash: &str| (name, hash) == (&open.scenario, &open.text_hash);
                let mut scenarios = self.scenarios.iter();
                let scenario = scenarios.position(|one| {
                    let name = name_in_baseline(&one.name, one.uses_rabbitmq());
                    is_same_scenario(&name, &known.hash(&name, &one.text))
                });
                let Some(scenario) = scenario else { continue };
                let Some(enough) = open.seeds else { continue };
                let seeds =
                    runs.iter().filter(|run| is_same_scenario(&run.scenario, &run.text_hash)).map(|run| run.seed);
                let (count, last) = seeds.fold((0, 0), |(count, last), seed| (count + 1, last.max(seed)));
                let before = made.entry(scenario).or_default();
                let round = (*before).max(FIRST_ROUND_SEEDS).min(enough.saturating_sub(count).max(FIRST_ROUND_SEEDS));
                *before += round;
                let seeds = (1..=round as u64).filter_map(|next| last.checked_add(next));
                jobs.extend(seeds.map(|seed| PlannedRun { scenario: scenario as u32, seed }));
            }
            let fresh = self.run(&jobs);
            if fresh.is_empty() {
                return FinalComparison { comparison, extra };
            }
            for (entry, record) in fresh {
                runs.push(measure_run(&known, &record));
                extra.entries.push(entry);
                extra.records.push(record);
            }
        }
    }

    /// Runs `jobs` in parallel, writes their files, and returns their records in order. Jobs that did not finish within
    /// the budget are omitted.
    fn run(&self, jobs: &[PlannedRun]) -> Vec<(SweptRun, RunResult)> {
        let names: Vec<&str> = self.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
        let folders = folder_names(&names);
        let may_start = || !self.interrupt.asked() && !self.limits.is_past_deadline();
        let cutoff = Cutoff::new(self.interrupt, self.limits.deadline);

        let made = Workers::new(self.workers, jobs.len()).map(may_start, |index| {
            let PlannedRun { scenario: number, seed } = jobs[index];
            let scenario = &self.scenarios[number as usize];
            let options = RunOptions { spool: Some(self.artifacts.folder()), ..RunOptions::default() };
            let stop = if scenario.has_processes() { &cutoff.stop } else { self.interrupt };
            let run =
                simulate_on_new_thread(self.simulate, RunRequest::new(scenario, seed).with_options(options), stop);
            if stop.asked() {
                return None;
            }

            let files = RunFiles {
                record: &run.record,
                observations: run.observations.as_ref(),
                history: &run.history,
                spool: run.spool.as_ref(),
                node_logs: &node_logs::of_run(&run.record, &run.log, &run.machines),
            };
            let entry = SweptRun {
                scenario: number,
                seed,
                folder: run_folder(&folders[number as usize], seed),
                verdict: run.record.verdict(),
                trace_hash: run.record.trace_hash.clone(),
            };
            self.artifacts.write_run(&self.artifacts.folder_of(&entry), files, self.keep);
            Some((entry, slim(run.record)))
        });
        made.into_iter().flatten().collect()
    }
}
