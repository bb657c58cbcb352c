//! Proofs that a queue lacked a message at some time.
//!
//! There are three: the queue delivered a later message, a get found it empty, or an idle consumer received nothing.
//! None holds while the message can have been on its way to a client that never received it.

use std::collections::BTreeMap;

use ferret_events::{Nanos, QueueId};

use crate::fates::{
    BlindSpot, BrokerModel, LATENCY_MAX, ObservedQueue, ObservedTraffic, TimeRange, later_by,
    time::{TimeSet, WeightedRanges, earlier},
};

/// Pairs of times. A message that was ready before the first one had left the queue by the second.
#[derive(Default)]
struct Departures(Vec<(Nanos, Nanos)>);

impl Departures {
    /// Sorts the pairs, and lets each one have the earliest departure of those that follow it.
    fn index(&mut self) {
        self.0.sort_by_key(|(ready, _)| *ready);
        let mut earliest: Option<Nanos> = None;
        for (_, gone) in self.0.iter_mut().rev() {
            *gone = earliest.map_or(*gone, |earliest| earliest.min(*gone));
            earliest = Some(*gone);
        }
    }

    fn gone_by(&self, ready: Nanos) -> Option<Nanos> {
        let (_, gone) = self.0.get(self.0.partition_point(|(bound, _)| *bound <= ready))?;
        Some(*gone)
    }
}

#[derive(Default)]
pub(crate) struct AbsenceProofs {
    found_empty: Departures,
    /// The publish and the receipt of each first delivery, by priority level.
    overtaken: BTreeMap<u16, Departures>,
    /// Each range lasts for at least [`LATENCY_MAX`].
    idle: TimeSet,
    /// The union of the chances for a lost delivery.
    blind: TimeSet,
    /// The same chances, each with the weight 1.
    chances: WeightedRanges<1>,
    pub(crate) dead_clients: TimeSet,
    pub(crate) last_delivery: Nanos,
}

impl AbsenceProofs {
    /// Returns the proofs of each queue, by [`QueueId`].
    pub(crate) fn of_all_queues(traffic: &ObservedTraffic, broker: &dyn BrokerModel) -> Vec<Self> {
        let mut queues: Vec<Self> = traffic.queues.iter().map(Self::new).collect();
        for (index, message) in traffic.messages.iter().enumerate() {
            for delivery in &message.deliveries {
                let queue: QueueId = delivery.queue;
                let proofs = &mut queues[queue.0 as usize];
                proofs.last_delivery = proofs.last_delivery.max(delivery.received);

                if !delivery.is_redelivered && traffic.queue(queue).keeps_order {
                    let level = proofs.overtaken.entry(broker.level(index, queue)).or_default();
                    level.0.push((message.sent, delivery.received));
                }
            }
        }

        for level in queues.iter_mut().flat_map(|proofs| proofs.overtaken.values_mut()) {
            level.index();
        }
        queues
    }

    fn new(queue: &ObservedQueue) -> Self {
        let ranges: Vec<TimeRange> = queue.lost_deliveries.iter().map(|spot: &BlindSpot| spot.range).collect();
        let chances = WeightedRanges::new(ranges.iter().map(|range| (*range, [1])));
        let blind = TimeSet::new(ranges);

        let mut found_empty = Departures::default();
        for range in &queue.found_empty {
            if let Some(to) = range.to
                && !blind.overlaps(*range)
            {
                found_empty.0.push((range.from, to));
            }
        }
        found_empty.index();

        let idle = TimeSet::new(queue.idle.clone()).without(&blind, LATENCY_MAX);
        let dead_clients = TimeSet::new(queue.dead_clients.clone());
        Self { found_empty, idle, blind, chances, dead_clients, ..Self::default() }
    }

    /// Returns the first time at which the queue provably lacked a message that was ready by `ready`.
    pub(crate) fn gone_by(&self, level: u16, ready: Nanos) -> Option<Nanos> {
        let idle = self.idle.overlapping(TimeRange::since(later_by(ready, LATENCY_MAX))).first();
        let by_silence = idle.map(|idle| later_by(idle.from.max(ready), LATENCY_MAX));
        let by_emptiness = earlier(by_silence, self.found_empty.gone_by(ready));

        // A later message proves nothing if this one can have been away meanwhile. It must be behind it again.
        let mut ready = Some(ready);
        while let Some(since) = ready
            && let Some(overtaken) = self.overtaken_by(level, since)
            && by_emptiness.is_none_or(|emptied| overtaken < emptied)
        {
            match self.blind.overlapping(TimeRange::between(since, overtaken)).last() {
                Some(blind) => ready = blind.to.map(|returned| Nanos(returned.0.saturating_add(1))),
                None => return Some(overtaken),
            }
        }
        by_emptiness
    }

    /// Returns the time by which the queue had served a message that was behind one that was ready by `ready`.
    pub(crate) fn overtaken_by(&self, level: u16, ready: Nanos) -> Option<Nanos> {
        self.overtaken.get(&level)?.gone_by(ready)
    }

    /// Returns the first time within `range` at which the queue can have sent a delivery that never arrived.
    pub(crate) fn first_lost_delivery(&self, range: TimeRange) -> Option<Nanos> {
        Some(self.blind.overlapping(range).first()?.from.max(range.from))
    }

    /// Returns how often one message can have returned within `range`, from a delivery that never arrived.
    pub(crate) fn unseen_returns(&self, range: TimeRange) -> u64 {
        let [chances] = self.chances.overlapping(range);
        u64::try_from(chances).expect("each chance is an element of a list")
    }
}
