//! Draws the messages between the replicas of a Raft group, and each replica's state at the selected event.
//!
//! The page has the state of every event, and `page/replicas.js` only chooses the one that is shown.

use ferret_record::{
    RunResult,
    replica_story::{ReplicaEvent, ReplicaState, ReplicaStory},
};
use maud::{Markup, html};

use super::{column, number_column, prose::prose, witness::node_class};
use crate::quantity::{count, instant, plural};

/// The logs are drawn from this many entries before the story's entry, or before the end of the shortest one.
const ENTRIES_BEFORE: u64 = 3;
const ENTRIES_SHOWN: u64 = 10;

/// Returns the sentences for the first screen.
pub(super) fn summary(run: &RunResult) -> Markup {
    html! {
        @if let Some(story) = run.replicas.as_ref().filter(|story| !story.summary.is_empty()) {
            p.why #replica-summary {
                (prose(&story.summary.join(" "))) " " a href="#replicas" { "See the replicas" }
            }
        }
    }
}

pub(super) fn section(run: &RunResult) -> Markup {
    let Some(story) = &run.replicas else { return Markup::default() };
    html! {
        section.replicas #replicas {
            h3 { "The replicas of " (story.group) }
            p.caption { "Select an event to see each replica's state after it." }
            div.replica-view {
                div.scroll { table.events {
                    thead { tr {
                        (number_column("At"))
                        @for node in &story.nodes { th.line.(node_class(run, node)) aria-hidden="true" { (node) } }
                        // A narrow page hides the last column but one, which is "Who" in the other tables of events.
                        th hidden {}
                        (column("What"))
                    } }
                    tbody { @for (index, event) in story.events.iter().enumerate() { (row(run, story, index, event)) } }
                } }
                div.replica-states aria-live="polite" {
                    @for (index, event) in story.events.iter().enumerate() {
                        div hidden[index != story.key_event] { (states(run, story, event)) }
                    }
                    p.caption {
                        "Each box is an entry, with its term. " span.entry.committed { "2" } " is committed, "
                        span.entry.durable { "2" } " is durable, and " span.entry { "2" } " is only in memory."
                    }
                }
            }
        }
    }
}

fn row(run: &RunResult, story: &ReplicaStory, index: usize, event: &ReplicaEvent) -> Markup {
    html! {
        tr.struck[event.node.is_none()].selected[index == story.key_event] tabindex="0" {
            td.r { (instant(event.at_ns)) }
            @for (lane, (node, replica)) in story.nodes.iter().zip(&event.replicas).enumerate() {
                td.line.(node_class(run, node)).dead[!replica.role.is_running()] aria-hidden="true" {
                    @if let Some(part) = event.message.and_then(|message| arrow_part(message, lane)) { b.(part) {} }
                    @if event.node == Some(lane) { i.node {} }
                }
            }
            td.what { (prose(&event.what)) }
        }
    }
}

/// Returns the CSS classes of the part of a message's arrow that lies in `lane`.
fn arrow_part([from, to]: [usize; 2], lane: usize) -> Option<&'static str> {
    if lane < from.min(to) || lane > from.max(to) {
        return None;
    }
    Some(match (lane == from, lane == to, from < to) {
        (true, _, true) => "arrow right-half",
        (true, _, false) => "arrow left-half",
        (_, true, true) => "arrow left-half head",
        (_, true, false) => "arrow right-half head",
        _ => "arrow",
    })
}

fn states(run: &RunResult, story: &ReplicaStory, event: &ReplicaEvent) -> Markup {
    let shortest = event.replicas.iter().map(ReplicaState::last).filter(|last| *last > 0).min();
    let first = story.index.or(shortest).unwrap_or_default().saturating_sub(ENTRIES_BEFORE).max(1);
    let indexes = first..first.saturating_add(ENTRIES_SHOWN);
    html! {
        h4 { "At " (instant(event.at_ns)) }
        div.scroll { table {
            thead { tr {
                (column("Node")) (column("Role")) (number_column("Term")) (number_column("Last"))
                (number_column("Durable")) (number_column("Committed"))
            } }
            tbody { @for (node, replica) in story.nodes.iter().zip(&event.replicas) {
                tr {
                    th.(node_class(run, node)) scope="row" { (node) }
                    td { (replica.role.word()) }
                    @for number in [replica.term, replica.last(), replica.durable, replica.committed] { td.r { (number) } }
                }
            } }
        } }
        p.caption { "Entries " (indexes.start) " to " (indexes.end - 1) }
        @for (node, replica) in story.nodes.iter().zip(&event.replicas) {
            div.log.(node_class(run, node)) {
                b { (node) }
                @for index in indexes.clone() { (entry(replica, index, story.index == Some(index))) }
            }
        }
    }
}

fn entry(replica: &ReplicaState, index: u64, is_chosen: bool) -> Markup {
    let term = replica.term_at(index);
    let state = match term {
        None if index <= replica.snapshot => "in the snapshot",
        None => "missing",
        Some(_) if index <= replica.committed => "committed",
        Some(_) if index <= replica.durable => "durable",
        Some(_) => "in memory",
    };
    html! {
        span.entry.chosen[is_chosen].missing[term.is_none()].committed[state == "committed"].durable[state == "durable"]
            title={ "Entry " (index) ": " (state) } {
            @match term { Some(term) => (term), None if index <= replica.snapshot => "s", None => "·" }
        }
    }
}

/// Lists the classes of the broker's steps, if the run has recorded them.
pub(super) fn steps(run: &RunResult) -> Markup {
    html! {
        @if !run.step_counts.is_empty() {
            details.fold #broker-steps {
                summary { h3 { "The broker's steps: " (plural(run.step_counts.len(), "name")) } }
                div.scroll { table {
                    thead { tr { (column("Name")) (number_column("Steps of all nodes")) } }
                    tbody { @for (name, steps) in &run.step_counts { tr { td { (name) } td.r { (count(*steps)) } } } }
                } }
            }
        }
    }
}
