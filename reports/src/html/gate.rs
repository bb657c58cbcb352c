//! The page of a gate: its verdict, its checks, the changes from the baseline, its explorations, and then its runs.

use std::{cmp::Reverse, collections::BTreeSet};

use ferret_record::RunResult;
use maud::{Markup, html};

use super::{
    LinkedRun, against, badge, column, coverage, exploration, icon, layout, number_column,
    overview::{self, fold_after},
    paragraph,
    prose::prose,
    queue_table, sweep, tone,
};
use crate::{
    ExplorationRecord, GateCheck, GateRecord, MetricMove, SkippedRuns, Verdict,
    gate_headline::{headline_sentences, is_accepted_bug, listed_moves},
    queue_table::GateFile,
    scope::scope,
};

const CHECKS_SHOWN: usize = 5;
const EXPLORATIONS_SHOWN: usize = 5;

/// Renders the page of a gate, for the folder of its results. `runs` includes the runs of the `explorations`.
///
/// The page has the gate's verdict, which can be a failure even if every run passes.
pub fn render_gate_html(
    runs: &[LinkedRun<'_>],
    unmade: &SkippedRuns,
    file: &GateFile<'_>,
    explorations: &[&ExplorationRecord],
) -> String {
    let GateFile { gate, queues, against } = *file;
    let records: Vec<&RunResult> = runs.iter().map(|run| run.record).collect();
    let listed = without_points(runs, explorations);
    let worst_run = records.iter().map(|run| run.verdict()).max().unwrap_or(Verdict::Pass);
    let (accepted, others): (Vec<_>, Vec<_>) = gate.checks.iter().partition(|check| is_accepted_bug(check));
    let (passed, mut failed): (Vec<_>, Vec<_>) = others.into_iter().partition(|it| it.verdict == Verdict::Pass);
    failed.sort_by_key(|check| Reverse(check.verdict));
    let failed_cards = failed.iter().enumerate().map(|(index, check)| check_card(gate, check, index == 0));
    let passed_cards = passed.iter().map(|check| check_card(gate, check, false));
    let headline = headline_sentences(gate, &records, queues)
        .split_first()
        .map(|(first, rest)| (first.clone(), (!rest.is_empty()).then(|| rest.join(". "))));
    let body = html! {
        (layout::bar("#top", html! { "gate " (gate.name) }, html! { span.search {} }, Markup::default()))
        main.overview #top {
            header.hero.(tone(gate.verdict)) {
                h1 {
                    (badge(gate.verdict)) " Gate " (gate.name) ": "
                    @match &headline {
                        Some((first, _)) => (prose(first)),
                        None => (sweep::tally(failed.len(), gate.checks.len(), "check")),
                    }
                }
                @if let Some((_, Some(rest))) = &headline { p.why { b { (prose(rest)) "." } } }
                p.why {
                    @if worst_run != Verdict::Pass || !unmade.runs.is_empty() {
                        (overview::heading(&records, unmade, worst_run)) ". "
                    }
                    @if !records.is_empty() || against.is_none() { (overview::totals(&records, &listed)) }
                    (overview::skipped(unmade))
                }
                @if let Some(scope) = scope(&records) { p.why { (scope) } }
            }
            @if let Some(table) = queues { (queue_table::section(table, runs)) }
            @if let Some(comparison) = against { (against::section(comparison)) }
            section #policy {
                h2 { "Checks" }
                (fold_after(CHECKS_SHOWN, "failed check", failed_cards))
                @for check in &accepted { (check_card(gate, check, false)) }
                (fold_after(if failed.is_empty() { CHECKS_SHOWN } else { 0 }, "passing check", passed_cards))
            }
            (changes(&listed_moves(gate, queues)))
            (exploration_list(explorations))
            (overview::sections(&listed))
            (coverage::section(&records))
        }
    };
    layout::page(&format!("{}: gate {}", gate.verdict.word(), gate.name), layout::Kind::Gate, body)
}

fn check_card(gate: &GateRecord, check: &GateCheck, is_open: bool) -> Markup {
    html! {
        article.cause.(tone(check.verdict)) {
            details open[is_open] {
                summary {
                    h3 {
                        @if is_accepted_bug(check) { span.badge.warn { (icon("over")) "Accepted" } }
                        @else { (badge(check.verdict)) }
                        " " (check.name)
                    }
                    span.times.preview { (prose(&check.finding)) }
                }
                (paragraph(&check.finding.clone().into()))
                @if let Some(replay) = &check.replay { (overview::command("Reproduce", replay)) }
                p.caption { "Required by " code { (gate.policy) ":" (check.line) } }
            }
        }
    }
}

fn changes(moves: &[MetricMove]) -> Markup {
    html! {
        @if !moves.is_empty() {
            section #changes {
                h2 { "Changes from the baseline" }
                div.scroll.tall { table {
                    thead { tr {
                        (column("Metric")) @for label in ["Baseline", "Now", "Change"] { (number_column(label)) }
                    } }
                    tbody { @for change in moves { (change_row(change)) } }
                } }
            }
        }
    }
}

fn change_row(change: &MetricMove) -> Markup {
    html! {
        tr {
            th scope="row" {
                @if change.regression { span.state.bad { (icon("bad")) "Regression" } " " }
                (change.scenario) ": " (change.metric)
            }
            td.r { (change.was_text) }
            td.r { (change.now_text) }
            td.r { (change.change_percent.map_or("new".to_owned(), |percent| format!("{percent:+.1} %"))) }
        }
    }
}

fn exploration_list(explorations: &[&ExplorationRecord]) -> Markup {
    let mut sorted = explorations.to_vec();
    sorted.sort_by_key(|record| record.causes.is_empty());
    let cards = sorted.iter().enumerate().map(|(index, record)| exploration::gate_section(record, index == 0));
    html! {
        @if !sorted.is_empty() {
            section #explorations {
                h2 { "Explorations" }
                (fold_after(EXPLORATIONS_SHOWN, "exploration", cards))
                p.caption { "The sections below include only the run without faults of each exploration." }
            }
        }
    }
}

/// Omits the runs of failure points, which the matrices summarise. Each would appear as a separate scenario.
fn without_points<'a>(runs: &[LinkedRun<'a>], explorations: &[&ExplorationRecord]) -> Vec<LinkedRun<'a>> {
    let points: BTreeSet<&str> = explorations.iter().flat_map(|it| &it.points).map(|it| it.folder.as_str()).collect();
    let is_point = |page: &str| page.rsplit_once('/').is_some_and(|(folder, _)| points.contains(folder));
    runs.iter().filter(|run| !is_point(run.page)).copied().collect()
}
