//! When nothing was confirmed although publishers waited, and how long after a fault's end the next confirm came: the
//! one rule for thresholds and pages.
//!
//! Each queue is judged by itself ([`Service`]): one that has lost its majority is down, however well the others do.
//!
//! A silence begins with a publish, or with the last confirm while others are still without an outcome, and lasts until
//! the next confirm. In between some publishes may get another outcome, most often that nobody knows: their publishers
//! try again, or cannot even connect. If no confirm comes at all, the silence lasts for as long as anybody waited, for
//! an outcome or, until the load stops, for a connection.

mod watch;

use std::collections::{BTreeMap, BTreeSet};

pub use self::watch::ServiceWatch;
use crate::Outcome;

/// A shorter silence is worth no line on a page.
pub(crate) const SILENCE_MIN_NS: u64 = 200_000_000;

/// Whoever waited no longer than this when the load ended was not waiting for the faults to end with it.
const PROMPT_NS: u64 = 1_000_000_000;

/// One attempt to publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    pub client: u32,
    pub at_ns: u64,
    pub outcome: Option<(Outcome, u64)>,
}

/// A time in which publishers waited and nothing was confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence {
    pub from_ns: u64,
    pub to_ns: u64,
}

/// What came after the end of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Recovery {
    /// Publishers waited this long for the next confirm.
    Took(u64),
    /// When the load ended, publishers had waited this long, nothing was confirmed, and faults ended with the load:
    /// what came later owes it to that. 0: nobody waited.
    NotWithin(u64),
    /// Another fault ended before the next confirm: it counts from there.
    Overtaken,
    /// The load had stopped: nobody had to publish any more.
    AfterLoad,
}

/// What publishers met in a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Availability {
    /// In order of time.
    pub silences: Vec<Silence>,
    /// In order of time.
    confirms: Vec<u64>,
    /// The last moment at which a publisher waited.
    waited_until: u64,
    load_stopped: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Moment {
    /// Before the outcomes of the same instant.
    Published,
    Confirmed,
    /// Nacked or returned.
    Refused,
    Unknown(u32),
    Connected(u32),
    LoadStopped,
}

impl Availability {
    /// `connected`: when each client had a new connection. `end_ns` is that of the run.
    pub fn new(
        attempts: impl IntoIterator<Item = Attempt>,
        connected: impl IntoIterator<Item = (u64, u32)>,
        load_stopped_ns: Option<u64>,
        end_ns: u64,
    ) -> Self {
        let mut moments: Vec<(u64, Moment)> = Vec::new();
        for Attempt { client, at_ns, outcome } in attempts {
            // Without confirms nobody waits: the outcome is unknown at once.
            if outcome == Some((Outcome::Unknown, at_ns)) {
                continue;
            }
            moments.push((at_ns, Moment::Published));
            moments.extend(outcome.map(|(outcome, at)| match outcome {
                Outcome::Confirmed => (at, Moment::Confirmed),
                Outcome::Nacked | Outcome::Returned => (at, Moment::Refused),
                Outcome::Unknown => (at, Moment::Unknown(client)),
            }));
        }
        moments.extend(connected.into_iter().map(|(at, client)| (at, Moment::Connected(client))));
        moments.extend(load_stopped_ns.map(|at| (at, Moment::LoadStopped)));
        moments.sort_unstable();
        let mut watch = Watch::default();
        for (at, moment) in &moments {
            watch.see(*at, *moment);
        }
        watch.end(end_ns);
        Self {
            silences: watch.silences,
            confirms: watch.confirms,
            waited_until: watch.waited_until,
            load_stopped: load_stopped_ns.unwrap_or(u64::MAX),
        }
    }

    /// The length of the longest silence.
    pub fn unavailable_max_ns(&self) -> u64 {
        self.silences.iter().map(|silence| silence.to_ns - silence.from_ns).max().unwrap_or(0)
    }

    /// How long there had been no confirm when the load ended, if faults ended with it: nobody knows how long it would
    /// have lasted. `None` if there were confirms, or no more than a moment had passed.
    pub fn unended_ns(&self, ended: &[u64]) -> Option<u64> {
        let spans = |silence: &&Silence| silence.from_ns < self.load_stopped && silence.to_ns > self.load_stopped;
        let length = self.load_stopped - self.silences.iter().find(spans)?.from_ns;
        (self.ended_with_load(ended) && length > PROMPT_NS).then_some(length)
    }

    fn ended_with_load(&self, ended: &[u64]) -> bool {
        ended.iter().any(|at| *at >= self.load_stopped)
    }

    /// What came after each of the ends of faults, in the order given.
    pub fn recoveries(&self, ended: &[u64]) -> Vec<Recovery> {
        let mut sorted: Vec<u64> = ended.iter().copied().filter(|at| *at < self.load_stopped).collect();
        sorted.sort_unstable();
        let rescued = self.ended_with_load(ended);
        let recovery = |&at: &u64| {
            if at >= self.load_stopped {
                return Recovery::AfterLoad;
            }
            let next = self.confirms.get(self.confirms.partition_point(|confirm| *confirm < at)).copied();
            let later = sorted.get(sorted.partition_point(|other| *other <= at));
            if later.is_some_and(|later| next.is_none_or(|next| *later <= next)) {
                return Recovery::Overtaken;
            }
            // Who has nothing to publish waits for nothing.
            let until = next.unwrap_or(self.waited_until);
            let silence = self.silences.get(self.silences.partition_point(|silence| silence.to_ns < until));
            let began = silence.map_or(until, |silence| silence.from_ns.max(at)).min(until);
            let on_time = |next: &u64| !rescued || *next <= self.load_stopped || next - began <= PROMPT_NS;
            match next.filter(on_time) {
                Some(next) => Recovery::Took(next - began),
                None => Recovery::NotWithin(until.min(self.load_stopped).saturating_sub(began)),
            }
        };
        ended.iter().map(recovery).collect()
    }

    /// The worst recovery: one that had not come about when the load ended, or else the longest. `None` if no fault
    /// ended while the load was on and somebody waited.
    pub fn worst_recovery(&self, ended: &[u64]) -> Option<Recovery> {
        self.recoveries(ended).into_iter().filter(|recovery| recovery.rank().is_some()).max_by_key(|one| one.rank())
    }

    /// How long the worst recovery took, or was waited for.
    pub fn recovery_max_ns(&self, ended: &[u64]) -> Option<u64> {
        self.worst_recovery(ended)?.rank().map(|(_, length)| length)
    }
}

impl Recovery {
    /// Whether it had not come about when the load ended, and its length; the worst is the greatest. `None` if there
    /// was nothing to recover from.
    pub fn rank(self) -> Option<(bool, u64)> {
        match self {
            Self::NotWithin(0) | Self::Overtaken | Self::AfterLoad => None,
            Self::NotWithin(length) => Some((true, length)),
            Self::Took(length) => Some((false, length)),
        }
    }
}

/// What the publishers of each queue met.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Service {
    queues: BTreeMap<u32, Availability>,
}

impl Service {
    /// Each attempt comes with its queue; the rest is as for [`Availability::new`].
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
        Self { queues: by_queue.into_iter().map(queue).collect() }
    }

    /// By the queues' numbers.
    pub fn queues(&self) -> impl DoubleEndedIterator<Item = (u32, &Availability)> {
        self.queues.iter().map(|(queue, availability)| (*queue, availability))
    }

    /// The queue with the longest silence, the first of equals, and how long it was.
    pub fn unavailable_max(&self) -> Option<(u32, u64)> {
        self.queues().map(|(queue, one)| (queue, one.unavailable_max_ns())).rev().max_by_key(|(_, length)| *length)
    }

    /// The queue that was without confirms for the longest time when the load ended; see [`Availability::unended_ns`].
    pub fn unended(&self, ended: &[u64]) -> Option<(u32, u64)> {
        let lengths = self.queues().filter_map(|(queue, one)| Some((queue, one.unended_ns(ended)?)));
        lengths.collect::<Vec<_>>().into_iter().rev().max_by_key(|(_, length)| *length)
    }

    /// The longest recovery that came about before the load ended.
    pub fn recovered_max_ns(&self, ended: &[u64]) -> Option<u64> {
        let took = |recovery| if let Recovery::Took(length) = recovery { Some(length) } else { None };
        self.queues().flat_map(|(_, one)| one.recoveries(ended)).filter_map(took).max()
    }

    /// The queue with the worst recovery, the first of equals; see [`Availability::worst_recovery`].
    pub fn worst_recovery(&self, ended: &[u64]) -> Option<(u32, Recovery)> {
        let worst = self.queues().filter_map(|(queue, one)| Some((queue, one.worst_recovery(ended)?)));
        worst.collect::<Vec<_>>().into_iter().rev().max_by_key(|(_, recovery)| recovery.rank())
    }
}

#[derive(Default)]
struct Watch {
    /// Publishes without an outcome.
    open: u64,
    /// Publishers that were told nothing and have no connection since.
    cut_off: BTreeSet<u32>,
    since: Option<u64>,
    waited_until: u64,
    now: u64,
    load_stopped: bool,
    silences: Vec<Silence>,
    confirms: Vec<u64>,
}

impl Watch {
    fn see(&mut self, at: u64, moment: Moment) {
        self.advance(at);
        match moment {
            Moment::Published => {
                self.open += 1;
                self.since.get_or_insert(at);
            }
            Moment::Confirmed => {
                self.open = self.open.saturating_sub(1);
                self.confirms.push(at);
                self.break_silence(at);
                self.since = (self.open > 0).then_some(at);
            }
            Moment::Refused => self.open = self.open.saturating_sub(1),
            Moment::Unknown(client) => {
                self.open = self.open.saturating_sub(1);
                if !self.load_stopped {
                    self.cut_off.insert(client);
                }
            }
            Moment::Connected(client) => drop(self.cut_off.remove(&client)),
            Moment::LoadStopped => {
                self.load_stopped = true;
                self.cut_off.clear();
            }
        }
    }

    fn advance(&mut self, at: u64) {
        if at > self.now {
            if self.open > 0 || !self.cut_off.is_empty() {
                self.waited_until = at;
            }
            self.now = at;
        }
    }

    fn break_silence(&mut self, at: u64) {
        if let Some(from_ns) = self.since.take().filter(|since| *since < at) {
            self.silences.push(Silence { from_ns, to_ns: at });
        }
    }

    fn end(&mut self, at: u64) {
        self.advance(at);
        self.break_silence(self.waited_until);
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
        run.silences.iter().map(|silence| (silence.from_ns, silence.to_ns)).collect()
    }

    #[test]
    fn a_silence_lasts_until_the_next_confirm_whatever_else_publishers_hear() {
        let run = Availability::new([confirmed(0, 10), confirmed(500, 1600), confirmed(600, 1500)], NONE, None, 2000);
        assert_eq!(silences(&run), [(0, 10), (500, 1500), (1500, 1600)]);
        assert_eq!(run.unavailable_max_ns(), 1000);
        // Given up, connected again, and tried again.
        let run = Availability::new([unknown(500, 700), confirmed(900, 1500)], [(800, 0)], Some(2000), 3000);
        assert_eq!(silences(&run), [(500, 1500)]);
    }

    #[test]
    fn who_cannot_connect_any_more_has_waited_until_the_load_stopped() {
        let cut_off = [confirmed(0, 10), unknown(500, 510)];
        let run = Availability::new(cut_off, NONE, Some(2000), 3000);
        assert_eq!(silences(&run), [(0, 10), (500, 2000)]);
        // It could connect, and had nothing more to publish.
        let run = Availability::new(cut_off, [(600, 0)], Some(2000), 3000);
        assert_eq!(silences(&run), [(0, 10), (500, 600)]);
    }

    #[test]
    fn who_gives_up_after_the_load_has_waited_until_then() {
        let run = Availability::new([confirmed(0, 10), unknown(1200, 2200)], NONE, Some(2000), 9000);
        assert_eq!(silences(&run), [(0, 10), (1200, 2200)]);
        let run = Availability::new([confirmed(0, 10), attempt(1200, None)], NONE, Some(2000), 9000);
        assert_eq!(silences(&run), [(0, 10), (1200, 9000)]);
        // Refused is an answer.
        let refused = attempt(1200, Some((Outcome::Nacked, 1300)));
        let run = Availability::new([confirmed(0, 10), refused], NONE, Some(2000), 9000);
        assert_eq!(silences(&run), [(0, 10), (1200, 1300)]);
    }

    #[test]
    fn who_asks_for_no_confirms_waits_for_none() {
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
    fn a_recovery_that_never_comes_counts_for_as_long_as_publishers_waited() {
        let cut_off = [confirmed(0, 10), unknown(500, 510)];
        let run = Availability::new(cut_off, NONE, Some(2000), 3000);
        assert_eq!(run.recoveries(&[1500, 2000]), [Recovery::NotWithin(500), Recovery::AfterLoad]);
        assert_eq!(run.recovery_max_ns(&[1500]), Some(500));
        // Nobody waits any more.
        let run = Availability::new(cut_off, [(600, 0)], Some(2000), 3000);
        assert_eq!(run.recovery_max_ns(&[1500]), None);
    }

    #[test]
    fn what_is_confirmed_only_after_the_load_had_not_recovered_by_its_end() {
        const SECOND: u64 = 1_000_000_000;
        let run = |confirm| {
            let attempts = [confirmed(0, 10), confirmed(5 * SECOND, confirm)];
            Availability::new(attempts, NONE, Some(20 * SECOND), 30 * SECOND)
        };
        let ended = [15 * SECOND, 20 * SECOND];
        // All faults end with the load: that is what it was waiting for.
        assert_eq!(run(21 * SECOND).worst_recovery(&ended), Some(Recovery::NotWithin(5 * SECOND)));
        assert_eq!(run(21 * SECOND).unended_ns(&ended), Some(15 * SECOND));
        assert_eq!((run(19 * SECOND).unended_ns(&ended), run(21 * SECOND).unended_ns(&[15 * SECOND])), (None, None));
        // None was left: it recovered by itself.
        assert_eq!(run(21 * SECOND).worst_recovery(&[15 * SECOND]), Some(Recovery::Took(6 * SECOND)));
        assert_eq!(run(19 * SECOND).worst_recovery(&ended), Some(Recovery::Took(4 * SECOND)));
        // It ended just before the load did, and did no harm.
        let ended = [20 * SECOND - 5];
        assert_eq!(run(20 * SECOND + 5).worst_recovery(&ended), Some(Recovery::Took(10)));
        // One that did not recover is worse than any that did.
        let ended = [6 * SECOND, 19 * SECOND, 20 * SECOND];
        let attempts = [confirmed(5 * SECOND, 18 * SECOND), confirmed(18 * SECOND, 29 * SECOND)];
        let run = Availability::new(attempts, NONE, Some(20 * SECOND), 30 * SECOND);
        let each = [Recovery::Took(12 * SECOND), Recovery::NotWithin(SECOND), Recovery::AfterLoad];
        assert_eq!(run.recoveries(&ended), each);
        assert_eq!(run.worst_recovery(&ended), Some(Recovery::NotWithin(SECOND)));
    }

    #[test]
    fn who_has_nothing_to_publish_when_a_fault_ends_waits_from_the_next_publish_on() {
        let run = Availability::new([confirmed(0, 10), confirmed(900, 920)], NONE, Some(1000), 2000);
        assert_eq!(
            (run.recoveries(&[100]), run.recoveries(&[910])),
            (vec![Recovery::Took(20)], vec![Recovery::Took(10)])
        );
    }

    #[test]
    fn a_queue_that_is_down_is_not_hidden_by_another_that_is_well() {
        let well = (0..100u64).map(|n| (1, confirmed(n * 10, n * 10 + 5)));
        let down = [(0, confirmed(0, 7)), (0, confirmed(300, 900))];
        let service = Service::new(down.into_iter().chain(well), NONE, Some(1000), 2000);
        assert_eq!(service.unavailable_max(), Some((0, 600)));
        assert_eq!(service.worst_recovery(&[500]), Some((0, Recovery::Took(400))));
        // A client that is cut off from its queue waits for that queue only.
        let attempts = [(0, unknown(0, 100)), (1, Attempt { client: 1, ..confirmed(0, 10) })];
        let service = Service::new(attempts, [(400, 0), (700, 1)], Some(1000), 2000);
        let longest: Vec<_> = service.queues().map(|(queue, one)| (queue, one.unavailable_max_ns())).collect();
        assert_eq!(longest, [(0, 400), (1, 10)]);
    }
}
