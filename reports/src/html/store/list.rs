//! The filterable list of stored invocations, each with its verdict and its failed runs.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

use maud::{Markup, Render, html};

use super::{
    super::{
        badge, excess, icon, join,
        layout::{self, Kind},
        overview::fold_after,
        sweep::tally,
        tone, verdict_icon,
    },
    ROWS_MAX, bar, broker_line, compare_bar, compare_checkbox, report_link, run_chip, scenario_link, timestamp,
};
use crate::{
    GateCheck, StoreFilter, StoredInvocation, StoredRun, Verdict,
    escape::{clip, url_component},
    html::prose::prose,
    quantity::{count, plural, seconds},
};

/// The maximum number of scenarios, and of runs per cause, in one list item.
const NAMED_MAX: usize = 4;
/// A list item folds its commands, checks and causes after this many of each.
const LINES_SHOWN: usize = 2;
const INVOCATIONS_SHOWN: usize = 20;

/// Renders the list of a store. `failed_only` omits the invocations that pass.
pub fn render_store_html(
    store: &str,
    calls: &[StoredInvocation],
    unsearched_folders: &[String],
    filter: &StoreFilter,
    failed_only: bool,
) -> String {
    let candidates = calls.iter().filter(|call| !failed_only || call.verdict != Verdict::Pass);
    let shown: Vec<&StoredInvocation> = candidates.filter(|call| filter.matches(call)).collect();
    let (newest, older) = shown[..shown.len().min(ROWS_MAX)].split_at(shown.len().min(INVOCATIONS_SHOWN));
    let list = |calls: &[&StoredInvocation]| html! { ol.calls { @for call in calls { (item(call)) } } };
    let body = html! {
        (bar("", Some(&filter.text)))
        main.overview #top {
            header.store {
                h1 {
                    (plural(shown.len(), "invocation"))
                    @if shown.len() != calls.len() { " of " (count(calls.len() as u64)) }
                    " in " code { (store) }
                }
            }
            (filter_chips(calls, filter, failed_only))
            (unsearched(unsearched_folders))
            @if calls.is_empty() {
                p.why {
                    "No results found. Type " code { "ferret demo" } " or " code { "ferret run scenarios/smoke" }
                    ", and reload this page."
                }
            } @else if shown.is_empty() {
                p.why { "Nothing matches the filter. " a href="/" { "Show all" } "." }
            }
            (list(newest))
            @if !older.is_empty() {
                details.fold { summary { (plural(older.len(), "older invocation")) } (list(older)) }
            }
            @if let Some(more) = excess(shown.len(), ROWS_MAX) {
                p.caption { "Older invocations not shown: " (count(more)) ". Use the filter to find them." }
            }
        }
        (compare_bar())
    };
    layout::page("Runs", Kind::Store, body)
}

fn unsearched(folders: &[String]) -> Markup {
    html! {
        @if !folders.is_empty() {
            details.fold #unsearched {
                summary { "Some folders were not searched" }
                ul.more {
                    @for folder in folders.iter().take(ROWS_MAX) { li { (folder) } }
                    @if let Some(more) = excess(folders.len(), ROWS_MAX) { li { "and " (count(more)) " more" } }
                }
                p.caption { "To search one of them, run " code { "ferret serve FOLDER" } "." }
            }
        }
    }
}

/// Links that toggle the filter for all failures, a verdict or a tag.
fn filter_chips(calls: &[StoredInvocation], filter: &StoreFilter, failed_only: bool) -> Markup {
    let mut verdicts = Vec::new();
    let failed = calls.iter().filter(|call| call.verdict != Verdict::Pass).count();
    if failed > 0 || failed_only {
        let url = list_url(&StoreFilter { verdict: None, ..filter.clone() }, !failed_only);
        verdicts.push(chip(&url, "bad", failed_only, html! { (icon("bad")) "All failures " small { (failed) } }));
    }
    for verdict in Verdict::ALL.into_iter().rev() {
        let times = calls.iter().filter(|call| call.verdict == verdict).count();
        let chosen = filter.verdict == Some(verdict);
        if times > 0 || chosen {
            let toggled = StoreFilter { verdict: (!chosen).then_some(verdict), ..filter.clone() };
            let label = html! { (verdict_icon(verdict)) (verdict.word()) " " small { (times) } };
            verdicts.push(chip(&list_url(&toggled, false), tone(verdict), chosen, label));
        }
    }
    let mut tags: BTreeSet<&str> =
        calls.iter().flat_map(|call| &call.runs).flat_map(|run| &run.scenario.tags).map(String::as_str).collect();
    tags.extend(filter.tag.as_deref());
    let mut tagged = Vec::new();
    for tag in tags {
        let chosen = filter.tag.as_deref() == Some(tag);
        let toggled = StoreFilter { tag: (!chosen).then(|| tag.to_owned()), ..filter.clone() };
        tagged.push(chip(&list_url(&toggled, failed_only), "void", chosen, tag));
    }
    html! {
        @for (name, chips) in [("Verdict", verdicts), ("Tag", tagged)] {
            @if !chips.is_empty() { p.filters { span { (name) } @for chip in chips { (chip) " " } } }
        }
    }
}

fn chip(url: &str, tone: &str, chosen: bool, label: impl Render) -> Markup {
    html! { a.chip.(tone) href=(url) aria-current=[chosen.then_some("true")] { (label) } }
}

fn list_url(filter: &StoreFilter, failed_only: bool) -> String {
    let mut parts = Vec::new();
    if !filter.text.is_empty() {
        parts.push(format!("text={}", url_component(&filter.text)));
    }
    if failed_only {
        parts.push("verdict=failed".to_owned());
    } else if let Some(verdict) = filter.verdict {
        parts.push(format!("verdict={}", verdict.name()));
    }
    if let Some(tag) = &filter.tag {
        parts.push(format!("tag={}", url_component(tag)));
    }
    if parts.is_empty() { "/".to_owned() } else { format!("/?{}", parts.join("&")) }
}

fn item(call: &StoredInvocation) -> Markup {
    let failed: Vec<&StoredRun> = call.runs.iter().filter(|run| run.verdict != Verdict::Pass).collect();
    let wall: f64 =
        call.runs.iter().map(|run| run.wall_seconds).filter(|wall| wall.is_finite()).fold(0.0, |sum, one| sum + one);
    let outcome = match failed.len() {
        0 => plural(call.runs.len(), "run"),
        failed => tally(failed, call.runs.len(), "run"),
    };
    let seeds = seeds_of(call.runs.iter().map(|run| run.seed));
    html! {
        li.call {
            div {
                (compare_checkbox(&call.id))
                p.head {
                    (badge(call.verdict)) " " (report_link(&call.id, call.page, Some("id"), &call.id))
                    " " span.faint { (timestamp(call.time)) }
                    " " @if let Some(gate) = &call.gate { b { "gate " (gate) } }
                    " " @if !call.request.is_empty() { code { (call.request) } }
                }
                p.what {
                    (scenario_links(&without_points(call)))
                    " " span.faint { (seeds) " · " (outcome) " · " (seconds(wall)) " of runs" }
                }
                (broker_lines(call))
                (failed_checks(&call.checks))
                (failures(&failed))
                @if let Some(reason) = call.unreadable.first() {
                    p.state.warn {
                        (plural(call.unreadable.len(), "record")) " cannot be relied on: " (prose(&clip(reason, 200)))
                    }
                }
            }
        }
    }
}

/// Omits the failure points of explorations. They follow the run without faults, and are named `SCENARIO.NUMBER-…`.
fn without_points(call: &StoredInvocation) -> Vec<&StoredRun> {
    let mut runs: Vec<&StoredRun> = call.runs.iter().collect();
    runs.dedup_by(|run, first| {
        let suffix = run.scenario.name.strip_prefix(&first.scenario.name).and_then(|rest| rest.strip_prefix('.'));
        call.request == "explore" || suffix.is_some_and(|rest| rest.starts_with(|c: char| c.is_ascii_digit()))
    });
    runs
}

/// The command of each live scenario, and each broker other than simulated Warren.
pub(super) fn broker_lines(call: &StoredInvocation) -> Markup {
    let mut runs = without_points(call);
    let mut seen = BTreeSet::new();
    runs.retain(|run| {
        // The commands of one scenario differ only in their seed.
        let command = run.live_broker.as_ref().map(|_| &run.scenario.name);
        run.broker().is_some_and(|broker| seen.insert((broker, command)))
    });
    fold_after(LINES_SHOWN, "command", runs.into_iter().map(broker_line))
}

fn failed_checks(checks: &[GateCheck]) -> Markup {
    let mut failed: Vec<_> = checks.iter().filter(|check| check.verdict != Verdict::Pass).collect();
    failed.sort_by_key(|check| Reverse(check.verdict));
    let line = |check: &GateCheck| {
        html! { p.failed { b { (check.name) } ": " (clip(&check.finding, 160)) } }
    };
    fold_after(LINES_SHOWN, "failed check", failed.into_iter().map(line))
}

fn scenario_links(runs: &[&StoredRun]) -> Markup {
    let names: BTreeSet<&str> = runs.iter().map(|run| run.scenario.name.as_str()).collect();
    html! {
        (join(names.iter().copied().take(NAMED_MAX).map(scenario_link), ", "))
        @if let Some(more) = excess(names.len(), NAMED_MAX) { ", " (more) " more" }
    }
}

/// Summarizes seeds: `seed 7`, `seeds 1 to 20`, `12 seeds between 3 and 417`.
fn seeds_of(seeds: impl Iterator<Item = u64>) -> String {
    let seeds: BTreeSet<u64> = seeds.collect();
    match (seeds.first(), seeds.last()) {
        (Some(first), Some(last)) if first == last => format!("seed {first}"),
        (Some(first), Some(last)) if last - first == seeds.len() as u64 - 1 => format!("seeds {first} to {last}"),
        (Some(first), Some(last)) => format!("{} seeds between {first} and {last}", seeds.len()),
        _ => "no seed".to_owned(),
    }
}

/// Links to the failed runs, grouped by cause, the worst first.
fn failures(failed: &[&StoredRun]) -> Markup {
    let mut causes: BTreeMap<_, Vec<&StoredRun>> = BTreeMap::new();
    for run in failed {
        let failure = &run.failure;
        let cause = match (&failure.violated[..], &failure.reason) {
            ([], Some(reason)) => clip(reason, 110),
            ([], None) => run.verdict.word().to_lowercase(),
            // Further violations usually follow from the first.
            ([only], _) => format!("{only} violated"),
            ([first, ..], _) => format!("{first} and others violated"),
        };
        causes.entry((Reverse(run.verdict), cause)).or_default().push(run);
    }
    let lines = causes.iter().map(|((_, cause), runs)| {
        html! {
            p.failed {
                (prose(cause)) " "
                @for run in runs.iter().take(NAMED_MAX) {
                    (run_chip(run, &format!("{} seed {}", run.scenario.name, run.seed))) " "
                }
                @if let Some(more) = excess(runs.len(), NAMED_MAX) { "and " (more) " more" }
            }
        }
    });
    fold_after(LINES_SHOWN, "cause", lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_consecutive_seeds_are_shown_as_a_range() {
        let seeds = |seeds: &[u64]| seeds_of(seeds.iter().copied());
        assert_eq!(seeds(&[]), "no seed");
        assert_eq!(seeds(&[7, 7]), "seed 7");
        assert_eq!(seeds(&[3, 1, 2]), "seeds 1 to 3");
        assert_eq!(seeds(&[3, 1]), "2 seeds between 1 and 3");
        assert_eq!(seeds(&[0, u64::MAX]), "2 seeds between 0 and 18446744073709551615");
    }
}
