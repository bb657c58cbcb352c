//! Incremental availability for long runs. Events arrive in time order, and only data that metrics and reports need is
//! kept.

use std::collections::BTreeMap;

use warren_collections::{CollectTree, SharedSort};

use super::{Availability, AvailabilityByQueue, Event, OUTAGE_MIN_NS, OutageTracker};
use crate::Outcome;

/// Builds a [`AvailabilityByQueue`] incrementally. A short outage is kept only if it is the longest so far, or the
/// first after the end of a fault or of the load.
#[derive(Default)]
pub struct AvailabilityTracker {
    now: u64,
    /// The events at `now`, each with its queue (`None` for all queues). They are sorted before they are applied.
    pending: Vec<(Event, Option<u32>)>,
    queues: BTreeMap<u32, Queue>,
    /// The time at which the latest fault ended.
    ended: Option<u64>,
    load_stopped: Option<u64>,
}

#[derive(Default)]
struct Queue {
    tracker: OutageTracker,
    longest: u64,
    /// The time of the latest confirm, even if it was discarded.
    confirmed: Option<u64>,
}

impl AvailabilityTracker {
    pub fn published(&mut self, at_ns: u64, queue: u32) {
        self.push(at_ns, Event::Published, Some(queue));
    }

    /// Records the outcome of the publish that `client` sent at `sent_ns`.
    pub fn answered(&mut self, at_ns: u64, queue: u32, client: u32, sent_ns: u64, outcome: Outcome) {
        let event = match outcome {
            Outcome::Confirmed => Event::Confirmed,
            Outcome::Nacked | Outcome::Returned => Event::Refused,
            // Without confirm mode the outcome is unknown immediately, and the publisher does not wait.
            Outcome::Unknown if sent_ns == at_ns => {
                let published = self.pending.iter().rposition(|it| *it == (Event::Published, Some(queue)));
                self.pending.swap_remove(published.expect("the publish has the same timestamp"));
                self.queue(queue);
                return;
            }
            Outcome::Unknown => Event::Unknown(client),
        };
        self.push(at_ns, event, Some(queue));
    }

    pub fn connected(&mut self, at_ns: u64, client: u32) {
        self.push(at_ns, Event::Connected(client), None);
    }

    pub fn fault_ended(&mut self, at_ns: u64) {
        self.advance(at_ns);
        self.ended = Some(at_ns);
    }

    pub fn load_stopped(&mut self, at_ns: u64) {
        self.push(at_ns, Event::LoadStopped, None);
    }

    pub fn finish(mut self, end_ns: u64) -> AvailabilityByQueue {
        self.flush();
        let load_stopped = self.load_stopped.unwrap_or(u64::MAX);
        let availability = |(number, Queue { mut tracker, .. })| {
            tracker.end(end_ns);
            let OutageTracker { silences, confirms, waited_until, .. } = tracker;
            (number, Availability { silences, confirms, waited_until, load_stopped })
        };
        AvailabilityByQueue { queues: self.queues.into_iter().map(availability).collect_map() }
    }

    fn push(&mut self, at: u64, event: Event, queue: Option<u32>) {
        self.advance(at);
        self.pending.push((event, queue));
    }

    fn advance(&mut self, at: u64) {
        if at > self.now {
            self.flush();
            self.now = at;
        }
    }

    fn queue(&mut self, number: u32) -> &mut Queue {
        let new = || OutageTracker { load_stopped: self.load_stopped.is_some(), ..OutageTracker::default() };
        self.queues.entry(number).or_insert_with(|| Queue { tracker: new(), ..Queue::default() })
    }

    fn flush(&mut self) {
        let now = self.now;
        let mut pending = std::mem::take(&mut self.pending);
        pending.shared_sort();
        for (event, queue) in pending.drain(..) {
            let ended = self.ended;
            let stopped = self.load_stopped;
            match queue {
                Some(queue) => self.queue(queue).apply(now, event, ended, stopped),
                None => self.queues.values_mut().for_each(|queue| queue.tracker.apply(now, event)),
            }
            if event == Event::LoadStopped {
                self.load_stopped = Some(now);
            }
        }
        self.pending = pending;
    }
}

impl Queue {
    fn apply(&mut self, at: u64, event: Event, fault_ended: Option<u64>, load_stopped: Option<u64>) {
        let silences = self.tracker.silences.len();
        self.tracker.apply(at, event);
        if event != Event::Confirmed {
            return;
        }
        let before = self.confirmed.replace(at);
        let length = self.tracker.silences.get(silences).map_or(0, |outage| outage.to_ns - outage.from_ns);
        let is_first_after_load = load_stopped.is_some() && before <= load_stopped;
        let is_first = before < fault_ended || is_first_after_load;
        let is_worth_keeping = is_first || length > self.longest || length >= OUTAGE_MIN_NS;
        if !is_worth_keeping {
            self.tracker.confirms.pop();
            self.tracker.silences.truncate(silences);
        }
        self.longest = self.longest.max(length);
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, option, prelude::*};

    use super::*;
    use crate::Attempt;

    /// A coarse time step, so that events often coincide and some outages are long enough to report.
    const STEP: u64 = OUTAGE_MIN_NS / 8;
    const END: u64 = 100 * STEP;

    fn time() -> impl Strategy<Value = u64> {
        (0..80_u64).prop_map(|step| step * STEP)
    }

    fn attempt() -> impl Strategy<Value = (u32, Attempt)> {
        let outcome =
            prop_oneof![4 => Just(Outcome::Confirmed), 1 => Just(Outcome::Nacked), 1 => Just(Outcome::Unknown)];
        (0..2_u32, 0..3_u32, time(), option::weighted(0.98, (outcome, 0..12_u64))).prop_map(
            |(queue, client, at_ns, outcome)| {
                let outcome = outcome.map(|(outcome, steps)| (outcome, at_ns + steps * STEP));
                (queue, Attempt { client, at_ns, outcome })
            },
        )
    }

    proptest! {
        #[test]
        fn incremental_and_batch_computation_agree(
            attempts in vec(attempt(), 0..60),
            connected in vec((time(), 0..3_u32), 0..6),
            ended in vec(time(), 0..4),
            stopped in option::of(time()),
        ) {
            type Call<'a> = Box<dyn Fn(&mut AvailabilityTracker) + 'a>;
            let mut calls: Vec<(u64, Call<'_>)> = Vec::new();
            for &(queue, Attempt { client, at_ns, outcome }) in &attempts {
                calls.push((at_ns, Box::new(move |tracker| tracker.published(at_ns, queue))));
                if let Some((outcome, at)) = outcome {
                    calls.push((at, Box::new(move |tracker| tracker.answered(at, queue, client, at_ns, outcome))));
                }
            }
            for &(at, client) in &connected {
                calls.push((at, Box::new(move |tracker| tracker.connected(at, client))));
            }
            for &at in &ended {
                calls.push((at, Box::new(move |tracker| tracker.fault_ended(at))));
            }
            if let Some(at) = stopped {
                calls.push((at, Box::new(move |tracker| tracker.load_stopped(at))));
            }
            calls.sort_by_key(|(at, _)| *at);
            let mut tracker = AvailabilityTracker::default();
            calls.iter().for_each(|(_, call)| call(&mut tracker));
            let metrics = |service: AvailabilityByQueue| {
                let of_queue = |(queue, result): (u32, &Availability)| {
                    let long = result.silences.iter().filter(|it| it.to_ns - it.from_ns >= OUTAGE_MIN_NS);
                    let long: Vec<_> = long.copied().collect();
                    (queue, result.unavailable_max_ns(), result.unended_ns(&ended), result.recoveries(&ended), long)
                };
                service.queues().map(of_queue).collect::<Vec<_>>()
            };
            prop_assert_eq!(metrics(tracker.finish(END)), metrics(AvailabilityByQueue::new(attempts, connected, stopped, END)));
        }
    }
}
