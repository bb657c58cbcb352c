//! Evaluates runs against a policy. Each requirement becomes one check, and the worst check is the gate's verdict.

use std::collections::BTreeSet;

use ferret_engine::{Measured, PolicyReading, measured_for_policy, unwatched_queue};
use ferret_record::{RunResult, counted};
use ferret_reports::{
    GATE_VERSION, GateCheck, GateFailure, GateRecord, InvariantVerdict, KNOWN_BUG_CHECK, RUNS_CHECK, Stopped, Verdict,
};
use ferret_scenario::{KnownBug, Sometimes, Threshold};
use warren_platform::Sabotage;
use warren_protocol::text::quoted;

use super::{
    Policy,
    measure::BaselineOutcome,
    policy::{Planted, WithLine},
    units::{Unit, check_units},
};
use crate::hunt::Detection;

/// The results that a policy is evaluated against.
pub struct Evidence<'a> {
    pub records: &'a [RunResult],
    /// The worst verdict of the runs, or `Incomplete` if some are missing.
    pub runs: Verdict,
    /// The number of planned runs.
    pub planned: usize,
    /// Scenarios that were edited after their runs were recorded. Their runs do not count.
    pub edited: Vec<String>,
    /// The conditions of the policy's filter that match no scenario.
    pub unmatched: &'a [String],
    /// The result for each planted bug, in policy order. Empty if the planted bugs were skipped.
    pub planted: &'a [PlantedBugResult],
    /// Extra runs made to distinguish a regression from random variation.
    pub more: &'a [RunResult],
    /// The bug planted in all runs with `--sabotage`, and the number of runs that detected it.
    pub sabotage: Option<(Sabotage, usize)>,
    pub baseline: Option<BaselineOutcome>,
    /// Whether cells of the table come from the baseline. They have been judged by the same thresholds.
    pub has_kept_cells: bool,
    pub build: String,
    pub results_hash: String,
}

/// The result of hunting one planted bug.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PlantedBugResult {
    pub runs: u64,
    /// The detection of the bug by an expected invariant, if any.
    pub catch: Option<Detection>,
    /// Invariants that detected the bug but are not listed in `caught-by`.
    pub others: Vec<String>,
    /// The reason why the hunt stopped before trying all seeds, if it did.
    pub stopped: Option<Stopped>,
}

/// Evaluates every check of `policy`, and returns the results with the overall verdict. `evidence` has only the
/// simulated sweep. `records` has its runs and those of `units`.
pub fn judge(policy: &Policy, evidence: Evidence<'_>, units: &[Unit], records: &[RunResult]) -> GateRecord {
    let has_other_results = !units.is_empty() || evidence.has_kept_cells;
    let mut checks = Vec::from_iter((evidence.planned > 0 || !has_other_results).then(|| runs(policy, &evidence)));
    checks.extend(check_units(units));
    let made: Vec<&RunResult> = records.iter().chain(evidence.more).collect();
    checks.extend(KnownBug::ALL.into_iter().filter_map(|bug| report_known_bug(policy, bug, &made)));
    checks.extend(evidence.sabotage.map(|(bug, count)| check_bug_detected(policy, bug, count, evidence.records)));
    let lacks_runs = evidence.records.len() < evidence.planned || !units.iter().all(Unit::has_started);
    let is_of_sweep = |run: &RunResult| evidence.records.iter().chain(evidence.more).any(|it| it.replay == run.replay);
    let mut failures = Vec::new();
    for threshold in &policy.thresholds {
        let is_measured = made.iter().any(|run| !is_exempt(run) && measured_for_policy(&threshold.what, run).is_some());
        if is_measured || !evidence.has_kept_cells {
            checks.push(check_threshold(threshold, &made, lacks_runs, is_of_sweep));
        }
        failures.extend(made.iter().filter_map(|run| failure_of(&threshold.what, run)));
    }
    checks.extend(policy.sometimes.iter().map(|sometimes| check_sometimes(sometimes, records, lacks_runs)));
    checks.extend(
        policy.planted.iter().zip(evidence.planted).map(|(planted, result)| check_planted_bug(planted, result)),
    );

    let mut changes = Vec::new();
    let mut moves = Vec::new();
    if let Some((baseline, outcome)) = policy.baseline.as_ref().zip(evidence.baseline) {
        let BaselineOutcome { verdict, mut finding, replay, .. } = outcome;
        if units.iter().any(|unit| !unit.is_exploration) {
            finding += "; live runs are not compared";
        }
        checks.push(GateCheck { name: "baseline".to_owned(), verdict, finding, line: baseline.line, replay });
        checks.extend(check_extra_runs(evidence.more, baseline.line));
        changes = outcome.changes;
        moves = outcome.moves;
    }
    GateRecord {
        version: GATE_VERSION,
        name: policy.name.clone(),
        policy: policy.path.clone(),
        build: evidence.build,
        verdict: checks.iter().map(|check| check.verdict).max().unwrap_or(Verdict::Pass),
        checks,
        moves,
        results_hash: evidence.results_hash,
        changes,
        next_steps: Vec::new(),
        failures,
    }
}

/// Formats the message that the scenarios at `paths` were edited after their runs were recorded.
pub fn edited_since(paths: &[String]) -> String {
    let was = if paths.len() == 1 { "was" } else { "were" };
    format!("{} {was} edited since these runs were made", paths.join(", "))
}

/// Checks that every planned run exists and passes.
fn runs(policy: &Policy, evidence: &Evidence<'_>) -> GateCheck {
    let Evidence { records, planned, edited, .. } = evidence;
    let passed = records.iter().filter(|record| record.verdict() == Verdict::Pass).count();
    let mut finding = format!("{passed} of {planned} runs pass");
    if records.len() < *planned {
        let missing = planned - records.len();
        finding += &format!(", {missing} {} not made", if missing == 1 { "was" } else { "were" });
    }
    if !edited.is_empty() {
        finding += &format!(": {}, run them again", edited_since(edited));
    }
    let failed = records.iter().filter(|record| record.verdict() != Verdict::Pass);
    // Select the first run with the worst verdict.
    let worst = failed.rev().max_by_key(|record| record.verdict());
    finding.extend(worst.map(describe_failure));
    for condition in evidence.unmatched {
        finding += &format!("; warning: `{condition}` in the filter matches no scenario");
    }
    GateCheck {
        name: RUNS_CHECK.to_owned(),
        verdict: evidence.runs,
        finding,
        line: policy.scenarios_line,
        replay: worst.map(|worst| worst.replay.clone()),
    }
}

/// Names a known bug that occurred in passing runs, so that a passing gate does not hide it.
fn report_known_bug(policy: &Policy, bug: KnownBug, records: &[&RunResult]) -> Option<GateCheck> {
    let has_bug = |run: &&RunResult| run.verdict() == Verdict::Pass && run.warnings().any(|it| it.name == bug.name());
    let runs: Vec<&RunResult> = records.iter().copied().filter(has_bug).collect();
    let first = runs.first()?;

    let mut finding = format!("in {}, {}", counted(runs.len() as u64, "passing run"), bug.effect());
    finding += &bug.fixed_in().map_or("; no release has a fix".to_owned(), |fix| format!("; RabbitMQ {fix} fixes it"));
    finding.extend(bug.link().map(|link| format!(" ({link})")));
    let results = runs.iter().flat_map(|run| &run.invariants);
    let excused = results.filter(|result| result.verdict() == InvariantVerdict::NotRecoverable);
    let excused: BTreeSet<&str> = excused.map(|result| result.name.as_str()).collect();
    if !excused.is_empty() {
        finding += &format!("; violated and excused there: {}", Vec::from_iter(excused).join(", "));
    }

    let name = format!("{KNOWN_BUG_CHECK}{}", bug.name());
    Some(GateCheck {
        name,
        verdict: Verdict::Pass,
        finding,
        line: policy.scenarios_line,
        replay: Some(first.replay.clone()),
    })
}

/// Names a failed run and its first reason, as a suffix for a finding.
pub(crate) fn describe_failure(run: &RunResult) -> String {
    let reason = run.first_reason().unwrap_or_default();
    let reason = reason.lines().next().unwrap_or("no reason was given");
    format!("; {} seed {}: {reason}", run.scenario.name, run.seed)
}

/// Checks that the extra runs for the baseline comparison also pass. Returns `None` if there are none.
fn check_extra_runs(more: &[RunResult], line: u32) -> Option<GateCheck> {
    let passed = more.iter().filter(|record| record.verdict() == Verdict::Pass).count();
    let worst = more.iter().rev().max_by_key(|record| record.verdict())?;
    let mut finding = format!("{passed} of {} more runs pass, made to distinguish a change from chance", more.len());
    if worst.verdict() != Verdict::Pass {
        finding += &describe_failure(worst);
    }
    let replay = (worst.verdict() != Verdict::Pass).then(|| worst.replay.clone());
    Some(GateCheck { name: "more seeds".to_owned(), verdict: worst.verdict(), finding, line, replay })
}

/// Checks that at least one run detected the bug planted with `--sabotage`, which proves that the gate can fail.
fn check_bug_detected(policy: &Policy, bug: Sabotage, detections: usize, records: &[RunResult]) -> GateCheck {
    let (verdict, finding) = match detections {
        0 => {
            let runs = counted(records.len() as u64, "run");
            let finding = format!("not detected in {runs}: add more `seeds`, or faults that trigger the bug");
            (Verdict::Vacuous, finding)
        }
        detections => (Verdict::Pass, format!("detected in {detections} of {}", counted(records.len() as u64, "run"))),
    };
    GateCheck { name: format!("planted {}", bug.name()), verdict, finding, line: policy.scenarios_line, replay: None }
}

/// A policy's thresholds do not apply to a scenario with this tag.
const NO_THRESHOLDS: &str = "no-thresholds";

/// Ends the finding of an expectation that the runs which were not made could still have met.
const LACKS_RUNS: &str = "; some runs were not made";

/// Returns whether one run is enough to fail a policy's threshold.
pub fn crosses_threshold(threshold: &Threshold, record: &RunResult) -> bool {
    let Some(PolicyReading::Value(measured)) = measured_for_policy(threshold, record) else { return false };
    !is_exempt(record) && !measured.keeps_to(threshold.comparison, threshold.limit)
}

/// Returns why a run fails the gate, if it crosses this threshold of the policy.
fn failure_of(threshold: &Threshold, run: &RunResult) -> Option<GateFailure> {
    let Some(PolicyReading::Value(measured)) = measured_for_policy(threshold, run) else { return None };
    let metric = threshold.metric.name();
    crosses_threshold(threshold, run).then(|| GateFailure {
        scenario: run.scenario.name.clone(),
        seed: run.seed,
        check: format!("{metric} {}", threshold.text),
        queue: None,
        text: format!("`{metric}` is {}, and the gate policy requires `{}`", measured.text, threshold.text),
    })
}

fn is_exempt(record: &RunResult) -> bool {
    record.scenario.tags.iter().any(|tag| tag == NO_THRESHOLDS)
}

/// Checks that at least one run measures the threshold's metric, and that all such runs meet the limit.
/// `is_of_sweep` tells the runs that `ferret run` replays, which accepts the limit as an option.
fn check_threshold(
    threshold: &WithLine<Threshold>,
    all: &[&RunResult],
    lacks_runs: bool,
    is_of_sweep: impl Fn(&RunResult) -> bool,
) -> GateCheck {
    let Threshold { metric, comparison, limit, text } = &threshold.what;
    let (exempt, records): (Vec<_>, Vec<_>) = all.iter().copied().partition(|record| is_exempt(record));
    let mut measured: Vec<(Measured, &RunResult)> = Vec::new();
    let mut open = None;
    for record in records {
        match measured_for_policy(&threshold.what, record) {
            Some(PolicyReading::Value(value)) => measured.push((value, record)),
            Some(PolicyReading::Open(value)) => _ = open.get_or_insert((value, record)),
            None => {}
        }
    }

    let upward = comparison.holds(0, 1);
    // Select the first run with the worst value.
    let worst = match upward {
        true => measured.iter().rev().max_by_key(|(measured, _)| measured.amount),
        false => measured.iter().min_by_key(|(measured, _)| measured.amount),
    };
    let crossed = measured.iter().filter(|(measured, _)| !measured.keeps_to(*comparison, *limit)).count();
    let open = open.filter(|_| crossed == 0);
    let (verdict, finding) = match worst {
        _ if let Some((value, record)) = &open => {
            let place = format!("{} in {} seed {}", value.text, record.scenario.name, record.seed);
            let remedy = format!("Give each step a length with `for`, or give the scenario the tag `{NO_THRESHOLDS}`");
            (Verdict::Undecided, format!("{place}. {remedy}"))
        }
        None if lacks_runs => (Verdict::Vacuous, format!("no run measured it{LACKS_RUNS}")),
        None => (Verdict::Threshold, "no run measured it".to_owned()),
        Some((worst, record)) => {
            let mut place = format!("{} at worst, {} seed {}", worst.text, record.scenario.name, record.seed);
            if measured.len() < all.len() {
                place += &format!("; measured in {} of {} runs", measured.len(), all.len());
            }
            match crossed {
                0 => (Verdict::Pass, place),
                crossed => (
                    Verdict::Threshold,
                    format!("crossed in {crossed} of {}: {place}", counted(measured.len() as u64, "run")),
                ),
            }
        }
    };
    let replay = worst.filter(|_| crossed > 0).or(open.as_ref()).map(|(_, record)| {
        if !is_of_sweep(record) {
            return record.replay.clone();
        }
        replay_with_threshold(&record.replay, &threshold.what)
    });
    let mut finding = match exempt.len() {
        0 => finding,
        count => format!("{finding}; {count} exempt by the tag `{NO_THRESHOLDS}`"),
    };
    let unwatched = all.iter().find_map(|run| Some((unwatched_queue(*metric, run)?, &run.scenario.name)));
    if let Some((queue, scenario)) = unwatched {
        finding += &format!("; not measured for queue {queue} of {scenario}, whose publishers use no confirms");
    }
    finding.extend(threshold.what.reversal().map(|warning| format!("; warning: {warning}")));
    GateCheck { name: format!("{} {text}", metric.name()), verdict, finding, line: threshold.line, replay }
}

/// Adds a policy's threshold to a `ferret run` command, which would pass without it.
pub(super) fn replay_with_threshold(replay: &str, threshold: &Threshold) -> String {
    let limit = format!("{} {}", threshold.metric.name(), threshold.text);
    format!("{replay} --threshold {}", quoted(&limit))
}

fn check_sometimes(sometimes: &WithLine<Sometimes>, records: &[RunResult], lacks_runs: bool) -> GateCheck {
    let name = sometimes.what.name();
    let of = |record: &RunResult| record.sometimes.iter().find(|result| result.name == name).map_or(0, |one| one.count);
    let runs = records.iter().filter(|record| of(record) > 0).count();
    let times: u64 = records.iter().map(of).sum();
    let (verdict, finding) = match runs {
        0 => {
            let caveat = if lacks_runs { LACKS_RUNS } else { "" };
            (Verdict::Vacuous, format!("never happened in {}{caveat}", counted(records.len() as u64, "run")))
        }
        runs => (
            Verdict::Pass,
            format!("{} in {runs} of {}", counted(times as usize as u64, "time"), counted(records.len() as u64, "run")),
        ),
    };
    GateCheck { name: format!("sometimes {name}"), verdict, finding, line: sometimes.line, replay: None }
}

fn check_planted_bug(planted: &WithLine<Planted>, result: &PlantedBugResult) -> GateCheck {
    let runs = counted(result.runs as usize as u64, "run");
    let (verdict, finding) = match (&result.catch, result.stopped) {
        (Some(catch), _) => (Verdict::Pass, format!("caught by {} in run {}", catch.by.join(", "), result.runs)),
        (None, Some(stopped)) => {
            let why = match stopped {
                Stopped::Budget => "the budget is spent",
                Stopped::Failures => "a run had already failed",
                Stopped::Interrupt => "interrupted",
            };
            (Verdict::Incomplete, format!("not caught in {runs}; {why}"))
        }
        (None, None) => {
            let expected: Vec<&str> = planted.what.caught_by.iter().map(|invariant| invariant.name()).collect();
            let by = if expected.is_empty() { String::new() } else { format!(" by {}", expected.join(" or ")) };
            let others = match result.others.as_slice() {
                [] => String::new(),
                others => format!("; only by {}", others.join(", ")),
            };
            (Verdict::Vacuous, format!("not caught{by} in {runs}{others}"))
        }
    };
    let replay = result.catch.as_ref().map(|catch| catch.replay.clone());
    GateCheck { name: format!("planted {}", planted.what.bug.name()), verdict, finding, line: planted.line, replay }
}

/// Returns whether the bug was caught by an invariant that the policy accepts for it.
pub fn is_expected_catch(planted: &Planted, catch: &Detection) -> bool {
    planted.caught_by.is_empty()
        || planted.caught_by.iter().any(|invariant| catch.by.iter().any(|by| by == invariant.name()))
}
