//! The Markdown summary of an exploration: the causes, the matrix, and what was not tested.

use std::fmt::Write;

use super::{
    MARKDOWN_BYTES_MAX, NOTES_BYTES, TEXT_CHARACTERS_MAX, cell, code, details, push_while, symbol, text, warnings,
};
use crate::{
    ExplorationRecord, FailureCause, RunRecord, SkippedRuns, Verdict,
    escape::{clip, markdown_code_block},
    matrix::{LEGEND, PointOutcome},
    quantity::plural,
    title::Titles,
};

/// The size limit of each of the three parts.
const PART_BYTES_MAX: usize = 40_000;

/// Renders the whole summary of an exploration. `runs` begins with the run without faults, which is shown if it failed.
pub fn render_exploration_summary(record: &ExplorationRecord, runs: &[RunRecord], verdict: Verdict) -> String {
    let (baseline, unmade) = (runs.get(..1).unwrap_or_default(), SkippedRuns::default());
    let titles = Titles::new(baseline, &unmade);
    let mut out = format!("## {} {}\n", symbol(verdict), verdict.word());
    out.push_str(&render_exploration_markdown(record));
    out.push_str(&warnings(baseline, &titles));
    let failure = baseline.iter().filter(|run| run.verdict != Verdict::Pass).map(|run| details(run, &titles));
    if push_while(&mut out, failure, MARKDOWN_BYTES_MAX - NOTES_BYTES) > 0 {
        out.push_str("\n_The run without faults is in the HTML report._\n");
    }
    out
}

/// Renders an exploration as a section of a summary, with a heading of level 3. It has less than 130 kB.
pub fn render_exploration_markdown(record: &ExplorationRecord) -> String {
    let mut out = format!("\n### Exploration: {}\n", cell(&record.headline()));
    push_part(&mut out, (1..).zip(&record.causes).map(|(number, it)| cause(record, number, it)), "more cause");
    if !record.points.is_empty() {
        let faults = record.columns();
        let names: Vec<String> = faults.iter().map(|fault| cell(fault)).collect();
        let head = format!("\n| Event | {} |\n|---|{}\n", names.join(" | "), "---|".repeat(faults.len()));
        let rows = record.rows().into_iter().map(|event| row(record, event, &faults));
        push_part(&mut out, [head].into_iter().chain(rows), "more row");
        let _ = write!(out, "\n{LEGEND}\n");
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
    let mut out = format!("\n#### ❌ {number}. {}\n\n", text(&cause.sentence));
    if !cause.remedy.is_empty() {
        let _ = writeln!(out, "- Usual fix: {}", text(&cause.remedy));
    }
    let _ = writeln!(out, "- Failed at: {}", plural(cause.points.len(), "point"));
    if let Some(point) = cause.points.first().and_then(|index| record.points.get(*index)) {
        let _ = writeln!(out, "- Report: {}", code(&format!("{}/report.html", point.folder)));
    }
    out + "\nReproduce:\n\n" + &markdown_code_block(&clip(&cause.reproduce, TEXT_CHARACTERS_MAX))
}

fn row(record: &ExplorationRecord, event: &str, faults: &[&str]) -> String {
    let label = |fault: &&str| {
        let Some(it) = record.summarize_cell(event, fault) else { return String::new() };
        match it.outcome {
            PointOutcome::Untested => format!("⚠️ {}", it.label),
            PointOutcome::Passed => it.label,
            PointOutcome::Failed => format!("❌ {}", it.label),
        }
    };
    format!("| {} | {} |\n", cell(event), faults.iter().map(label).collect::<Vec<_>>().join(" | "))
}
