//! Schedules the arrival of segments that are in transit between machines.
//!
//! This models the base latency of the network. Each segment gets its own random latency, which causes slight
//! reordering.

use std::{cmp::Reverse, collections::BinaryHeap, ops::Range, task::Waker, time::Duration};

use crate::{MachineId, dice::Dice};

/// The rate of the exponential latency distribution, relative to the width of the latency range. About 1 sample in 150
/// exceeds the range and is clamped to its maximum.
const RATE: f64 = 5.0;

/// The segments that have been sent and have not arrived yet.
pub(crate) struct Flight {
    dice: Dice,
    latency: Range<Duration>,
    /// A min-heap of (arrival time, send order, token, receiver).
    airborne: BinaryHeap<Reverse<(u64, u64, u64, MachineId)>>,
    departed: u64,
    /// The waker of the task that delivers segments.
    carrier: Option<Waker>,
}

impl Flight {
    pub(crate) fn new(dice: Dice, latency: Range<Duration>) -> Self {
        Self { dice, latency, airborne: BinaryHeap::new(), departed: 0, carrier: None }
    }

    /// Schedules the segment with `token` to arrive after a random latency.
    pub(crate) fn depart(&mut self, now: u64, token: u64, to: MachineId) {
        let due = now + self.draw().as_nanos() as u64;
        let is_first = self.next().is_none_or(|next| due < next);
        self.airborne.push(Reverse((due, self.departed, token, to)));
        self.departed += 1;
        if is_first && let Some(carrier) = &self.carrier {
            carrier.wake_by_ref();
        }
    }

    /// Removes the next segment that is due by `now`, and returns its token and receiver.
    pub(crate) fn arrive(&mut self, now: u64) -> Option<(u64, MachineId)> {
        self.next().filter(|due| *due <= now)?;
        self.airborne.pop().map(|Reverse((_, _, token, to))| (token, to))
    }

    /// Returns the arrival time of the next segment.
    pub(crate) fn next(&self) -> Option<u64> {
        self.airborne.peek().map(|Reverse((due, ..))| *due)
    }

    /// Registers the waker to call when a new segment is due before all the others.
    pub(crate) fn set_carrier(&mut self, waker: &Waker) {
        if !self.carrier.as_ref().is_some_and(|carrier| carrier.will_wake(waker)) {
            self.carrier = Some(waker.clone());
        }
    }

    /// Returns a random latency: the minimum plus a whole number of milliseconds.
    fn draw(&mut self) -> Duration {
        let Range { start, end } = self.latency;
        let share = self.dice.exponential() / RATE;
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
    fn segments_arrive_within_the_range_the_early_ones_more_often_and_in_the_order_of_their_times() {
        let range = Duration::from_millis(1)..Duration::from_millis(5);
        let mut flight = Flight::new(Dice::new(1, 0), range);
        (0..1_000).for_each(|token| flight.depart(10 * MS, token, TO));
        assert_eq!((flight.next(), flight.arrive(11 * MS - 1)), (Some(11 * MS), None));
        let arrived: Vec<Vec<u64>> = (11..=15)
            .map(|now| std::iter::from_fn(|| flight.arrive(now * MS)).map(|(token, _)| token).collect())
            .collect();
        assert!(arrived.iter().all(|tokens| !tokens.is_empty() && tokens.is_sorted()), "{arrived:?}");
        assert!(arrived.windows(2).all(|pair| pair[0].len() > pair[1].len()), "{arrived:?}");
        assert_eq!(flight.next(), None);
    }

    #[test]
    fn a_range_without_width_is_its_start() {
        let mut flight = Flight::new(Dice::new(1, 0), Duration::from_millis(3)..Duration::from_millis(3));
        flight.depart(0, 7, TO);
        assert_eq!((flight.arrive(3 * MS - 1), flight.arrive(3 * MS)), (None, Some((7, TO))));
    }
}
