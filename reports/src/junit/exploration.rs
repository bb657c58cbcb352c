//! JUnit XML for an exploration: a case for the run without faults, one for each point, and one for the verdict.

use std::collections::BTreeMap;

use ferret_record::RunResult;
use quick_junit::{Property, TestCaseStatus};

use super::{attribute, content, details, duration, failure, run_status, serialize, skipped, test_case, test_suite};
use crate::{ExplorationRecord, ExplorationWarning, Verdict, matrix::PointOutcome};

/// Renders an exploration as JUnit XML. `runs` has the run without faults, and then the run of each point.
///
/// A point that was not reached is skipped. The case `verdict` fails unless `verdict` is a pass, so an exploration
/// that tested too little does not pass.
pub fn render_exploration_junit(record: &ExplorationRecord, runs: &[RunResult], verdict: Verdict) -> String {
    let title = format!("explore {}", record.scenario);
    let file = runs.first().map_or("", |run| &run.scenario.path);
    let broker = runs.first().and_then(RunResult::broker_label);
    let case = |name: &str, run: Option<&RunResult>, status| {
        let mut case = test_case(&title, name, file, status);
        case.set_time(duration(run.map_or(0.0, |run| run.wall_seconds)));
        case.add_properties(broker.as_deref().map(|broker| Property::new("broker", attribute(broker))));
        case
    };
    let mut cases = Vec::from_iter(runs.first().map(|run| case("without faults", Some(run), run_status(run))));
    // CI systems merge cases that share a name. The steps would differ between explorations: they have measured delays.
    let mut numbers = BTreeMap::new();
    for (index, point) in record.points.iter().enumerate() {
        let number = numbers.entry((&point.event, &point.fault)).and_modify(|number| *number += 1).or_insert(1);
        let name = format!("{}: {} ({number})", point.event, point.fault);
        let run = runs.get(index + 1);
        let mut point_case = case(&name, run, point_status(record, index, run));
        let warnings = describe_warnings(record.warnings_at(index));
        if !warnings.is_empty() {
            point_case.set_system_out(content(&warnings));
        }
        cases.push(point_case);
    }
    let untested: String = record.untested.iter().flat_map(|note| ["Not tested: ", note, "\n"]).collect();
    let notes = describe_warnings(record.warnings.iter()) + &untested;
    let mut overall = case("verdict", None, TestCaseStatus::success());
    match verdict {
        Verdict::Pass => _ = overall.set_system_out(content(&notes)),
        _ => overall.status = failure(verdict, &record.headline(), &notes),
    }
    serialize([test_suite(&title, cases.into_iter().chain([overall]))])
}

fn describe_warnings<'a>(warnings: impl Iterator<Item = &'a ExplorationWarning>) -> String {
    warnings.flat_map(|warning| ["Warning: ", &warning.sentence, "\n"]).collect()
}

fn point_status(record: &ExplorationRecord, index: usize, run: Option<&RunResult>) -> TestCaseStatus {
    let point = &record.points[index];
    match record.outcome(index) {
        PointOutcome::Passed | PointOutcome::Warned => TestCaseStatus::success(),
        PointOutcome::NotRun => skipped("the run was stopped early"),
        PointOutcome::NoEffect => skipped("the run did not reach this point"),
        PointOutcome::Failed if record.is_known_failure(index) => skipped("the baseline has this cause too"),
        PointOutcome::Undecided | PointOutcome::Failed => {
            let cause = record.cause_of(index);
            let summary = match cause {
                Some(cause) if cause.points.first() == Some(&index) => cause.sentence.clone(),
                Some(cause) => format!("probably the same cause as: {}", cause.sentence),
                None => "the run does not pass".to_owned(),
            };
            let mut parts = vec![format!("Steps: {}", point.steps.join(", "))];
            parts.extend(cause.filter(|it| !it.remedy.is_empty()).map(|it| format!("Usual fix: {}", it.remedy)));
            parts.extend(run.map(details));
            failure(point.verdict, &summary, &parts.join("\n\n"))
        }
    }
}
