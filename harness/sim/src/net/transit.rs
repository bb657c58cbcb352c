//! Schedules the arrival of segments that are in transit between machines.
//!
//! This models the base latency of the network. Each segment gets its own random latency, which causes slight
//! reordering.

use std::{cmp::Reverse, collections::BinaryHeap, ops::Range, task::Waker, time::Duration};

use crate::{MachineId, rng::SimRng};

/// The rate of the exponential latency distribution, relative to the width of the latency range. About 1 sample in 150
/// exceeds the range and is clamped to its maximum.
const RATE: f64 = 5.0;

/// The segments that have been sent and have not arrived yet.
pub(crate) struct TransitQueue {
    pub(crate) rng: SimRng,
    latency: Range<Duration>,
    /// A min-heap of (arrival time, send order, token, receiver).
    in_flight: BinaryHeap<Reverse<(u64, u64, u64, MachineId)>>,
    departed: u64,
    /// The waker of the task that delivers segments.
    delivery_waker: Option<Waker>,
}

impl TransitQueue {
    pub(crate) fn new(rng: SimRng, latency: Range<Duration>) -> Self {
        Self { rng, latency, in_flight: BinaryHeap::new(), departed: 0, delivery_waker: None }
    }

    /// Schedules the segment with `token` to arrive after a random latency.
    pub(crate) fn depart(&mut self, now: u64, token: u64, to: MachineId) {
        let due = now + self.sample_latency().as_nanos() as u64;
        let is_first = self.next_arrival().is_none_or(|next| due < next);
        self.in_flight.push(Reverse((due, self.departed, token, to)));
        self.departed += 1;
        if is_first && let Some(delivery_waker) = &self.delivery_waker {
            delivery_waker.wake_by_ref();
        }
    }

    /// Removes the next segment that is due by `now`, and returns its token and receiver.
    pub(crate) fn arrive(&mut self, now: u64) -> Option<(u64, MachineId)> {
        self.next_arrival().filter(|due| *due <= now)?;
        self.in_flight.pop().map(|Reverse((_, _, token, to))| (token, to))
    }

    /// Returns the number of segments so far.
    pub(crate) fn departed(&self) -> u64 {
        self.departed
    }

    /// Returns the arrival time of the next segment.
    pub(crate) fn next_arrival(&self) -> Option<u64> {
        self.in_flight.peek().map(|Reverse((due, ..))| *due)
    }

    /// Registers the waker to call when a new segment is due before all the others.
    pub(crate) fn set_delivery_waker(&mut self, waker: &Waker) {
        if !self.delivery_waker.as_ref().is_some_and(|delivery_waker| delivery_waker.will_wake(waker)) {
            self.delivery_waker = Some(waker.clone());
        }
    }

    /// Returns a random latency: the minimum plus a whole number of milliseconds.
    fn sample_latency(&mut self) -> Duration {
        let Range { start, end } = self.latency;
        let share = self.rng.exponential() / RATE;
        let above = (end.saturating_sub(start).as_millis() as f64 * share) as u64;
        (start + Duration::from_millis(above)).min(end.max(start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TO: MachineId = MachineId(1);
    const MS: u64 = 1_000_000;

    #[test]
    fn segments_arrive_in_time_order_and_short_latencies_are_most_common() {
        let range = Duration::from_millis(1)..Duration::from_millis(5);
        let mut flight = TransitQueue::new(SimRng::new(1, 0), range);
        (0..1_000).for_each(|token| flight.depart(10 * MS, token, TO));
        assert_eq!((flight.next_arrival(), flight.arrive(11 * MS - 1)), (Some(11 * MS), None));
        let arrived: Vec<Vec<u64>> = (11..=15)
            .map(|now| std::iter::from_fn(|| flight.arrive(now * MS)).map(|(token, _)| token).collect())
            .collect();
        assert!(arrived.iter().all(|tokens| !tokens.is_empty() && tokens.is_sorted()), "{arrived:?}");
        assert!(arrived.windows(2).all(|pair| pair[0].len() > pair[1].len()), "{arrived:?}");
        assert_eq!(flight.next_arrival(), None);
    }

    #[test]
    fn an_empty_range_gives_constant_latency() {
        let mut flight = TransitQueue::new(SimRng::new(1, 0), Duration::from_millis(3)..Duration::from_millis(3));
        flight.depart(0, 7, TO);
        assert_eq!((flight.arrive(3 * MS - 1), flight.arrive(3 * MS)), (None, Some((7, TO))));
    }
}
