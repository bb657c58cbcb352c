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
    ExplorationRecord, GateCheck, GateRecord, MetricMove, QueueTable, SkippedRuns, UpgradeReport, Verdict,
    gate_headline::{headline_sentences, is_accepted_bug},
    queue_table::GateFile,
    scope::scope,
};

const CHECKS_SHOWN: usize = 5;
const ENTRIES_SHOWN: usize = 8;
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
    let failed_cards = failed.iter().enumerate().map(|(index, check)| check_card(gate, check, runs, index == 0));
    let passed_cards = passed.iter().map(|check| check_card(gate, check, runs, false));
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
                    @if (worst_run != Verdict::Pass && gate.verdict != Verdict::Pass) || !unmade.runs.is_empty() {
                        (overview::heading(&records, unmade, worst_run)) ". "
                    }
                    @if !records.is_empty() || (against.is_none() && queues.is_none()) { (overview::totals(&records, &listed)) }
                    (overview::skipped(unmade))
                }
                @if let Some(scope) = scope(&records) { p.why { (scope) } }
            }
            (what_changed(gate))
            @if let Some(upgrade) = queues.and_then(|table| table.upgrade.as_ref()) { (upgrade_report(upgrade)) }
            (what_to_do(gate, queues))
            @if let Some(table) = queues { (queue_table::section(table, runs)) }
            @if let Some(comparison) = against { (against::section(comparison)) }
            section #policy {
                h2 { "Checks" }
                (fold_after(CHECKS_SHOWN, "failed check", failed_cards))
                @for check in &accepted { (check_card(gate, check, runs, false)) }
                (fold_after(if failed.is_empty() { CHECKS_SHOWN } else { 0 }, "passing check", passed_cards))
            }
            (changes(&gate.significant_moves()))
            (exploration_list(explorations))
            @if queues.is_some() && !listed.is_empty() {
                details.fold #runs { summary { "All runs" } (overview::sections(&listed, &gate.failures)) }
            } @else {
                (overview::sections(&listed, &gate.failures))
            }
            (coverage::section(&records))
        }
    };
    layout::page(&format!("{}: gate {}", gate.verdict.word(), gate.name), layout::Kind::Gate, body)
}

fn what_changed(gate: &GateRecord) -> Markup {
    let lines = gate.changes.iter().map(|change| {
        html! {
            p.entry {
                @if change.is_regression { span.state.bad { (icon("bad")) "Regression" } " " }
                (prose(&change.text)) "."
            }
        }
    });
    html! {
        @if !gate.changes.is_empty() {
            section.notes #changed { h2 { "What has changed" } (fold_after(ENTRIES_SHOWN, "change", lines)) }
        }
    }
}

fn upgrade_report(upgrade: &UpgradeReport) -> Markup {
    html! {
        section.notes #upgrade {
            h2 { (upgrade.title()) }
            @for (label, text) in upgrade.entries() {
                @let (tone, shape) = if label == "refused" { ("bad", "bad") } else { ("warn", "over") };
                p.entry { span.state.(tone) { (icon(shape)) (label) } " " (prose(text)) "." }
            }
            @if upgrade.entries().next().is_none() { p.entry { "The newer version accepts all of your files." } }
        }
    }
}

fn what_to_do(gate: &GateRecord, table: Option<&QueueTable>) -> Markup {
    let steps = html! {
        @if let Some(table) = table { (queue_table::advice(table)) }
        @for step in &gate.next_steps { li { (prose(step)) } }
    };
    html! { @if !steps.0.is_empty() { section.notes #steps { h2 { "What to do" } ul { (steps) } } } }
}

fn check_card(gate: &GateRecord, check: &GateCheck, runs: &[LinkedRun<'_>], is_open: bool) -> Markup {
    let has_failed = |run: &&LinkedRun<'_>| {
        let is_listed = gate.failures.iter().any(|it| it.check == check.name && it.is_of(run.record));
        check.verdict != Verdict::Pass && (is_listed || check.replay.as_ref() == Some(&run.record.replay))
    };
    let links = runs.iter().filter(has_failed).map(|LinkedRun { record, page }| {
        html! { a.chip.bad href=(page) { (icon("bad")) (record.scenario.name) " seed " (record.seed) } }
    });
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
                div.seeds { (fold_after(CHECKS_SHOWN, "run", links)) }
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
