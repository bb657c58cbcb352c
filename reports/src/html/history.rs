//! The page of `ferret judge`: the verdict, and the operations of each process with the offending ones marked.

use maud::{Markup, PreEscaped, html};

use super::{
    icon, invariant_tone,
    layout::{self, Kind},
    prose::prose,
    svg_figure, tenths,
};
use crate::{
    HistoryOperation, HistoryRecord,
    quantity::{count, plural},
};

const WIDTH: usize = 1080;
const MARGIN: usize = 110;
const ROW: usize = 26;

/// Identifies a history page. All versions match these exact bytes, including the unquoted attribute.
const MARKER: &str = "<p class=eyebrow>Ferret history report</p>";

/// Whether any version of [`render_history_html`] produced this page.
pub fn is_history_html(page: &[u8]) -> bool {
    page.starts_with(b"<!doctype html>") && page.windows(MARKER.len()).any(|text| text == MARKER.as_bytes())
}

/// Renders a judged history as one self-contained HTML page.
pub fn render_history_html(record: &HistoryRecord) -> String {
    let tone = invariant_tone(record.verdict);
    let word = record.verdict.word();
    let body = html! {
        main.run {
            header.hero.(tone) {
                (PreEscaped(MARKER))
                h1 { span.badge.(tone) { (icon(tone)) (word) } " " (record.path) }
                @if let Some(explanation) = &record.explanation { p.why { (prose(explanation)) } }
            }
            section {
                h3 { (record.summary) }
                (figure(&record.operations))
                p.caption {
                    (plural(record.operations.len(), "operation")) " of " (count(record.total)) " shown. "
                    "A dashed bar has an unknown outcome: it may take effect at any later time, or never."
                }
            }
            (witness_table(&record.operations))
        }
    };
    layout::page(&format!("{word}: {}", record.path), Kind::History, body)
}

/// Draws one lane per process, in order of first operation. Concurrent operations of a process get separate rows.
fn figure(operations: &[HistoryOperation]) -> Markup {
    let mut processes: Vec<&str> = Vec::new();
    for operation in operations {
        if !processes.contains(&operation.process.as_str()) {
            processes.push(&operation.process);
        }
    }
    // The x axis shows the rank of a timestamp, because durations can differ by orders of magnitude.
    let mut instants: Vec<u64> =
        operations.iter().flat_map(|operation| [Some(operation.start), operation.end]).flatten().collect();
    instants.sort();
    instants.dedup();
    let step = (WIDTH - MARGIN) as f64 / (instants.len() + 1) as f64;
    let x = |at: u64| MARGIN as f64 + step * instants.partition_point(|instant| *instant < at) as f64;
    let mut shapes = Vec::new();
    let mut row = 0;
    for process in processes {
        let mut ends: Vec<f64> = Vec::new();
        shapes.push(html! { text.name x=(MARGIN - 8) y=(row * ROW + 20) { (process) } });
        for operation in operations.iter().filter(|operation| operation.process == process) {
            let left = x(operation.start);
            let right = operation.end.map_or(WIDTH as f64, |end| x(end) + step * 0.6);
            let lane = ends.iter().position(|end| *end <= left).unwrap_or_else(|| {
                ends.push(0.0);
                ends.len() - 1
            });
            ends[lane] = right;
            shapes.push(bar(operation, left, right, (row + lane) * ROW));
        }
        row += ends.len();
        let y = row * ROW + 3;
        shapes.push(html! { line.rule x1="0" x2=(WIDTH) y1=(y) y2=(y) {} });
    }
    svg_figure(WIDTH, row * ROW + 6, "Operations per process", html! { @for shape in shapes { (shape) } })
}

fn bar(operation: &HistoryOperation, left: f64, right: f64, top: usize) -> Markup {
    let fill = match operation {
        HistoryOperation { offending: true, .. } => "var(--bad)",
        HistoryOperation { witness: true, .. } => "var(--n0)",
        _ => "var(--busy)",
    };
    let mark = if operation.offending { "✗ " } else { "" };
    // A character is about six units wide. The tooltip has the full label.
    let fits = ((right - left) / 6.2) as usize;
    let text: String = format!("{mark}{}", operation.label).chars().take(fits).collect();
    html! {
        g {
            title { (operation.label) " (" (operation.place) ")" }
            rect x=(tenths(left)) y=(top + 6) width=(tenths((right - left).max(2.0))) height="19" rx="3" fill=(fill)
                fill-opacity=".22" stroke=(fill) stroke-dasharray=[operation.end.is_none().then_some("4 3")] {}
            text x=(tenths(left + 4.0)) y=(top + 20) { (text) }
        }
    }
}

fn witness_table(operations: &[HistoryOperation]) -> Markup {
    if !operations.iter().any(|operation| operation.witness) {
        return Markup::default();
    }
    html! {
        section.witness {
            h3 { "Witness" }
            div.scroll { table {
                thead { tr { th.r { "start" } th.r { "end" } th { "process" } th { "operation" } th { "location" } } }
                tbody {
                    @for operation in operations.iter().filter(|operation| operation.witness) {
                        tr {
                            td.r { (count(operation.start)) }
                            td.r { (operation.end.map_or("unknown".to_owned(), count)) }
                            td { (operation.process) }
                            td.what { @if operation.offending { (icon("bad")) } (operation.label) }
                            td { (operation.place) }
                        }
                    }
                }
            } }
        }
    }
}
