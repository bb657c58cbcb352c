//! The page of one run: verdict, witness, timeline, invariants, statistics and scenario.

use ferret_record::{InvariantResult, RunResult};
use maud::{Markup, PreEscaped, html};
use serde_json::json;

use super::{
    application::{self, Application},
    diagnosis, join, layout, losses, outcomes,
    prose::{plain, prose},
    recovery,
    regions::region,
    result_icon, result_tone, stalls,
    story::Ids,
    tables, witness,
};
use crate::{
    EventLog, GateFailure, InvariantVerdict, PrunedSummary, Quantiles, Verdict,
    escape::json_in_script,
    events::Packed,
    finding,
    quantity::{count, duration, instant_short, seconds, speed},
    scope,
};

/// The run number in element ids, such as `run-1-fault-2`.
pub(super) const NUMBER: usize = 1;

/// The parts of the page that are rendered from the event log.
#[derive(Default)]
pub(super) struct Events {
    pub(super) losses: Markup,
    pub(super) node_logs: Markup,
    outcomes: Markup,
    recovery: Markup,
    data: Markup,
}

impl Events {
    pub(super) fn of(run: &RunResult, log: &EventLog) -> Self {
        let packed = Packed::new(log);
        let service = recovery::ServiceSummary::of(run);
        let outages = service.outermost_outages();
        let outages: Vec<_> =
            outages.iter().map(|outage| json!([outage.from_ns, outage.to_ns, outage.queue])).collect();
        let mut layout = packed.layout;
        layout["silences"] = json!(outages);
        if let Some(gaps) = &log.gaps {
            layout["gaps"] = pruned_summary(run, gaps);
        }
        Self {
            losses: losses::map(run, log),
            node_logs: Markup::default(),
            outcomes: outcomes::table(run, log),
            recovery: recovery::table(run, &service, NUMBER),
            data: html! {
                script #layout type="application/json" { (json_in_script(&layout)) }
                script #events type="text/plain" { (packed.data) }
            },
        }
    }
}

/// Per-bucket chart data for the period in which events were pruned.
fn pruned_summary(run: &RunResult, gaps: &PrunedSummary) -> serde_json::Value {
    let quantiles = |of: &Option<Quantiles>| of.map(|of| [of.p50_ns, of.p99_ns, of.max_ns]);
    let buckets = || run.latency.buckets.iter();
    let objection =
        gaps.objection.as_ref().map(|why| sentence(&format!(" Pruning was suspended for part of the run: {why}")));
    let caption = format!(
        "This run is long. Up to {}, the page omits {} events of settled messages and old log entries. All of them \
         were checked and counted. In that period, charts use steps of {}, and pale areas show only the remaining \
         events. Run with --hold all to keep every event.{}",
        instant_short(gaps.until_ns),
        count(gaps.events),
        duration(run.latency.bucket_ns),
        objection.unwrap_or_default()
    );
    json!({
        "until": gaps.until_ns,
        "every": run.latency.bucket_ns,
        "counts": buckets().map(|it| [it.published, it.confirmed, it.delivered]).collect::<Vec<_>>(),
        "confirms": buckets().map(|it| quantiles(&it.confirm)).collect::<Vec<_>>(),
        "deliveries": gaps.deliveries.iter().map(quantiles).collect::<Vec<_>>(),
        "depths": gaps.depths,
        "words": caption,
    })
}

pub(super) fn body(
    run: &RunResult,
    events: &Events,
    application: Option<&Application>,
    failures: &[&GateFailure],
) -> Markup {
    let account = crate::account::of_run(run).filter(|_| application.is_none());
    let fates = html! { @if let Some(account) = account { (super::ledger::table(account)) } };
    // The headline of a pass has the fates already.
    let leads_with_fates = run.verdict() != Verdict::Pass;
    html! {
        (bar(run))
        main.run #top {
            (diagnosis::first_screen(run, application, failures))
            @if leads_with_fates { (fates) }
            section.life #life hidden aria-live="polite" {}
            (timeline(run))
            @if !leads_with_fates { (fates) }
            @if let Some(Application { record, .. }) = application {
                (application::stacks(run, record))
                (application::log(run, record))
                (application::checks(run, record))
                (Ids::of(record).section())
            }
            (tables::faults(run, NUMBER))
            (super::cluster_state::section(run))
            (tables::chaos(run))
            (super::replicas::steps(run))
            // These share a region, so that the pages of earlier versions have the same regions.
            (region(html! { (events.node_logs) (events.losses) }))
            (region(&events.outcomes))
            (region(&events.recovery))
            (stalls::table(run))
            (invariants(run))
            div.columns {
                div { (tables::quantiles(run)) (tables::messages(run)) (tables::growth(run)) }
                div { (tables::thresholds(run)) (tables::sometimes(run)) }
            }
            (tables::scenario(run, NUMBER))
        }
        // The browser tests search the file for `id=record>`, and maud always quotes attributes.
        (PreEscaped("<script type=\"application/json\" id=record>"))
        (json_in_script(&lanes(run)))
        (PreEscaped("</script>"))
        @if let Some(application) = application { (application.embed()) }
        (region(&events.data))
    }
}

/// The top bar, with the scenario, the seed and the message search.
fn bar(run: &RunResult) -> Markup {
    let title = html! { (run.scenario.name) " " span.seed { "seed " (run.seed) } };
    let client = run.timeline.clients.first().map_or("pub-1", |client| &client.name);
    let search = html! {
        div.search {
            input #search type="search" autocomplete="off" spellcheck="false"
                placeholder={ "Find a message, e.g. " (client) "/1" }
                aria-label="Find a message by its name, or a time such as 14.2s" disabled;
            kbd { "/" }
            ul #found role="listbox" hidden {}
        }
    };
    // The script shows this link if the page lies in the folder of its sweep or gate.
    let help = html! { a #all-results href=(super::names::OVERVIEW) hidden { "All results" } button #help type="button" aria-label="Keyboard shortcuts" { "?" } };
    layout::bar("#top", title, search, help)
}

/// The timeline's controls, and the containers that the script draws into.
fn timeline(run: &RunResult) -> Markup {
    html! {
        section.timeline #timeline aria-label="Timeline of the run" tabindex="0" {
            div.tools {
                h3 { "Timeline" @if run.broker.is_none() { ", in virtual time" } }
                output #span {}
                span.buttons {
                    button type="button" data-do="in" aria-label="Zoom in" { "+" }
                    button type="button" data-do="out" aria-label="Zoom out" { "−" }
                    button type="button" data-do="fit" { "Whole run" }
                    button type="button" data-do="links" { "All links" }
                }
            }
            div.overview-strip {}
            div.panels #panels { p.waiting #waiting { "Unpacking the events…" } }
            noscript { p.waiting { "Enable JavaScript to see the lanes and charts." } }
            p.caption { (describe_phases(run)) }
        }
    }
}

/// The parameters of the run. `replayable` says whether a second simulation gave the same run.
pub(super) fn parameters(run: &RunResult, replayable: Option<bool>) -> Markup {
    html! {
        dl {
            div { dt { "Scenario" } dd { (run.scenario.name) } }
            div { dt { "Seed" } dd { (run.seed) } }
            @if let Some(bug) = &run.sabotage { div.sabotage { dt { "Planted bug" } dd { code { (bug) } } } }
            @let unchecked = scope::unchecked(&[run]);
            @if !unchecked.is_empty() { div { dt { "Not checked" } dd { (unchecked.join(", ")) } } }
            @if let Some(broker) = &run.broker {
                div { dt { "Broker" } dd { (broker) } }
                div { dt { "Duration" } dd { (seconds(run.wall_seconds)) } }
            } @else {
                div { dt { "Broker" } dd { (scope::broker(run)) } }
                div {
                    dt { "Simulated" }
                    dd {
                        (seconds(run.virtual_seconds)) " in " (seconds(run.wall_seconds))
                        @if let Some(ratio) = speed(run.virtual_seconds, run.wall_seconds) { " (" (ratio) ")" }
                    }
                }
                div {
                    dt { "Trace hash" }
                    dd { code title={ "over " (count(run.trace_events)) " events" } { (run.trace_hash) } }
                }
            }
            @if let Some(replayable) = replayable {
                div {
                    dt { "Replays" }
                    @if replayable { dd { "exactly" } } @else { dd.state.warn { "no: a second run differed" } }
                }
            }
        }
    }
}

fn invariants(run: &RunResult) -> Markup {
    html! {
        section {
            @if run.invariants.is_empty() {
                h3 { "No invariant was checked" }
            } @else {
                h3 { (invariants_title(run)) }
                ul.invariants { @for result in finding::by_severity(&run.invariants) { (invariant(result)) } }
            }
            (excuses(run))
        }
    }
}

/// Lists everything that was found and did not count.
fn excuses(run: &RunResult) -> Markup {
    let results = run.invariants.iter().chain(run.invariants.set_aside());
    let used: Vec<_> = results.flat_map(|result| result.excuses().iter().map(move |excuse| (result, excuse))).collect();
    html! {
        @if !used.is_empty() {
            h3 #excuses { "Excuses" }
            ul.excuses {
                @for (result, excuse) in used {
                    li {
                        b { (result.name) } ": " (prose(result.impact())) " — " code { (excuse.kind.name()) }
                        " (" (excuse.kind.effect().word()) "). " (prose(excuse.kind.rule().1))
                        " Evidence: " (prose(&excuse.evidence))
                    }
                }
            }
        }
    }
}

fn invariant(result: &InvariantResult) -> Markup {
    let has_section = witness::has_section(result);
    html! {
        li.(result_tone(result)) {
            span.mark { (result_icon(result)) (result.word()) }
            div {
                h4 {
                    @if has_section { a href={ "#" (witness::anchor(result, NUMBER)) } { (result.name) } }
                    @else { (result.name) }
                }
                // Records of earlier versions have no description.
                @if !result.promise.is_empty() { p { (prose(&sentence_case(&result.promise))) } }
                p.checked {
                    @if result.verdict() == InvariantVerdict::Vacuous { "nothing to check" }
                    @else { b { (count(result.checked)) } " " (result.unit) }
                    @if !result.required { " · not required" }
                }
                @if !has_section && !result.shown_witness().is_empty() {
                    p.checked { (join(result.witness.iter().map(|event| prose(&event.what)), "; ")) }
                }
            }
        }
    }
}

fn invariants_title(run: &RunResult) -> String {
    let of = |verdict| run.invariants.iter().filter(|i| i.verdict() == verdict && !i.is_warning()).count();
    let parts: Vec<String> = [
        (of(InvariantVerdict::Violated), "violated"),
        (of(InvariantVerdict::Undecided), "undecided"),
        (of(InvariantVerdict::NotRecoverable), "not recoverable"),
        (run.warnings().count(), "with a warning"),
        (of(InvariantVerdict::Holds), "hold"),
        (of(InvariantVerdict::Vacuous), "vacuous"),
    ]
    .into_iter()
    .filter(|(n, _)| *n > 0)
    .map(|(n, word)| format!("{n} {}", if n == 1 && word == "hold" { "holds" } else { word }))
    .collect();
    format!("Invariants: {}", parts.join(", "))
}

fn describe_phases(run: &RunResult) -> String {
    let timeline = &run.timeline;
    let mut parts = Vec::new();
    for (at, what) in [
        (timeline.load_stopped_ns, "Load stopped at"),
        (timeline.healed_ns, "all faults healed at"),
        (timeline.drain_began_ns, "the final drain began at"),
        (Some(timeline.end_ns), "the run ended at"),
    ] {
        if let Some(at) = at {
            parts.push(format!("{what} {}", instant_short(at)));
        }
    }
    sentence(&sentence_case(&parts.join(", ")))
}

/// The part of the record that the script needs to draw the lanes.
fn lanes(run: &RunResult) -> serde_json::Value {
    let timeline = &run.timeline;
    json!({
        "end": timeline.end_ns,
        "phases": [timeline.load_stopped_ns, timeline.healed_ns, timeline.drain_began_ns],
        "nodes": timeline.nodes,
        "clients": timeline.clients.iter().map(|client| json!({
            "name": client.name,
            "role": client.role,
            "connections": client.connections.iter().map(|c| json!([c.from_ns, c.to_ns, c.node])).collect::<Vec<_>>(),
        })).collect::<Vec<_>>(),
        "leaders": timeline.leaders.iter().map(|l| json!([l.group, l.node, l.term, l.from_ns, l.to_ns])).collect::<Vec<_>>(),
        "down": timeline.down.iter().map(|d| json!([d.node, d.how, d.from_ns, d.to_ns])).collect::<Vec<_>>(),
        "faults": run.faults.iter().map(|fault| json!({
            "step": fault.step,
            "kind": fault.kind.name(),
            "what": plain(&fault.description),
            "effect": plain(&fault.effect_text()),
            "from": fault.began_ns,
            "to": fault.ended_ns,
            "nodes": fault.nodes,
            "bit": fault.bit,
            "early": fault.is_cut_short || fault.unfinished.is_some(),
        })).collect::<Vec<_>>(),
        // Like a live run, a run on RabbitMQ has no events from inside the nodes.
        "live": run.broker_label().is_some(),
    })
}

/// Appends a full stop unless `text` ends with punctuation.
pub(super) fn sentence(text: &str) -> String {
    let ended = text.trim_end().ends_with(['.', '!', '?', ':', ';']);
    if ended { text.to_owned() } else { format!("{text}.") }
}

/// Capitalizes `text`, unless its first word has a non-letter and is therefore probably an identifier.
pub(super) fn sentence_case(text: &str) -> String {
    let first = text.split_whitespace().next().unwrap_or("");
    if !first.chars().all(char::is_alphabetic) {
        return text.to_owned();
    }
    let mut characters = text.chars();
    characters.next().map_or(String::new(), |c| c.to_uppercase().chain(characters).collect())
}
