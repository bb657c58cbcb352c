//! Formats the matrix of an exploration, with its legend.

use std::{collections::BTreeMap, fmt::Write};

use ferret_reports::{ExplorationRecord, Matrix, MatrixCell, PointOutcome, Row, Table};
use ferret_scenario::text::visible::escape_line;

use crate::terminal::style::Style;

/// The width of the widest mark of a cell.
const MARK_WIDTH: usize = 4;

pub(super) fn matrix(record: &ExplorationRecord, style: Style) -> String {
    let matrix = Matrix::of(record);
    let mut lines = Vec::new();
    for table in &matrix.tables {
        lines.extend(table_lines(table, style));
        lines.push(String::new());
    }

    lines.extend(legend(&matrix, style));
    lines.iter().flat_map(|line| ["\n", line.trim_end()]).chain(["\n"]).collect()
}

fn table_lines(table: &Table<'_>, style: Style) -> Vec<String> {
    let label_width = table.rows.iter().map(|row| label(row).chars().count()).max().unwrap_or(0);
    let mut lines = vec![" ".repeat(label_width); 2];
    let mut widths = Vec::new();
    for column in &table.columns {
        let (upper, lower) = wrap(column.name());
        let width = upper.len().max(lower.len()).max(MARK_WIDTH);
        let _ = write!(lines[0], "  {upper:<width$}");
        let _ = write!(lines[1], "  {lower:<width$}");
        widths.push(width);
    }

    let mut current_work = None;
    for row in &table.rows {
        // The requests of one kind of work share a heading.
        let work = row.request.map(|request| &request.work);
        if work != current_work {
            lines.extend(work.map(|work| escape_line(work).to_string()));
            current_work = work;
        }

        let mut line = format!("{:<label_width$}", label(row));
        for (cell, &width) in row.cells.iter().zip(&widths) {
            line += &match cell.as_ref().map(Mark::of) {
                Some(mark) => (mark.paint)(style, &format!("  {:<width$}", mark.text)),
                None => " ".repeat(width + 2),
            };
        }
        lines.push(line);
    }
    lines
}

fn label(row: &Row<'_>) -> String {
    match row.request {
        Some(request) => format!("  {}", escape_line(&request.label)),
        None => escape_line(row.event).to_string(),
    }
}

/// Wraps a heading after its first space or hyphen, to keep its column narrow.
fn wrap(heading: &str) -> (&str, &str) {
    let (upper, lower) = heading.split_at(heading.find([' ', '-']).map_or(0, |position| position + 1));
    (upper.trim_end(), lower)
}

fn legend(matrix: &Matrix<'_>, style: Style) -> Vec<String> {
    let mut marks = BTreeMap::new();
    for cell in matrix.tables.iter().flat_map(|table| &table.rows).flat_map(|row| &row.cells).flatten() {
        let mark = Mark::of(cell);
        marks.insert((cell.outcome, mark.text), mark.meaning);
    }

    let mut entries: Vec<_> = marks.into_iter().rev().map(|((_, text), meaning)| (text, meaning)).collect();
    entries.push(("(empty)", "the fault does not apply, or was left out"));
    entries.extend(matrix.faults().into_iter().map(|fault| (fault.name(), fault.description())));

    let width = entries.iter().map(|(term, _)| term.len()).max().unwrap_or(0);
    entries.iter().map(|(term, meaning)| style.faint(&format!("  {term:<width$}  {meaning}"))).collect()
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
    use ferret_reports::{ExplorationWarning, FailurePoint, RequestRow, RowDetails, SkippedPoint, Verdict};

    use super::*;

    #[test]
    fn the_heading_of_a_request_may_contain_a_colon() {
        let request = RequestRow { work: "worker in job: bill".to_owned(), label: "COMMIT to db".to_owned() };
        let row = RowDetails {
            event: "worker in job: bill: COMMIT to db".to_owned(),
            request: Some(request),
            ..RowDetails::default()
        };

        let mut point = SkippedPoint::default();
        point.event.clone_from(&row.event);
        point.fault = "late reply".to_owned();
        let mut record = ExplorationRecord::default();
        record.skipped_points.push(point);
        record.row_details.push(row);

        let text = matrix(&record, Style::PLAIN);
        assert!(text.contains("\nworker in job: bill\n  COMMIT to db  skip\n"), "{text}");
    }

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
            record.points.push(FailurePoint {
                names: Vec::new(),
                event,
                fault: fault.into(),
                steps: vec![],
                verdict,
                folder: "".into(),
            });
        }
        let skipped = SkippedPoint { event: "acks".to_owned(), fault: "cancel".to_owned() };
        record.skipped_points.push(skipped);
        let warning = ExplorationWarning {
            sentence: "If it is nacked, it stalls.".to_owned(),
            points: vec![1],
            ..ExplorationWarning::default()
        };
        record.warnings.push(warning);

        let text = matrix(&record, Style::PLAIN);
        let row = text.lines().find(|line| line.starts_with("acks")).unwrap();
        assert_eq!(row.split_whitespace().collect::<Vec<_>>(), ["acks", "ok", "warn", "?", "skip", "-", "part"]);
        for explained in ["ok", "warn", "?", "-", "part", "skip", "nack", "block", "stop", "kill node", "cancel"] {
            assert!(text.contains(&format!("\n  {explained} ")), "the legend lacks {explained}: {text}");
        }
    }
}
