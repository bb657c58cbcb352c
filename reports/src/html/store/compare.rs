//! Comparison pages: two invocations run by run, or two runs event by event.

use std::{cmp::Reverse, collections::BTreeMap};

use maud::{Markup, html};

use super::{
    super::{
        badge, column,
        layout::{self, Kind},
        number_column,
    },
    bar, broker_line,
    list::broker_lines,
    report_link, scenario_link, verdict_link,
};
use crate::{
    Difference, Divergence, StoredInvocation, StoredRun, Verdict, WitnessEvent,
    escape::url_component,
    html::prose::prose,
    quantity::{count, duration, plural},
};

/// Runs by scenario name, seed and relative folder. The folder distinguishes scenario files that share a name.
type RunIndex<'a> = BTreeMap<(&'a str, u64, &'a str), &'a StoredRun>;

fn index_runs(call: &StoredInvocation) -> RunIndex<'_> {
    let mut index = RunIndex::new();
    for run in &call.runs {
        let relative = run.folder.strip_prefix(&format!("{}/", call.id)).unwrap_or(&run.folder);
        index.insert((&run.scenario.name, run.seed, relative), run);
    }
    index
}

/// Returns `None` if either run is live, because only a simulation has a trace.
fn have_same_trace(one: &StoredRun, other: &StoredRun) -> Option<bool> {
    (one.live_broker.is_none() && other.live_broker.is_none()).then(|| one.trace_hash == other.trace_hash)
}

/// Renders the comparison of two invocations.
pub fn render_calls_html(first: &StoredInvocation, second: &StoredInvocation) -> String {
    let one = index_runs(first);
    let other = index_runs(second);
    let mut both: Vec<_> = one.iter().filter_map(|(key, run)| Some((*run, *other.get(key)?))).collect();
    both.sort_by_key(|(one, other)| Reverse(one.verdict.max(other.verdict)));
    let same = both.iter().filter(|(one, other)| have_same_trace(one, other) == Some(true)).count();
    let unmatched =
        |mine: &RunIndex<'_>, theirs: &RunIndex<'_>| mine.keys().filter(|key| !theirs.contains_key(*key)).count();
    let body = html! {
        (bar("two invocations compared", None))
        main.overview #top {
            header.store {
                h1 { (plural(both.len(), "run")) " in both" }
                dl.sides {
                    @for (label, call) in [("first", first), ("second", second)] {
                        (side(label, &call.id, call.page, call.verdict, &call.request, broker_lines(call)))
                    }
                }
                p.why {
                    "Identical traces: " (same) ". Only in the first: " (unmatched(&one, &other))
                    "; only in the second: " (unmatched(&other, &one)) "."
                }
            }
            @if !both.is_empty() {
                div.scroll { table.pairs {
                    thead { tr {
                        (column("Scenario")) (number_column("Seed"))
                        (column("First")) (column("Second")) (column("Trace"))
                        (number_column("confirm p99")) (number_column("unavailable")) (number_column("recovery"))
                        (column(""))
                    } }
                    tbody { @for (one, other) in both { (pair_row(one, other)) } }
                } }
            }
        }
    };
    layout::page("Two invocations compared", Kind::Store, body)
}

fn pair_row(first: &StoredRun, second: &StoredRun) -> Markup {
    let p99 = |run: &StoredRun| run.latency.confirm.map(|confirm| confirm.p99_ns);
    let url = format!("/compare?a={}&b={}", url_component(&first.folder), url_component(&second.folder));
    html! {
        tr {
            th scope="row" { (scenario_link(&first.scenario.name)) }
            td.r { (first.seed) }
            td { (verdict_link(first)) }
            td { (verdict_link(second)) }
            td { (have_same_trace(first, second).map_or("live", |same| if same { "same" } else { "differs" })) }
            td.r { (change(p99(first), p99(second))) }
            td.r { (change(Some(first.latency.unavailable_max_ns), Some(second.latency.unavailable_max_ns))) }
            td.r { (change(first.latency.recovery_max(), second.latency.recovery_max())) }
            td { a href=(url) { "compare" } }
        }
    }
}

fn change(old: Option<u64>, new: Option<u64>) -> Markup {
    let text = |value: Option<u64>| value.map_or("–".to_owned(), duration);
    html! { @if old == new { span.faint { (text(old)) } } @else { (text(old)) " → " b { (text(new)) } } }
}

/// One side of a comparison, with a link to its report.
fn side(label: &str, folder: &str, has_report: bool, verdict: Verdict, note: &str, broker: Markup) -> Markup {
    html! {
        div {
            dt { (label) }
            dd {
                (badge(verdict)) (report_link(folder, has_report, None, folder))
                @if !note.is_empty() { " " code { (note) } }
                (broker)
            }
        }
    }
}

/// The error of `difference` says why the events cannot be compared, and has the metrics that differ.
pub fn render_difference_html(
    first: &StoredRun,
    second: &StoredRun,
    difference: Result<&Difference, (&str, &[[String; 3]])>,
) -> String {
    let broker = |run: &StoredRun| broker_line(run);
    let title = |run: &StoredRun| format!("{} seed {}", run.scenario.name, run.seed);
    let one = title(first);
    let other = title(second);
    let heading = if one == other { one } else { format!("{one} and {other}") };
    let note = |run: &StoredRun| run.sabotage.as_ref().map(|bug| format!("planted: {bug}")).unwrap_or_default();
    let body = html! {
        (bar("two runs compared", None))
        main.overview #top {
            header.store {
                h1 { (heading) }
                dl.sides {
                    @for (label, run) in [("first", first), ("second", second)] {
                        (side(label, &run.folder, run.page, run.verdict, &note(run), broker(run)))
                    }
                }
            }
            @match difference {
                Err((reason, moved)) => {
                    p.why { "Their events cannot be compared: " (prose(reason)) }
                    section { (changed_metrics(moved)) }
                }
                Ok(difference) => {
                    @if difference.texts_differ { p.why { "The scenarios' texts differ." } }
                    section { (divergence(&difference.parting)) }
                    section { (changed_metrics(&difference.moved)) }
                }
            }
        }
    };
    layout::page(&heading, Kind::Store, body)
}

fn divergence(divergence: &Divergence) -> Markup {
    match divergence {
        Divergence::Nowhere { events } => html! {
            h2 { "The histories are equal" }
            p.caption { (count(*events)) " events." }
        },
        Divergence::At { event, both, then: [first, second] } => html! {
            h2 { "The runs part at event " (count(*event)) }
            div.scroll { table.parting {
                @for (side, events) in [("both", both), ("first", first), ("second", second)] {
                    @for event in events { (event_row(side, event)) }
                }
                @for (side, events) in [("first", first), ("second", second)] {
                    @if events.is_empty() {
                        tr.(side) { th scope="row" { (side) } td {} td {} td.what { "the run has ended" } }
                    }
                }
            } }
        },
    }
}

fn event_row(side: &str, event: &WitnessEvent) -> Markup {
    let time = format!("{:.6} s", event.at_ns as f64 / 1e9);
    html! { tr.(side) { th scope="row" { (side) } td.r { (time) } td { (event.who) } td.what { (event.what) } } }
}

fn changed_metrics(changes: &[[String; 3]]) -> Markup {
    if changes.is_empty() {
        return html! { h2 { "No metric changed" } };
    }
    html! {
        h2 { "Changed metrics" }
        div.scroll { table.moved {
            thead { tr { (column("Metric")) (column("First")) (column("Second")) } }
            tbody {
                @for [name, first, second] in changes {
                    tr { th scope="row" { (name) } td { (first) } td { (second) } }
                }
            }
        } }
    }
}
