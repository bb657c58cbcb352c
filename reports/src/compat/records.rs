//! The released functions that take a record. They convert it to the typed one, and forward.

pub use ferret_record::compat::{
    FaultRecord, InvariantResult, RunFile, RunRecord, ScenarioWarning, is_reason, violated,
};

use crate::{
    ApplicationRecord, EventLog, ExplorationRecord, GateRecord, MessageLedger, SkippedRuns, Verdict, internal,
};

/// A run in an overview, with the URL of its page relative to the overview.
#[derive(Clone, Copy, Debug)]
pub struct LinkedRun<'a> {
    pub record: &'a RunRecord,
    pub page: &'a str,
}

/// Renders GitHub annotations.
///
/// There is one `::error` per scenario and kind of failure, at the line of the failed expectation. One `::error` per
/// failed gate check follows, and then one `::warning` per scenario and warning.
pub fn render_annotations(runs: &[RunRecord], gate: Option<&GateRecord>) -> String {
    internal::render_annotations(&to_models(runs), gate)
}

/// Describes how often several clients believed that they held the lock at once. A queue cannot prevent this, so it is
/// not a violation. `None` if it never happened.
pub fn lock_overlaps(run: &RunRecord) -> Option<String> {
    internal::lock_overlaps(&run.to_model())
}

/// Describes notable events that are not violations: lock overlaps and consumer timeouts. `None` if there were none.
pub fn remarks(run: &RunRecord) -> Option<String> {
    internal::remarks(&run.to_model())
}

/// Adds the remedy from an exploration to the page of a failed run.
///
/// Returns `None` if `page` does not have the structure that [`render_application_html`] produces.
pub fn add_remedy_html(page: &str, run: &RunRecord, remedy: &str) -> Option<String> {
    internal::add_remedy_html(page, &run.to_model(), remedy)
}

/// Renders a run's page again after its verdict changed, reusing the events, processes and checks in `page`.
///
/// Returns `None` if `page` does not have the structure that [`render_run_html`] produces.
pub fn rejudge_run_html(page: &str, run: &RunRecord) -> Option<String> {
    internal::rejudge_run_html(page, &run.to_model())
}

/// Renders the page of an application's run. The ledger replaces the loss map, which ignores TTLs and length limits.
pub fn render_application_html(
    run: &RunRecord,
    events: &EventLog,
    ledger: &MessageLedger,
    application: &ApplicationRecord,
) -> String {
    internal::render_application_html(&run.to_model(), events, ledger, application)
}

/// Renders the page of an exploration.
///
/// `baseline` is the run without faults. `root` is the URL of the folder of the results, relative to the page and
/// without a final slash: `.` if the page is in that folder.
pub fn render_exploration_html(
    record: &ExplorationRecord,
    verdict: Verdict,
    baseline: Option<LinkedRun<'_>>,
    root: &str,
) -> String {
    with_models(baseline.as_slice(), |runs| {
        internal::render_exploration_html(record, verdict, runs.first().copied(), root)
    })
}

/// Renders the page of a gate, for the folder of its results. `runs` includes the runs of the `explorations`.
///
/// The page has the gate's verdict, which can be a failure even if every run passes.
pub fn render_gate_html(
    runs: &[LinkedRun<'_>],
    unmade: &SkippedRuns,
    gate: &GateRecord,
    explorations: &[&ExplorationRecord],
) -> String {
    with_models(runs, |runs| {
        internal::render_gate_html(
            runs,
            unmade,
            &internal::GateFile { gate, queues: None, against: None },
            explorations,
        )
    })
}

/// Renders the overview of a sweep: its `verdict`, the failures by cause, and the results of each seed.
pub fn render_overview_html(runs: &[LinkedRun<'_>], unmade: &SkippedRuns, verdict: Verdict) -> String {
    with_models(runs, |runs| internal::render_overview_html(runs, unmade, verdict))
}

/// Renders the page of one run, with its events embedded.
pub fn render_run_html(run: &RunRecord, events: &EventLog) -> String {
    internal::render_run_html(&run.to_model(), events)
}

/// Renders an exploration as JUnit XML. `runs` has the run without faults, and then the run of each point.
///
/// A point that was not reached is skipped. The case `verdict` fails unless `verdict` is a pass, so an exploration
/// that tested too little does not pass.
pub fn render_exploration_junit(record: &ExplorationRecord, runs: &[RunRecord], verdict: Verdict) -> String {
    internal::render_exploration_junit(record, &to_models(runs), verdict)
}

/// Renders runs like [`render_junit`], preceded by a suite with the checks of a gate.
pub fn render_gate_junit(runs: &[RunRecord], unmade: &SkippedRuns, gate: &GateRecord) -> String {
    internal::render_gate_junit(&to_models(runs), unmade, gate)
}

/// Renders runs as JUnit XML, suites in order of first appearance. Times are seconds of wall time.
pub fn render_junit(runs: &[RunRecord], unmade: &SkippedRuns) -> String {
    internal::render_junit(&to_models(runs), unmade)
}

/// Renders the whole summary of an exploration. `runs` begins with the run without faults, which is shown if it failed.
pub fn render_exploration_summary(record: &ExplorationRecord, runs: &[RunRecord], verdict: Verdict) -> String {
    internal::render_exploration_summary(record, &to_models(runs), verdict)
}

/// Renders runs like [`render_markdown`], preceded by a gate's verdict, its checks and the changes from the baseline.
pub fn render_gate_markdown(runs: &[RunRecord], unmade: &SkippedRuns, verdict: Verdict, gate: &GateRecord) -> String {
    internal::render_gate_markdown(&to_models(runs), unmade, verdict, gate)
}

/// Renders runs as Markdown: the sweep's `verdict`, a table of runs with failures first, the skipped runs, the
/// warnings, and the details of each failure.
///
/// The result never exceeds [`crate::MARKDOWN_BYTES_MAX`] bytes. Notes give the number of omitted items.
pub fn render_markdown(runs: &[RunRecord], unmade: &SkippedRuns, verdict: Verdict) -> String {
    internal::render_markdown(&to_models(runs), unmade, verdict)
}

fn to_models(runs: &[RunRecord]) -> Vec<ferret_record::RunRecord> {
    runs.iter().map(RunRecord::to_model).collect()
}

fn with_models(runs: &[LinkedRun<'_>], render: impl FnOnce(&[internal::LinkedRun<'_>]) -> String) -> String {
    let records: Vec<_> = runs.iter().map(|run| run.record.to_model()).collect();
    let linked = records.iter().zip(runs).map(|(record, run)| internal::LinkedRun { record, page: run.page });
    render(&Vec::from_iter(linked))
}
