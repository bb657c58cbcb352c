//! The table of queues and failures on the page of a gate: first with joined rows, and then with all figures.

use maud::{Markup, html};

use super::{LinkedRun, icon, names::cell_anchor, prose::prose, tone};
use crate::{
    JoinedRow, Verdict,
    queue_table::{FailureColumn, QueueCell, QueueRow, QueueTable},
};

/// The changes that have helped, with their proofs.
pub(super) fn advice(table: &QueueTable) -> Markup {
    html! {
        @for advice in table.joined_advice() {
            li {
                b { (prose(&advice.text)) }
                @for caveat in &advice.caveats { p { (prose(caveat)) } }
                details { summary { "The cells before and after" } @for proof in &advice.proofs { p { (proof) } } }
            }
        }
        @for text in table.advice_summary() { li { (prose(&text)) } }
    }
}

pub(super) fn section(table: &QueueTable, runs: &[LinkedRun<'_>]) -> Markup {
    let suggestions = table.rows.iter().filter(|row| row.proof.is_none()).flat_map(QueueRow::advice_lines).collect();
    let lists = [
        ("Risks", table.risks.clone()),
        ("Notes", table.joined_notes()),
        ("Suggestions", suggestions),
        ("Not tested", table.omissions()),
    ];
    html! {
        section #queues {
            h2 { "What happens to each queue when…" }
            table.joined {
                (head(table))
                tbody { @for joined in table.joined_rows() { (joined_row(&joined, table, runs)) } }
            }
            p.caption {
                (table.legend()) " Select a cell to see its worst run."
                @if let Some(kept) = table.kept_summary() { " " (prose(&kept)) "." }
            }
            details.fold {
                summary { "All rows and figures" }
                table { (head(table)) tbody { @for row in &table.rows { (self::row(row, table, runs)) } } }
                p.caption { "A figure with ? was not measured, because a missing message hides it. Zeros are left out." }
            }
        }
        @for (title, texts) in lists.iter().filter(|(_, texts)| !texts.is_empty()) {
            section.notes { h2 { (title) } ul { @for text in texts { li { (prose(text)) } } } }
        }
    }
}

fn head(table: &QueueTable) -> Markup {
    html! {
        thead { tr {
            td.corner {}
            @for failure in &table.failures {
                th scope="col" { (failure.clause) small { (failure.name) ", " (failure.seconds) " s" } }
            }
        } }
    }
}

fn joined_row(joined: &JoinedRow<'_>, table: &QueueTable, runs: &[LinkedRun<'_>]) -> Markup {
    let queues = joined.queues();
    html! {
        tr {
            th scope="row" {
                b { (queues[0]) }
                small { (joined.rows[0].kind) }
                @if queues.len() > 1 {
                    details { summary { "and " (queues.len() - 1) " more" } (queues[1..].join(", ")) }
                }
            }
            @for (column, failure) in table.failures.iter().enumerate() {
                @let (row, worst) = joined.worst(column);
                (cell(row, worst, worst.notable_figures(), failure, runs))
            }
        }
    }
}

fn row(row: &QueueRow, table: &QueueTable, runs: &[LinkedRun<'_>]) -> Markup {
    let figures = |cell: &QueueCell| {
        QueueCell::LABELS.into_iter().zip(cell.figures()).filter(|(_, it)| it != "0" && it != "0.0 s").collect()
    };
    html! {
        tr {
            th scope="row" {
                b { (row.queues[0]) }
                small { (row.description()) }
                @if let Some(path) = row.path() { small { (path) } }
                @if let Some(others) = row.others() {
                    details { summary { (others) } (row.queues[1..].join(", ")) }
                }
            }
            @for (own, failure) in row.cells.iter().zip(&table.failures) { (cell(row, own, figures(own), failure, runs)) }
        }
    }
}

fn cell(
    row: &QueueRow,
    cell: &QueueCell,
    figures: Vec<(&str, String)>,
    failure: &FailureColumn,
    runs: &[LinkedRun<'_>],
) -> Markup {
    let (tone, shape) = match cell.verdict {
        Verdict::Pass if cell.is_worse => ("bad", "over"),
        Verdict::Pass if cell.has_caveat() => ("warn", "over"),
        Verdict::Threshold => ("bad", "over"),
        other => (tone(other), tone(other)),
    };
    let run = cell.worst_run.as_ref().and_then(|worst| {
        runs.iter().find(|run| run.record.seed == worst.seed && run.record.scenario.name == worst.scenario)
    });
    let anchor = if cell.fails_gate() { format!("#{}", cell_anchor(&row.queues[0])) } else { String::new() };

    html! {
        td.(tone) data-failure=(failure.clause) {
            a href=[run.map(|run| format!("{}{anchor}", run.page))] {
                span.state.(tone) { (icon(shape)) (cell.word()) }
                @for (label, figure) in figures { span.figure-of-cell { span { (label) } b { (figure) } } }
                @if cell.is_worse { small { "worse than the baseline" } }
                @if let Some(problem) = &cell.problem { small { (prose(problem)) } }
                @if cell.is_kept && cell.fails_gate() { small { "kept from the baseline" } }
            }
        }
    }
}
