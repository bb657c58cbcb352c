//! The rules by which one missing message may have left its queue: TTL, limits, purges and deletions.
//!
//! A TTL applies earlier by the time by which faults have moved the clocks. A limit in bytes counts only bodies. If
//! more messages are missing than a purge removed, the ones that were published last are named as lost.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::QueueId;
use warren_collections::{CollectTree, SharedSort};

use super::{Account, Discard, Entry, Evidence, Outcome, absence::Absence};
use crate::{
    recording::{MILLISECOND, NEVER, Time},
    topology::{QueueRules, Removal, RemovalCause, Window},
};

/// Brokers round times to milliseconds, and their clocks differ slightly from the proxy's.
const CLOCK_TOLERANCE: Time = 20 * MILLISECOND;

/// A copy of a message that was not settled and was not found.
pub struct Missing {
    pub publish: usize,
    pub queue: QueueId,
    pub entered: Window,
    pub is_dead_letter: bool,
    /// The copy is known to have reached this queue, unless it was lost.
    pub is_certain: bool,
    pub priority: Option<u8>,
    pub expiration: Option<Time>,
    /// The number of its deliveries, including those that only the broker has counted.
    pub deliveries: u64,
    pub last_delivery: Option<Time>,
    /// The message had left the queue by this time.
    pub gone: Time,
}

impl Missing {
    /// The last time at which the message is known to have been in its queue.
    fn last_seen(&self) -> Time {
        self.last_delivery.unwrap_or(self.entered.earliest)
    }
}

/// The copies that one removal has explained. Neither number can exceed the broker's count.
#[derive(Default)]
struct Explained {
    /// The copies that were ready in the queue before the removal.
    ready: u32,
    /// The copies that have no other explanation, including those that were still arriving at a purge.
    certain: u32,
}

pub struct Excuses<'a> {
    evidence: &'a Evidence<'a>,
    pub absence: &'a Absence,
    /// The estimated contents of each queue that has a length limit. `None` in the first pass.
    contents: Option<BTreeMap<QueueId, Contents>>,
    /// By queue and by the index of the removal.
    explained: BTreeMap<(QueueId, usize), Explained>,
    /// The queues that delivered messages of other producers.
    pub shared: BTreeSet<QueueId>,
    pub(super) readers: super::streams::Readers,
}

impl<'a> Excuses<'a> {
    pub fn new(evidence: &'a Evidence<'a>, absence: &'a Absence, first_pass: Option<&[Account<'_>]>) -> Self {
        let contents = first_pass.map(|accounts| {
            assert_eq!(accounts.len(), evidence.recording.publishes.len(), "the first pass covers every publish");
            let mut stays: BTreeMap<QueueId, Vec<_>> = BTreeMap::new();
            for account in accounts {
                for entry in account.entries.iter().filter(|entry| entry.outcome != Outcome::RolledBack) {
                    let limited =
                        entry.queue.filter(|queue| evidence.topology.rules(*queue, entry.entered.latest).is_limited());
                    limited.inspect(|queue| stays.entry(*queue).or_default().push(Occupant { account, entry }));
                }
            }
            stays.into_iter().map(|(queue, stays)| (queue, Contents::of(evidence, queue, stays))).collect_map()
        });
        let unmarked = evidence.recording.deliveries.iter().filter(|delivery| delivery.publish.is_none());
        Self {
            evidence,
            absence,
            contents,
            explained: BTreeMap::new(),
            readers: super::streams::Readers::of(evidence.recording),
            shared: unmarked.map(|delivery| delivery.queue).collect_set(),
        }
    }

    /// Returns each reason for which the queue may have discarded the message, with the earliest possible time. Sorted
    /// by time.
    pub fn discards(&self, missing: &Missing, rules: &QueueRules) -> Vec<(Time, Discard)> {
        let last_seen = missing.last_seen();
        let ttl = rules.ttl.into_iter().chain(missing.expiration).min();
        let tolerance = CLOCK_TOLERANCE.saturating_add(self.evidence.disturbances.clock_error);
        let expiry = ttl.map(|ttl| missing.entered.earliest + ttl.saturating_sub(tolerance));
        let unseen = |since| self.absence.unseen_deliveries(missing.queue, since);
        let attempts = missing.deliveries + unseen(last_seen).saturating_sub(unseen(missing.gone));
        let exhausted = rules.delivery_limit.is_some_and(|limit| attempts > limit).then_some(last_seen);
        let reasons = [
            (exhausted, Discard::DeliveryLimit),
            (expiry, Discard::Expired),
            (self.overflow(missing, rules), Discard::LengthLimit),
        ];
        let mut discards: Vec<_> =
            reasons.into_iter().filter_map(|(at, why)| Some((at?.max(last_seen), why))).collect();
        discards.retain(|(at, _)| *at <= missing.gone);
        discards.shared_sort_by_key(|(at, _)| *at);
        discards
    }

    /// Returns the purges and deletions that happened while the message can have been in its queue, with their indexes.
    pub fn overlapping_removals(&self, missing: &Missing) -> impl Iterator<Item = (usize, &'a Removal)> + use<'a> {
        let from = missing.last_seen();
        let to = missing.gone;
        let removals = self.evidence.topology.removals(missing.queue).iter().enumerate();
        removals.filter(move |(_, removal)| removal.window.overlaps(from, to))
    }

    /// A purge or deletion that may have removed the message. It explains no more messages than the broker counted.
    pub fn removal(&mut self, missing: &Missing) -> Option<RemovalCause> {
        let has_one_explanation = missing.is_certain && self.overlapping_removals(missing).nth(1).is_none();
        for (number, removal) in self.overlapping_removals(missing) {
            let is_purge = removal.cause == RemovalCause::Purge;
            let was_arriving = missing.entered.latest >= removal.window.earliest;
            let may_be_unacked =
                missing.last_delivery.is_some() || self.absence.may_be_in_transit(missing.queue, removal.window.latest);
            // A deletion also removes unacked and arriving messages, without counting them. A purge does not.
            let was_ready = !was_arriving && (is_purge || !may_be_unacked);
            let is_counted = was_ready || is_purge;
            let count = removal.messages.unwrap_or(u32::MAX);
            let explained = self.explained.entry((missing.queue, number)).or_default();
            let exceeds_count = (was_ready && explained.ready >= count) || (is_counted && explained.certain >= count);
            if !exceeds_count {
                explained.ready += u32::from(was_ready);
                explained.certain += u32::from(is_counted && has_one_explanation);
                return Some(removal.cause);
            }
        }
        None
    }

    /// The earliest time at which the length limit can have dropped the message.
    fn overflow(&self, missing: &Missing, rules: &QueueRules) -> Option<Time> {
        // A publisher with confirms gets a nack for a refused message.
        let is_refused_silently =
            missing.is_dead_letter || !self.evidence.recording.publishes[missing.publish].confirms;
        let would_be_nacked = rules.refuses && !is_refused_silently;
        if !rules.is_limited() || would_be_nacked {
            return None;
        }
        let Some(contents) = &self.contents else { return Some(missing.entered.earliest) };
        let contents = contents.get(&missing.queue)?;
        let is_fifo = !rules.refuses
            && !missing.is_dead_letter
            && missing.last_delivery.is_none()
            && !self.absence.has_other_priority(missing.queue, missing.priority);
        match contents.pushed_out.get(&missing.publish) {
            Some(at) if is_fifo => *at,
            _ => contents.overfull.get(contents.overfull.partition_point(|at| *at < missing.entered.earliest)).copied(),
        }
    }
}

/// An upper bound on the contents of a queue with a length limit.
struct Contents {
    /// For each publish, the earliest time at which later messages can have pushed it out of the queue.
    pushed_out: BTreeMap<usize, Option<Time>>,
    /// The times of the arrivals that can have exceeded the limit.
    overfull: Vec<Time>,
}

/// A message that entered a queue with a length limit.
struct Occupant<'a> {
    account: &'a Account<'a>,
    entry: &'a Entry,
}

impl Contents {
    fn of(evidence: &Evidence<'_>, queue: QueueId, mut stays: Vec<Occupant<'_>>) -> Self {
        assert!(stays.iter().all(|stay| stay.entry.queue == Some(queue)), "an entry belongs to another queue");
        stays.shared_sort_by_key(|stay| stay.entry.entered.earliest);
        let size = |account: &Account<'_>| account.publish.body.bytes;
        let mut bytes_before = vec![0];
        for (position, Occupant { account, .. }) in stays.iter().enumerate() {
            bytes_before.push(bytes_before[position] + size(account));
        }
        let source = |position: usize| {
            Some(stays[position].account.publish.channel).filter(|_| !stays[position].entry.is_dead_letter)
        };
        let mut contents = Self { pushed_out: BTreeMap::new(), overfull: Vec::new() };
        // The time at which each message in the queue is settled, and its position in `stays`.
        let mut present: BTreeSet<(Time, usize)> = BTreeSet::new();
        let mut present_bytes = 0;
        // `concurrent` is the first stay that can have entered after the current one.
        // `run` is the first of the consecutive stays from the current channel.
        let mut concurrent = 0;
        let mut run = 0;
        for (position, Occupant { account, entry }) in stays.iter().enumerate() {
            let now = entry.entered.earliest;
            let rules = evidence.topology.rules(queue, entry.entered.latest);
            let length_max = rules.length_max.unwrap_or(NEVER).min(NEVER);
            let bytes_max = rules.bytes_max.unwrap_or(NEVER);
            while let Some(&(settled, left)) = present.first()
                && settled < now
            {
                present.pop_first();
                present_bytes -= size(stays[left].account);
            }
            present.insert((entry.settled, position));
            present_bytes += size(account);
            if present.len() as u64 > length_max || present_bytes > bytes_max {
                contents.overfull.push(now);
            }
            while concurrent < position && stays[concurrent].entry.entered.latest < now {
                concurrent += 1;
            }
            if source(run) != source(position) {
                run = position;
            }
            if !entry.is_dead_letter {
                let first = if run <= concurrent { position } else { concurrent };
                let by_bytes =
                    bytes_before[first + 1..].partition_point(|bytes| bytes - bytes_before[first] <= bytes_max);
                let last = first + by_bytes.min(length_max as usize);
                contents.pushed_out.insert(account.index, stays.get(last).map(|stay| stay.entry.entered.earliest));
            }
        }
        contents
    }
}
