//! Formats the result of an exploration: the matrix of failure points with its legend, the causes of the failures, the
//! warnings, and what was not tested.

use std::{collections::BTreeMap, fmt::Write};

use ferret_reports::{
    ExplorationRecord, ExplorationWarning, FailureCause,
    internal::{MatrixCell, PointOutcome, describe_fault},
};
use ferret_text::visible::escape_line;

use crate::cli::terminal::{
    application::stack_lines,
    invalid::pluralize,
    style::{Style, wrapped},
};

/// The width of the widest mark of a cell.
const MARK_WIDTH: usize = 4;
/// Precedes each line of a process's output in an explanation.
const OUTPUT_PREFIX: &str = "\n  | ";

/// The warnings of the run without faults are left out, because that run prints them.
pub(crate) fn exploration(record: &ExplorationRecord, style: Style) -> String {
    let mut text = if record.points.is_empty() { String::new() } else { matrix(record, style) };
    text.extend((1..).zip(&record.causes).map(|(number, it)| cause(record, number, it, style)));
    text.extend(record.warnings_under_faults().map(|it| warning(it, style)));
    text.push('\n');
    for note in &record.untested {
        let _ = writeln!(text, "{}", style.warning(&wrapped("not tested: ", &escape_line(note), style.width)));
    }
    text
}

fn cause(record: &ExplorationRecord, number: usize, cause: &FailureCause, style: Style) -> String {
    let sentence = wrapped(&format!("{number}. "), &escape_line(&cause.sentence), style.width);
    let mut text = format!("\n{}\n", style.bad(&sentence));
    if !cause.remedy.is_empty() {
        let _ = writeln!(text, "{}", wrapped("   usual fix: ", &escape_line(&cause.remedy), style.width));
    }
    text += &stack_lines(record.stack_lines(cause), "   ");
    let label = if record.is_undecided(cause) { "undecided at" } else { "failed at" };
    let points = wrapped(&format!("   {label}: "), &escape_line(&record.describe_points(cause)), style.width);
    let _ = writeln!(text, "{points}\n   reproduce: {}", cause.reproduce);
    text
}

fn warning(warning: &ExplorationWarning, style: Style) -> String {
    let sentence = wrapped("warning: ", &escape_line(&warning.sentence), style.width);
    let mut text = format!("\n{}\n", style.warning(&sentence));
    if !warning.explanation.is_empty() {
        let lines: Vec<_> = warning.explanation.split(OUTPUT_PREFIX).map(escape_line).collect();
        let _ = writeln!(text, "{}", wrapped("     details: ", &lines.join(OUTPUT_PREFIX), style.width));
    }
    let points = pluralize(warning.points.len() as u64, "point");
    let _ = writeln!(text, "     seen at: {points}\n   reproduce: {}", warning.reproduce);
    text
}

fn matrix(record: &ExplorationRecord, style: Style) -> String {
    let mut lines = Vec::new();
    let mut marks = BTreeMap::new();
    let mut faults = Vec::new();
    for table in record.tables() {
        faults.extend(table.faults.iter().copied().filter(|fault| !faults.contains(fault)).collect::<Vec<_>>());
        let events = &table.events;
        // The requests of one kind of work share the beginning of their rows, which becomes a heading.
        let split = |event: &str| {
            let event = escape_line(event).to_string();
            match event.split_once(": ").filter(|_| table.heading == "Request") {
                Some((heading, request)) => (Some(heading.to_owned()), format!("  {request}")),
                None => (None, event),
            }
        };
        let (mut headings, labels): (Vec<_>, Vec<_>) = events.iter().map(|event| split(event)).unzip();
        let label_width = labels.iter().map(|label| label.chars().count()).max().unwrap_or(0);
        let mut rows = vec![" ".repeat(label_width); 2];
        rows.extend(labels.iter().map(|label| format!("{label:<label_width$}")));
        for fault in &table.faults {
            let (upper, lower) = fault.split_once(' ').unwrap_or(("", fault));
            let width = upper.len().max(lower.len()).max(MARK_WIDTH);
            let _ = write!(rows[0], "  {upper:<width$}");
            let _ = write!(rows[1], "  {lower:<width$}");
            for (row, event) in rows[2..].iter_mut().zip(events) {
                let Some(cell) = record.summarize_cell(event, fault) else {
                    *row += &" ".repeat(width + 2);
                    continue;
                };
                let mark = Mark::of(&cell);
                *row += &(mark.paint)(style, &format!("  {:<width$}", mark.text));
                marks.insert((cell.outcome, mark.text), mark.meaning);
            }
        }
        headings.splice(..0, [None, None]);
        let mut current = None;
        for (heading, row) in headings.into_iter().zip(rows) {
            lines.extend(heading.clone().filter(|_| heading != current));
            lines.push(row);
            current = heading;
        }
        lines.push(String::new());
    }
    let cells = marks.into_iter().rev().map(|((_, text), meaning)| (text, meaning));
    let empty = [("(empty)", "the fault does not apply")];
    let columns = faults.iter().filter_map(|fault| Some((*fault, describe_fault(fault)?)));
    let legend = cells.chain(empty).chain(columns);
    lines.extend(legend.map(|(term, meaning)| style.faint(&format!("  {term:<12}  {meaning}"))));
    lines.iter().flat_map(|line| ["\n", line.trim_end()]).chain(["\n"]).collect()
}

/// The short form of a cell.
struct Mark {
    text: &'static str,
    meaning: &'static str,
    paint: fn(Style, &str) -> String,
}

impl Mark {
    fn of(cell: &MatrixCell<'_>) -> Self {
        let meaning = cell.outcome.meaning();
        match cell.outcome {
            PointOutcome::NotRun => Self { text: "skip", meaning, paint: Style::faint },
            PointOutcome::NoEffect => Self { text: "-", meaning, paint: Style::warning },
            PointOutcome::Passed if cell.matching < cell.planned => Self {
                text: "part",
                meaning: "some runs passed; the others were not made, or their fault had no effect",
                paint: Style::warning,
            },
            PointOutcome::Passed => Self { text: "ok", meaning, paint: Style::good },
            PointOutcome::Warned => Self { text: "warn", meaning, paint: Style::warning },
            PointOutcome::Undecided => Self { text: "?", meaning, paint: Style::warning },
            PointOutcome::Failed => Self { text: "FAIL", meaning, paint: Style::bad },
        }
    }
}

#[cfg(test)]
mod tests {
    use ferret_reports::{FailurePoint, SkippedPoint, Verdict};

    use super::*;

    #[test]
    fn only_a_cell_whose_runs_all_passed_without_a_warning_is_ok() {
        let mut record = ExplorationRecord::default();
        let runs = [
            ("cut", Verdict::Pass),
            ("nack", Verdict::Pass),
            ("block", Verdict::Undecided),
            ("stop", Verdict::Vacuous),
            ("node", Verdict::Pass),
            ("node", Verdict::Vacuous),
        ];
        for (fault, verdict) in runs {
            let event = "acks".to_owned();
            record.points.push(FailurePoint { event, fault: fault.into(), steps: vec![], verdict, folder: "".into() });
        }
        let mut skipped = SkippedPoint::default();
        skipped.event = "acks".to_owned();
        skipped.fault = "cancel".to_owned();
        record.skipped_points.push(skipped);
        let mut warning = ExplorationWarning::default();
        warning.sentence = "If it is nacked, it stalls.".to_owned();
        warning.points = vec![1];
        record.warnings.push(warning);

        let text = exploration(&record, Style::PLAIN);
        let row = text.lines().find(|line| line.starts_with("acks")).unwrap();
        assert_eq!(row.split_whitespace().collect::<Vec<_>>(), ["acks", "ok", "warn", "?", "-", "part", "skip"]);
        for explained in ["ok", "warn", "?", "-", "part", "skip", "cut", "nack", "block", "stop", "node", "cancel"] {
            assert!(text.contains(&format!("\n  {explained} ")), "the legend lacks {explained}: {text}");
        }
        assert!(text.contains("warning: If it is nacked, it stalls."), "{text}");
    }
}
