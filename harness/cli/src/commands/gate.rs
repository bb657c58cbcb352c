//! `ferret gate`: runs the checks in a policy file and combines them into one verdict and exit code.

mod advice;
pub(crate) mod against;
mod arguments;
pub(crate) mod entries;
pub(crate) mod existing;
pub(crate) mod inputs;
mod more_seeds;
mod output;
pub(crate) mod planned_table;
mod planted;
mod queue_table;
mod review;
pub(crate) mod screen;
pub(crate) mod table;
mod table_runs;
pub(crate) mod unit_files;
mod unit_runner;
pub(crate) mod validated;

use std::{borrow::Cow, collections::BTreeSet, io, path::PathBuf};

use ferret_engine::RunOptions;
use ferret_record::RunResult;
use ferret_reports::{GateFile, SkippedRuns, Stopped, SweepRecord, Verdict};
use ferret_scenario::Scenario;
use ferret_search::{Evidence, FailureComparison, PlantedBugResult, Unit, gate::Policy, is_comparable, plan::Seeds};

use self::arguments::Annotate;
pub(crate) use self::arguments::GateArgs;
use crate::{
    commands::gate::{
        advice::Adviser,
        against::{Programs, Resources, verdict_without},
        existing::{import_runs, import_units, load_existing_runs},
        inputs::ErrorOutput,
        more_seeds::{ExtraRuns, MoreSeeds},
        planted::HuntTarget,
        review::Reviewer,
        table_runs::TableRunner,
        unit_runner::UnitRunner,
        validated::{GateInputs, GateOptions},
    },
    error::{CommandError, CommandResult, usage::UsageError},
    files::{
        artifacts::{Artifacts, Summary},
        build_id,
        layout::CONFIGURATION_FILE,
    },
    runner::{
        broker,
        cpu_meter::CpuMeter,
        detection,
        detection::ExpectedDetection,
        interrupt::Interrupt,
        limits::Limits,
        pool,
        simulate::Simulate,
        sweep::{Sweep, SweepResult},
    },
    terminal::streams::{MessageFormat, Streams},
};

pub(crate) fn gate(
    args: &GateArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let result = run_gate(args, simulate, interrupt, streams);
    let is_refused = matches!(
        result,
        Err(CommandError::InvalidInput
            | CommandError::InvalidBaseline { .. }
            | CommandError::PolicyTooLarge { .. }
            | CommandError::StoredRuns(_))
    );
    if let Some(out) = args.out.as_deref().filter(|out| is_refused && out.is_dir()) {
        // An earlier pass would look like the result of this gate. The refusal is the error to report in any case.
        let _ = Artifacts::remove_reports(out, &Vec::from_iter(args.stored_runs()));
    }
    result
}

fn run_gate(
    args: &GateArgs,
    simulate: &dyn Simulate,
    interrupt: &Interrupt,
    streams: &mut Streams<'_>,
) -> CommandResult {
    let meter = CpuMeter::new(simulate);
    let simulate = &args.hold.apply_to(&meter);
    let found = ["gate.toml", "scenarios/gate.toml"].map(PathBuf::from).into_iter().find(|path| path.exists());
    let format = args.message_format;
    args.check_options_of_stored_runs()?;
    let path = args
        .cluster
        .policy(args.policy.as_deref(), args.older_version())?
        .or(args.policy.clone())
        .or(found)
        .ok_or(UsageError::NoPolicy)?;
    if args.annotate.is_some() && format == MessageFormat::Json {
        return Err(UsageError::AnnotateWithJson.into());
    }
    let error_output = ErrorOutput { format, annotate: args.annotate == Some(Annotate::Github) };
    let options = GateOptions::of(args);
    let inputs = GateInputs::load(&path, &options, simulate, interrupt.flag(), error_output, streams)?;
    let earlier = args.stored_runs().map(|from| load_existing_runs(from, &inputs.policy)).transpose()?;
    let workers = pool::workers(broker::jobs(args.jobs, inputs.simulated()));
    let artifacts = Artifacts::create(args.out.as_deref(), &inputs.planned_output(args.stored_runs()), streams)?;
    let GateInputs {
        policy,
        overrides,
        against,
        table: planned_table,
        selection,
        bug_selections,
        tasks,
        brokers,
        baseline,
        plan,
        ..
    } = inputs;

    // A partition does not check the policy's thresholds, so it would stop without a reason.
    let stops_at_thresholds = args.fail_fast && args.partition.is_none();
    let stopping = policy.thresholds.iter().filter(|_| stops_at_thresholds).map(|it| it.what.clone()).collect();
    let failures_max = args.fail_fast.then_some(1).or(policy.max_fail);
    // A failing run may turn out to be an existing failure, so it stops nothing.
    let failing_runs_max = failures_max.filter(|_| against.is_none());
    let sweep = Sweep {
        leaves_results: false,
        shows_output: false,
        scenarios: &selection.scenarios,
        plan,
        open: false,
        slice: args.partition,
        sometimes: true,
        sabotage: vec![args.sabotage; selection.scenarios.len()],
        // The gate has a separate check that the planted bug was detected.
        expected_detection: ExpectedDetection::NotRequired,
        swarm: false,
        request: RunOptions::default(),
        verify_determinism: false,
        limits: Limits::new(policy.budget, failing_runs_max).with_thresholds(stopping),
        workers,
        keep: args.keep,
        verbose: false,
    };
    let resources = Resources { interrupt, limits: &sweep.limits, workers };
    let mut programs = against.as_ref().map(|against| Programs::new(against, resources));
    if let Some(programs) = &mut programs {
        match (args.partition, args.stored_runs()) {
            (Some(slice), _) => programs.run_part(slice, streams)?,
            (None, Some(folder)) => programs.decide_stored(folder, streams)?,
            (None, None) => programs.run(args.fail_fast, streams)?,
        }
        if args.fail_fast && programs.has_new_difference() {
            sweep.limits.stop_reason.get_or_init(|| Stopped::Failures);
        }
    }
    let known = baseline.as_ref().map(|baseline| &baseline.explorations);
    let mut units: Vec<Unit> = tasks.iter().flat_map(entries::Task::units).collect();
    let mut sweep_result = match earlier.zip(args.stored_runs()) {
        Some((earlier, from)) => {
            if let Some(note) = existing::unknown_code_note(&earlier, from, &selection.scenarios, &tasks) {
                writeln!(streams.err, "{note}")?;
            }
            for note in import_units(&tasks, &mut units, &earlier, from, &artifacts) {
                writeln!(streams.err, "{note}")?;
            }
            import_runs(&sweep, earlier, from, &artifacts)
        }
        None => {
            broker::announce_boot(&selection.scenarios, streams)?;
            tasks.iter().for_each(|task| artifacts.code().insert(&task.name, task.code.clone()));
            // The table shows what the lines of its runs would.
            let is_only_table = selection.scenarios.iter().all(Scenario::is_of_table) && args.partition.is_none();
            let result = if is_only_table && !args.verbose && format == MessageFormat::Human {
                let mut quiet = Streams { out: &mut io::sink(), err: &mut *streams.err, ..*streams };
                sweep.run(simulate, interrupt, &artifacts, format, &mut quiet)?
            } else {
                sweep.run(simulate, interrupt, &artifacts, format, streams)?
            };
            // If Ferret is killed during the units, the folder must show that they are missing.
            unit_files::write(&result.record, &units, &result.records, &artifacts);
            let failed = result.records.iter().filter(|record| sweep.limits.is_failure(record)).count().into();
            let sweep = &sweep;
            let artifacts = &artifacts;
            let runner =
                UnitRunner { simulate, sweep, interrupt, artifacts, format, jobs_max: args.jobs, known, failed };
            tasks.iter().zip(&brokers).try_for_each(|(task, broker)| runner.run(task, broker, &mut units, streams))?;
            result
        }
    };
    units.iter_mut().for_each(|unit| unit.compare_causes(known));
    unit_files::judge_sometimes(&mut units, &artifacts);
    let AllRuns { records, mut whole, skipped } = combine(&sweep, &sweep_result, &units, interrupt, &artifacts);
    let mut releases = programs.as_mut().map(|programs| programs.finish(&artifacts));
    against.iter().for_each(|against| meter.add(against.releases.cpu()));
    if let Some(slice) = args.partition {
        artifacts.write_summary(&records, &whole, &skipped, Summary::Runs);
        output::print_partition(args, &policy, &sweep, &sweep_result, &units, meter.total(), streams)?;
        let mut verdict = whole.verdict;
        if let Some(programs) = &programs {
            let unfinished = if programs.has_all_of(slice) { Verdict::Pass } else { Verdict::Incomplete };
            verdict = verdict_without(is_comparable, &records, &whole, &skipped).max(unfinished);
        }
        return artifacts.finish(verdict, format, streams);
    }

    let mut failures = FailureComparison::default();
    if let Some((against, releases)) = against.as_ref().zip(releases.as_mut()) {
        failures = against.compare_failures(&sweep_result.records, failures_max, simulate, resources, streams)?;
        releases.failures = failures.results();
        whole.verdict = verdict_without(|run| failures.is_existing(run), &records, &whole, &skipped);
    }

    let mut planted = Vec::new();
    let stops_early = args.fail_fast && args.sabotage.is_none();
    if stops_early && whole.verdict > Verdict::Incomplete {
        planted = vec![
            PlantedBugResult { stopped: Some(Stopped::Failures), ..PlantedBugResult::default() };
            policy.planted.len()
        ];
    } else if stops_early && records.iter().any(|run| sweep.limits.is_failure(run) && !failures.is_existing(run)) {
        // A bug that is listed as not hunted makes the gate incomplete, which would hide this milder verdict.
        if !policy.planted.is_empty() {
            writeln!(streams.err, "note: --fail-fast skips the planted bugs after a failure")?;
        }
    } else if args.sabotage.is_none() && artifacts.write_error().is_none() {
        let mut bugs = Vec::new();
        for (planted, own) in policy.planted.iter().zip(&bug_selections) {
            let scenarios: &[Scenario] = own.as_ref().map_or(&selection.scenarios, |own| &own.scenarios);
            bugs.push(HuntTarget { planted: &planted.what, scenarios });
        }
        planted = planted::hunt_all(&bugs, simulate, interrupt, &sweep.limits, sweep.workers, streams);
    }
    let sabotage = args.sabotage.map(|bug| {
        let runs = sweep_result.records.iter().filter(|record| detection::detected_bug(record)).count();
        (bug, runs)
    });
    let runner = MoreSeeds {
        scenarios: &selection.scenarios,
        simulate,
        interrupt,
        limits: &sweep.limits,
        workers: sweep.workers,
        artifacts: &artifacts,
        keep: args.keep,
    };
    // Extra seeds are comparable only if the existing runs used this build and no planted bug. They are also pointless
    // once the verdict is worse than a regression.
    let is_same_build = args.sabotage.is_none() && sweep_result.record.build == build_id::build_label();
    let can_change_verdict = whole.verdict <= Verdict::Regression && artifacts.write_error().is_none();
    let runner = TableRunner { policy: &policy, overrides: &overrides, resources: &runner };
    let may_run = is_same_build && can_change_verdict;
    let reviewer = Reviewer { runner, planned: planned_table.as_ref(), may_run, compares_edited: args.compare_edited };

    let explorations: Vec<_> = units.iter().filter_map(Unit::exploration).collect();
    let mut queues = planned_table.as_ref().map(|planned| planned.table(&sweep_result.records));
    let compared = baseline.map(|it| reviewer.compare(it, &sweep_result.records, queues.as_mut(), &explorations));
    let (baseline, more) = compared.unzip();
    let ExtraRuns { records: more, entries: more_entries } = more.unwrap_or_default();
    if let Some((planned, table)) = planned_table.as_ref().zip(queues.as_mut()) {
        let is_wanted = args.sabotage.is_none() && !args.fail_fast;
        Adviser { runner, thresholds: &planned.thresholds, is_wanted }.advise(&planned.plan, table, streams);
        let configuration = serde_json::to_vec(&planned.plan.configuration).map_err(io::Error::other)?;
        artifacts.write(&artifacts.folder().join(CONFIGURATION_FILE), configuration);
    }

    let evidence = Evidence {
        records: &sweep_result.records,
        runs: sweep_result.verdict(),
        planned: sweep_result.planned,
        edited: sweep_result.edited.clone(),
        planted: &planted,
        more: &more,
        unmatched: &selection.unmatched,
        sabotage,
        baseline,
        has_kept_cells: queues.as_ref().is_some_and(|table| table.kept_summary().is_some()),
        build: sweep_result.record.build.clone(),
        results_hash: whole.results_hash.clone(),
    };
    let mut record = ferret_search::judge(&policy, evidence, &units, &records);
    if let Some(((against, programs), releases)) = against.as_ref().zip(programs.as_ref()).zip(releases.as_ref()) {
        against.amend(&mut record, releases, programs, &sweep_result);
    }
    reviewer.complete(&mut record, queues.as_ref(), artifacts.folder());

    // The reports list the extra runs too. `sweep.json` does not, because its runs must match its plan.
    let mut records = records;
    if !more.is_empty() {
        whole.verdict = more.iter().map(RunResult::verdict).fold(whole.verdict, Verdict::max);
        whole.runs.extend(more_entries);
        records.to_mut().extend(more);
    }
    artifacts.explain_failures(&record, &records, &whole, args.stored_runs().is_some());

    // A CI system would show a run with an existing or a known failure as a failure of the gate. A check reports it.
    let known_runs: BTreeSet<&String> =
        units.iter().flat_map(Unit::known_failures).map(|it| &it.scenario.name).collect();
    if against.is_some() || !known_runs.is_empty() {
        let is_listed = |run: &RunResult| !failures.is_existing(run) && !known_runs.contains(&run.scenario.name);
        let mut listed = records.iter().map(is_listed);
        whole.runs.retain(|_| listed.next().unwrap_or(true));
        records.to_mut().retain(is_listed);
    }
    let file = GateFile { gate: &record, queues: queues.as_ref(), against: releases.as_ref() };
    artifacts.write_summary(&records, &whole, &skipped, Summary::Gate(&file, &explorations));
    drop(records);
    sweep_result.records.retain(|run| !failures.is_existing(run));
    output::print_verdict(args, &file, &sweep_result, &units, meter.total(), streams)?;
    artifacts.finish(record.verdict, format, streams)
}

/// The simulated runs and the units of a gate, together.
struct AllRuns<'a> {
    records: Cow<'a, [RunResult]>,
    whole: SweepRecord,
    /// The planned runs that were not made.
    skipped: SkippedRuns,
}

/// Adds the units to `sweep.json`.
fn combine<'a>(
    sweep: &Sweep<'_>,
    simulated: &'a SweepResult,
    units: &[Unit],
    interrupt: &Interrupt,
    artifacts: &Artifacts,
) -> AllRuns<'a> {
    let mut records = Cow::from(&simulated.records);
    unit_files::runs(units).for_each(|run| records.to_mut().push(run.clone()));
    let mut record = simulated.record.clone();
    let mut skipped = simulated.skipped_runs.clone();
    let unfinished = unit_files::skipped(&record, units);
    if skipped.runs.is_empty() && !unfinished.is_empty() {
        record.stopped = sweep.limits.stop_reason.get().copied().or(interrupt.asked().then_some(Stopped::Interrupt));
        skipped = sweep.skipped_runs(&[], record.stopped);
    }
    skipped.runs.extend(unfinished);
    let whole = unit_files::write(&record, units, &records, artifacts);
    AllRuns { records, whole, skipped }
}

fn seeds_of(policy: &Policy, scenario: &Scenario, stored: &[u64]) -> Seeds {
    let ferret_scenario::Seeds { from, count } = scenario.run.seeds;
    match policy.seeds {
        Some(range) => range.seeds(stored),
        None => Seeds { stored: stored.to_vec(), first: from, count: Some(count) },
    }
}
