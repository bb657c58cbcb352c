//! Results across the seeds of each scenario: the matrix of seeds and invariants, and `sometimes` coverage.

use std::{collections::BTreeMap, fmt::Write};

use maud::{Markup, html};

use super::{LinkedRun, column, icon, number_column, result_tone, tone};
use crate::{
    RunRecord, SometimesResult, Verdict,
    escape::clip,
    finding,
    quantity::{count, plural},
};

/// The side of a cell in pixels, including the gap to the next cell.
const CELL: usize = 14;
const GAP: usize = 2;
const NAME_WIDTH: usize = 168;
const HEAD: usize = 46;
/// The column limit of a matrix. Further seeds continue in another matrix below.
const SEEDS_PER_BLOCK: usize = 60;

/// Groups runs by scenario name and path, in order of first appearance.
fn by_scenario<'a>(runs: &[LinkedRun<'a>]) -> Vec<(&'a str, Vec<LinkedRun<'a>>)> {
    let mut groups: Vec<(&str, &str, Vec<LinkedRun<'_>>)> = Vec::new();
    for run in runs {
        let scenario = &run.record.scenario;
        match groups.iter_mut().find(|(name, path, _)| *name == scenario.name && *path == scenario.path) {
            Some((.., members)) => members.push(*run),
            None => groups.push((&scenario.name, &scenario.path, vec![*run])),
        }
    }
    groups.into_iter().map(|(name, _, members)| (name, members)).collect()
}

pub(super) fn matrices(runs: &[LinkedRun<'_>]) -> Markup {
    html! {
        section #seeds {
            h2 { "Seeds and invariants" }
            (legend())
            @for (name, members) in by_scenario(runs) {
                @let passed = members.iter().filter(|run| run.record.verdict == Verdict::Pass).count();
                article.matrix {
                    h3 { (name) }
                    p.times { (passed) " of " (plural(members.len(), "run")) " pass" }
                    @for block in members.chunks(SEEDS_PER_BLOCK) { (matrix(block)) }
                }
            }
        }
    }
}

fn legend() -> Markup {
    let square = |tone: &str, symbol: Option<&str>| {
        html! {
            svg viewBox="0 0 14 14" {
                rect.(tone) x="1" y="1" width="12" height="12" {}
                @if let Some(symbol) = symbol { path.cross d=(symbol) {} }
            }
        }
    };
    html! {
        ul.legend {
            li { (square("good", None)) "holds" }
            li { (square("bad", Some("M4 4l6 6M10 4l-6 6"))) "violated" }
            li { (square("warn", Some("M4 7h6"))) "warning, undecided or not recoverable" }
            li { svg viewBox="0 0 14 14" { rect.void x="4.5" y="4.5" width="5" height="5" {} } "nothing to check" }
        }
    }
}

/// One column per seed, one row for the verdict and one per invariant.
fn matrix(runs: &[LinkedRun<'_>]) -> Markup {
    let mut names: Vec<&str> = Vec::new();
    for invariant in runs.iter().flat_map(|run| &run.record.invariants) {
        if !names.contains(&invariant.name.as_str()) {
            names.push(&invariant.name);
        }
    }
    let rows = names.len() + 1;
    let (width, height) = (NAME_WIDTH + runs.len() * CELL + 4, HEAD + rows * CELL + 6);
    let mut cells: BTreeMap<&str, String> = BTreeMap::new();
    for (column, run) in runs.iter().enumerate() {
        let x = NAME_WIDTH + column * CELL;
        cell(&mut cells, tone(run.record.verdict), x, HEAD);
        for invariant in &run.record.invariants {
            let row = names.iter().position(|name| *name == invariant.name).map_or(0, |row| row + 1);
            cell(&mut cells, result_tone(invariant), x, HEAD + row * CELL + 4);
        }
    }
    html! {
        div.scroll {
            svg.cells width=(width) height=(height) viewBox={ "0 0 " (width) " " (height) } role="img"
                aria-label="Verdicts by seed and invariant" {
                text.name.total x=(NAME_WIDTH - 8) y=(HEAD + CELL - 4) { "verdict" }
                @for (index, name) in names.iter().enumerate() {
                    text.name x=(NAME_WIDTH - 8) y=(HEAD + (index + 2) * CELL) { (clip(name, 24)) }
                }
                @for (class, path) in &cells { path.(class) d=(path) {} }
                @for (column, LinkedRun { record, page }) in runs.iter().enumerate() {
                    @let x = NAME_WIDTH + column * CELL;
                    a.seed.failed[record.verdict != Verdict::Pass] href=(page) {
                        title { (tooltip(record)) }
                        rect x=(x) y="0" width=(CELL) height=(height) {}
                        text transform={ "translate(" (x + CELL - 4) " " (HEAD - 6) ") rotate(-90)" } { (record.seed) }
                    }
                }
            }
        }
    }
}

fn tooltip(run: &RunRecord) -> String {
    let violated: Vec<&str> = run.violated().map(|invariant| invariant.name.as_str()).collect();
    let summary =
        if violated.is_empty() { finding::headline(run) } else { format!("{} violated", violated.join(", ")) };
    format!("seed {}: {}, {summary}", run.seed, run.verdict.word().to_lowercase())
}

/// Adds a cell to the SVG path of its tone. A second path holds a symbol for colour-blind readers.
fn cell(cells: &mut BTreeMap<&str, String>, tone: &'static str, x: usize, y: usize) {
    let side = CELL - GAP;
    let path = cells.entry(tone).or_default();
    let _ = if tone == "void" {
        write!(path, "M{} {}h5v5h-5z", x + 4, y + 4)
    } else {
        write!(path, "M{x} {y}h{side}v{side}h-{side}z")
    };
    let sign = match tone {
        "bad" => format!("M{} {}l6 6m0 -6l-6 6", x + 3, y + 3),
        "warn" => format!("M{} {}h6", x + 3, y + 6),
        _ => return,
    };
    cells.entry("~sign").or_default().push_str(&sign);
}

/// The totals of one `sometimes` condition over the runs of one scenario.
#[derive(Default)]
struct Coverage {
    required: bool,
    occurrences: u64,
    runs_reached: usize,
    runs: usize,
}

/// The table of `sometimes` conditions, with one row per scenario.
pub(super) fn coverage(runs: &[&RunRecord]) -> Markup {
    let mut scenarios: BTreeMap<&str, BTreeMap<&str, Coverage>> = BTreeMap::new();
    for run in runs {
        for SometimesResult { name, required, count } in &run.sometimes {
            let coverage = scenarios.entry(&run.scenario.name).or_default().entry(name).or_default();
            coverage.required |= required;
            coverage.occurrences += count;
            coverage.runs_reached += usize::from(*count > 0);
            coverage.runs += 1;
        }
    }
    if scenarios.is_empty() {
        return Markup::default();
    }
    let mut names: Vec<&str> = scenarios.values().flat_map(|coverage| coverage.keys().copied()).collect();
    names.sort_unstable();
    names.dedup();
    html! {
        section #sometimes {
            h2 { "Coverage of “sometimes” conditions" }
            p.caption { "Runs that reached each condition, and total occurrences. Required conditions are underlined." }
            div.scroll { table.coverage {
                thead { tr { (column("Scenario")) @for name in &names { (number_column(name)) } } }
                tbody {
                    @for (scenario, coverage) in &scenarios {
                        tr { th scope="row" { (scenario) } @for name in &names { (coverage_cell(coverage.get(name))) } }
                    }
                }
            } }
        }
    }
}

fn coverage_cell(coverage: Option<&Coverage>) -> Markup {
    let Some(&Coverage { required, occurrences, runs_reached, runs }) = coverage else {
        return html! { td.r.faint { "–" } };
    };
    let missing = required && runs_reached == 0;
    html! {
        td.r.required[required].state[missing].bad[missing].faint[!required && runs_reached == 0] {
            @if missing { (icon("bad")) }
            (runs_reached) "/" (runs) " " small { (count(occurrences)) "×" }
        }
    }
}
