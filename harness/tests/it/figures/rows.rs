//! The expected value of each metric. The match in [`row`] has no default arm, so a new metric needs a row.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, PublishOutcome, nanos};
use ferret_scenario::{Metric, Quantile};
use warren_platform::Observation;

use super::{
    Run,
    draw::{Effect, Platform},
    naive::{MS, Naive, Outage, Samples, Span, first_disturbance, publishers},
};

const SECOND: u64 = 1000 * MS;
/// Replies that are in flight still arrive after a fault has begun.
const IN_FLIGHT: u64 = 150 * MS;
/// No request takes this long on Warren without a fault.
const HEALTHY_MAX: u64 = 200 * MS;
/// The naive due times are rounded differently.
const ROUNDING: u64 = 1000;
const BODY_BYTES: u64 = 2048;

#[derive(Clone, Copy, Debug)]
pub(super) enum Expected {
    NotMeasured,
    Between(u64, u64),
    /// The metric need not have a value.
    AtMost(u64),
}

const ANY: Expected = Expected::AtMost(u64::MAX);

impl Expected {
    pub(super) fn allows(self, value: Option<u64>) -> bool {
        match self {
            Self::NotMeasured => value.is_none(),
            Self::Between(low, high) => value.is_some_and(|value| (low..=high).contains(&value)),
            Self::AtMost(high) => value.is_none_or(|value| value <= high),
        }
    }

    fn exactly(value: Option<u64>) -> Self {
        value.map_or(Self::NotMeasured, |value| Self::Between(value, value))
    }

    fn about(value: u64) -> Self {
        if value == 0 {
            Self::AtMost(ROUNDING)
        } else {
            Self::Between(value.saturating_sub(ROUNDING), value + ROUNDING)
        }
    }

    fn at_least(value: u64) -> Self {
        if value == 0 { ANY } else { Self::Between(value, u64::MAX) }
    }
}

pub(super) struct Row {
    /// By the naive computation from the history.
    pub(super) naive: Expected,
    /// By the scenario's faults and rates.
    pub(super) truth: Expected,
}

pub(super) fn row(metric: Metric, run: &Run, naive: &Naive) -> Row {
    let is_application = run.case.platform == Platform::Application;
    let is_warren = run.case.platform == Platform::Warren;
    let not_measured = Row { naive: Expected::NotMeasured, truth: Expected::NotMeasured };
    // The history of an application does not have its refused connections.
    let of_outages = |outages: &[Outage]| if is_application { ANY } else { Expected::about(longest(outages)) };

    match metric {
        Metric::Confirm(quantile) => {
            let truth = if quantile == Quantile::Max { slowest_confirm(run, naive) } else { ANY };
            Row { naive: Expected::exactly(worst(&naive.confirm, quantile)), truth }
        }
        Metric::DueToConfirm(_) | Metric::DeliveryOutageMax if is_application => not_measured,
        Metric::DueToConfirm(quantile) => Row {
            naive: Expected::about(worst(&naive.due_to_confirm, quantile).unwrap_or(0)),
            truth: due_to_confirm(run, naive, quantile),
        },
        Metric::EndToEnd(quantile) => {
            let truth = if quantile == Quantile::Max { slowest_delivery(run, naive) } else { ANY };
            Row { naive: Expected::exactly(worst(&naive.end_to_end, quantile)), truth }
        }
        Metric::UnavailableMax => Row {
            naive: of_outages(&[&naive.publish_outages[..], &naive.delivery_outages].concat()),
            truth: outage(run, publish_wait(run, naive).max(delivery_wait(run))),
        },
        Metric::PublishOutageMax => {
            Row { naive: of_outages(&naive.publish_outages), truth: outage(run, publish_wait(run, naive)) }
        }
        Metric::DeliveryOutageMax => {
            Row { naive: of_outages(&naive.delivery_outages), truth: outage(run, delivery_wait(run)) }
        }
        Metric::RecoveryMax => Row {
            naive: if is_application { ANY } else { recovery(run, naive) },
            truth: if run.record.faults.is_empty() {
                Expected::NotMeasured
            } else {
                recovery_of_first_confirm(run, naive)
            },
        },
        Metric::ThroughputMin => {
            Row { naive: Expected::exactly(throughput(run, naive)), truth: idle_second(run, naive) }
        }
        // A live run has the sampled sizes of whole processes, and refuses a threshold on them.
        Metric::DiskMax | Metric::MemoryMax if run.case.platform == Platform::Live => Row { naive: ANY, truth: ANY },
        Metric::DiskMax | Metric::MemoryMax | Metric::QueueDepthMax if !is_warren && !is_application => not_measured,
        Metric::DiskMax => {
            let confirmed =
                naive.publishes.iter().filter(|it| it.outcome == PublishOutcome::Confirmed && it.queue == 0);
            Row { naive: Expected::at_least(confirmed.count() as u64 * BODY_BYTES), truth: ANY }
        }
        Metric::MemoryMax => {
            let published = naive.publishes.len() as u64 * run.scenario.queues.len() as u64;
            let has_large_messages = run.scenario.lockers.is_empty();
            let held = if has_large_messages { depth(run, true) * BODY_BYTES } else { 0 };
            Row { naive: Expected::at_least(held), truth: Expected::AtMost(published * 2 * BODY_BYTES) }
        }
        Metric::QueueDepthMax => {
            Row { naive: Expected::exactly(Some(depth(run, false))), truth: Expected::at_least(undelivered(naive)) }
        }
        Metric::StandstillMax if is_application => {
            Row { naive: ANY, truth: Expected::at_least(publish_wait(run, naive)) }
        }
        Metric::StandstillMax => not_measured,
    }
}

/// Returns the highest value of the quantile in any queue.
fn worst(samples: &Samples, quantile: Quantile) -> Option<u64> {
    let percent = match quantile {
        Quantile::P50 => 50,
        Quantile::P90 => 90,
        Quantile::P99 => 99,
        Quantile::Max => 100,
    };
    let of_queue = |values: &Vec<u64>| {
        let covers =
            |limit: &u64| 100 * values.iter().filter(|value| *value <= limit).count() >= percent * values.len();
        values.iter().copied().filter(covers).min()
    };
    samples.values().filter_map(of_queue).max()
}

fn longest(outages: &[Outage]) -> u64 {
    outages.iter().map(|outage| outage.span.to - outage.span.from).max().unwrap_or(0)
}

/// Returns the period of the first `steps` steps, which overlap.
fn period(run: &Run, steps: u32) -> Span {
    let faults = run.record.faults.iter().filter(|fault| fault.step <= steps);
    let from = faults.clone().filter_map(|fault| fault.began_ns).min().expect("the step has begun");
    Span { from, to: faults.filter_map(|fault| fault.ended_ns).max().expect("the step has ended") }
}

fn blackout(run: &Run) -> Option<Span> {
    if let Effect::Outage { steps } = run.case.effect { Some(period(run, steps)) } else { None }
}

/// Returns the longest time between two publishes of the fastest publisher that works throughout `span`.
fn publish_interval(run: &Run, span: Span) -> Option<u64> {
    let steady = publishers(run).into_iter().filter(|group| {
        let has_started = group.start.map_or(0, nanos) + group.ramp.map_or(0, nanos) < span.from;
        let is_on_time = group.ramp.is_none() || group.rate >= 20.0;
        let goes_on = group.messages.is_none() && group.until.is_none();
        has_started && is_on_time && goes_on && (group.confirms || group.transactions)
    });
    steady.map(|group| (1e9 * f64::from(group.channels) / group.rate) as u64).min()
}

/// Returns how long a publisher must have waited in the blackout.
fn publish_wait(run: &Run, naive: &Naive) -> u64 {
    let Some(span) = blackout(run).filter(|_| !naive.publishes.is_empty()) else { return 0 };
    publish_interval(run, span).map_or(0, |interval| (span.to - span.from).saturating_sub(interval + IN_FLIGHT))
}

/// Returns how long a getter must have waited in the blackout.
fn delivery_wait(run: &Run) -> u64 {
    let Some((span, getters)) = blackout(run).zip(run.scenario.getters.first()) else { return 0 };
    (span.to - span.from).saturating_sub((1e9 / getters.rate) as u64 + IN_FLIGHT)
}

fn is_healthy(run: &Run) -> bool {
    run.case.effect == Effect::None && run.case.platform == Platform::Warren
}

fn outage(run: &Run, at_least: u64) -> Expected {
    if is_healthy(run) { Expected::AtMost(HEALTHY_MAX) } else { Expected::at_least(at_least) }
}

fn slowest_confirm(run: &Run, naive: &Naive) -> Expected {
    match run.case.effect {
        Effect::Delay { millis } => {
            let step = period(run, 1);
            let is_inside = |sent: u64| step.from < sent && sent + millis * MS < step.to;
            let mut confirmed = naive.publishes.iter().filter(|it| it.outcome == PublishOutcome::Confirmed);
            Expected::at_least(if confirmed.any(|it| is_inside(it.sent)) { millis * MS } else { 0 })
        }
        _ if is_healthy(run) => Expected::AtMost(HEALTHY_MAX),
        _ => ANY,
    }
}

/// A message that was sent in the blackout cannot arrive before its end.
fn slowest_delivery(run: &Run, naive: &Naive) -> Expected {
    let Some(span) = blackout(run) else { return ANY };
    let sent = naive.publishes.iter().filter(|it| (span.from + MS + clock_slack(run)..span.to).contains(&it.sent));
    let mut delivered = sent.filter(|it| naive.receipts.iter().any(|receipt| receipt.delivery.message == Some(it.id)));
    Expected::at_least(delivered.next().map_or(0, |publish| span.to - publish.sent))
}

fn due_to_confirm(run: &Run, naive: &Naive, quantile: Quantile) -> Expected {
    if is_healthy(run) {
        return Expected::AtMost(HEALTHY_MAX);
    }
    let wait = publish_wait(run, naive);
    if quantile == Quantile::Max {
        return Expected::at_least(wait);
    }

    // The due times of a single steady publisher are even. If a fifth of them wait for long, so does the p90.
    let is_even = run.scenario.publishers.len() == 1 && run.scenario.publishers[0].rate >= 7.0;
    let long_part = naive.load_end / 5;
    Expected::at_least(if quantile != Quantile::P50 && is_even { wait.saturating_sub(long_part) } else { 0 })
}

/// In real time, the record and the history read the clock separately for the start and end of a fault.
fn clock_slack(run: &Run) -> u64 {
    if run.case.platform == Platform::Live { 20 * MS } else { ROUNDING }
}

/// A recovery is the rest of an outage. After a blackout, it counts from exactly the end of that.
fn recovery(run: &Run, naive: &Naive) -> Expected {
    let outages = [&naive.publish_outages[..], &naive.delivery_outages].concat();
    let Some(Span { from: began, to: ended }) = blackout(run) else {
        return Expected::AtMost(longest(&outages) + ROUNDING);
    };

    let follows_blackout = |outage: &&Outage| outage.served_before <= ended && ended <= outage.span.to;
    let rest = |outage: &Outage, until: u64| outage.span.to.min(until).saturating_sub(outage.span.from.max(ended));
    let after = outages.iter().filter(follows_blackout).filter(|outage| outage.span.from < naive.load_end);
    let high = after.clone().map(|outage| rest(outage, u64::MAX)).max().unwrap_or(0);
    if run.record.latency.not_recovered {
        return Expected::AtMost(longest(&outages).min(naive.load_end - ended) + ROUNDING);
    }

    // Another step can have an outage and a recovery of its own.
    let others: Vec<Outage> = outages.iter().filter(|it| !follows_blackout(it)).copied().collect();
    let of_others = if run.record.faults.len() > 1 { longest(&others) } else { 0 };

    // An outage that another step has caused before the blackout counts from the later of the two ends.
    let earlier_ends = run.record.faults.iter().filter(|fault| fault.began_ns.is_some_and(|at| at < began));
    let earlier_end = earlier_ends.filter_map(|fault| fault.ended_ns).max().unwrap_or(0);
    let certain_rest = |outage: &Outage| {
        let whole = rest(outage, u64::MAX);
        let is_older = outage.span.from + 100 * MS < began;
        if is_older { whole.min(outage.span.to.saturating_sub(earlier_end)) } else { whole }
    };
    let low = after.map(certain_rest).max().unwrap_or(0);

    let slack = clock_slack(run);
    match high {
        0 => Expected::AtMost(of_others + ROUNDING),
        _ => Expected::Between(low.saturating_sub(slack), high.max(of_others) + slack),
    }
}

/// If a publish was due at the end of the blackout, the recovery lasts at least until the next confirm.
fn recovery_of_first_confirm(run: &Run, naive: &Naive) -> Expected {
    let Some(span) = blackout(run).filter(|_| publish_wait(run, naive) > 0) else { return ANY };
    if run.record.latency.not_recovered {
        return ANY;
    }
    let confirms = naive.publishes.iter().filter(|it| it.outcome == PublishOutcome::Confirmed);
    let first = confirms.map(|it| it.answered).filter(|at| *at >= span.to).min();
    Expected::at_least(first.map_or(0, |at| (at - span.to).saturating_sub(clock_slack(run))))
}

/// The seconds count from the first publish, or from its due time if a fault can have delayed it.
fn start_of_throughput(run: &Run, naive: &Naive) -> u64 {
    let sent = naive.publishes.first().map_or(naive.load_end, |publish| publish.sent);
    if sent < first_disturbance(run).min(naive.load_end) {
        return sent;
    }
    let confirming = publishers(run).into_iter().filter(|group| group.confirms || group.transactions);
    confirming.map(|group| group.start.map_or(0, nanos)).fold(sent, u64::min)
}

fn throughput(run: &Run, naive: &Naive) -> Option<u64> {
    let first = start_of_throughput(run, naive);
    let confirms = naive.publishes.iter().filter(|it| it.outcome == PublishOutcome::Confirmed);
    let in_second = |second: u64| confirms.clone().filter(|it| (it.answered - first) / SECOND == second).count() as u64;
    (0..naive.load_end.saturating_sub(first) / SECOND).map(in_second).min()
}

/// A blackout that covers a whole second leaves it without a confirm.
fn idle_second(run: &Run, naive: &Naive) -> Expected {
    let first = start_of_throughput(run, naive);
    let covers_second = |span: Span| {
        (span.from + IN_FLIGHT).saturating_sub(first).div_ceil(SECOND) < span.to.saturating_sub(first) / SECOND
    };
    if blackout(run).is_some_and(covers_second) { Expected::Between(0, 0) } else { ANY }
}

/// Returns the most messages that one queue had at once, by the reports of its replicas. One log entry can both add and
/// remove messages, and with `between_entries` the count within it is ignored.
fn depth(run: &Run, between_entries: bool) -> u64 {
    let mut enqueued = BTreeMap::new();
    let mut settled: BTreeMap<_, BTreeSet<u64>> = BTreeMap::new();
    let mut most = 0;
    for event in &run.events {
        match event.kind {
            EventKind::Observed { observation: Observation::Enqueued { group, last }, .. } => {
                let enqueued: &mut u64 = enqueued.entry(group).or_default();
                *enqueued = last.max(*enqueued);
                if !between_entries {
                    most = most.max(*enqueued - settled.entry(group).or_default().len() as u64);
                }
            }
            EventKind::Observed { observation: Observation::Applied { group, .. }, .. } => {
                most = most.max(enqueued.get(&group).unwrap_or(&0) - settled.entry(group).or_default().len() as u64);
            }
            EventKind::Observed { observation: Observation::Settled { group, message }, .. } => {
                settled.entry(group).or_default().insert(message);
            }
            _ => {}
        }
    }
    most
}

/// Returns how many messages of the first queue were confirmed during the load, and delivered well after it.
fn undelivered(naive: &Naive) -> u64 {
    let confirmed =
        naive.publishes.iter().filter(|it| it.outcome == PublishOutcome::Confirmed && it.answered < naive.load_end);
    let first_receipt = |id| naive.receipts.iter().find(|it| it.queue == 0 && it.delivery.message == Some(id));
    confirmed.filter(|it| first_receipt(it.id).is_some_and(|receipt| receipt.at > naive.load_end + SECOND)).count()
        as u64
}
