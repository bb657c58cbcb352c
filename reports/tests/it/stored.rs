//! Renders samples that are written as the fields of `run.json`, in which a test can put any text and any verdict.

use ferret_record::{InvariantResult, RunResult};
use ferret_reports::{
    ApplicationRecord, EventLog, ExplorationRecord, GateFile, GateRecord, InvariantEntry, InvariantVerdict,
    MessageLedger, RunPage, RunRecord, SkippedRuns, Verdict,
};

#[derive(Clone, Copy)]
pub struct LinkedRun<'a> {
    pub record: &'a RunRecord,
    pub page: &'a str,
}

pub fn open(run: &RunRecord) -> RunResult {
    run.clone().into()
}

fn open_all(runs: &[RunRecord]) -> Vec<RunResult> {
    runs.iter().map(open).collect()
}

/// Returns the sentence with which a file reports this violation.
pub fn reason(result: &InvariantEntry) -> String {
    InvariantResult::from(result.clone()).violation().to_string()
}

pub fn make_warning(result: &mut InvariantEntry) {
    result.verdict = InvariantVerdict::Holds;
    result.required = false;
    result.lost.get_or_insert_default();
}

pub fn add_remedy_html(page: &str, run: &RunRecord, remedy: &str) -> Option<String> {
    ferret_reports::add_remedy_html(page, &open(run), remedy)
}

pub fn rejudge_run_html(page: &str, run: &RunRecord) -> Option<String> {
    ferret_reports::rejudge_run_html(page, &open(run))
}

pub fn render_application_html(
    run: &RunRecord,
    events: &EventLog,
    ledger: &MessageLedger,
    application: &ApplicationRecord,
) -> String {
    RunPage { run: &open(run), events, application: Some((ledger, application)), node_logs: &[] }.render()
}

pub fn render_run_html(run: &RunRecord, events: &EventLog) -> String {
    RunPage { run: &open(run), events, application: None, node_logs: &[] }.render()
}

pub fn render_annotations(runs: &[RunRecord], gate: Option<&GateRecord>) -> String {
    ferret_reports::render_annotations(&open_all(runs), gate)
}

pub fn render_exploration_junit(record: &ExplorationRecord, runs: &[RunRecord], verdict: Verdict) -> String {
    ferret_reports::render_exploration_junit(record, &open_all(runs), verdict)
}

pub fn render_exploration_summary(record: &ExplorationRecord, runs: &[RunRecord], verdict: Verdict) -> String {
    ferret_reports::render_exploration_summary(record, &open_all(runs), verdict)
}

pub fn render_gate_junit(runs: &[RunRecord], skipped: &SkippedRuns, gate: &GateRecord) -> String {
    ferret_reports::render_gate_junit(&open_all(runs), skipped, gate)
}

pub fn render_junit(runs: &[RunRecord], skipped: &SkippedRuns) -> String {
    ferret_reports::render_junit(&open_all(runs), skipped)
}

pub fn render_gate_markdown(runs: &[RunRecord], skipped: &SkippedRuns, verdict: Verdict, gate: &GateRecord) -> String {
    let file = GateFile { gate, queues: None, against: None };
    ferret_reports::render_gate_summary(&open_all(runs), skipped, verdict, &file, &[])
}

pub fn render_markdown(runs: &[RunRecord], skipped: &SkippedRuns, verdict: Verdict) -> String {
    ferret_reports::render_markdown(&open_all(runs), skipped, verdict)
}

pub fn render_overview_html(runs: &[LinkedRun<'_>], skipped: &SkippedRuns, verdict: Verdict) -> String {
    with_opened(runs, |runs| ferret_reports::render_overview_html(runs, skipped, verdict))
}

pub fn render_gate_html(
    runs: &[LinkedRun<'_>],
    skipped: &SkippedRuns,
    gate: &GateRecord,
    explorations: &[&ExplorationRecord],
) -> String {
    let file = GateFile { gate, queues: None, against: None };
    with_opened(runs, |runs| ferret_reports::render_gate_html(runs, skipped, &file, explorations))
}

pub fn render_exploration_html(
    record: &ExplorationRecord,
    verdict: Verdict,
    baseline: Option<LinkedRun<'_>>,
    root: &str,
) -> String {
    with_opened(baseline.as_slice(), |runs| {
        ferret_reports::render_exploration_html(record, verdict, runs.first().copied(), root)
    })
}

fn with_opened(runs: &[LinkedRun<'_>], render: impl FnOnce(&[ferret_reports::LinkedRun<'_>]) -> String) -> String {
    let records = Vec::from_iter(runs.iter().map(|run| open(run.record)));
    let linked = records.iter().zip(runs).map(|(record, run)| ferret_reports::LinkedRun { record, page: run.page });
    render(&Vec::from_iter(linked))
}
