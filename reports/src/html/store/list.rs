//! The filterable list of stored invocations, each with its verdict and its failed runs.

use std::collections::{BTreeMap, BTreeSet};

use maud::{Markup, Render, html};

use super::{
    super::{
        badge, excess, join,
        layout::{self, Kind},
        tone, verdict_icon,
    },
    ROWS_MAX, bar, compare_bar, compare_checkbox, report_link, run_chip, scenario_link, timestamp,
};
use crate::{
    StoreFilter, StoredInvocation, StoredRun, Verdict,
    escape::{clip, url_component},
    quantity::{count, plural, seconds},
    quoted,
};

/// The maximum number of scenarios, of causes, and of runs per cause in one list item.
const NAMED_MAX: usize = 6;

/// Renders the invocations that match `filter`. `calls` must be the whole store, newest first.
pub fn render_store_html(store: &str, calls: &[StoredInvocation], filter: &StoreFilter) -> String {
    let shown: Vec<&StoredInvocation> = calls.iter().filter(|call| filter.picks(call)).collect();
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
            (filter_chips(calls, filter))
            @if calls.is_empty() {
                p.why {
                    "Nothing was run yet. Type " code { "ferret demo" } " or " code { "ferret run scenarios/smoke" }
                    ", and reload this page."
                }
            } @else if shown.is_empty() {
                p.why { "Nothing matches the filter. " a href="/" { "Show all" } "." }
            }
            ol.calls { @for call in shown.iter().take(ROWS_MAX) { (item(call)) } }
            @if let Some(more) = excess(shown.len(), ROWS_MAX) {
                p.caption { "Older invocations not shown: " (count(more)) ". Use the filter to find them." }
            }
        }
        (compare_bar())
    };
    layout::page("Runs", Kind::Store, body)
}

/// Links that toggle the filter for a verdict or a tag.
fn filter_chips(calls: &[StoredInvocation], filter: &StoreFilter) -> Markup {
    let mut verdicts = Vec::new();
    for verdict in Verdict::ALL {
        let times = calls.iter().filter(|call| call.verdict == verdict).count();
        let chosen = filter.verdict == Some(verdict);
        if times > 0 || chosen {
            let toggled = StoreFilter { verdict: (!chosen).then_some(verdict), ..filter.clone() };
            let label = html! { (verdict_icon(verdict)) (verdict.word()) " " small { (times) } };
            verdicts.push(chip(&toggled, tone(verdict), chosen, label));
        }
    }
    let mut tags: BTreeSet<&str> =
        calls.iter().flat_map(|call| &call.runs).flat_map(|run| &run.scenario.tags).map(String::as_str).collect();
    tags.extend(filter.tag.as_deref());
    let mut tagged = Vec::new();
    for tag in tags {
        let chosen = filter.tag.as_deref() == Some(tag);
        let toggled = StoreFilter { tag: (!chosen).then(|| tag.to_owned()), ..filter.clone() };
        tagged.push(chip(&toggled, "void", chosen, tag));
    }
    html! {
        @for (name, chips) in [("Verdict", verdicts), ("Tag", tagged)] {
            @if !chips.is_empty() { p.filters { span { (name) } @for chip in chips { (chip) " " } } }
        }
    }
}

fn chip(target: &StoreFilter, tone: &str, chosen: bool, label: impl Render) -> Markup {
    html! { a.chip.(tone) href=(list_url(target)) aria-current=[chosen.then_some("true")] { (label) } }
}

fn list_url(filter: &StoreFilter) -> String {
    let mut parts = Vec::new();
    if !filter.text.is_empty() {
        parts.push(format!("text={}", url_component(&filter.text)));
    }
    if let Some(verdict) = filter.verdict {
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
        _ if call.runs.len() == 1 => "1 run".to_owned(),
        0 => plural(call.runs.len(), "run"),
        failed => format!("{failed} of {} failed", plural(call.runs.len(), "run")),
    };
    // The other runs of an exploration are variants of the first run's scenario.
    let named = call.runs.get(..1).filter(|_| call.request == "explore").unwrap_or(&call.runs);
    let seeds = seeds_of(call.runs.iter().map(|run| run.seed));
    html! {
        li.call {
            label.pick { (compare_checkbox(&call.id)) }
            div {
                p.head {
                    (badge(call.verdict)) " " (report_link(&call.id, call.page, Some("id"), &call.id))
                    " " span.faint { (timestamp(call.time)) }
                    " " @if let Some(gate) = &call.gate { b { "gate " (gate) } }
                    " " @if !call.request.is_empty() { code { (call.request) } }
                }
                p.what {
                    (scenario_links(named))
                    " " span.faint { (seeds) " · " (outcome) " · " (seconds(wall)) " of runs" }
                }
                (failures(&failed))
                @if let Some(reason) = call.unreadable.first() {
                    p.state.warn {
                        (plural(call.unreadable.len(), "record")) " cannot be relied on: " (clip(reason, 200))
                    }
                }
            }
        }
    }
}

fn scenario_links(runs: &[StoredRun]) -> Markup {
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

/// Links to the failed runs, grouped by cause.
fn failures(failed: &[&StoredRun]) -> Markup {
    let mut causes: BTreeMap<String, Vec<&StoredRun>> = BTreeMap::new();
    for run in failed {
        let violated: Vec<&str> = run.violated().collect();
        let cause = match (&violated[..], run.reasons.first()) {
            ([], Some(reason)) => clip(quoted::without_output(reason), 110),
            ([], None) => run.verdict.word().to_lowercase(),
            // Further violations usually follow from the first.
            ([only], _) => format!("{only} violated"),
            ([first, ..], _) => format!("{first} and others violated"),
        };
        causes.entry(cause).or_default().push(run);
    }
    html! {
        @for (cause, runs) in causes.iter().take(NAMED_MAX) {
            p.failed {
                (cause) " "
                @for run in runs.iter().take(NAMED_MAX) {
                    (run_chip(run, &format!("{} seed {}", run.scenario.name, run.seed))) " "
                }
                @if let Some(more) = excess(runs.len(), NAMED_MAX) { "and " (more) " more" }
            }
        }
    }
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
