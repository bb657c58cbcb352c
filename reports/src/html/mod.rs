//! HTML reports. Each is one self-contained page that works from `file://` and makes no network requests.
//!
//! A run's page shows the verdict, the witness diagram, a zoomable timeline and the statistics, in that order. The maud
//! templates here render everything that is readable without JavaScript. The script (`page/*.js`) draws the lanes and
//! charts from the packed events and implements the message search.

mod against;
mod application;
mod cluster_state;
mod coverage;
mod diagnosis;
mod exploration;
mod gate;
mod history;
mod layout;
mod ledger;
mod load;
mod losses;
mod names;
mod node_logs;
mod outcomes;
mod overview;
mod prose;
mod queue_table;
mod recovery;
mod regions;
mod replicas;
mod run;
mod stalls;
pub(crate) mod store;
mod story;
mod sweep;
mod tables;
mod witness;

use application::Application;
pub use exploration::render_exploration_html;
use ferret_record::Passage;
pub use gate::render_gate_html;
pub use history::{is_history_html, render_history_html};
pub use layout::POLICY;
pub use load::render_load_html;
use maud::{Markup, Render, html};

use ferret_record::{InvariantResult, RunResult};

use crate::{
    ApplicationRecord, EventLog, GateFailure, InvariantVerdict, MessageLedger, Publish, SkippedRuns, Verdict, finding,
    node_log::NodeLine, quantity::instant,
};

/// A run in an overview, with the URL of its page relative to the overview.
#[derive(Clone, Copy, Debug)]
pub struct LinkedRun<'a> {
    pub record: &'a RunResult,
    pub page: &'a str,
}

/// The contents of a run's page.
pub struct RunPage<'a> {
    pub run: &'a RunResult,
    pub events: &'a EventLog,
    pub application: Option<(&'a MessageLedger, &'a ApplicationRecord)>,
    /// In time order.
    pub node_logs: &'a [NodeLine],
}

impl RunPage<'_> {
    pub fn render(&self) -> String {
        let mut events = run::Events::of(self.run, self.events);
        events.node_logs = node_logs::section(self.run, self.node_logs);
        let application = self.application.map(|(ledger, application)| {
            events.losses = ledger::table(ledger);
            Application { record: application.clone(), remedy: None }
        });
        run_page(self.run, &events, application.as_ref(), &[])
    }
}

/// Renders a run's page again after its verdict changed, reusing the events, processes and checks in `page`.
///
/// Returns `None` if `page` does not have the structure that [`RunPage::render`] produces.
pub fn rejudge_run_html(page: &str, run: &RunResult) -> Option<String> {
    with_gate_failures(page, run, &[])
}

/// Like [`rejudge_run_html`]. The page then begins with the reasons why the run fails a gate.
pub fn with_gate_failures(page: &str, run: &RunResult, failures: &[&GateFailure]) -> Option<String> {
    let application = Application::embedded_in(page).ok()?;
    regions::refill(&run_page(run, &run::Events::default(), application.as_ref(), failures), page)
}

pub fn has_gate_failures(page: &str) -> bool {
    page.contains("<ul class=\"gate-failures\">")
}

/// Adds the remedy from an exploration to the page of a failed run.
///
/// Returns `None` if `page` does not have the structure that [`RunPage::render`] produces.
pub fn add_remedy_html(page: &str, run: &RunResult, remedy: &str) -> Option<String> {
    let application = Application { remedy: Some(remedy.to_owned()), ..Application::embedded_in(page).ok()?? };
    regions::refill(&run_page(run, &run::Events::default(), Some(&application), &[]), page)
}

/// Renders the overview of a sweep: its `verdict`, the failures by cause, and the results of each seed.
pub fn render_overview_html(runs: &[LinkedRun<'_>], unmade: &SkippedRuns, verdict: Verdict) -> String {
    let records: Vec<&RunResult> = runs.iter().map(|run| run.record).collect();
    let title = finding::overall(&records, unmade, verdict);
    layout::page(&title, layout::Kind::Overview, overview::overview(runs, unmade, verdict))
}

fn run_page(
    run: &RunResult,
    events: &run::Events,
    application: Option<&Application>,
    failures: &[&GateFailure],
) -> String {
    let word = if failures.is_empty() { run.verdict().word() } else { "Fails the gate" };
    let title = format!("{word}: {}", run.scenario.name);
    layout::page(&title, layout::Kind::Run, run::body(run, events, application, failures))
}

/// The CSS class that colours a verdict.
fn tone(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Pass => "good",
        Verdict::Violated | Verdict::NotDeterministic | Verdict::Internal | Verdict::Regression | Verdict::Vacuous => {
            "bad"
        }
        Verdict::Threshold | Verdict::Undecided | Verdict::Incomplete => "warn",
    }
}

/// A warning gets an exclamation mark, because the question mark of its tone means undecided.
fn result_icon(result: &InvariantResult) -> Markup {
    icon(if result.is_warning() { "over" } else { result_tone(result) })
}

fn result_tone(result: &InvariantResult) -> &'static str {
    if result.is_warning() { "warn" } else { invariant_tone(result.verdict()) }
}

fn invariant_tone(verdict: InvariantVerdict) -> &'static str {
    match verdict {
        InvariantVerdict::Holds => "good",
        InvariantVerdict::Violated => "bad",
        InvariantVerdict::Undecided | InvariantVerdict::NotRecoverable => "warn",
        InvariantVerdict::Vacuous => "void",
    }
}

/// A crossed threshold or an incomplete run gets an exclamation mark, because the question mark means undecided.
fn verdict_icon(verdict: Verdict) -> Markup {
    match verdict {
        Verdict::Threshold | Verdict::Incomplete => icon("over"),
        Verdict::Vacuous => icon("void"),
        other => icon(tone(other)),
    }
}

/// A distinct shape for each tone, so that no information depends on colour alone.
fn icon(tone: &str) -> Markup {
    html! {
        svg.icon viewBox="0 0 16 16" aria-hidden="true" {
            @match tone {
                "good" => { path d="M3 8.5l3.4 3.4L13 4.8" {} }
                "bad" => { path d="M4 4l8 8M12 4l-8 8" {} }
                "warn" => { path d="M5.2 5.6a2.8 2.8 0 1 1 4.4 2.3c-1 .7-1.6 1.2-1.6 2.2M8 13v.2" {} }
                "over" => { path d="M8 3v6.2M8 12.9v.2" {} }
                _ => { circle cx="8" cy="8" r="4.6" {} }
            }
        }
    }
}

fn badge(verdict: Verdict) -> Markup {
    html! { span.badge.(tone(verdict)) { (verdict_icon(verdict)) (verdict.word()) } }
}

/// A reason or an explanation, followed by the output that it quotes.
fn paragraph(passage: &Passage) -> Markup {
    html! { p.why { (prose::prose(&run::sentence(&passage.lead()))) } (output_block(passage.output.lines.iter())) }
}

/// Lines that a process or a check printed. Empty if there are none.
fn output_block(lines: impl ExactSizeIterator<Item = impl Render>) -> Markup {
    html! { @if lines.len() > 0 { pre.output tabindex="0" { (join(lines, "\n")) } } }
}

/// A column header.
fn column(label: &str) -> Markup {
    html! { th scope="col" { (label) } }
}

/// A right-aligned column header.
fn number_column(label: &str) -> Markup {
    html! { th.r scope="col" { (label) } }
}

/// A link that moves the timeline to `at_ns`.
fn time_link(at_ns: u64) -> Markup {
    html! { a href={ "#at=" (at_ns) } { (instant(at_ns)) } }
}

/// A link that shows the events of a message.
fn message_link(run: &RunResult, publish: &Publish) -> Markup {
    let name = names::message(run, publish);
    html! { a href={ "#message=" (name) } { (name) } }
}

/// The id of a fault's table row. It uses the 1-based position, because a repeated step produces several faults.
fn fault_id(run_number: usize, position: usize) -> String {
    format!("run-{run_number}-fault-{position}")
}

/// An SVG image that scrolls horizontally on narrow screens.
fn svg_figure(width: usize, height: usize, label: &str, shapes: Markup) -> Markup {
    html! {
        div.figure { div.scroll {
            svg style={ "--w:" (width) ";--h:" (height) } viewBox={ "0 0 " (width) " " (height) } role="img"
                aria-label=(label) { (shapes) }
        } }
    }
}

/// Formats an SVG coordinate with one decimal.
fn tenths(value: f64) -> String {
    format!("{value:.1}")
}

fn join(items: impl IntoIterator<Item = impl Render>, separator: &str) -> Markup {
    html! { @for (index, item) in items.into_iter().enumerate() { @if index > 0 { (separator) } (item) } }
}

/// The number of items beyond `limit`, if there are any.
fn excess(items: usize, limit: usize) -> Option<u64> {
    (items > limit).then(|| (items - limit) as u64)
}
