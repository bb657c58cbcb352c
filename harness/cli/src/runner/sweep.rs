//! Plans, partitions, runs and records a sweep: a set of scenarios, each run with a set of seeds. Used by `ferret run`
//! and `ferret gate`.

use std::{collections::BTreeSet, io};

use ferret_app::CodeVersion;
use ferret_engine::RunOptions;
use ferret_record::RunResult;
use ferret_reports::{
    PlannedRun, SWEEP_VERSION, SkippedRun, SkippedRuns, Slice, Stopped, SweepRecord, SweptRun, SweptScenario, Verdict,
    grouped,
};
use ferret_scenario::Scenario;
use ferret_search::{
    plan::{self, Order, Seeds},
    results, results_hash,
};
use warren::platform::Sabotage;

use crate::{
    error::argument::ArgumentError,
    files::{
        artifacts::{Artifacts, Keep},
        build_id,
        layout::{folder_names, run_folder},
        sweep_options::SweepOptions,
    },
    runner::{
        cutoff::Cutoff,
        detection::{ExpectedDetection, MATCHING},
        determinism::Verify,
        interrupt::Interrupt,
        limits::Limits,
        pool::{Finished, Job, Pool},
        reporter,
        simulate::Simulate,
        sometimes,
    },
    terminal::{
        outcome::verdict_name,
        streams::{MessageFormat, Streams},
        style::wrapped,
    },
};

/// A sweep with at least this many runs repeats a sample of them to verify determinism.
const SAMPLING_RUNS_MIN: usize = 20;
/// One in this many runs is repeated to verify determinism, starting with the first.
const SAMPLE_EVERY: usize = 50;

/// In a sweep with more runs than this, the chart data of passing runs is kept only on disk.
const FULL_RECORDS_MAX: usize = 200;

/// The plan and settings of a sweep.
pub(crate) struct Sweep<'a> {
    pub(crate) scenarios: &'a [Scenario],
    /// All planned runs, including the runs of other partitions.
    pub(crate) plan: Vec<PlannedRun>,
    /// Whether the seed range has no end. The plan is then cut off at an arbitrary maximum.
    pub(crate) open: bool,
    pub(crate) slice: Option<Slice>,
    /// Whether to check the `sometimes` conditions over the seeds of each scenario.
    pub(crate) sometimes: bool,
    /// For each scenario, the planted bug that overrides the scenario's setting.
    pub(crate) sabotage: Vec<Option<Sabotage>>,
    /// Which runs must detect the planted bug.
    pub(crate) expected_detection: ExpectedDetection,
    /// Whether every scenario's faults are generated from the seed (`--swarm`).
    pub(crate) swarm: bool,
    pub(crate) request: RunOptions,
    /// Whether to run every seed twice and compare the two runs.
    pub(crate) verify_determinism: bool,
    pub(crate) limits: Limits,
    /// The number of parallel runs.
    pub(crate) workers: usize,
    pub(crate) keep: Keep,
    /// Whether to list every invariant, including invariants that hold.
    pub(crate) verbose: bool,
    /// Whether the plan is a single run, which leaves the result files of its application.
    pub(crate) leaves_results: bool,
    /// Whether to print the output of the processes as it arrives.
    pub(crate) shows_output: bool,
}

/// The results of a sweep.
pub(crate) struct SweepResult {
    /// The run records in plan order. Records of passing runs may lack their chart data.
    pub(crate) records: Vec<RunResult>,
    pub(crate) record: SweepRecord,
    /// The number of planned runs. For an open seed range, the number of finished runs.
    pub(crate) planned: usize,
    /// The planned runs that did not start. Empty for an open seed range.
    pub(crate) skipped_runs: SkippedRuns,
    /// How many of the records were compared with a second run.
    pub(crate) verified_runs: usize,
    /// The paths of scenarios that were edited after their runs were recorded. Empty unless the runs were loaded from
    /// disk.
    pub(crate) edited: Vec<String>,
}

impl SweepResult {
    /// Returns the worst verdict of all runs. Missing runs make the sweep incomplete, unless it stopped at the failure
    /// limit, or had an open seed range and finished at least one run within its budget.
    pub(crate) fn verdict(&self) -> Verdict {
        self.record.verdict
    }
}

impl Sweep<'_> {
    /// Runs the plan, prints results as they arrive, and writes all result files except the summaries.
    ///
    /// # Errors
    /// Returns the first error from printing. File errors are recorded in `artifacts` instead.
    pub(crate) fn run(
        &self,
        simulate: &dyn Simulate,
        interrupt: &Interrupt,
        artifacts: &Artifacts,
        format: MessageFormat,
        streams: &mut Streams<'_>,
    ) -> io::Result<SweepResult> {
        let mut planned = plan::part(&self.plan, self.slice);
        let names: Vec<&str> = self.scenarios.iter().map(|scenario| scenario.name.as_str()).collect();
        let folders = folder_names(&names);
        for (scenario, folder) in self.scenarios.iter().zip(&folders) {
            artifacts.code().insert(folder, CodeVersion::of(scenario, &[]));
        }
        artifacts.set_options(self.options());

        let mut later = BTreeSet::new();
        let job = |run: &PlannedRun| {
            let group = run.scenario as usize;
            let folder = artifacts.run_folder(&folders[group], run.seed);
            let scenario = &self.scenarios[group];
            let sabotage = self.sabotage[group];
            Job {
                scenario,
                group,
                last: later.insert(group),
                seed: run.seed,
                sabotage,
                scenario_folder: &folders[group],
                folder,
                verify: Verify::Failures,
            }
        };
        let mut jobs: Vec<Job<'_>> = planned.iter().rev().map(job).collect();
        jobs.reverse();
        if self.verify_determinism {
            jobs.iter_mut().for_each(|job| job.verify = Verify::Strictly);
        } else if jobs.len() >= SAMPLING_RUNS_MIN {
            jobs.iter_mut().step_by(SAMPLE_EVERY).for_each(|job| job.verify = Verify::Sample);
        }
        let has_all_seeds = self.slice.is_none() && !self.open;
        let pool = Pool {
            simulate,
            request: self.request,
            sometimes: self.sometimes && has_all_seeds,
            expected_detection: self.expected_detection,
            is_complete_sweep: self.slice.is_none(),
            workers: self.workers,
            interrupt,
            cutoff: Cutoff::new(interrupt, self.limits.deadline),
            limits: &self.limits,
            is_open: self.open,
            shows_output: self.shows_output,
            keep: self.keep,
            verbose: self.verbose,
            artifacts,
            slim: jobs.len() > FULL_RECORDS_MAX,
            leaves_results: self.leaves_results,
        };
        let Finished { jobs: made, mut records } = match format {
            MessageFormat::Human => reporter::run_with_text_output(&pool, &jobs, streams)?,
            MessageFormat::Json => reporter::run_with_json_output(&pool, &jobs, streams)?,
        };
        // In an open range, the budget can leave gaps between the runs that were made.
        for (run, job) in planned.iter_mut().zip(&made) {
            *run = PlannedRun { scenario: job.group as u32, seed: job.seed };
        }

        let has_incomplete_run = records.iter().any(|record| record.verdict() == Verdict::Incomplete);
        let stopped =
            self.limits.stop_reason.get().copied().or_else(|| interrupt.asked().then_some(Stopped::Interrupt));
        let stopped = stopped.filter(|_| records.len() < jobs.len() || has_incomplete_run);
        let is_intended_stop = stopped == Some(Stopped::Failures) || (self.open && stopped == Some(Stopped::Budget));
        if is_intended_stop && self.slice.is_none() {
            self.judge_after_early_stop(&mut records, &planned, &folders, artifacts, format, streams)?;
        }
        let record = self.record(&records, &planned, &folders, stopped, build_id::build_label());
        artifacts.write_sweep(&record);
        let complete = made.iter().zip(&records).filter(|(_, record)| record.verdict() != Verdict::Incomplete);
        let twice = complete.filter(|(job, _)| job.verify != Verify::Failures).count();
        // For an open seed range, only the finished runs count as planned.
        let planned = if self.open { &planned[..records.len()] } else { &planned[..] };
        let mut skipped = self.skipped_runs(&planned[records.len()..], stopped);
        if stopped.is_none()
            && let Some(error) = artifacts.write_error()
        {
            skipped.why = error.to_string();
        }
        Ok(SweepResult {
            records,
            record,
            planned: planned.len(),
            skipped_runs: skipped,
            verified_runs: twice,
            edited: Vec::new(),
        })
    }

    /// Applies the checks that span several runs after an intended early stop: the failure limit, or the budget of an
    /// open seed range. Prints any changed verdicts, because the runs have already been reported.
    fn judge_after_early_stop(
        &self,
        records: &mut [RunResult],
        planned: &[PlannedRun],
        folders: &[String],
        artifacts: &Artifacts,
        format: MessageFormat,
        streams: &mut Streams<'_>,
    ) -> io::Result<()> {
        let Some(last) = records.len().checked_sub(1) else { return Ok(()) };
        let before: Vec<usize> = records.iter().map(|record| record.reasons().len()).collect();
        if self.open && self.sometimes {
            sometimes::judge_all(planned, records, folders, artifacts);
        }
        self.expected_detection.judge_all_and_save(records, &folders[planned[last].scenario as usize], artifacts);
        for (record, before) in records.iter().zip(before).filter(|(record, before)| record.reasons().len() > *before) {
            // In JSON mode, standard output must contain only one object per run.
            let Streams { out, err, .. } = streams;
            let stream: &mut dyn io::Write = if format == MessageFormat::Json { *err } else { *out };
            for reason in &record.reasons()[before..] {
                let lead = format!(
                    "{}, after all: {} seed {}: ",
                    verdict_name(record.verdict()),
                    record.scenario.name,
                    record.seed
                );
                writeln!(stream, "{}", wrapped(&lead, &record.state(reason), streams.out_style.width))?;
            }
        }
        Ok(())
    }

    /// Lists the planned runs that did not start, with the reason, for the reports.
    pub(crate) fn skipped_runs(&self, left: &[PlannedRun], stopped: Option<Stopped>) -> SkippedRuns {
        let why = match stopped {
            Some(Stopped::Budget) => "the budget is spent",
            Some(Stopped::Failures) => "the failure limit was reached",
            Some(Stopped::Interrupt) => "interrupted",
            None => "no results were found for them",
        };
        let run = |run: &PlannedRun| {
            let Scenario { name, path, .. } = &self.scenarios[run.scenario as usize];
            SkippedRun { scenario: name.clone(), path: path.clone(), seed: run.seed }
        };
        SkippedRuns { why: why.to_owned(), runs: left.iter().map(run).collect() }
    }

    /// Builds the content of `sweep.json`. `records` corresponds to a prefix of `planned`.
    pub(crate) fn record(
        &self,
        records: &[RunResult],
        planned: &[PlannedRun],
        folders: &[String],
        stopped: Option<Stopped>,
        build: String,
    ) -> SweepRecord {
        SweepRecord {
            version: SWEEP_VERSION,
            build,
            request: self.options().command_line(),
            scenarios: self.scenarios.iter().map(scenario_entry).collect(),
            plan: if self.open { Vec::new() } else { self.plan.clone() },
            open: self.open,
            slice: self.slice,
            stopped,
            runs: run_entries(records, planned, folders),
            results_hash: results_hash(records),
            verdict: self.expected_detection.verdict(verdict(records, planned.len(), stopped, self.open), records),
        }
    }

    /// Returns the notes printed after the summary: why the sweep stopped early, and which partition it ran.
    /// `after_partition` says how the user completes a partition.
    pub(crate) fn notes(&self, result: &SweepResult, after_partition: &str) -> Vec<String> {
        let mut notes = Vec::new();
        let missing = result.planned - result.records.len();
        let runs_were = if missing == 1 { "run was" } else { "runs were" };
        match result.record.stopped {
            Some(Stopped::Budget) if self.open && result.records.is_empty() => {
                notes.push("the budget is spent: no run was made".to_owned())
            }
            Some(Stopped::Budget) if self.open || missing == 0 => notes.push("the budget is spent".to_owned()),
            Some(Stopped::Budget) => notes.push(format!("the budget is spent: {missing} planned {runs_were} not made")),
            Some(Stopped::Failures) if self.open => notes.push("the failure limit was reached".to_owned()),
            Some(Stopped::Interrupt) if self.open => notes.push("interrupted".to_owned()),
            Some(Stopped::Failures) => {
                notes.push(format!("the failure limit was reached: {missing} {runs_were} not made"))
            }
            Some(Stopped::Interrupt) | None => {}
        }
        if let Some(slice) = self.slice {
            let whole = self.plan.len();
            notes.push(format!("{slice} of {whole} runs: {after_partition}"));
        }
        notes
    }

    fn options(&self) -> SweepOptions {
        let sabotage = if self.expected_detection == ExpectedDetection::EveryRun {
            Some(MATCHING)
        } else {
            self.sabotage.iter().flatten().map(|bug| bug.name()).min()
        };
        SweepOptions {
            command: None,
            sabotage: sabotage.map(str::to_owned),
            client: self.request.client.map(|client| client.name().to_owned()),
            swarm: self.swarm,
            verify_determinism: self.verify_determinism,
        }
    }
}

pub(crate) fn scenario_entry(scenario: &Scenario) -> SweptScenario {
    SweptScenario {
        name: scenario.name.clone(),
        path: scenario.path.clone(),
        text_hash: results::text_hash(&scenario.text),
    }
}

/// Builds the run entries of `sweep.json`. `records` corresponds to a prefix of `planned`.
pub(crate) fn run_entries(records: &[RunResult], planned: &[PlannedRun], folders: &[String]) -> Vec<SweptRun> {
    let run = |(record, run): (&RunResult, &PlannedRun)| SweptRun {
        scenario: run.scenario,
        seed: run.seed,
        folder: run_folder(&folders[run.scenario as usize], run.seed),
        verdict: record.verdict(),
        trace_hash: record.trace_hash.clone(),
    };
    records.iter().zip(planned).map(run).collect()
}

/// Computes the verdict of a sweep, as described at [`SweepResult::verdict`].
pub(crate) fn verdict(records: &[RunResult], planned: usize, stopped: Option<Stopped>, open: bool) -> Verdict {
    // The budget is the normal end of an open seed range, provided that at least one run finished.
    let spent = open && stopped == Some(Stopped::Budget) && !records.is_empty();
    let intended_stop = stopped == Some(Stopped::Failures) || spent;
    let unfinished = (records.len() < planned && !intended_stop).then_some(Verdict::Incomplete);
    records.iter().map(|record| record.verdict()).chain(unfinished).max().unwrap_or(Verdict::Pass)
}

/// Parses a partition such as `slice:2/8`.
pub(crate) fn slice(text: &str) -> Result<Slice, ArgumentError> {
    let numbers = text.strip_prefix("slice:").and_then(|numbers| numbers.split_once('/'));
    let (part, of) = numbers.ok_or(ArgumentError::MalformedSlice)?;
    let part: u32 = part.parse().map_err(|_| ArgumentError::MalformedSlice)?;
    let of: u32 = of.parse().map_err(|_| ArgumentError::MalformedSlice)?;
    if part == 0 || part > of {
        return Err(ArgumentError::NoSuchPart { part, of });
    }
    Ok(Slice { part, of })
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{} runs were requested, but the limit is {}: use fewer seeds at a time",
    grouped(*runs),
    grouped(plan::RUNS_MAX as u64)
)]
pub(crate) struct TooManyRuns {
    runs: u64,
}

/// Fails if a command would make more than the maximum number of runs.
pub(crate) fn check_run_count(runs: u64) -> Result<(), TooManyRuns> {
    if runs > plan::RUNS_MAX as u64 { Err(TooManyRuns { runs }) } else { Ok(()) }
}

/// Plans the runs. If the sweep is `limited` and may stop early, interleaves the scenarios so that each gets some runs.
///
/// # Errors
/// Fails if the plan exceeds the maximum number of runs.
pub(crate) fn build_plan(seeds: &[Seeds], limited: bool) -> Result<Vec<PlannedRun>, TooManyRuns> {
    if let Some(runs) = plan::too_many(seeds) {
        return Err(TooManyRuns { runs });
    }
    let order = if limited { Order::BySeed } else { Order::ByScenario };
    Ok(plan::plan(seeds, order))
}

#[cfg(test)]
mod tests {
    use ferret_engine::RunOptions;

    use super::*;

    #[test]
    fn slices_are_numbered_from_one() {
        assert_eq!(slice("slice:2/8").ok(), Some(Slice { part: 2, of: 8 }));
        for wrong in ["slice:0/8", "slice:9/8", "2/8", "slice:2", "slice:a/b"] {
            assert!(slice(wrong).is_err(), "{wrong}");
        }
    }

    fn passed() -> RunResult {
        let text = "version = 1\nname = \"a\"\nrun = { duration = \"1s\" }\ncluster = { nodes = 1 }\n\
                    queues = [{ name = \"q\" }]\npublishers = [{ name = \"pub\", queue = \"q\", rate = 1 }]\n";
        let scenario = Scenario::parse("a.toml", text).expect("the scenario is valid");
        ferret_engine::blank_record(&scenario, 1, &RunOptions::default())
    }

    #[test]
    fn missing_runs_make_a_sweep_incomplete_unless_the_stop_was_intended() {
        let none = &[][..];
        assert_eq!(verdict(none, 3, Some(Stopped::Budget), false), Verdict::Incomplete);
        assert_eq!(verdict(none, 3, Some(Stopped::Interrupt), true), Verdict::Incomplete);
        assert_eq!(verdict(none, 3, Some(Stopped::Failures), false), Verdict::Pass);
        assert_eq!(verdict(none, 3, Some(Stopped::Budget), true), Verdict::Incomplete);
        assert_eq!(verdict(&[passed()], 3, Some(Stopped::Budget), true), Verdict::Pass);
        assert_eq!(verdict(&[passed()], 3, Some(Stopped::Interrupt), true), Verdict::Incomplete);
        assert_eq!(verdict(none, 0, None, false), Verdict::Pass);
    }
}
