//! The tables of outages (publishers waited and a queue confirmed nothing) and of recovery times after faults.

use ferret_record::{FaultRecord, OUTAGE_MIN_NS, RunRecord};
use maud::{Markup, html};

use super::{column, fault_id, join, number_column, time_link};
use crate::{
    Attempt, AvailabilityByQueue, EventLog, OutageSpan, Outcome, Recovery,
    quantity::{duration, instant},
};

/// The row limit of the outage table, which keeps the longest.
const OUTAGES_MAX: usize = 8;
/// An outage is shown only if it lasts at least this multiple of the median confirm latency.
const OUTAGE_LATENCY_FACTOR: u64 = 5;

#[derive(Clone, Copy)]
pub(super) struct QueueOutage {
    pub(super) queue: u32,
    pub(super) span: OutageSpan,
}

impl QueueOutage {
    fn length(self) -> u64 {
        self.span.to_ns - self.span.from_ns
    }
}

/// Computes availability with the definition that thresholds use.
fn service(run: &RunRecord, log: &EventLog) -> AvailabilityByQueue {
    if let Some(gaps) = &log.gaps {
        return gaps.service.clone();
    }
    let attempts = log.publishes.iter().map(|publish| {
        (publish.queue, Attempt { client: publish.client, at_ns: publish.at_ns, outcome: publish.outcome })
    });
    let connected = (0..)
        .zip(&run.timeline.clients)
        .flat_map(|(client, lane)| lane.connections.iter().map(move |connection| (connection.from_ns, client)));
    AvailabilityByQueue::new(attempts, connected, run.timeline.load_stopped_ns, run.timeline.end_ns)
}

/// The significant outages for the timeline, in time order. One that lies within another queue's outage is omitted.
pub(super) fn outages(run: &RunRecord, log: &EventLog) -> Vec<QueueOutage> {
    let mut outages = significant_outages(run, &service(run, log));
    outages.sort_by_key(|outage| (outage.span.from_ns, std::cmp::Reverse(outage.span.to_ns)));
    let mut shown_until = 0;
    outages.retain(|outage| {
        let longer = outage.span.to_ns > shown_until;
        shown_until = shown_until.max(outage.span.to_ns);
        longer
    });
    outages
}

fn significant_outages(run: &RunRecord, service: &AvailabilityByQueue) -> Vec<QueueOutage> {
    let median = run.latency.confirm.map_or(0, |confirm| confirm.p50_ns);
    let min = OUTAGE_MIN_NS.max(median.saturating_mul(OUTAGE_LATENCY_FACTOR));
    let of = |queue, outages: &[OutageSpan]| {
        outages.iter().map(|span| QueueOutage { queue, span: *span }).collect::<Vec<_>>()
    };
    let all = service.queues().flat_map(|(queue, availability)| of(queue, &availability.silences));
    let mut long: Vec<QueueOutage> = all.filter(|outage| outage.length() >= min).collect();
    long.sort_by_key(|outage| (outage.span.from_ns, outage.queue));
    long
}

pub(super) fn table(run: &RunRecord, log: &EventLog, number: usize) -> Markup {
    if !log.publishes.iter().any(|publish| matches!(publish.outcome, Some((Outcome::Confirmed, _)))) {
        return Markup::default();
    }
    let service = service(run, log);
    let mut longest = significant_outages(run, &service);
    longest.sort_by_key(|outage| std::cmp::Reverse(outage.length()));
    longest.truncate(OUTAGES_MAX);
    longest.sort_by_key(|outage| (outage.span.from_ns, outage.queue));
    html! {
        div.columns {
            section #silences { (outage_table(run, log, &longest, number)) }
            section #recoveries { (recovery_table(run, log, &service, number)) }
        }
    }
}

fn outage_table(run: &RunRecord, log: &EventLog, outages: &[QueueOutage], number: usize) -> Markup {
    if outages.is_empty() {
        if let Some(stall) = run.invariants.iter().find(|result| result.name == "app-stalls" && result.lost.is_some()) {
            return html! { h3 { "Unavailable to a stalled client" } p.caption { (stall.warning_text()) "." } };
        }
        return html! { h3 { "Always available" } p.caption { "Publishers never waited long without a confirm." } };
    }
    html! {
        h3 { "Unavailable: a queue's publishers waited, nothing was confirmed" }
        div.scroll { table {
            thead { tr {
                (column("Queue")) (number_column("From")) (number_column("To")) (number_column("Duration"))
                (column("Faults"))
            } }
            tbody {
                @for outage in outages {
                    tr {
                        td { (queue_name(log, outage.queue)) }
                        td.r { (time_link(outage.span.from_ns)) }
                        td.r { (instant(outage.span.to_ns)) }
                        td.r { b { (duration(outage.length())) } }
                        td { (overlapping_faults(run, &outage.span, number)) }
                    }
                }
            }
        } }
    }
}

fn queue_name(log: &EventLog, queue: u32) -> &str {
    log.queues.get(queue as usize).map_or("", String::as_str)
}

/// For each fault, the time from its end to the next confirm of the slowest queue.
fn recovery_table(run: &RunRecord, log: &EventLog, service: &AvailabilityByQueue, number: usize) -> Markup {
    let ended: Vec<_> =
        (1..).zip(&run.faults).filter_map(|(position, fault)| Some((position, fault, fault.ended_ns?))).collect();
    if ended.is_empty() {
        return html! { h3 { "No fault ended during the run" } };
    }
    let end_times: Vec<u64> = ended.iter().map(|(.., at)| *at).collect();
    let queues: Vec<(u32, Vec<Recovery>)> =
        service.queues().map(|(queue, availability)| (queue, availability.recoveries(&end_times))).collect();
    let slowest = |index: usize| {
        let of_fault = queues.iter().map(|(queue, recoveries)| (*queue, recoveries[index]));
        of_fault.rev().max_by_key(|(_, recovery)| recovery.rank())
    };
    html! {
        h3 { "Recovery: from a fault's end to the next confirm" }
        div.scroll.tall { table {
            thead { tr {
                (column("Fault")) (number_column("Ended")) (column("Slowest queue")) (number_column("Recovery"))
            } }
            tbody {
                @for (index, (position, fault, ended_ns)) in ended.into_iter().enumerate() {
                    tr {
                        td { (fault_link(position, fault, number)) }
                        td.r { (instant(ended_ns)) }
                        (recovery_cells(log, slowest(index)))
                    }
                }
            }
        } }
    }
}

fn recovery_cells(log: &EventLog, slowest: Option<(u32, Recovery)>) -> Markup {
    let unmeasured = |reason: &str| html! { td {} td.r { span.faint { (reason) } } };
    match slowest {
        Some((queue, Recovery::Took(took))) => {
            html! { td { (queue_name(log, queue)) } td.r { b { (duration(took)) } } }
        }
        Some((_, Recovery::NotWithin(0))) | None => unmeasured("no publisher was waiting"),
        Some((queue, Recovery::NotWithin(waited))) => html! {
            td { (queue_name(log, queue)) }
            td.r { b { "not recovered" } " " (duration(waited)) " later, when the load ended" }
        },
        Some((_, Recovery::Overtaken)) => unmeasured("no confirm before another fault's end"),
        Some((_, Recovery::AfterLoad)) => unmeasured("after the load"),
    }
}

fn overlapping_faults(run: &RunRecord, span: &OutageSpan, number: usize) -> Markup {
    let overlapping = (1..).zip(&run.faults).filter(|(_, fault)| {
        let ended = fault.ended_ns.unwrap_or(u64::MAX);
        fault.began_ns.is_some_and(|began| began <= span.to_ns) && ended >= span.from_ns
    });
    let links: Vec<Markup> = overlapping.map(|(position, fault)| fault_link(position, fault, number)).collect();
    html! { @if links.is_empty() { span.faint { "no fault" } } @else { (join(links, ", ")) } }
}

fn fault_link(position: usize, fault: &FaultRecord, number: usize) -> Markup {
    html! { a.number href={ "#" (fault_id(number, position)) } { (fault.step) } " " (fault.kind) }
}
