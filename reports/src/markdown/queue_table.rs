//! The table of queues and failures in the summary of a gate. `gate.json` and the page have all rows and figures.

use std::fmt::Write;

use super::{ROWS_MAX, bullets, cell, note_omitted, symbol};
use crate::{
    Verdict,
    queue_table::{QueueCell, QueueRow, QueueTable},
};

pub(super) fn render(table: &QueueTable) -> String {
    let mut out = "| Queues |".to_owned();
    for failure in &table.failures {
        let _ = write!(out, " {} ({} s) |", cell(&failure.clause), failure.seconds);
    }
    let _ = writeln!(out, "\n|---|{}", "---|".repeat(table.failures.len()));

    let rows = table.joined_rows();
    for row in rows.iter().take(ROWS_MAX) {
        let cells: Vec<String> = (0..table.failures.len()).map(|column| figures(row.worst(column).1)).collect();
        let _ = writeln!(out, "| {} | {} |", cell(&row.title()), cells.join(" | "));
    }
    note_omitted(&mut out, rows.len(), "rows", "gate.json");
    let _ = writeln!(out, "\n{}\n", table.legend());
    out.extend(table.kept_summary().map(|kept| format!("{}.\n\n", cell(&kept))));

    let suggestions = table.rows.iter().filter(|row| row.proof.is_none()).flat_map(QueueRow::advice_lines).collect();
    for (title, items) in [
        ("Risks", table.risks.clone()),
        ("Notes", table.joined_notes()),
        ("Suggestions", suggestions),
        ("Not tested", table.omissions()),
    ] {
        out += &bullets(title, &items);
    }
    out
}

fn figures(of: &QueueCell) -> String {
    let symbol = match of.verdict {
        Verdict::Pass if of.is_worse => symbol(Verdict::Regression),
        Verdict::Pass if of.has_caveat() => "⚠️",
        other => symbol(other),
    };
    let mut lines = vec![format!("{symbol} **{}**", of.word())];
    lines.extend(of.notable_figures().iter().map(|(label, figure)| format!("{label}: {figure}")));
    lines.extend(of.problem.as_deref().map(cell));
    lines.join("<br>")
}
