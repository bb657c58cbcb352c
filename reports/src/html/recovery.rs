//! When a queue confirmed nothing although its publishers waited, and how long after each fault's end it did again.

use std::fmt::Write;

use crate::{
    Attempt, EventLog, Outcome, Recovery, RunRecord, Service, Silence,
    availability::SILENCE_MIN_NS,
    escape::html,
    quantity::{duration, instant},
};

/// Only the longest silences are listed.
const SILENCES_MAX: usize = 8;
/// A silence is worth a line from so many times the usual confirm latency on.
const SILENCE_LATENCIES: u64 = 5;

/// A silence of one queue.
#[derive(Clone, Copy)]
pub(super) struct QueueSilence {
    pub(super) queue: u32,
    pub(super) silence: Silence,
}

impl QueueSilence {
    fn length(self) -> u64 {
        self.silence.to_ns - self.silence.from_ns
    }
}

/// The rule is that of the thresholds.
fn service(run: &RunRecord, log: &EventLog) -> Service {
    if let Some(gaps) = &log.gaps {
        return gaps.service.clone();
    }
    let attempts = log.publishes.iter().map(|publish| {
        (publish.queue, Attempt { client: publish.client, at_ns: publish.at_ns, outcome: publish.outcome })
    });
    let connected = (0..)
        .zip(&run.timeline.clients)
        .flat_map(|(client, lane)| lane.connections.iter().map(move |connection| (connection.from_ns, client)));
    Service::new(attempts, connected, run.timeline.load_stopped_ns, run.timeline.end_ns)
}

/// The silences that the picture shows, in order of time: those that are worth a line and not within another queue's.
pub(super) fn silences(run: &RunRecord, log: &EventLog) -> Vec<QueueSilence> {
    let mut silences = worth_a_line(run, &service(run, log));
    silences.sort_by_key(|one| (one.silence.from_ns, std::cmp::Reverse(one.silence.to_ns)));
    let mut shown_until = 0;
    silences.retain(|one| {
        let longer = one.silence.to_ns > shown_until;
        shown_until = shown_until.max(one.silence.to_ns);
        longer
    });
    silences
}

fn worth_a_line(run: &RunRecord, service: &Service) -> Vec<QueueSilence> {
    let usual = run.latency.confirm.map_or(0, |confirm| confirm.p50_ns);
    let least = SILENCE_MIN_NS.max(usual.saturating_mul(SILENCE_LATENCIES));
    let of = |queue, silences: &[Silence]| {
        silences.iter().map(|silence| QueueSilence { queue, silence: *silence }).collect::<Vec<_>>()
    };
    let all = service.queues().flat_map(|(queue, one)| of(queue, &one.silences));
    let mut long: Vec<QueueSilence> = all.filter(|silence| silence.length() >= least).collect();
    long.sort_by_key(|one| (one.silence.from_ns, one.queue));
    long
}

pub(super) fn table(run: &RunRecord, log: &EventLog, number: usize) -> String {
    if !log.publishes.iter().any(|publish| matches!(publish.outcome, Some((Outcome::Confirmed, _)))) {
        return String::new();
    }
    let service = service(run, log);
    let mut longest = worth_a_line(run, &service);
    longest.sort_by_key(|silence| std::cmp::Reverse(silence.length()));
    longest.truncate(SILENCES_MAX);
    longest.sort_by_key(|silence| (silence.silence.from_ns, silence.queue));
    let mut out = String::from("<div class=columns><section id=silences>");
    if longest.is_empty() {
        out.push_str("<h3>Always available</h3><p class=caption>Publishers never waited long without a confirm.</p>");
    } else {
        out.push_str(
            "<h3>Unavailable: a queue's publishers waited, nothing was confirmed</h3><div class=scroll><table><thead><tr><th \
             scope=col>Queue</th><th scope=col class=r>From</th><th scope=col class=r>To</th><th scope=col class=r>For</th><th scope=col>During</th></tr></thead><tbody>",
        );
        for one in &longest {
            let silence = &one.silence;
            let _ = write!(
                out,
                "<tr><td>{}</td><td class=r><a href=\"#at={}\">{}</a></td><td class=r>{}</td><td class=r><b>{}</b></td><td>{}</td></tr>",
                name(log, one.queue),
                silence.from_ns,
                instant(silence.from_ns),
                instant(silence.to_ns),
                duration(one.length()),
                faults_within(run, silence, number)
            );
        }
        out.push_str("</tbody></table></div>");
    }
    out.push_str("</section><section id=recoveries>");
    recoveries(&mut out, run, (log, &service), number);
    out.push_str("</section></div>\n");
    out
}

fn name(log: &EventLog, queue: u32) -> String {
    log.queues.get(queue as usize).map_or_else(String::new, |queue| html(queue))
}

/// From the end of each fault to the next confirm, of the queue that took the longest.
fn recoveries(out: &mut String, run: &RunRecord, (log, service): (&EventLog, &Service), number: usize) {
    let ended: Vec<_> =
        (1..).zip(&run.faults).filter_map(|(place, fault)| Some((place, fault, fault.ended_ns?))).collect();
    if ended.is_empty() {
        out.push_str("<h3>No fault ended during the run</h3>");
        return;
    }
    out.push_str(
        "<h3>Recovery: from a fault's end to the next confirm</h3><div class=\"scroll tall\"><table><thead><tr><th \
         scope=col>Fault</th><th scope=col class=r>Ended</th><th scope=col>Slowest queue</th><th scope=col \
         class=r>Recovery</th></tr></thead><tbody>",
    );
    let moments: Vec<u64> = ended.iter().map(|(.., at)| *at).collect();
    let queues: Vec<(u32, Vec<Recovery>)> =
        service.queues().map(|(queue, one)| (queue, one.recoveries(&moments))).collect();
    for (index, (place, fault, ended)) in ended.into_iter().enumerate() {
        let faint = |text: &str| format!("<span class=faint>{text}</span>");
        let of_fault = queues.iter().map(|(queue, recoveries)| (*queue, recoveries[index]));
        let slowest = of_fault.rev().max_by_key(|(_, recovery)| recovery.rank());
        let (queue, took) = match slowest {
            Some((queue, Recovery::Took(took))) => (name(log, queue), format!("<b>{}</b>", duration(took))),
            Some((_, Recovery::NotWithin(0))) | None => (String::new(), faint("nobody waited")),
            Some((queue, Recovery::NotWithin(waited))) => {
                (name(log, queue), format!("<b>not recovered</b> {} later, when the load ended", duration(waited)))
            }
            Some((_, Recovery::Overtaken)) => (String::new(), faint("no confirm before another fault's end")),
            Some((_, Recovery::AfterLoad)) => (String::new(), faint("after the load")),
        };
        let _ = write!(
            out,
            "<tr><td>{} {}</td><td class=r>{}</td><td>{queue}</td><td class=r>{took}</td></tr>",
            step(place, fault, number),
            html(&fault.kind),
            instant(ended)
        );
    }
    out.push_str("</tbody></table></div>");
}

fn faults_within(run: &RunRecord, silence: &Silence, number: usize) -> String {
    let overlapping = (1..).zip(&run.faults).filter(|(_, fault)| {
        let ended = fault.ended_ns.unwrap_or(u64::MAX);
        fault.began_ns.is_some_and(|began| began <= silence.to_ns) && ended >= silence.from_ns
    });
    let named: Vec<String> =
        overlapping.map(|(place, fault)| format!("{} {}", step(place, fault, number), html(&fault.kind))).collect();
    if named.is_empty() { "<span class=faint>no fault</span>".to_owned() } else { named.join(", ") }
}

fn step(place: usize, fault: &crate::FaultRecord, number: usize) -> String {
    format!("<a class=number href=\"#run-{number}-fault-{place}\">{step}</a>", step = fault.step)
}
