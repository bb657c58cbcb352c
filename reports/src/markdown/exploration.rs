//! The Markdown summary of an exploration: the causes, the warnings, the matrix, and what was not tested.

use std::{collections::BTreeSet, fmt::Write};

use ferret_record::RunResult;

use super::{
    MARKDOWN_BYTES_MAX, NOTES_BYTES, TEXT_CHARACTERS_MAX, cell, code, details, explained, gate_summary, push_while,
    render, symbol, text,
};
use crate::{
    ExplorationRecord, ExplorationWarning, FailureCause, SkippedRuns, Verdict,
    escape::{clip, markdown_code_block},
    matrix::{
        CELL_NOTE, PointOutcome,
        layout::{Matrix, Row, Table},
    },
    quantity::plural,
    queue_table::GateFile,
    title::Titles,
};

/// The size limit of all explorations in the summary of a gate.
const GATE_BYTES_MAX: usize = 250_000;
/// The size limit of each of the four parts.
const PART_BYTES_MAX: usize = 30_000;

/// Renders the whole summary of an exploration. `runs` begins with the run without faults, which is shown if it failed.
pub fn render_exploration_summary(record: &ExplorationRecord, runs: &[RunResult], verdict: Verdict) -> String {
    let baseline = runs.get(..1).unwrap_or_default();
    let unmade = SkippedRuns::default();
    let titles = Titles::new(baseline, &unmade);
    let mut out = format!("## {} {}\n", symbol(verdict), verdict.word());
    if let Some(broker) = baseline.first().and_then(RunResult::broker_label) {
        let _ = writeln!(out, "\nBroker: {}.", cell(&broker));
    }
    out.push_str(&render_exploration_markdown(record));
    let warnings: Vec<_> = baseline.iter().flat_map(RunResult::warnings).collect();
    if !warnings.is_empty() {
        out.push_str("\n#### ⚠️ Warnings without faults\n\n");
        let items = warnings.iter().map(|it| format!("- **{}**: {}\n", cell(&it.name), explained(&it.warning_text())));
        push_part(&mut out, items, "more warning");
    }
    let failure = baseline.iter().filter(|run| run.verdict() != Verdict::Pass).map(|run| details(run, &titles));
    if push_while(&mut out, failure, MARKDOWN_BYTES_MAX - NOTES_BYTES) > 0 {
        out.push_str("\n_The run without faults is in the HTML report._\n");
    }
    out
}

/// Renders the summary of a gate, with a section for each exploration. `runs` includes the runs of the `explorations`.
pub fn render_gate_summary(
    runs: &[RunResult],
    unmade: &SkippedRuns,
    verdict: Verdict,
    file: &GateFile<'_>,
    explorations: &[&ExplorationRecord],
) -> String {
    let mut prefix = gate_summary(file.gate, runs, file.queues);
    prefix.extend(file.against.map(super::against::render));
    if (file.against.is_some() || file.queues.is_some()) && runs.is_empty() && unmade.runs.is_empty() {
        // Only programs have run, or the table has kept all its cells.
        return prefix;
    }

    let limit = prefix.len() + GATE_BYTES_MAX;
    let sections = explorations.iter().map(|record| render_exploration_markdown(record) + "\n");
    let omitted = push_while(&mut prefix, sections, limit);
    if omitted > 0 {
        let _ = write!(prefix, "_The HTML report has {}._\n\n", plural(omitted, "more exploration"));
    }
    // The sections have the warnings of the points. The first part of a point's folder is the name of its scenario.
    let points = explorations.iter().flat_map(|record| &record.points);
    let explored: BTreeSet<&str> = points.filter_map(|point| point.folder.split('/').next()).collect();
    render(runs, unmade, verdict, prefix, &|run| !explored.contains(run.scenario.name.as_str()))
}

/// Renders an exploration as a section of a summary, with a heading of level 3. It has less than 130 kB.
pub fn render_exploration_markdown(record: &ExplorationRecord) -> String {
    let mut out = format!("\n### Exploration: {}\n", cell(&record.headline()));
    push_part(&mut out, (1..).zip(&record.causes).map(|(number, it)| cause(record, number, it)), "more cause");
    if record.warnings_under_faults().next().is_some() {
        out.push_str("\n#### ⚠️ Warnings under faults\n");
        push_part(&mut out, record.warnings_under_faults().map(warning), "more warning");
    }
    if let Some(notes) = record.describe_notes() {
        let _ = writeln!(out, "\nNotes: {}.", text(&notes));
    }

    if !record.points.is_empty() {
        let matrix = Matrix::of(record);
        push_part(&mut out, matrix.tables.iter().flat_map(lines), "more row");
        out.push_str(&legend(&matrix));
    }
    if !record.provisional.is_empty() {
        out.push_str("\n#### ⚠️ Provisional differences\n\n");
        push_part(&mut out, record.provisional.iter().map(|it| format!("- {}\n", text(it))), "more difference");
    }
    if let Some(step) = &record.next_step {
        let _ = writeln!(out, "\nNext step: {}", text(step));
    }
    if !record.untested.is_empty() {
        out.push_str("\n#### ⚠️ Not tested\n\n");
        push_part(&mut out, record.untested.iter().map(|note| format!("- {}\n", text(note))), "more note");
    }
    out
}

fn push_part(out: &mut String, items: impl Iterator<Item = String>, noun: &str) {
    let omitted = push_while(out, items, out.len() + PART_BYTES_MAX);
    if omitted > 0 {
        let _ = write!(out, "\n_The HTML report has {}._\n", plural(omitted, noun));
    }
}

fn cause(record: &ExplorationRecord, number: usize, cause: &FailureCause) -> String {
    let (mark, result) = match record.is_undecided(cause) {
        true => ("⚠️", "Undecided"),
        false if cause.is_known => ("⚠️", "Failed"),
        false => ("❌", "Failed"),
    };
    let mut out = format!("\n#### {mark} {number}. {}\n\n", text(&cause.sentence));
    out.extend(cause.identity().map(|identity| format!("- {}\n", text(&identity))));
    for observation in record.observations(cause) {
        let _ = writeln!(out, "- {}", cell(observation));
    }
    if !cause.remedy.is_empty() {
        let _ = writeln!(out, "- Usual fix: {}", text(&cause.remedy));
    }
    if let Some(step) = record.next_step_of(cause) {
        let _ = writeln!(out, "- Next step: {}", text(step));
    }
    let _ = writeln!(out, "- {result} at: {}", text(&record.describe_points(cause)));
    if let Some(point) = cause.points.first().and_then(|index| record.points.get(*index)) {
        let _ = writeln!(out, "- Report: {}", code(&format!("{}/report.html", point.folder)));
    }
    out + "\nReproduce:\n\n" + &markdown_code_block(&clip(&cause.reproduce, TEXT_CHARACTERS_MAX))
}

fn warning(warning: &ExplorationWarning) -> String {
    let mut out = format!("\n**{}**\n\n", text(&warning.sentence));
    if !warning.explanation.prose.is_empty() {
        let _ = writeln!(out, "Details: {}\n", explained(&warning.explanation));
    }
    let _ = writeln!(out, "Seen at {}. Reproduce:\n", plural(warning.points.len(), "point"));
    out + &markdown_code_block(&clip(&warning.reproduce, TEXT_CHARACTERS_MAX))
}

/// Returns a string for each row of `table`. The first includes the header.
fn lines(Table { heading, columns, rows }: &Table<'_>) -> Vec<String> {
    let names: Vec<String> = columns.iter().map(|column| cell(column.name())).collect();
    let mut head = format!("\n| {heading} | {} |\n|---|{}\n", names.join(" | "), "---|".repeat(columns.len()));
    rows.iter().map(|row| std::mem::take(&mut head) + &line(row)).collect()
}

fn line(row: &Row<'_>) -> String {
    let labels = row.cells.iter().map(|cell| match cell {
        Some(cell) => format!("{}{}", mark(cell.outcome), cell.label()),
        None => String::new(),
    });
    format!("| {} | {} |\n", cell(row.event), Vec::from_iter(labels).join(" | "))
}

fn mark(outcome: PointOutcome) -> &'static str {
    match outcome {
        PointOutcome::NotRun | PointOutcome::Passed => "",
        PointOutcome::NoEffect | PointOutcome::Warned | PointOutcome::Undecided => "⚠️ ",
        PointOutcome::Failed => "❌ ",
    }
}

fn legend(matrix: &Matrix<'_>) -> String {
    let mut out = format!("\n{CELL_NOTE}\n\n");
    for outcome in matrix.outcomes() {
        let _ = writeln!(out, "- **{}**: {}", outcome.word(), outcome.meaning());
    }
    for fault in matrix.faults() {
        let _ = writeln!(out, "- Column **{}**: {}", fault.name(), fault.description());
    }
    out
}
