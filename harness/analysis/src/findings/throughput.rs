//! Finds consumers that stay far below their rate or prefetch from before the faults while a backlog waits.

use std::collections::BTreeMap;

use ferret_events::QueueId;
use ferret_record::{Fact, FindingName, InvariantResult};

use super::{Case, counted, holds, seconds, violated_by};
use crate::ledger::{
    Evidence,
    recording::{Consumer, Delivery, EndCause, Recording, SECOND, Time},
};

/// A message must wait this long after the last fault for its queue to be judged.
const BACKLOG_AGE: Time = 5 * SECOND;
/// Consumers get this long after the last fault to speed up.
const WARM_UP: Time = SECOND;
/// The rate or the prefetch must fall by at least this factor.
const FACTOR: f64 = 4.0;
/// The minimum number of deliveries needed to estimate a rate.
const SAMPLE_MIN: usize = 20;

/// The time from the start of the first fault to the end of the last one.
#[derive(Clone, Copy)]
struct FaultPeriod {
    began: Time,
    healed: Time,
}

#[derive(Default)]
struct QueueTraffic<'a> {
    consumers: Vec<&'a Consumer>,
    deliveries: Vec<&'a Delivery>,
}

pub(super) fn check(evidence: &Evidence<'_>, ended: Time) -> InvariantResult {
    let Evidence { recording, disturbances, .. } = evidence;
    let faults = disturbances.active.iter().reduce(|(first, _), (_, last)| (first, last));
    let faults = faults.map(|(began, healed)| FaultPeriod { began, healed });
    let mut queues: BTreeMap<QueueId, QueueTraffic<'_>> = BTreeMap::new();
    for consumer in recording
        .consumers
        .iter()
        .filter(|consumer| faults.is_some() && !recording.connection(consumer.channel).is_drain)
    {
        queues.entry(consumer.queue).or_default().consumers.push(consumer);
    }
    for delivery in &recording.deliveries {
        queues.entry(delivery.queue).and_modify(|traffic| traffic.deliveries.push(delivery));
    }
    let cases = queues.values().filter_map(|traffic| slowdown(recording, traffic, faults?, ended));
    violated_by(
        holds(
            FindingName::Throughput,
            "consumers return to their rate after a fault",
            queues.len(),
            "queues with consumers",
        ),
        recording,
        cases.collect::<Vec<_>>(),
        |count| format!("the consumers of {} stayed slow after the faults", counted(count, "queue", "queues")),
        Fact::ConsumerSlowed.into(),
    )
}

fn slowdown(recording: &Recording, traffic: &QueueTraffic<'_>, faults: FaultPeriod, ended: Time) -> Option<Case> {
    let QueueTraffic { consumers, deliveries } = traffic;
    let FaultPeriod { began, healed } = faults;
    let attached = |at: Time| {
        consumers
            .iter()
            .copied()
            .filter(move |consumer| consumer.attached.is_some_and(|since| since <= at) && at <= consumer.until())
    };
    // The application may scale down on purpose.
    let stops = consumers
        .iter()
        .filter(|consumer| matches!(consumer.end, Some((at, EndCause::ByClient)) if at > healed + BACKLOG_AGE));
    let until = stops.map(|consumer| consumer.until()).fold(ended, Time::min);
    let since = attached(until).filter_map(|consumer| consumer.attached).min()?.max(healed) + WARM_UP;
    let waits = deliveries.iter().filter(|delivery| !delivery.redelivered && delivery.deaths.is_empty()).filter_map(
        |delivery| {
            let publish = &recording.publishes[delivery.publish?];
            let from = publish.confirmed().unwrap_or(publish.at).max(since);
            let to = delivery.at.min(until);
            let is_delayed =
                || publish.properties.windows(7).any(|name| name == b"x-delay") || publish.delivery_time().is_some();
            (to >= from + BACKLOG_AGE && !is_delayed()).then_some((from, to))
        },
    );
    let (from, to) = waits.max_by_key(|(from, to)| to - from)?;
    let consumed = || deliveries.iter().filter(|delivery| !recording.connection(delivery.channel).is_drain);
    let settled = |from, to| {
        consumed().filter(|delivery| delivery.settled.is_some_and(|(at, _)| (from..to).contains(&at))).count()
    };
    let rate =
        |from: Time, to: Time| settled(from, to) as f64 * SECOND as f64 / to.saturating_sub(from).max(SECOND) as f64;
    let rate_before = rate(deliveries[0].at, began);
    let rate_after = rate(from, to);
    let prefetch = |at| attached(at).map(|consumer| prefetch(recording, consumer, at)).max();
    let change = match (prefetch(began)?, prefetch(to)?) {
        (before, after) if f64::from(before) >= FACTOR * f64::from(after) && before < u16::MAX => {
            format!("with a prefetch of {after}, down from {before}")
        }
        _ if settled(0, began) >= SAMPLE_MIN && rate_before >= FACTOR * rate_after => {
            format!("at {rate_after:.1} messages a second, down from {rate_before:.1}")
        }
        _ => return None,
    };
    let consumer = attached(to).next()?;
    let text = format!(
        "consumed from queue {} {change} before the faults, while a backlog waited for {}",
        recording.queue(consumer.queue),
        seconds(to - from)
    );
    Some(Case { at: from, channel: consumer.channel, publish: None, text })
}

/// Returns the consumer's effective prefetch at time `at`, or `u16::MAX` if it is unlimited.
fn prefetch(recording: &Recording, consumer: &Consumer, at: Time) -> u16 {
    let shared = recording.channel(consumer.channel).shared_prefetch.iter().rfind(|(since, _)| *since <= at);
    shared
        .map(|(_, limit)| *limit)
        .into_iter()
        .chain([consumer.prefetch])
        .filter(|limit| *limit > 0)
        .min()
        .unwrap_or(u16::MAX)
}
