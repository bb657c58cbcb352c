//! `--against`: compares the installed RabbitMQ with an older release.
//!
//! The programs run before the sweep, because they cost less and find more. A part of a gate only runs its share of
//! both. The gate that judges all parts makes the further runs, so its result does not depend on the partition.

mod programs;

use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
};

use ferret_record::{RunResult, counted};
use ferret_reports::{GateRecord, RUNS_CHECK, ReleaseComparison, SkippedRuns, Stopped, SweepRecord, Verdict};
use ferret_run::programs::{Setup, Store};
use ferret_scenario::Scenario;
use ferret_search::{
    FailureComparison, ParsedPolicy, Side, check_failures, check_other_runs, check_programs, gate::Policy,
    is_comparable, unmatched_conditions,
};
use ferret_virtual_time::Release;

pub(super) use self::programs::Programs;
use super::inputs::{ErrorOutput, select_all};
use crate::{
    error::{CommandError, usage::UsageError},
    files::{
        builtin, overridden,
        paths::{NoMatch, Selection},
    },
    runner::{
        interrupt::Interrupt,
        limits::Limits,
        releases::ComparedReleases,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        sweep::{self, SweepResult},
        trial_runner::PanicSilencer,
        workers::Workers,
    },
    terminal::streams::Streams,
};

const SWARM: &str = "builtin:rabbitmq/gate/swarm-3.toml";
/// The same swarm, with the combinations that fail on every release.
const WHOLE_SWARM: &str = "builtin:rabbitmq/against/swarm-3.toml";
/// These have about 2,000 programs, which cost as much as the runs under faults.
const PROGRAM_SEEDS: std::ops::RangeInclusive<u64> = 1..=32;

pub(crate) struct Against {
    pub(super) releases: ComparedReleases,
    accepted: BTreeSet<String>,
    /// The line of the policy that requires the comparison.
    line: u32,
    /// The seeds of the programs. Empty if the policy's filter leaves them out.
    seeds: Vec<u64>,
}

/// The resources of a gate.
#[derive(Clone, Copy)]
pub(super) struct Resources<'a> {
    pub(super) interrupt: &'a Interrupt,
    pub(super) limits: &'a Limits,
    pub(super) workers: usize,
}

impl Resources<'_> {
    fn may_start(&self) -> bool {
        !self.interrupt.asked() && !self.limits.is_past_deadline()
    }
}

impl Against {
    /// Returns `None` if neither the command line nor the policy names an older release. Otherwise, it gives the
    /// policy the swarm that avoids nothing.
    pub(crate) fn of(
        option: Option<&String>,
        parsed: &mut ParsedPolicy,
        simulate: &dyn Simulate,
    ) -> Result<Option<Self>, CommandError> {
        let policy = &mut parsed.policy;
        let (older, folder, line) = match (option, &parsed.against) {
            (Some(older), _) => (older, Path::new("."), policy.scenarios_line),
            (None, Some(key)) => (&key.what, Path::new(&policy.path).parent().unwrap_or(Path::new(".")), key.line),
            (None, None) => return Ok(None),
        };
        if overridden::has_table(&policy.scenarios) {
            let table = "the table of queues: run it on each release, and compare with --baseline";
            return Err(UsageError::AgainstWith(table).into());
        }

        let releases = ComparedReleases::find(older, folder, simulate)?;
        policy.scenarios = policy.scenarios.iter().flat_map(|path| with_whole_swarm(path)).collect();
        Ok(Some(Self { releases, accepted: parsed.accepted_differences.clone(), line, seeds: Vec::new() }))
    }

    /// Applies the policy's filter and seeds to the programs, and returns the scenarios that it selects.
    pub(crate) fn select(
        &mut self,
        policy: &mut Policy,
        error_output: ErrorOutput,
        streams: &mut Streams<'_>,
    ) -> Result<Selection, CommandError> {
        let mut selection = Selection::default();
        if self.releases.older == Release::Warren {
            writeln!(streams.err, "note: against Warren, only the programs run")?;
        } else if !policy.scenarios.is_empty() {
            selection = select_all(&policy.scenarios, error_output, streams)?;
        }

        let programs = Release::Installed.scenario(Setup::OneNode, Store::Default);
        let mut has_programs = true;
        if let Some((text, filter)) = &policy.filter {
            let all: Vec<Scenario> = selection.scenarios.iter().cloned().chain([programs.clone()]).collect();
            selection.apply_filter(filter, &mut io::sink())?;
            selection.unmatched = unmatched_conditions(filter, &all);
            has_programs = filter.matches(&programs);
            if selection.is_empty() && !has_programs {
                return Err(NoMatch::new(text, &policy.scenarios).into());
            }
        }

        if has_programs {
            let range = policy.seeds.and_then(|seeds| Some(seeds.first..=seeds.last?)).unwrap_or(PROGRAM_SEEDS);
            self.seeds = range.take(programs::SEEDS_MAX + 1).collect();
            if self.seeds.len() > programs::SEEDS_MAX {
                return Err(UsageError::AgainstWith("more than 100,000 seeds").into());
            }
        }
        if selection.is_empty() {
            // These are conditions of the runs under faults.
            policy.sometimes.clear();
        }
        Ok(selection)
    }

    /// Runs the plans of the failing runs again, until each failure is decided or `failures_max` are new.
    pub(super) fn compare_failures(
        &self,
        runs: &[RunResult],
        failures_max: Option<usize>,
        simulate: &dyn Simulate,
        resources: Resources<'_>,
        streams: &mut Streams<'_>,
    ) -> io::Result<FailureComparison> {
        let _silence = PanicSilencer::install();
        let mut comparison = FailureComparison::new(runs);
        let failing = runs.iter().filter(|run| is_comparable(run)).count();
        if failing > 0 {
            writeln!(
                streams.err,
                "repeating the plans of {}, to see what is new",
                counted(failing as u64, "failing run")
            )?;
        }

        let mut made = 0;
        while resources.may_start() && !failures_max.is_some_and(|count| comparison.has_new_failures(count)) {
            let round = comparison.next_round();
            if round.is_empty() {
                break;
            }

            let records = Workers::new(resources.workers, round.len()).map(
                || resources.may_start(),
                |index| {
                    let repeat = &round[index];
                    let scenario = match repeat.side {
                        Side::Older => self.releases.on_older(&repeat.scenario),
                        Side::Newer => repeat.scenario.clone(),
                    };
                    simulate_on_new_thread(simulate, RunRequest::new(&scenario, repeat.seed), resources.interrupt)
                        .record
                },
            );
            round.iter().zip(&records).for_each(|(repeat, record)| comparison.add(repeat, record));
            made += records.len();
            writeln!(streams.err, "{} so far", counted(made as u64, "further run"))?;
        }
        Ok(comparison)
    }

    /// Adds the checks of the comparison. They replace the verdicts of the failing runs that were compared.
    pub(super) fn amend(
        &self,
        record: &mut GateRecord,
        comparison: &ReleaseComparison,
        programs: &Programs<'_>,
        sweep: &SweepResult,
    ) {
        let mut checks = Vec::new();
        if !self.seeds.is_empty() {
            checks = check_programs(comparison, programs.missing_seeds(), &self.accepted, self.line);
        }

        let others: Vec<RunResult> = sweep.records.iter().filter(|run| !is_comparable(run)).cloned().collect();
        let compared = sweep.records.len() - others.len();
        if let Some(index) = record.checks.iter().position(|check| check.name == RUNS_CHECK) {
            let mut check = record.checks.remove(index);
            if compared > 0 {
                let planned = sweep.planned - compared;
                let verdict = sweep::verdict(&others, planned, sweep.record.stopped, false);
                check = check_other_runs(&others, planned, verdict, compared, check.line);
            }
            checks.extend((sweep.planned > 0).then_some(check));
        }

        checks.extend(check_failures(comparison, self.line));
        record.checks.splice(..0, checks);
        record.verdict = record.checks.iter().map(|check| check.verdict).max().unwrap_or(Verdict::Incomplete);
    }
}

/// Returns the verdict that a sweep would have if the runs that are `left_out` had passed.
pub(crate) fn verdict_without(
    left_out: impl Fn(&RunResult) -> bool,
    records: &[RunResult],
    sweep: &SweepRecord,
    skipped: &SkippedRuns,
) -> Verdict {
    let others = records.iter().filter(|run| !left_out(run)).map(RunResult::verdict);
    let lacks_runs = !skipped.runs.is_empty() && sweep.stopped != Some(Stopped::Failures);
    others.chain(lacks_runs.then_some(Verdict::Incomplete)).max().unwrap_or(Verdict::Pass)
}

/// Replaces [`SWARM`], also within a built-in folder.
fn with_whole_swarm(path: &Path) -> Vec<PathBuf> {
    let files = builtin::files(path).and_then(Result::ok).unwrap_or_default();
    if !files.iter().any(|file| file == Path::new(SWARM)) {
        return vec![path.to_owned()];
    }
    let others = files.into_iter().filter(|file| file != Path::new(SWARM) && file != Path::new(WHOLE_SWARM));
    others.chain([PathBuf::from(WHOLE_SWARM)]).collect()
}
