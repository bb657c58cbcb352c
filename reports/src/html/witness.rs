//! Draws a witness as a sequence diagram, with one lifeline per client, node and disk, and the active faults marked.
//!
//! The diagram is an HTML table, so that its text wraps, prints and works with screen readers.

use std::collections::BTreeSet;

use ferret_record::{InvariantResult, RunResult};
use maud::{Markup, html};

use super::{column, fault_id, number_column, prose::prose};
use crate::{
    InvariantVerdict, WitnessEvent, WitnessKind,
    quantity::{count, duration, instant},
};

/// A diagram with more lifelines is unreadable, so it lists the events without any.
const LINES_MAX: usize = 12;

/// A longer witness has its middle events omitted.
const EVENTS_MAX: usize = 200;

/// Whether the page has a witness section for this result.
pub(super) fn has_section(invariant: &InvariantResult) -> bool {
    let passed = matches!(invariant.verdict(), InvariantVerdict::Holds | InvariantVerdict::Vacuous);
    invariant.is_warning()
        || invariant.is_note()
        || !passed && (invariant.explanation.is_some() || !invariant.witness.is_empty())
}

/// The id of the witness section.
pub(super) fn anchor(invariant: &InvariantResult, number: usize) -> String {
    let name: String = invariant.name.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '-' }).collect();
    format!("run-{number}-{name}")
}

#[derive(Clone, PartialEq)]
struct Lifeline<'a> {
    who: &'a str,
    disk: bool,
}

/// The lifelines of a witness: clients first, then each node with its disk.
fn lines<'a>(run: &RunResult, witness: &'a [WitnessEvent]) -> Vec<Lifeline<'a>> {
    let mut lines: Vec<Lifeline<'a>> = Vec::new();
    let mut add = |who, disk| {
        let line = Lifeline { who, disk };
        if !lines.contains(&line) {
            lines.push(line);
        }
    };
    for event in witness {
        match event.kind {
            WitnessKind::Client | WitnessKind::Node | WitnessKind::NodeUp => add(&event.who, false),
            WitnessKind::Disk | WitnessKind::NodeDown => {
                add(&event.who, false);
                add(&event.who, true);
            }
            WitnessKind::FaultBegan(_) | WitnessKind::FaultEnded(_) | WitnessKind::Run => {}
        }
    }
    let position = |who: &str| run.timeline.nodes.iter().position(|node| node == who).map_or(0, |index| index + 1);
    lines.sort_by_key(|line| (position(line.who), line.disk));
    if lines.len() > LINES_MAX {
        lines.clear();
    }
    lines
}

/// The nodes that are down and the faults that are active at one row of the diagram.
#[derive(Default)]
struct FaultState<'a> {
    down: BTreeSet<&'a str>,
    faults: BTreeSet<u32>,
}

impl<'a> FaultState<'a> {
    fn before(&mut self, event: &'a WitnessEvent) {
        match event.kind {
            WitnessKind::FaultBegan(fault) => drop(self.faults.insert(fault)),
            WitnessKind::NodeUp => drop(self.down.remove(event.who.as_str())),
            // A node that emits an event is running.
            WitnessKind::Node | WitnessKind::Disk => drop(self.down.remove(event.who.as_str())),
            _ => {}
        }
    }

    fn after(&mut self, run: &RunResult, event: &'a WitnessEvent) {
        match event.kind {
            // A node that a fault stopped restarts when the fault ends.
            WitnessKind::FaultEnded(fault) => {
                self.faults.remove(&fault);
                let ended = run.faults.get(fault as usize);
                self.down.retain(|node| !ended.is_some_and(|fault| targets(fault, node)));
            }
            WitnessKind::NodeDown => drop(self.down.insert(&event.who)),
            _ => {}
        }
    }

    fn affects(&self, run: &RunResult, who: &str) -> bool {
        let targeted = |fault: &u32| run.faults.get(*fault as usize).is_some_and(|fault| targets(fault, who));
        self.faults.iter().any(targeted)
    }
}

fn targets(fault: &ferret_record::FaultRecord, who: &str) -> bool {
    fault.nodes.iter().any(|node| node == who)
}

/// Renders the diagram. Faults link to the fault table of run `number`; pass `None` if the page has no such table.
pub(super) fn diagram(run: &RunResult, witness: &[WitnessEvent], number: Option<usize>) -> Markup {
    if witness.is_empty() {
        return Markup::default();
    }
    let lines = lines(run, witness);
    let mut rows = Vec::new();
    let skipped = witness.len().saturating_sub(EVENTS_MAX);
    let cut = EVENTS_MAX / 2;
    let mut state = FaultState::default();
    let mut before: Option<u64> = None;
    for (i, event) in witness.iter().enumerate() {
        state.before(event);
        if skipped == 0 || !(cut..cut + skipped).contains(&i) {
            rows.push(row(run, &lines, &state, event, before, number));
            before = Some(event.at_ns);
        } else if i == cut {
            let span = lines.len() + 4;
            rows.push(html! { tr { td colspan=(span) { "… " (count(skipped as u64)) " more events …" } } });
        }
        state.after(run, event);
    }
    html! {
        div.scroll { table.events {
            thead { tr {
                (number_column("At"))
                th.r.after scope="col" { "After" }
                @for line in &lines {
                    th.line.(node_class(run, line.who)) aria-hidden="true" {
                        span { (line.who) @if line.disk { small { "disk" } } }
                    }
                }
                (column("Who")) (column("What"))
            } }
            tbody { @for row in rows { (row) } }
        } }
    }
}

fn row(
    run: &RunResult,
    lines: &[Lifeline<'_>],
    state: &FaultState<'_>,
    event: &WitnessEvent,
    before: Option<u64>,
    number: Option<usize>,
) -> Markup {
    let (class, fault) = match event.kind {
        WitnessKind::FaultBegan(fault) | WitnessKind::FaultEnded(fault) => (Some("struck"), Some(fault as usize)),
        WitnessKind::NodeDown => (Some("fatal"), None),
        _ => (None, None),
    };
    let step = fault.and_then(|fault| Some((fault + 1, run.faults.get(fault)?.step)));
    html! {
        tr class=[class] data-at=(event.at_ns) {
            td.r { (instant(event.at_ns)) }
            td.r.faint.after { @if let Some(before) = before { "+" (duration(event.at_ns.saturating_sub(before))) } }
            @for line in lines {
                @let down = state.down.contains(line.who);
                @let affected = state.affects(run, line.who);
                td.line.(node_class(run, line.who)).dead[down].struck[affected] aria-hidden="true" {
                    (mark(run, line, event))
                }
            }
            th scope="row" { (event.who) }
            td.what {
                @if let Some((position, step)) = step {
                    @if let Some(number) = number { a.number href={ "#" (fault_id(number, position)) } { (step) } }
                    @else { span.number { (step) } }
                    " "
                }
                (prose(&event.what))
            }
        }
    }
}

/// The symbol of an event on a lifeline. Empty if the event does not involve that lifeline.
fn mark(run: &RunResult, line: &Lifeline<'_>, event: &WitnessEvent) -> Markup {
    let own = line.who == event.who;
    match event.kind {
        WitnessKind::Client if own => html! { i.client {} },
        WitnessKind::Node if own && !line.disk => html! { i.node {} },
        WitnessKind::NodeUp if own && !line.disk => html! { i.up {} },
        WitnessKind::Disk if own && line.disk => html! { i.disk {} },
        WitnessKind::NodeDown if own => html! { i.down { "✕" } },
        WitnessKind::FaultBegan(fault)
            if !line.disk && run.faults.get(fault as usize).is_some_and(|fault| targets(fault, line.who)) =>
        {
            html! { i.fault {} }
        }
        _ => Markup::default(),
    }
}

/// The CSS class of a node's colour, which is consistent across the page.
pub(super) fn node_class(run: &RunResult, node: &str) -> String {
    match run.timeline.nodes.iter().position(|other| other == node) {
        Some(index) => format!("n{}", index % 7),
        None => "nx".to_owned(),
    }
}
