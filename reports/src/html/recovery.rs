//! The tables of outages (clients waited and a queue served none) and of recovery times after faults.

use std::cmp::Reverse;

use ferret_record::{FaultRecord, FaultRecovery, FindingName, OUTAGE_MIN_NS, Outage, RunResult, Service};
use maud::{Markup, html};

use super::{column, fault_id, join, number_column, time_link};
use crate::quantity::{duration, instant};

/// The row limit of the outage table, which keeps the longest.
const OUTAGES_MAX: usize = 8;

/// The outages of a run and its recoveries from faults, each in order.
#[derive(Default)]
pub(crate) struct ServiceSummary {
    pub(crate) outages: Vec<Outage>,
    pub(crate) recoveries: Vec<FaultRecovery>,
}

impl ServiceSummary {
    pub(super) fn of(run: &RunResult) -> Self {
        let Some(figures) = &run.figures else { return Self::default() };
        Self { outages: figures.outages.clone(), recoveries: figures.recoveries.clone() }
    }

    /// Returns the outages for the timeline, in time order. One that lies within another is omitted.
    pub(super) fn outermost_outages(&self) -> Vec<&Outage> {
        let mut outages: Vec<&Outage> = self.outages.iter().collect();
        outages.sort_by_key(|outage| (outage.from_ns, Reverse(outage.to_ns)));
        let mut shown_until = 0;
        outages.retain(|outage| {
            let longer = outage.to_ns > shown_until;
            shown_until = shown_until.max(outage.to_ns);
            longer
        });
        outages
    }
}

pub(super) fn table(run: &RunResult, service: &ServiceSummary, number: usize) -> Markup {
    if run.latency.confirm.is_none() && service.outages.is_empty() {
        return Markup::default();
    }
    if run.figures.is_none() {
        return html! { p.caption { "The Ferret that made this run has not recorded its outages and recoveries." } };
    }

    let mut longest: Vec<&Outage> = service.outages.iter().collect();
    longest.sort_by_key(|outage| Reverse(outage.length_ns()));
    longest.truncate(OUTAGES_MAX);
    longest.sort_by_key(|outage| outage.from_ns);
    html! {
        div.columns {
            section #silences { (outage_table(run, &longest, number)) }
            section #recoveries { (recovery_table(run, &service.recoveries, number)) }
        }
    }
}

fn outage_table(run: &RunResult, outages: &[&Outage], number: usize) -> Markup {
    let unwatched = run.figures.as_ref().and_then(|figures| figures.unwatched_queue.as_ref());
    let unmeasured = html! {
        @if let Some(queue) = unwatched { p.caption { "Not measured for " (queue) ": no client waits for its replies." } }
    };
    if outages.is_empty() {
        if let Some(stall) =
            run.invariants.iter().find(|result| result.name == FindingName::Stalls && result.has_occurred())
        {
            return html! { h3 { "Unavailable to a stalled client" } p.caption { (stall.warning_text()) "." } };
        }
        let slowest =
            run.figures.as_ref().and_then(|it| it.worst(|queue| queue.due_to_confirm)).or(run.latency.confirm);
        return html! {
            h3 { "No outage of a whole queue" }
            p.caption {
                "No queue left all of its clients waiting for " (duration(OUTAGE_MIN_NS)) "."
                @if let Some(slowest) = slowest { " The slowest publish waited " b { (duration(slowest.max_ns)) } "." }
            }
            (unmeasured)
        };
    }
    html! {
        h3 { "Unavailable: clients waited, and none was served" }
        div.scroll { table {
            thead { tr {
                (column("Queue")) (column("Without")) (number_column("From")) (number_column("To"))
                (number_column("Duration")) (column("Faults"))
            } }
            tbody {
                @for outage in outages {
                    tr {
                        td { (outage.queue) }
                        td { @if outage.service == Service::Confirms { "confirms" } @else { "deliveries" } }
                        td.r { (time_link(outage.from_ns)) }
                        td.r { (instant(outage.to_ns)) }
                        td.r { b { (duration(outage.length_ns())) } }
                        td { (overlapping_faults(run, outage, number)) }
                    }
                }
            }
        } }
        (unmeasured)
    }
}

/// For each fault, the time from its end until the slowest queue served its clients.
fn recovery_table(run: &RunResult, recoveries: &[FaultRecovery], number: usize) -> Markup {
    let ended: Vec<_> =
        (0..).zip(&run.faults).filter_map(|(index, fault)| Some((index, fault, fault.ended_ns?))).collect();
    if ended.is_empty() {
        return html! { h3 { "No fault ended during the run" } };
    }
    html! {
        h3 { "Recovery: from a fault's end to the next service" }
        div.scroll.tall { table {
            thead { tr {
                (column("Fault")) (number_column("Ended")) (column("Slowest queue")) (number_column("Recovery"))
            } }
            tbody {
                @for (index, fault, ended_ns) in ended {
                    tr {
                        td { (fault_link(index as usize + 1, fault, number)) }
                        td.r { (instant(ended_ns)) }
                        @let found = recoveries.binary_search_by_key(&index, |recovery| recovery.fault);
                        (recovery_cells(run, ended_ns, found.ok().map(|place| &recoveries[place])))
                    }
                }
            }
        } }
    }
}

fn recovery_cells(run: &RunResult, ended_ns: u64, recovery: Option<&FaultRecovery>) -> Markup {
    let Some(FaultRecovery { queue, length_ns, is_finished, .. }) = recovery else {
        let is_after_load = run.timeline.load_stopped_ns.is_some_and(|stopped| ended_ns >= stopped);
        let reason = if is_after_load { "after the load" } else { "no wait depended on it" };
        return html! { td {} td.r { span.faint { (reason) } } };
    };
    html! {
        td { (queue) }
        @if *is_finished {
            td.r { b { (duration(*length_ns)) } }
        } @else {
            td.r { b { "not recovered" } " " (duration(*length_ns)) " later, when the load ended" }
        }
    }
}

fn overlapping_faults(run: &RunResult, outage: &Outage, number: usize) -> Markup {
    let overlapping = (1..).zip(&run.faults).filter(|(_, fault)| {
        let ended = fault.ended_ns.unwrap_or(u64::MAX);
        fault.began_ns.is_some_and(|began| began <= outage.to_ns) && ended >= outage.from_ns
    });
    let links: Vec<Markup> = overlapping.map(|(position, fault)| fault_link(position, fault, number)).collect();
    html! { @if links.is_empty() { span.faint { "no fault" } } @else { (join(links, ", ")) } }
}

fn fault_link(position: usize, fault: &FaultRecord, number: usize) -> Markup {
    html! { a.number href={ "#" (fault_id(number, position)) } { (fault.step) } " " (fault.kind) }
}
