//! The overview of a sweep: the overall verdict, the failures grouped by cause, and the results of each seed.
//!
//! Every list shows its worst items and folds the rest, so the page's length does not depend on the number of runs.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{Reason, RunResult, ScenarioWarning};
use maud::{Markup, html};

use super::{
    LinkedRun, badge, excess, join, layout, paragraph,
    prose::{plain, prose},
    sweep, tone, verdict_icon, witness,
};
use crate::{
    GateFailure, SkippedRuns, Verdict, finding,
    quantity::{count, plural, seconds, speed},
};

/// The maximum number of runs, and of scenarios, that one cause shows.
const NAMED_MAX: usize = 6;
const CAUSES_SHOWN: usize = 5;
const WARNINGS_SHOWN: usize = 2;

pub(super) fn overview(runs: &[LinkedRun<'_>], unmade: &SkippedRuns, verdict: Verdict) -> Markup {
    let records: Vec<&RunResult> = runs.iter().map(|run| run.record).collect();
    let is_empty = runs.is_empty() && verdict == Verdict::Pass;
    html! {
        (layout::bar("#top", html! { (plural(runs.len(), "run")) }, html! { span.search {} }, Markup::default()))
        main.overview #top {
            header.hero.(if is_empty { "void" } else { tone(verdict) }) {
                h1 { @if !is_empty { (badge(verdict)) " " } (heading(&records, unmade, verdict)) }
                p.why { (totals(&records, runs)) (skipped(unmade)) }
                @if let Some(account) = crate::account::account_summary(&records) { p.why { (account) "." } }
                @if let Some(scope) = crate::scope::scope(&records) { p.why { (scope) } }
            }
            (sections(runs, &[]))
        }
    }
}

pub(super) fn skipped(unmade: &SkippedRuns) -> Markup {
    html! { @if !unmade.runs.is_empty() { " Skipped: " (plural(unmade.runs.len(), "run")) "; " (prose(&unmade.why)) "." } }
}

/// The causes, the warnings, the seeds and the coverage of `runs`. `failures` are those of a gate.
pub(super) fn sections(runs: &[LinkedRun<'_>], failures: &[GateFailure]) -> Markup {
    let records: Vec<&RunResult> = runs.iter().map(|run| run.record).collect();
    html! {
        @if !runs.is_empty() {
            (causes(runs))
            (warnings(&records))
            (sweep::scenarios(runs, failures))
            (sweep::coverage(&records))
        }
    }
}

/// Shows the first `shown` items, and folds the others under a label such as "3 more causes".
pub(super) fn fold_after(shown: usize, noun: &str, items: impl IntoIterator<Item = Markup>) -> Markup {
    let items: Vec<Markup> = items.into_iter().collect();
    let (first, rest) = items.split_at(shown.min(items.len()));
    let noun = if first.is_empty() { noun.to_owned() } else { format!("more {noun}") };
    html! {
        (join(first, " "))
        @if !rest.is_empty() { details.fold { summary { (plural(rest.len(), &noun)) } (join(rest, " ")) } }
    }
}

/// Lists each warning once per scenario.
pub(super) fn warnings(runs: &[&RunResult]) -> Markup {
    let warnings = ScenarioWarning::all(runs.iter().copied());
    let cards = warnings.iter().map(|warning| {
        html! {
            article.cause.warn {
                h3 { (warning.run.scenario.name) ": " (prose(&warning.title())) }
                (paragraph(&warning.result.warning_text()))
            }
        }
    });
    html! {
        @if !warnings.is_empty() {
            section #warnings { h2 { "Warnings" } (fold_after(WARNINGS_SHOWN, "warning", cards)) }
        }
    }
}

/// Runs that failed in the same way.
struct Cause<'a> {
    key: String,
    runs: Vec<LinkedRun<'a>>,
}

/// Groups failed runs by cause, ordered by severity and then frequency. Each cause shows one run in detail.
fn causes(runs: &[LinkedRun<'_>]) -> Markup {
    let mut causes: Vec<Cause<'_>> = Vec::new();
    for run in runs.iter().filter(|run| run.record.verdict() != Verdict::Pass) {
        let key = cause(run.record);
        match causes.iter_mut().find(|cause| cause.key == key) {
            Some(cause) => cause.runs.push(*run),
            None => causes.push(Cause { key, runs: vec![*run] }),
        }
    }
    if causes.is_empty() {
        return Markup::default();
    }
    for cause in causes.iter_mut().filter(|cause| cause.runs[0].record.verdict() == Verdict::Threshold) {
        cause.runs.sort_by_key(|run| std::cmp::Reverse(finding::excess(run.record)));
    }
    causes.sort_by_key(|cause| std::cmp::Reverse((cause.runs[0].record.verdict(), cause.runs.len())));
    html! {
        section #causes {
            h2 { "Failures by cause: " (plural(causes.len(), "cause")) }
            (fold_after(CAUSES_SHOWN, "cause", (1..).zip(&causes).map(|(number, cause)| cause_card(number, cause))))
        }
    }
}

fn cause_card(number: usize, cause: &Cause<'_>) -> Markup {
    let example = cause.runs[0].record;
    html! {
        article.cause.(tone(example.verdict())) id={ "cause-" (number) } {
            details open[number == 1] {
                summary {
                    h3 { (badge(example.verdict())) " " (prose(&title(cause))) }
                    span.times {
                        (plural(cause.runs.len(), "run")) " in " (scenarios(&cause.runs))
                        (other_violations(&cause.runs))
                    }
                }
                (paragraph(&finding::reasons(example)[0]))
                (replay(example))
                div.seeds { (chips(&cause.runs)) }
                @if let Some(first) = example.violated().next().filter(|first| !first.witness.is_empty()) {
                    details.fold {
                        summary { "Witness of seed " (example.seed) ": " (plural(first.witness.len(), "event")) }
                        (witness::diagram(example, &first.witness, None))
                    }
                }
            }
        }
    }
}

fn scenarios(runs: &[LinkedRun<'_>]) -> Markup {
    let names: BTreeSet<&str> = runs.iter().map(|run| run.record.scenario.name.as_str()).collect();
    html! {
        (join(names.iter().take(NAMED_MAX), ", "))
        @if let Some(more) = excess(names.len(), NAMED_MAX) { " and " (count(more)) " more" }
    }
}

fn chips(runs: &[LinkedRun<'_>]) -> Markup {
    let single_scenario = runs.iter().all(|run| run.record.scenario.name == runs[0].record.scenario.name);
    let chips = runs.iter().map(|LinkedRun { record, page }| {
        html! {
            a.chip.(tone(record.verdict())) href=(page) title=(plain(&finding::headline(record))) {
                (verdict_icon(record.verdict()))
                @if !single_scenario { (record.scenario.name) " " }
                "seed " (record.seed)
            }
        }
    });
    fold_after(NAMED_MAX, "run", chips)
}

pub(super) fn replay(run: &RunResult) -> Markup {
    command(run.replay_label(), &run.replay)
}

/// A command with a button that copies it.
pub(super) fn command(label: &str, command: &str) -> Markup {
    html! {
        div.replay {
            span.label { (label) }
            code { (command) }
            button type="button" data-copy=(command) { "Copy" }
        }
    }
}

/// The grouping key of a failure: the first violated invariant, or else the kind of the first reason.
/// Further violations are ignored, because they usually follow from the first.
fn cause(run: &RunResult) -> String {
    if let Some(first) = run.violated().next() {
        return format!("{:?} {}", run.verdict(), first.name);
    }
    format!("{:?} {}", run.verdict(), run.reasons().first().map(Reason::key).unwrap_or_default())
}

/// The invariants that were violated besides the first, each with its number of runs.
fn other_violations(runs: &[LinkedRun<'_>]) -> Markup {
    let mut times: BTreeMap<&str, usize> = BTreeMap::new();
    for name in runs.iter().flat_map(|run| run.record.violated().skip(1)).map(|result| result.name.as_str()) {
        *times.entry(name).or_default() += 1;
    }
    let labels = times.iter().map(|(name, times)| format!("{name} ({times})"));
    html! { @if !times.is_empty() { " · also violated: " (join(labels, ", ")) } }
}

fn title(cause: &Cause<'_>) -> String {
    let example = cause.runs[0].record;
    match example.violated().next() {
        Some(first) => format!("{} is violated", first.name),
        None => finding::headline(example),
    }
}

/// The page title without the verdict, which the badge shows.
pub(super) fn heading(runs: &[&RunResult], unmade: &SkippedRuns, verdict: Verdict) -> String {
    capitalize(&finding::tally(runs, unmade, verdict, ""))
}

/// Sums up `runs`. Only the scenarios of the `listed` runs are counted.
pub(super) fn totals(runs: &[&RunResult], listed: &[LinkedRun<'_>]) -> String {
    if runs.is_empty() {
        return "There are no results.".to_owned();
    }
    let sum = |value: fn(&RunResult) -> f64| {
        runs.iter().map(|run| value(run)).filter(|v| v.is_finite()).fold(0.0, |sum, one| sum + one)
    };
    let simulated = sum(|run| run.virtual_seconds);
    let wall = sum(|run| run.wall_seconds);
    let published: u64 = runs.iter().map(|run| run.messages.published).sum();
    let confirmed: u64 = runs.iter().map(|run| run.messages.confirmed).sum();
    let faults = runs.iter().flat_map(|run| &run.faults).filter(|fault| fault.bit).count();
    let took = match runs.iter().all(|run| run.broker.is_some()) {
        true => format!("in {} on real processes", seconds(wall)),
        false if runs.iter().any(|run| run.broker.is_some()) => {
            format!("in {}, partly on real processes", seconds(wall))
        }
        false => {
            let ratio = speed(simulated, wall).map_or(String::new(), |ratio| format!(", {ratio} real time"));
            format!("{} simulated in {}{ratio}", seconds(simulated), seconds(wall))
        }
    };
    let scenarios: BTreeSet<&str> = listed.iter().map(|run| run.record.scenario.name.as_str()).collect();
    format!(
        "{} over {}: {} published and {} confirmed under {}, {took}.",
        capitalize(&plural(scenarios.len(), "scenario")),
        plural(runs.len(), "run"),
        plural(published as usize, "message"),
        count(confirmed),
        plural(faults, "fault"),
    )
}

fn capitalize(text: &str) -> String {
    let mut characters = text.chars();
    characters.next().map_or(String::new(), |c| c.to_uppercase().chain(characters).collect())
}
