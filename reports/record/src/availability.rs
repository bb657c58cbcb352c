//! The released computation of outages and recovery times, which sees only the publishes that were sent.
//!
//! Metrics no longer use it. It remains for programs, and for the records and baselines of earlier versions.
//!
//! Each queue is measured separately ([`AvailabilityByQueue`]), so a healthy queue cannot hide one that lost its
//! majority.
//!
//! An outage starts at a publish, or at a confirm if other publishes are still pending. It ends at the next confirm.
//! Nacks, returns and unknown outcomes do not end it. If no confirm follows, it lasts while any publisher waits for an
//! outcome or, until the load stops, for a connection.

mod incremental;

use std::collections::{BTreeMap, BTreeSet};

use warren_collections::{CollectTree, SharedSort};

pub use self::incremental::AvailabilityTracker;
use crate::Outcome;

/// Reports do not show shorter outages.
pub const OUTAGE_MIN_NS: u64 = 200_000_000;

/// A wait of up to this length across the end of the load counts as normal latency, not as waiting for the heal.
const HEAL_GRACE_NS: u64 = 1_000_000_000;

/// One attempt to publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub client: u32,
    pub at_ns: u64,
    pub outcome: Option<(Outcome, u64)>,
}

/// An outage: an interval in which publishers waited and nothing was confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutageSpan {
    pub from_ns: u64,
    pub to_ns: u64,
}

/// How a queue recovered after a fault ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Publishers waited this long for the next confirm.
    Took(u64),
    /// The queue had not recovered when the load ended, after publishers had waited this many nanoseconds. Later
    /// confirms do not count if they may result from the final heal. Zero means that no publisher was waiting.
    NotWithin(u64),
    /// Another fault ended before the next confirm, and the recovery is attributed to that fault.
    Overtaken,
    /// The fault ended after the load had stopped, so there is nothing to measure.
    AfterLoad,
}

/// The availability of one queue, as its publishers observed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Availability {
    /// The outages, in time order.
    pub silences: Vec<OutageSpan>,
    /// The times of the confirms, in ascending order.
    confirms: Vec<u64>,
    /// The last time at which a publisher was waiting.
    waited_until: u64,
    load_stopped: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    /// Declared first, so that it sorts before outcomes with the same timestamp.
    Published,
    Confirmed,
    /// Nacked or returned.
    Refused,
    Unknown(u32),
    Connected(u32),
    LoadStopped,
}

impl Availability {
    /// Computes availability. `connected` gives the time and client of each new connection. `end_ns` is the end of the
    /// run.
    pub fn new(
        attempts: impl IntoIterator<Item = Attempt>,
        connected: impl IntoIterator<Item = (u64, u32)>,
        load_stopped_ns: Option<u64>,
        end_ns: u64,
    ) -> Self {
        let mut events: Vec<(u64, Event)> = Vec::new();
        for Attempt { client, at_ns, outcome } in attempts {
            // Without confirm mode the outcome is unknown immediately, and the publisher does not wait.
            if outcome == Some((Outcome::Unknown, at_ns)) {
                continue;
            }
            events.push((at_ns, Event::Published));
            events.extend(outcome.map(|(outcome, at)| match outcome {
                Outcome::Confirmed => (at, Event::Confirmed),
                Outcome::Nacked | Outcome::Returned => (at, Event::Refused),
                Outcome::Unknown => (at, Event::Unknown(client)),
            }));
        }
        events.extend(connected.into_iter().map(|(at, client)| (at, Event::Connected(client))));
        events.extend(load_stopped_ns.map(|at| (at, Event::LoadStopped)));
        events.shared_sort();
        let mut tracker = OutageTracker::default();
        for (at, event) in &events {
            tracker.apply(*at, *event);
        }
        tracker.end(end_ns);
        Self {
            silences: tracker.silences,
            confirms: tracker.confirms,
            waited_until: tracker.waited_until,
            load_stopped: load_stopped_ns.unwrap_or(u64::MAX),
        }
    }

    /// The duration of the longest outage.
    pub fn unavailable_max_ns(&self) -> u64 {
        self.silences.iter().map(|outage| outage.to_ns - outage.from_ns).max().unwrap_or(0)
    }

    /// The duration, up to the end of the load, of an outage that only the final heal may have ended.
    ///
    /// `ended` holds the end times of the faults. Returns `None` if no fault or no outage lasted until the end of the
    /// load, or if the outage was at most one second old.
    pub fn unended_ns(&self, ended: &[u64]) -> Option<u64> {
        let spans = |outage: &&OutageSpan| outage.from_ns < self.load_stopped && outage.to_ns > self.load_stopped;
        let length = self.load_stopped - self.silences.iter().find(spans)?.from_ns;
        (self.ended_with_load(ended) && length > HEAL_GRACE_NS).then_some(length)
    }

    fn ended_with_load(&self, ended: &[u64]) -> bool {
        ended.iter().any(|at| *at >= self.load_stopped)
    }

    /// The recovery after each fault end time in `ended`, in the same order.
    pub fn recoveries(&self, ended: &[u64]) -> Vec<Recovery> {
        let mut sorted: Vec<u64> = ended.iter().copied().filter(|at| *at < self.load_stopped).collect();
        sorted.shared_sort();
        let healed_at_end = self.ended_with_load(ended);
        let recovery = |&at: &u64| {
            if at >= self.load_stopped {
                return Recovery::AfterLoad;
            }
            let next = self.confirms.get(self.confirms.partition_point(|confirm| *confirm < at)).copied();
            let later = sorted.get(sorted.partition_point(|other| *other <= at));
            if later.is_some_and(|later| next.is_none_or(|next| *later <= next)) {
                return Recovery::Overtaken;
            }
            // Idle time before the next publish does not count as waiting.
            let until = next.unwrap_or(self.waited_until);
            let outage = self.silences.get(self.silences.partition_point(|outage| outage.to_ns < until));
            let began = outage.map_or(until, |outage| outage.from_ns.max(at)).min(until);
            let on_time = |next: &u64| !healed_at_end || *next <= self.load_stopped || next - began <= HEAL_GRACE_NS;
            match next.filter(on_time) {
                Some(next) => Recovery::Took(next - began),
                None => Recovery::NotWithin(until.min(self.load_stopped).saturating_sub(began)),
            }
        };
        ended.iter().map(recovery).collect()
    }

    /// The worst recovery: one that was unfinished when the load ended, or else the longest. `None` if no fault ended
    /// during the load with a publisher waiting.
    pub fn worst_recovery(&self, ended: &[u64]) -> Option<Recovery> {
        self.recoveries(ended)
            .into_iter()
            .filter(|recovery| recovery.rank().is_some())
            .max_by_key(|recovery| recovery.rank())
    }

    /// The duration of the worst recovery, or the time waited if it did not finish.
    pub fn recovery_max_ns(&self, ended: &[u64]) -> Option<u64> {
        self.worst_recovery(ended)?.rank().map(|(_, length)| length)
    }
}

impl Recovery {
    /// A sort key that is greatest for the worst recovery: whether it was unfinished when the load ended, and its
    /// duration. `None` if there was nothing to measure.
    pub fn rank(self) -> Option<(bool, u64)> {
        match self {
            Self::NotWithin(0) | Self::Overtaken | Self::AfterLoad => None,
            Self::NotWithin(length) => Some((true, length)),
            Self::Took(length) => Some((false, length)),
        }
    }
}

/// The [`Availability`] of each queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AvailabilityByQueue {
    queues: BTreeMap<u32, Availability>,
}

impl AvailabilityByQueue {
    /// Computes availability from attempts paired with their queue index. See [`Availability::new`] for the other
    /// arguments.
    pub fn new(
        attempts: impl IntoIterator<Item = (u32, Attempt)>,
        connected: impl IntoIterator<Item = (u64, u32)>,
        load_stopped_ns: Option<u64>,
        end_ns: u64,
    ) -> Self {
        let mut by_queue: BTreeMap<u32, Vec<Attempt>> = BTreeMap::new();
        let mut queues_of: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
        for (queue, attempt) in attempts {
            by_queue.entry(queue).or_default().push(attempt);
            queues_of.entry(attempt.client).or_default().insert(queue);
        }
        let mut connections: BTreeMap<u32, Vec<(u64, u32)>> = BTreeMap::new();
        for (at, client) in connected {
            for queue in queues_of.get(&client).into_iter().flatten() {
                connections.entry(*queue).or_default().push((at, client));
            }
        }
        let queue = |(queue, attempts)| {
            let connected = connections.remove(&queue).unwrap_or_default();
            (queue, Availability::new(attempts, connected, load_stopped_ns, end_ns))
        };
        Self { queues: by_queue.into_iter().map(queue).collect_map() }
    }

    /// Iterates in order of queue index.
    pub fn queues(&self) -> impl DoubleEndedIterator<Item = (u32, &Availability)> {
        self.queues.iter().map(|(queue, availability)| (*queue, availability))
    }

    /// The queue with the longest outage, and the duration. The lowest index wins a tie.
    pub fn unavailable_max(&self) -> Option<(u32, u64)> {
        self.queues()
            .map(|(queue, availability)| (queue, availability.unavailable_max_ns()))
            .rev()
            .max_by_key(|(_, length)| *length)
    }

    /// The queue that was without confirms for the longest time when the load ended; see [`Availability::unended_ns`].
    pub fn unended(&self, ended: &[u64]) -> Option<(u32, u64)> {
        let lengths = self.queues().filter_map(|(queue, availability)| Some((queue, availability.unended_ns(ended)?)));
        lengths.collect::<Vec<_>>().into_iter().rev().max_by_key(|(_, length)| *length)
    }

    /// The duration of the longest finished recovery.
    pub fn recovered_max_ns(&self, ended: &[u64]) -> Option<u64> {
        let took = |recovery| if let Recovery::Took(length) = recovery { Some(length) } else { None };
        self.queues().flat_map(|(_, availability)| availability.recoveries(ended)).filter_map(took).max()
    }

    /// The queue with the worst recovery; see [`Availability::worst_recovery`]. The lowest index wins a tie.
    pub fn worst_recovery(&self, ended: &[u64]) -> Option<(u32, Recovery)> {
        let worst =
            self.queues().filter_map(|(queue, availability)| Some((queue, availability.worst_recovery(ended)?)));
        worst.collect::<Vec<_>>().into_iter().rev().max_by_key(|(_, recovery)| recovery.rank())
    }
}

#[derive(Default)]
struct OutageTracker {
    /// Publishes without an outcome.
    open: u64,
    /// Publishers that had an unknown outcome and have not reconnected since.
    disconnected: BTreeSet<u32>,
    since: Option<u64>,
    waited_until: u64,
    now: u64,
    load_stopped: bool,
    silences: Vec<OutageSpan>,
    confirms: Vec<u64>,
}

impl OutageTracker {
    fn apply(&mut self, at: u64, event: Event) {
        self.advance(at);
        match event {
            Event::Published => {
                self.open += 1;
                self.since.get_or_insert(at);
            }
            Event::Confirmed => {
                self.open = self.open.saturating_sub(1);
                self.confirms.push(at);
                self.end_outage(at);
                self.since = (self.open > 0).then_some(at);
            }
            Event::Refused => self.open = self.open.saturating_sub(1),
            Event::Unknown(client) => {
                self.open = self.open.saturating_sub(1);
                if !self.load_stopped {
                    self.disconnected.insert(client);
                }
            }
            Event::Connected(client) => drop(self.disconnected.remove(&client)),
            Event::LoadStopped => {
                self.load_stopped = true;
                self.disconnected.clear();
            }
        }
    }

    fn advance(&mut self, at: u64) {
        if at > self.now {
            if self.open > 0 || !self.disconnected.is_empty() {
                self.waited_until = at;
            }
            self.now = at;
        }
    }

    fn end_outage(&mut self, at: u64) {
        if let Some(from_ns) = self.since.take().filter(|since| *since < at) {
            self.silences.push(OutageSpan { from_ns, to_ns: at });
        }
    }

    fn end(&mut self, at: u64) {
        self.advance(at);
        self.end_outage(self.waited_until);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NONE: [(u64, u32); 0] = [];

    fn attempt(at_ns: u64, outcome: Option<(Outcome, u64)>) -> Attempt {
        Attempt { client: 0, at_ns, outcome }
    }

    fn confirmed(at_ns: u64, confirm_ns: u64) -> Attempt {
        attempt(at_ns, Some((Outcome::Confirmed, confirm_ns)))
    }

    fn unknown(at_ns: u64, given_up_ns: u64) -> Attempt {
        attempt(at_ns, Some((Outcome::Unknown, given_up_ns)))
    }

    fn silences(run: &Availability) -> Vec<(u64, u64)> {
        run.silences.iter().map(|outage| (outage.from_ns, outage.to_ns)).collect()
    }

    #[test]
    fn only_a_confirm_ends_an_outage() {
        let run = Availability::new([confirmed(0, 10), confirmed(500, 1600), confirmed(600, 1500)], NONE, None, 2000);
        assert_eq!(silences(&run), [(0, 10), (500, 1500), (1500, 1600)]);
        assert_eq!(run.unavailable_max_ns(), 1000);
        // The publisher gives up, reconnects and retries.
        let run = Availability::new([unknown(500, 700), confirmed(900, 1500)], [(800, 0)], Some(2000), 3000);
        assert_eq!(silences(&run), [(500, 1500)]);
    }

    #[test]
    fn a_publisher_that_cannot_reconnect_waits_until_the_load_stops() {
        let disconnected = [confirmed(0, 10), unknown(500, 510)];
        let run = Availability::new(disconnected, NONE, Some(2000), 3000);
        assert_eq!(silences(&run), [(0, 10), (500, 2000)]);
        // The publisher reconnects and has nothing more to publish.
        let run = Availability::new(disconnected, [(600, 0)], Some(2000), 3000);
        assert_eq!(silences(&run), [(0, 10), (500, 600)]);
    }

    #[test]
    fn a_pending_publish_extends_an_outage_beyond_the_load() {
        let run = Availability::new([confirmed(0, 10), unknown(1200, 2200)], NONE, Some(2000), 9000);
        assert_eq!(silences(&run), [(0, 10), (1200, 2200)]);
        let run = Availability::new([confirmed(0, 10), attempt(1200, None)], NONE, Some(2000), 9000);
        assert_eq!(silences(&run), [(0, 10), (1200, 9000)]);
        // A nack ends the wait.
        let refused = attempt(1200, Some((Outcome::Nacked, 1300)));
        let run = Availability::new([confirmed(0, 10), refused], NONE, Some(2000), 9000);
        assert_eq!(silences(&run), [(0, 10), (1200, 1300)]);
    }

    #[test]
    fn publishes_without_confirm_mode_cause_no_outage() {
        let run = Availability::new([confirmed(0, 10), unknown(500, 500), unknown(900, 900)], NONE, Some(2000), 3000);
        assert_eq!(silences(&run), [(0, 10)]);
    }

    #[test]
    fn recovery_counts_from_the_end_of_a_fault_to_the_next_confirm() {
        let run = Availability::new([confirmed(0, 350), confirmed(400, 900)], NONE, Some(1000), 2000);
        assert_eq!(
            run.recoveries(&[100, 500, 700, 1000]),
            [Recovery::Took(250), Recovery::Overtaken, Recovery::Took(200), Recovery::AfterLoad]
        );
        assert_eq!(run.recovery_max_ns(&[100, 500, 700, 1000]), Some(250));
    }

    #[test]
    fn an_unfinished_recovery_counts_the_time_that_publishers_waited() {
        let disconnected = [confirmed(0, 10), unknown(500, 510)];
        let run = Availability::new(disconnected, NONE, Some(2000), 3000);
        assert_eq!(run.recoveries(&[1500, 2000]), [Recovery::NotWithin(500), Recovery::AfterLoad]);
        assert_eq!(run.recovery_max_ns(&[1500]), Some(500));
        // No publisher is waiting when the fault ends.
        let run = Availability::new(disconnected, [(600, 0)], Some(2000), 3000);
        assert_eq!(run.recovery_max_ns(&[1500]), None);
    }

    #[test]
    fn a_confirm_after_the_final_heal_does_not_count_as_recovery() {
        const SECOND: u64 = 1_000_000_000;
        let run = |confirm| {
            let attempts = [confirmed(0, 10), confirmed(5 * SECOND, confirm)];
            Availability::new(attempts, NONE, Some(20 * SECOND), 30 * SECOND)
        };
        let ended = [15 * SECOND, 20 * SECOND];
        // The confirm arrives only after the final heal.
        assert_eq!(run(21 * SECOND).worst_recovery(&ended), Some(Recovery::NotWithin(5 * SECOND)));
        assert_eq!(run(21 * SECOND).unended_ns(&ended), Some(15 * SECOND));
        assert_eq!((run(19 * SECOND).unended_ns(&ended), run(21 * SECOND).unended_ns(&[15 * SECOND])), (None, None));
        // No fault lasted until the heal, so the queue recovered without it.
        assert_eq!(run(21 * SECOND).worst_recovery(&[15 * SECOND]), Some(Recovery::Took(6 * SECOND)));
        assert_eq!(run(19 * SECOND).worst_recovery(&ended), Some(Recovery::Took(4 * SECOND)));
        // The fault ends just before the load, and the confirm follows promptly.
        let ended = [20 * SECOND - 5];
        assert_eq!(run(20 * SECOND + 5).worst_recovery(&ended), Some(Recovery::Took(10)));
        // An unfinished recovery is worse than any finished one.
        let ended = [6 * SECOND, 19 * SECOND, 20 * SECOND];
        let attempts = [confirmed(5 * SECOND, 18 * SECOND), confirmed(18 * SECOND, 29 * SECOND)];
        let run = Availability::new(attempts, NONE, Some(20 * SECOND), 30 * SECOND);
        let each = [Recovery::Took(12 * SECOND), Recovery::NotWithin(SECOND), Recovery::AfterLoad];
        assert_eq!(run.recoveries(&ended), each);
        assert_eq!(run.worst_recovery(&ended), Some(Recovery::NotWithin(SECOND)));
    }

    #[test]
    fn the_recovery_of_an_idle_publisher_starts_at_its_next_publish() {
        let run = Availability::new([confirmed(0, 10), confirmed(900, 920)], NONE, Some(1000), 2000);
        assert_eq!(
            (run.recoveries(&[100]), run.recoveries(&[910])),
            (vec![Recovery::Took(20)], vec![Recovery::Took(10)])
        );
    }

    #[test]
    fn a_healthy_queue_does_not_hide_an_unavailable_one() {
        let healthy = (0..100u64).map(|n| (1, confirmed(n * 10, n * 10 + 5)));
        let down = [(0, confirmed(0, 7)), (0, confirmed(300, 900))];
        let service = AvailabilityByQueue::new(down.into_iter().chain(healthy), NONE, Some(1000), 2000);
        assert_eq!(service.unavailable_max(), Some((0, 600)));
        assert_eq!(service.worst_recovery(&[500]), Some((0, Recovery::Took(400))));
        // A disconnected client affects only the queue that it publishes to.
        let attempts = [(0, unknown(0, 100)), (1, Attempt { client: 1, ..confirmed(0, 10) })];
        let service = AvailabilityByQueue::new(attempts, [(400, 0), (700, 1)], Some(1000), 2000);
        let longest: Vec<_> =
            service.queues().map(|(queue, availability)| (queue, availability.unavailable_max_ns())).collect();
        assert_eq!(longest, [(0, 400), (1, 10)]);
    }
}
