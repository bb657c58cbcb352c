//! Formats the table of queues and failures with all its figures, for `--verbose`.

use ferret_reports::{QueueCell, QueueRow, QueueTable, Verdict};

use crate::terminal::style::Style;

const LABEL_WIDTH: usize = 15;
/// A column fits the longest verdict of an ordinary cell.
const COLUMN_WIDTH_MIN: usize = 10;

pub(super) fn format(table: &QueueTable, style: Style) -> String {
    let paragraph = |lead: &str, text: &str| super::screen::paragraph(lead, text, style);
    let widths: Vec<usize> = table.failures.iter().map(|failure| failure.name.len().max(COLUMN_WIDTH_MIN)).collect();

    let mut text = String::new();
    for row in &table.rows {
        let others: String = row.path().into_iter().chain(row.others()).map(|phrase| format!("; {phrase}")).collect();
        text += "\n";
        text += &style.strong(&paragraph("  ", &format!("{} ({}){others}", row.queues[0], row.description())));
        text += &line("", table.failures.iter().zip(&widths).map(|(it, width)| format!("{:>width$}", it.name)));
        text += &figures(row, &widths, style);

        for (cell, failure) in row.cells.iter().zip(&table.failures) {
            text.extend(
                cell.problem.as_ref().map(|problem| paragraph("    ", &format!("{}: {problem}", failure.name))),
            );
        }
        text.extend(row.note_lines().iter().map(|note| paragraph("    note: ", note)));
        let failed = row.cells.iter().rev().filter(|cell| cell.verdict != Verdict::Pass);
        let worst = failed.max_by_key(|cell| (cell.verdict, cell.lost)).and_then(|cell| cell.worst_run.as_ref());
        text.extend(worst.map(|run| format!("    replay: {}\n", run.replay)));
    }

    let failures = table.failures.iter().map(|it| format!("{}: {} ({} s)", it.name, it.clause, it.seconds));
    text += "\n";
    text += &style.faint(&paragraph("  ", &format!("{} {}.", table.legend(), Vec::from_iter(failures).join("; "))));
    text += "\n";
    for row in &table.rows {
        let lead = if row.proof.is_some() { "  change: " } else { "  suggestion: " };
        for (index, line) in row.advice_lines().iter().enumerate() {
            text += &paragraph(if index == 0 { lead } else { "    " }, line);
        }
    }
    text.extend(table.advice_summary().iter().map(|sentence| paragraph("  ", sentence)));
    text.extend(table.risks.iter().map(|risk| paragraph("  risk: ", risk)));
    text.extend(table.kept_summary().map(|kept| paragraph("  kept: ", &kept)));
    text.extend(table.omissions().iter().map(|omission| paragraph("  not tested: ", omission)));
    text + "\n"
}

/// Returns the verdicts of a row, and a line for each figure.
fn figures(row: &QueueRow, widths: &[usize], style: Style) -> String {
    let verdict = |(cell, width): (&QueueCell, &usize)| {
        let word = format!("{:>width$}", cell.word());
        match cell.verdict {
            Verdict::Pass if cell.is_worse => style.bad(&word),
            Verdict::Pass if cell.has_caveat() => style.warning(&word),
            Verdict::Pass => style.good(&word),
            _ => style.bad(&word),
        }
    };
    let mut text = line("", row.cells.iter().zip(widths).map(verdict));

    let figures: Vec<_> = row.cells.iter().map(QueueCell::figures).collect();
    for (index, label) in QueueCell::LABELS.into_iter().enumerate() {
        text += &line(label, figures.iter().zip(widths).map(|(cell, width)| format!("{:>width$}", cell[index])));
    }
    text
}

fn line(label: &str, columns: impl Iterator<Item = String>) -> String {
    format!("    {label:LABEL_WIDTH$}{}\n", Vec::from_iter(columns).join("  "))
}
