//! Proofs that a queue lacked a message at some time.
//!
//! There are three: the queue delivered a later message, a get found it empty, or an idle consumer received nothing.
//! None holds while the message can have been on its way to a consumer that then ended.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};
use warren_collections::SharedSort;

use super::Evidence;
use crate::{
    intervals::Intervals,
    message::Properties,
    recording::{NEVER, SECOND, Time},
};

/// An undisturbed queue delivers a message to an idle consumer within this time.
const DELIVERY_TIMEOUT: Time = 2 * SECOND;

/// No undelivered message that had entered the queue by `entered_by` was still in it at `at`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Proof {
    entered_by: Time,
    at: Time,
}

/// An interval in which the queue can have sent a delivery that the proxy never saw.
#[derive(Clone)]
struct Transit {
    from: Time,
    to: Time,
    no_ack: bool,
}

#[derive(Default)]
struct QueueProofs {
    /// Proofs from empty gets, sorted by both times.
    empty: Vec<Proof>,
    /// Proofs from the delivery of a later message, by priority. They are sorted as in `empty`.
    overtaken: BTreeMap<Option<u8>, Vec<Proof>>,
    /// Undisturbed intervals of at least [`DELIVERY_TIMEOUT`] with an idle consumer.
    idle: Intervals,
    /// The union of the queue's [`Transit`] intervals.
    in_transit: Intervals,
    /// The part of `in_transit` with automatic acks.
    in_transit_auto_ack: Intervals,
    /// When each consumer or get of `in_transit` ended, in order.
    transit_ends: Vec<Time>,
}

pub struct Absence(Vec<QueueProofs>);

impl Absence {
    pub fn of(evidence: &Evidence<'_>) -> Self {
        let mut absence = Self(evidence.recording.queues.iter().map(|_| QueueProofs::default()).collect());
        absence.find_empty(evidence);
        absence.find_idle(evidence);
        absence.find_transits(evidence);
        absence
    }

    /// The first time at which `queue` provably lacked a message that was ready by `since`, or `NEVER`.
    pub fn proven(&self, queue: QueueId, priority: Option<u8>, mut since: Time) -> Time {
        let QueueProofs { empty, overtaken, idle, in_transit, .. } = &self.0[queue.0 as usize];
        loop {
            let first = |proofs: &Vec<Proof>| Some(proofs.get(proofs.partition_point(|it| it.entered_by < since))?.at);
            let by_client = overtaken.get(&priority).into_iter().chain([empty]).filter_map(first).min();
            let by_silence = idle
                .overlapping(since + DELIVERY_TIMEOUT, NEVER)
                .next()
                .map(|(from, _)| from.max(since) + DELIVERY_TIMEOUT);
            let Some(at) = by_client.into_iter().chain(by_silence).min() else { return NEVER };
            match in_transit.around(at) {
                Some((_, requeued)) => since = requeued + 1,
                None => return at,
            }
        }
    }

    /// How often a message can have been delivered and requeued unseen after `since`.
    pub fn unseen_deliveries(&self, queue: QueueId, since: Time) -> u64 {
        let ends = &self.0[queue.0 as usize].transit_ends;
        (ends.len() - ends.partition_point(|end| *end < since)) as u64
    }

    /// Returns whether a delivery that the proxy never saw can have been under way at `at`.
    pub fn may_be_in_transit(&self, queue: QueueId, at: Time) -> bool {
        self.0[queue.0 as usize].in_transit.around(at).is_some()
    }

    pub fn may_have_auto_acked(&self, queue: QueueId, from: Time, to: Time) -> bool {
        self.0[queue.0 as usize].in_transit_auto_ack.overlapping(from, to).next().is_some()
    }

    pub fn has_other_priority(&self, queue: QueueId, own: Option<u8>) -> bool {
        self.0[queue.0 as usize].overtaken.keys().any(|priority| *priority != own)
    }

    fn find_empty(&mut self, Evidence { recording, .. }: &Evidence<'_>) {
        for delivery in recording.deliveries.iter().filter(|delivery| !delivery.redelivered) {
            let Some(publish) = delivery.publish.map(|index| &recording.publishes[index]) else { continue };
            let priority = Properties::decode(&publish.properties).priority;
            let proof = Proof { entered_by: publish.at, at: delivery.at };
            self.0[delivery.queue.0 as usize].overtaken.entry(priority).or_default().push(proof);
        }
        for get in recording.gets.iter().filter(|get| get.was_empty) {
            self.0[get.queue.0 as usize].empty.extend(get.answered.map(|at| Proof { entered_by: get.asked, at }));
        }
        for empty in self.0.iter_mut().flat_map(|queue| queue.overtaken.values_mut().chain([&mut queue.empty])) {
            empty.shared_sort();
            let mut earliest = NEVER;
            for Proof { at, .. } in empty.iter_mut().rev() {
                earliest = earliest.min(*at);
                *at = earliest;
            }
        }
    }

    fn find_idle(&mut self, Evidence { recording, topology, disturbances }: &Evidence<'_>) {
        let mut busy: BTreeMap<ChannelId, Vec<(Time, Time)>> = BTreeMap::new();
        for delivery in &recording.deliveries {
            busy.entry(delivery.channel).or_default().push((delivery.at, delivery.settled.map_or(NEVER, |(at, _)| at)));
        }
        let mut excluded: BTreeMap<ChannelId, Intervals> = BTreeMap::new();
        let mut idle = vec![Vec::new(); self.0.len()];
        let now = recording.seen.last().map_or(0, |(at, _)| at.0);
        for consumer in &recording.consumers {
            let Some(attached) = consumer.attached.filter(|at| !topology.rules(consumer.queue, *at).single_active)
            else {
                continue;
            };
            let excluded = excluded.entry(consumer.channel).or_insert_with(|| {
                let connection = recording.connection(consumer.channel);
                let stalled = connection.unread.iter().chain(&connection.blocked).copied();
                busy.remove(&consumer.channel)
                    .into_iter()
                    .flatten()
                    .chain(stalled)
                    .chain(disturbances.node_failure(connection).map(|at| (at, NEVER)))
                    .chain(disturbances.felt.iter())
                    .collect()
            });
            let gaps =
                excluded.gaps(attached, consumer.until().min(now)).filter(|(from, to)| to - from >= DELIVERY_TIMEOUT);
            idle[consumer.queue.0 as usize].extend(gaps);
        }
        self.0.iter_mut().zip(idle).for_each(|(queue, idle)| queue.idle = idle.into_iter().collect());
    }

    fn find_transits(&mut self, Evidence { recording, disturbances, .. }: &Evidence<'_>) {
        let mut transits = vec![Vec::new(); self.0.len()];
        for consumer in recording.consumers.iter().filter(|consumer| consumer.end.is_some()) {
            let was_reading = recording.connection(consumer.channel).unread.is_empty();
            let from = if was_reading { disturbances.earliest(consumer.until()) } else { 0 };
            transits[consumer.queue.0 as usize].push(Transit {
                from: from.max(consumer.last_delivery + 1),
                to: disturbances.latest(consumer.until()),
                no_ack: consumer.no_ack,
            });
        }
        for get in recording.gets.iter().filter(|get| get.answered.is_none()) {
            let until = recording.channel(get.channel).end.as_ref().map_or(NEVER, |(at, _)| disturbances.latest(*at));
            transits[get.queue.0 as usize].push(Transit { from: get.asked, to: until, no_ack: get.no_ack });
        }
        for (queue, transits) in self.0.iter_mut().zip(transits) {
            queue.in_transit = transits.iter().map(|it| (it.from, it.to)).collect();
            queue.in_transit_auto_ack = transits.iter().filter(|it| it.no_ack).map(|it| (it.from, it.to)).collect();
            queue.transit_ends = transits.iter().map(|it| it.to).collect();
            queue.transit_ends.shared_sort();
        }
    }
}
