//! The pages of `ferret serve`: the list of stored invocations, comparisons, and one scenario over time.

mod compare;
mod list;
mod over_time;

use maud::{Markup, Render, html};

pub use self::{
    compare::{render_calls_html, render_difference_html},
    list::render_store_html,
    over_time::render_scenario_html,
};
use super::{layout, tone, verdict_icon};
use crate::{StoredRun, escape::url_component};

/// The row limit of a list. The oldest rows are omitted.
const ROWS_MAX: usize = 200;

fn bar(title: &str, filter: Option<&str>) -> Markup {
    let search = html! {
        span.search {
            @if let Some(text) = filter {
                input #filter type="search" placeholder="scenario, tag, invariant, command" aria-label="Filter the list"
                    autocomplete="off" value=(text);
                kbd { "/" }
            }
        }
    };
    layout::bar("/", html! { (title) }, search, Markup::default())
}

/// The bar that the script shows when rows are selected for comparison.
fn compare_bar() -> Markup {
    html! { div #picked hidden { span {} button type="button" { "Compare" } } }
}

fn compare_checkbox(folder: &str) -> Markup {
    html! {
        label.pick { input type="checkbox" data-pick=(folder) aria-label={ "Compare " (folder) }; " Compare" }
    }
}

/// Names the broker of a run, unless that is simulated Warren.
fn broker_line(run: &StoredRun) -> Markup {
    match (run.live_broker.is_some(), run.broker()) {
        (true, Some(broker)) => html! { p.live { "Live on " b { (broker) } " " code { (run.replay) } } },
        (false, Some(broker)) => html! { p.live { "On " b { (broker) } ", in virtual time" } },
        (_, None) => Markup::default(),
    }
}

/// A link to the report in `folder`, or a disabled link if the report is missing.
fn report_link(folder: &str, has_report: bool, class: Option<&str>, content: impl Render) -> Markup {
    if !has_report {
        return html! { a class=[class] aria-disabled="true" title="report.html is missing" { (content) } };
    }
    let segments: Vec<String> =
        folder.split('/').filter(|part| !matches!(*part, "" | ".")).chain(["report.html"]).map(url_component).collect();
    html! { a class=[class] href={ "/files/" (segments.join("/")) } { (content) } }
}

fn scenario_link(name: &str) -> Markup {
    html! { a href={ "/scenario?name=" (url_component(name)) } { (name) } }
}

/// A Unix timestamp. The script replaces the text with the reader's local time.
fn timestamp(seconds: u64) -> Markup {
    html! { time data-seconds=(seconds) { (seconds) " s after 1970" } }
}

fn verdict_link(run: &StoredRun) -> Markup {
    run_chip(run, run.verdict.word())
}

/// A link to a run's report, with the colour and icon of its verdict.
fn run_chip(run: &StoredRun, label: &str) -> Markup {
    let class = format!("chip {}", tone(run.verdict));
    report_link(&run.folder, run.page, Some(&class), html! { (verdict_icon(run.verdict)) (label) })
}
