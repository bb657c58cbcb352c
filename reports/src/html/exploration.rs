//! The page of an exploration: the causes of its failures, its warnings, the matrix, and what was not tested.

use ferret_record::RunResult;
use maud::{Markup, html};

use super::{LinkedRun, badge, column, icon, layout, overview, paragraph, prose::prose, run::sentence, tone, witness};
use crate::{
    ExplorationRecord, ExplorationWarning, FailureCause, FailurePoint, Verdict,
    escape::url_component,
    finding,
    matrix::{
        CELL_NOTE, MatrixCell, PointOutcome,
        layout::{Matrix, Table},
    },
    quantity::plural,
};

const CAUSES_SHOWN: usize = 10;
const WARNINGS_SHOWN: usize = 3;
/// A long table repeats its header, so that one is always on the screen.
const ROWS_PER_HEADER: usize = 15;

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
    let failed_baseline = baseline.filter(|run| run.record.verdict() != Verdict::Pass);
    let title = html! { (record.scenario) " " span.seed { "exploration" } };
    let body = html! {
        (layout::bar("#top", title, html! { span.search {} }, Markup::default()))
        main.overview.exploration #top {
            header.hero.(tone(verdict)) {
                h1 {
                    (badge(verdict)) " "
                    @if failed_baseline.is_some() { (record.scenario) " does not pass without faults" }
                    @else { (record.headline()) }
                }
                @if failed_baseline.is_none() { (scope(record, baseline)) }
            }
            @if let Some(run) = failed_baseline { (baseline_failure(run)) }
            @if let Some(step) = &record.next_step { section #next-step { (next_step(step)) } }
            @if !record.causes.is_empty() {
                section #causes {
                    h2 { (plural(record.causes.len(), "cause")) }
                    (causes(record, CAUSES_SHOWN, root))
                }
            }
            @if !record.provisional.is_empty() {
                section #provisional {
                    h2 { "Provisional differences" }
                    ul.more { @for difference in &record.provisional { li { (prose(difference)) } } }
                }
            }
            @if record.warnings_under_faults().next().is_some() {
                section #fault-warnings { h2 { "Warnings under faults" } (warnings(record, WARNINGS_SHOWN, root)) }
            }
            @if let Some(run) = baseline { (baseline_warnings(run.record)) }
            (notes(record))
            @if !record.points.is_empty() {
                section #matrix {
                    h2 { @if record.step_classes.is_some() { "Steps by faults" } @else { "Events by faults" } }
                    (matrix(record, root, &legend(record)))
                }
            }
            @if let Some(classes) = record.step_classes.as_ref().filter(|it| !it.after_faults.is_empty()) {
                details.fold #later-classes {
                    summary { "The classes of steps that appeared only after a fault" }
                    ul.more { @for name in &classes.after_faults { li { (name) } } }
                }
            }
            @if !record.untested.is_empty() {
                section #untested {
                    h2 { "Not tested" }
                    ul.more { @for note in &record.untested { li { (prose(&sentence(note))) } } }
                }
            }
        }
    };
    layout::page(&format!("{}: exploration of {}", verdict.word(), record.scenario), layout::Kind::Overview, body)
}

/// An exploration on the page of a gate. The causes are folded, because the gate lists them as checks.
pub(super) fn gate_section(record: &ExplorationRecord, is_open: bool) -> Markup {
    let folded_legend = html! { details.fold { summary { "Legend" } (legend(record)) } };
    let warnings_shown = if record.causes.is_empty() { WARNINGS_SHOWN } else { 0 };
    html! {
        details.scenario-runs.exploration open[is_open] {
            summary { h3 { (record.headline()) } }
            (scope(record, None))
            @if !record.points.is_empty() { (matrix(record, ".", &folded_legend)) }
            @if !record.untested.is_empty() {
                h4 { "Not tested" }
                ul.more { @for note in &record.untested { li { (prose(&sentence(note))) } } }
            }
            (causes(record, 0, "."))
            @if record.warnings_under_faults().next().is_some() {
                h4 { "Warnings under faults" }
                (warnings(record, warnings_shown, "."))
            }
            (notes(record))
        }
    }
}

fn causes(record: &ExplorationRecord, shown: usize, root: &str) -> Markup {
    overview::fold_after(shown, "cause", record.causes.iter().map(|it| cause(record, it, root)))
}

fn warnings(record: &ExplorationRecord, shown: usize, root: &str) -> Markup {
    overview::fold_after(shown, "warning", record.warnings_under_faults().map(|it| warning(record, it, root)))
}

fn warning(record: &ExplorationRecord, warning: &ExplorationWarning, root: &str) -> Markup {
    html! {
        article.cause.warn {
            h3 { (prose(&warning.sentence)) }
            @if !warning.explanation.prose.is_empty() { (paragraph(&warning.explanation)) }
            (overview::command("Reproduce", &warning.reproduce))
            (links(record, &points_at(record, &warning.points), "warning", root))
        }
    }
}

fn baseline_warnings(run: &RunResult) -> Markup {
    html! {
        @if run.warnings().next().is_some() {
            section #warnings {
                h2 { "Warnings without faults" }
                @for result in run.warnings() {
                    article.cause.warn { h3 { (result.name) } (paragraph(&result.warning_text())) }
                }
                p.caption { "A cell shows such a warning only if its fault made the warning worse." }
            }
        }
    }
}

fn notes(record: &ExplorationRecord) -> Markup {
    html! { @if let Some(notes) = record.describe_notes() { p.caption { "Notes: " (notes) "." } } }
}

fn scope(record: &ExplorationRecord, baseline: Option<LinkedRun<'_>>) -> Markup {
    let broker = record.broker.clone().or_else(|| baseline?.record.broker_label());
    if let Some(classes) = &record.step_classes {
        return html! {
            p.why {
                "Explored the steps of " (broker.as_deref().unwrap_or("Warren, simulated")) ". " (classes.describe())
                @if let Some(run) = baseline { " " a href=(run.page) { "Open the first run" } }
            }
        };
    }
    html! {
        p.why {
            "Explored " @if let Some(broker) = broker { "on " (broker) } @else { "in the simulation" } ". The "
            @if let Some(run) = baseline { a href=(run.page) { "run without faults" } } @else { "run without faults" }
            " had " (plural(record.events as usize, "protocol event")) "."
        }
    }
}

fn baseline_failure(LinkedRun { record, page }: LinkedRun<'_>) -> Markup {
    html! {
        article.cause.(tone(record.verdict())) #baseline {
            @for reason in finding::reasons(record) { (paragraph(&reason)) }
            @if let Some(first) = record.violated().next() { (witness::diagram(record, &first.witness, None)) }
            (overview::replay(record))
            p.seeds { a href=(page) { "Open the run" } }
        }
    }
}

fn next_step(step: &str) -> Markup {
    html! { p.why { b { "Next step: " } (prose(&sentence(step))) } }
}

fn cause(record: &ExplorationRecord, cause: &FailureCause, root: &str) -> Markup {
    let points = points_at(record, &cause.points);
    html! {
        article.cause.(if cause.is_known { "warn" } else { points.first().map_or("bad", |it| tone(it.verdict)) }) {
            h3 { (prose(&cause.sentence)) }
            @if let Some(identity) = cause.identity() { p.caption { (prose(&identity)) } }
            @for observation in record.observations(cause) { p.why { (observation) } }
            @if !cause.remedy.is_empty() { p.why { b { "Usual fix: " } (prose(&sentence(&cause.remedy))) } }
            @if let Some(step) = record.next_step_of(cause) { (next_step(step)) }
            (super::application::stack_summary(record.stack_lines(cause)))
            (overview::command("Reproduce", &cause.reproduce))
            (links(record, &points, "cause", root))
        }
    }
}

fn points_at<'a>(record: &'a ExplorationRecord, indexes: &[usize]) -> Vec<&'a FailurePoint> {
    indexes.iter().filter_map(|index| record.points.get(*index)).collect()
}

/// Links to the runs of a cause or of a warning.
fn links(record: &ExplorationRecord, points: &[&FailurePoint], noun: &str, root: &str) -> Markup {
    html! {
        @if let Some((first, others)) = points.split_first() {
            p.seeds { a href=(page_of(first, root)) { "Open the run" } }
            @if !others.is_empty() {
                details {
                    summary { (plural(others.len(), "more point")) " with this " (noun) }
                    (point_list(record, others, root))
                }
            }
        }
    }
}

fn point_list(record: &ExplorationRecord, points: &[&FailurePoint], root: &str) -> Markup {
    html! {
        ul.more {
            @for point in points {
                li {
                    @let fault = record.column(&point.event, &point.fault);
                    a href=(page_of(point, root)) { (point.event) ": " (fault.name()) }
                    @for step in &point.steps { " " code { (step) } }
                }
            }
        }
    }
}

fn matrix(record: &ExplorationRecord, root: &str, legend: &Markup) -> Markup {
    html! {
        div.matrix.long[record.rows().len() > ROWS_PER_HEADER] {
            @for it in Matrix::of(record).tables { (table(&it, root)) }
            (legend)
        }
    }
}

/// On a narrow screen each row becomes a list, in which `data-fault` labels the cells.
fn table(table: &Table<'_>, root: &str) -> Markup {
    let header = html! { (column(table.heading)) @for fault in &table.columns { (column(fault.name())) } };
    html! {
        div.scroll { table {
            thead { tr { (header) } }
            tbody {
                @for (index, row) in table.rows.iter().enumerate() {
                    @if index > 0 && index % ROWS_PER_HEADER == 0 { tr.again aria-hidden="true" { (header) } }
                    tr {
                        th scope="row" { (row.event) }
                        @for (fault, result) in table.columns.iter().zip(&row.cells) {
                            td data-fault=(fault.name()) {
                                @if let Some(it) = result { (cell(it, root)) }
                            }
                        }
                    }
                }
            }
        } }
    }
}

fn legend(record: &ExplorationRecord) -> Markup {
    let matrix = Matrix::of(record);
    html! {
        p.caption { (prose(CELL_NOTE)) }
        div.matrix-legend {
            dl {
                @for outcome in matrix.outcomes() {
                    dt { span.chip.(outcome_tone(outcome)) { (outcome_icon(outcome)) (outcome.word()) } }
                    dd { (prose(outcome.meaning())) }
                }
            }
            dl {
                @for fault in matrix.faults() {
                    dt { (fault.name()) } dd { (prose(fault.description())) }
                }
            }
        }
    }
}

fn cell(cell: &MatrixCell<'_>, root: &str) -> Markup {
    let tone = outcome_tone(cell.outcome);
    let content = html! { (outcome_icon(cell.outcome)) (cell.label()) };
    match cell.point {
        Some(point) => html! { a.chip.(tone) href=(page_of(point, root)) title=(point.steps.join("\n")) { (content) } },
        None => html! { span.chip.(tone) { (content) } },
    }
}

fn outcome_tone(outcome: PointOutcome) -> &'static str {
    match outcome {
        PointOutcome::NotRun | PointOutcome::NoEffect => "void",
        PointOutcome::Passed => "good",
        PointOutcome::Warned | PointOutcome::Undecided => "warn",
        PointOutcome::Failed => "bad",
    }
}

/// A warning gets an exclamation mark, because the question mark of its tone means undecided.
fn outcome_icon(outcome: PointOutcome) -> Markup {
    icon(if outcome == PointOutcome::Warned { "over" } else { outcome_tone(outcome) })
}

fn page_of(point: &FailurePoint, root: &str) -> String {
    let segments: Vec<String> = point.folder.split('/').map(url_component).collect();
    format!("{root}/{}/report.html", segments.join("/"))
}
