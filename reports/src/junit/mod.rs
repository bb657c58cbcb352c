//! JUnit XML: one suite per scenario, and one case per seed or group of seeds. A gate's checks form a separate suite.
//!
//! A run that did not pass is a `failure`, even if it is undecided. A bug in the harness is an `error`. Only planned
//! runs that were not executed are `skipped`. There are no timestamps or random ids, so the output is reproducible.

mod exploration;

use std::{collections::BTreeMap, fmt::Write, time::Duration};

use quick_junit::{NonSuccessKind, Property, Report, TestCase, TestCaseStatus, TestSuite, XmlString};

pub use self::exploration::render_exploration_junit;
use ferret_record::RunResult;

use crate::{
    GateCheck, GateRecord, InvariantVerdict, SkippedRuns, Verdict, escape::show_controls, finding, title::Titles,
};

/// A scenario with more seeds than this has one case per group.
const CASES_MAX: usize = 20;
/// Seeds per group. The groups begin at 1, 26, 51, …, so that a case keeps its name when the range of seeds changes.
const GROUP_SEEDS: u64 = 25;
/// The maximum number of failures per group that include their witnesses.
const GROUP_DETAILS_MAX: usize = 5;

// quick-junit strips tabs, and writes line feeds in attributes literally, where parsers read them as spaces. These
// placeholders become character references after serialization. XML forbids both code points, so no text needs them.
const LINE_FEED_PLACEHOLDER: &str = "\u{fffe}";
const TAB_PLACEHOLDER: &str = "\u{ffff}";

/// A planned seed, with its record if it was run.
#[derive(Clone, Copy)]
struct Seed<'a> {
    seed: u64,
    run: Option<&'a RunResult>,
}

/// The seeds of one scenario.
struct Suite<'a> {
    name: &'a str,
    /// The name, with the path added if it is ambiguous. CI systems merge suites that share a name.
    title: String,
    path: &'a str,
    seeds: Vec<Seed<'a>>,
}

/// Renders runs as JUnit XML, suites in order of first appearance. Times are seconds of wall time.
pub fn render_junit(runs: &[RunResult], unmade: &SkippedRuns) -> String {
    render(runs, unmade, None)
}

/// Renders runs like [`render_junit`], preceded by a suite with the checks of a gate.
pub fn render_gate_junit(runs: &[RunResult], unmade: &SkippedRuns, gate: &GateRecord) -> String {
    render(runs, unmade, Some(gate))
}

fn render(runs: &[RunResult], unmade: &SkippedRuns, gate: Option<&GateRecord>) -> String {
    let titles = Titles::new(runs, unmade);
    let mut suites: Vec<Suite<'_>> = Vec::new();
    let mut add = |(name, path), seed| match suites.iter_mut().find(|suite| (suite.name, suite.path) == (name, path)) {
        Some(suite) => suite.seeds.push(seed),
        None => suites.push(Suite { name, title: titles.of(name, path), path, seeds: vec![seed] }),
    };
    for run in runs {
        add((run.scenario.name.as_str(), run.scenario.path.as_str()), Seed { seed: run.seed, run: Some(run) });
    }
    for run in &unmade.runs {
        add((&run.scenario, &run.path), Seed { seed: run.seed, run: None });
    }
    serialize(gate.map(gate_suite).into_iter().chain(suites.iter().map(|suite| scenario_suite(suite, &unmade.why))))
}

fn serialize(suites: impl IntoIterator<Item = TestSuite>) -> String {
    let mut report = Report::new("ferret");
    report.add_test_suites(suites);
    report.set_time(total(report.test_suites.iter().filter_map(|suite| suite.time)));
    let xml = report.to_string().expect("writing to memory cannot fail");
    xml.replace(LINE_FEED_PLACEHOLDER, "&#10;").replace(TAB_PLACEHOLDER, "&#9;")
}

fn gate_suite(gate: &GateRecord) -> TestSuite {
    let title = format!("gate {}", gate.name);
    let case = |check: &GateCheck| {
        let mut case = test_case(&title, &check.name, &gate.policy, check_status(gate, check));
        if check.verdict == Verdict::Pass {
            case.set_system_out(show_controls(&check.finding).to_string());
        }
        case
    };
    test_suite(&title, gate.checks.iter().map(case))
}

fn check_status(gate: &GateRecord, check: &GateCheck) -> TestCaseStatus {
    if check.verdict == Verdict::Pass {
        return TestCaseStatus::success();
    }
    let replay = check.replay.as_ref().map(|replay| format!("\n\nReplay: {replay}")).unwrap_or_default();
    let text = format!("{}\n{}, line {}{replay}", check.finding, gate.policy, check.line);
    failure(check.verdict, &check.finding, &text)
}

fn scenario_suite(suite: &Suite<'_>, skip_reason: &str) -> TestSuite {
    if suite.seeds.len() <= CASES_MAX {
        return test_suite(&suite.title, suite.seeds.iter().map(|seed| seed_case(suite, *seed, skip_reason)));
    }
    let mut groups: BTreeMap<u64, Vec<Seed<'_>>> = BTreeMap::new();
    for seed in &suite.seeds {
        groups.entry(group_of(seed.seed)).or_default().push(*seed);
    }
    test_suite(&suite.title, groups.values().flat_map(|group| group_cases(suite, group, skip_reason)))
}

/// The offset of a seed's group: 0 for seeds 0 to 25, 25 for seeds 26 to 50, and so on.
fn group_of(seed: u64) -> u64 {
    seed.saturating_sub(1) / GROUP_SEEDS * GROUP_SEEDS
}

/// Returns a case for the runs of the group, and a skipped case for its seeds that were not run.
fn group_cases(suite: &Suite<'_>, group: &[Seed<'_>], skip_reason: &str) -> Vec<TestCase> {
    let offset = group_of(group[0].seed);
    let mut name = format!("seeds {} to {}", offset + 1, offset.saturating_add(GROUP_SEEDS));
    let runs: Vec<&RunResult> = group.iter().filter_map(|seed| seed.run).collect();

    let mut cases = Vec::new();
    if let Some(first) = runs.first() {
        let mut case = test_case(&suite.title, &name, suite.path, group_status(&runs));
        case.set_time(total(runs.iter().map(|run| duration(run.wall_seconds))));
        let broker = first.simulated_rabbitmq();
        case.add_properties(broker.map(|it| Property::new("broker", attribute(&format!("{it}, in virtual time")))));
        add_warnings(&mut case, &runs);
        cases.push(case);
        name += ", not run";
    }
    if runs.len() < group.len() {
        let message = format!("{} of {} seeds were not run: {skip_reason}", group.len() - runs.len(), group.len());
        cases.push(test_case(&suite.title, &name, suite.path, skipped(&message)));
    }
    cases
}

/// Writes the first warning of each name to the case's output.
fn add_warnings(case: &mut TestCase, runs: &[&RunResult]) {
    let mut lines = BTreeMap::new();
    for warning in runs.iter().flat_map(|run| run.warnings()) {
        lines.entry(&warning.name).or_insert_with(|| format!("Warning: {}\n", warning.summary()));
    }
    if !lines.is_empty() {
        case.set_system_out(content(&String::from_iter(lines.into_values())));
    }
}

fn group_status(runs: &[&RunResult]) -> TestCaseStatus {
    let failed: Vec<&RunResult> = runs.iter().copied().filter(|run| run.verdict() != Verdict::Pass).collect();
    let Some(worst) = failed.iter().max_by_key(|run| run.verdict()) else {
        return TestCaseStatus::success();
    };
    let mut text = String::new();
    for (index, run) in failed.iter().enumerate() {
        let _ = write!(text, "{}seed {}: ", if index > 0 { "\n\n" } else { "" }, run.seed);
        match index < GROUP_DETAILS_MAX {
            true => text.push_str(&details(run)),
            false => drop(write!(text, "{}\n{}: {}", finding::headline(run), run.replay_label(), run.replay)),
        }
    }
    failure(worst.verdict(), &format!("{} of {} seeds; {}", failed.len(), runs.len(), finding::headline(worst)), &text)
}

fn seed_case(suite: &Suite<'_>, Seed { seed, run }: Seed<'_>, skip_reason: &str) -> TestCase {
    let status = match run {
        Some(run) => run_status(run),
        None => skipped(&format!("not run: {skip_reason}")),
    };
    let mut case = test_case(&suite.title, &format!("seed {seed}"), suite.path, status);
    if let Some(run) = run {
        let property = |name: &str, value: &str| Property::new(name, attribute(value));
        case.set_time(duration(run.wall_seconds));
        case.add_properties([
            property("verdict", run.verdict().word()),
            property("trace_hash", &run.trace_hash),
            property("replay", &run.replay),
            property("virtual_seconds", &format!("{:.3}", duration(run.virtual_seconds).as_secs_f64())),
        ]);
        case.add_properties(run.sabotage.as_ref().map(|bug| property("sabotage", bug)));
        case.add_property(property("broker", &crate::scope::broker(run)));
        let unchecked = crate::scope::unchecked(&[run]);
        if !unchecked.is_empty() {
            case.add_property(property("not_checked", &unchecked.join(", ")));
        }
        add_warnings(&mut case, &[run]);
    }
    case
}

fn run_status(run: &RunResult) -> TestCaseStatus {
    match run.verdict() {
        Verdict::Pass => TestCaseStatus::success(),
        verdict => failure(verdict, &finding::headline(run), &details(run)),
    }
}

/// The body of a failure: the reasons, each invariant that did not hold with its witness, and the replay command.
fn details(run: &RunResult) -> String {
    let mut out = finding::brief_reasons(run).join("\n");
    for invariant in finding::by_severity(&run.invariants) {
        if matches!(invariant.verdict(), InvariantVerdict::Holds | InvariantVerdict::Vacuous) {
            continue;
        }
        let _ = write!(out, "\n\n{}: {}", invariant.name, invariant.verdict().word());
        if let Some(explanation) = &invariant.details() {
            let _ = write!(out, "\n{explanation}");
        }
        for event in invariant.shown_witness() {
            let _ = write!(out, "\n  {:>9.3} s  {:<8} {}", event.at_ns as f64 / 1e9, event.who, event.what);
        }
    }
    let _ = write!(out, "\n\n{}: {}", run.replay_label(), run.replay);
    out
}

fn test_suite(title: &str, cases: impl Iterator<Item = TestCase>) -> TestSuite {
    let mut suite = TestSuite::new(attribute(title));
    suite.add_test_cases(cases);
    suite.set_time(total(suite.test_cases.iter().filter_map(|case| case.time)));
    suite
}

fn test_case(suite_title: &str, name: &str, file: &str, status: TestCaseStatus) -> TestCase {
    let mut case = TestCase::new(attribute(name), status);
    case.set_classname(attribute(suite_title)).set_time(Duration::ZERO);
    case.extra.insert("file".into(), attribute(file));
    case
}

fn failure(verdict: Verdict, summary: &str, details: &str) -> TestCaseStatus {
    let kind = if verdict == Verdict::Internal { NonSuccessKind::Error } else { NonSuccessKind::Failure };
    let word = verdict.word();
    let mut status = TestCaseStatus::non_success(kind);
    status.set_type(word).set_message(attribute(&format!("{word}: {summary}"))).set_description(content(details));
    status
}

fn skipped(message: &str) -> TestCaseStatus {
    let mut status = TestCaseStatus::skipped();
    status.set_message(attribute(message));
    status
}

/// Prepares untrusted text for an element. Control characters are made visible, because quick-junit would drop them.
fn content(text: &str) -> String {
    show_controls(text).replace(['\u{fffe}', '\u{ffff}'], "\u{fffd}").replace('\t', TAB_PLACEHOLDER)
}

/// Prepares untrusted text for an attribute value.
fn attribute(text: &str) -> XmlString {
    content(text).replace('\n', LINE_FEED_PLACEHOLDER).into()
}

/// Converts seconds. A negative, non-finite or overflowing value counts as zero.
fn duration(seconds: f64) -> Duration {
    Duration::try_from_secs_f64(seconds).unwrap_or_default()
}

fn total(times: impl Iterator<Item = Duration>) -> Duration {
    times.fold(Duration::ZERO, Duration::saturating_add)
}
