//! `max-length`: a queue never has more ready messages than its limit, overflows only when full, and drops its oldest
//! message first.
//!
//! The length is checked after each log entry. A `reject-publish` queue may exceed its limit through requeues. The log
//! has no message sizes, so a byte limit is converted to a range of message counts, using the smallest and largest
//! possible body.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::{GroupId, Observation, Reason};

use crate::evidence::{
    ledger::{Ledger, Position},
    tape::QueueTape,
    verdict::{Judgement, Witness},
};

const UNIT: &str = "lengths of limited queues";

/// Lower and upper bounds on a queue's capacity, in messages.
#[derive(Clone, Copy)]
struct Limit {
    /// A queue with fewer messages than this can always accept another.
    least: u64,
    /// The queue must never have more ready messages than this.
    most: u64,
}

/// The effect of one log entry on the queue's length.
#[derive(Default)]
struct Entry {
    at: Position,
    ready_before: u64,
    ready_after: u64,
    published: u64,
    requeued: u64,
    overflowed: bool,
    /// The number of a message dropped on overflow, and the number of an older message that was kept.
    out_of_turn: Option<(u64, u64)>,
}

impl Entry {
    /// Returns an upper bound on the number of ready messages while the entry was applied.
    fn peak(&self) -> u64 {
        self.ready_before + self.published + self.requeued
    }
}

pub(crate) fn max_length(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    for (group, tape, limit) in limited(ledger) {
        let rules = ledger.rules_of(group);
        for entry in entries(ledger, tape).filter(|entry| !ledger.among_gaps(entry.at)) {
            checked += 1;
            let allowed = match rules.refuses {
                true => limit.most.max(entry.ready_before).saturating_add(entry.requeued),
                false => limit.most,
            };
            let what = match entry.out_of_turn.filter(|_| !rules.refuses && rules.priorities == 0) {
                _ if entry.ready_after > allowed => format!("had {} ready messages", entry.ready_after),
                _ if entry.overflowed && entry.peak() <= limit.least => {
                    format!("overflowed with a length of {}", entry.peak())
                }
                Some((gone, older)) => format!("dropped message {gone} instead of its oldest one, {older},"),
                None => continue,
            };
            let declared = [("max-length", rules.length_max), ("max-length-bytes", rules.bytes_max)];
            let declared = declared.iter().filter_map(|(key, limit)| Some(format!("its {key} is {}", (*limit)?)));
            let (queue, when) = (ledger.group(group), ledger.clock(entry.at));
            let sentence = format!("{queue} {what} at {when}, although {}", declared.collect::<Vec<_>>().join(" and "));
            return Judgement::violated(checked, UNIT, Witness { sentence, events: vec![entry.at] });
        }
    }
    Judgement::holds(checked, UNIT)
}

/// Returns, by queue name, the sorted positions of the entries at which each `reject-publish` queue may have been full.
pub(crate) fn when_full(ledger: &Ledger<'_>) -> BTreeMap<String, Vec<Position>> {
    let mut full: BTreeMap<String, Vec<Position>> = BTreeMap::new();
    for (group, tape, limit) in limited(ledger).filter(|(group, ..)| ledger.rules_of(*group).refuses) {
        let times = entries(ledger, tape).filter(|entry| entry.peak() >= limit.least).map(|entry| entry.at);
        full.entry(ledger.group(group)).or_default().extend(times);
    }
    full.values_mut().for_each(|times| times.sort_unstable());
    full
}

fn limited<'l, 'h>(ledger: &'l Ledger<'h>) -> impl Iterator<Item = (GroupId, &'l QueueTape<'h>, Limit)> {
    let tapes = ledger.tape().queues.iter().filter(|(_, tape)| tape.whole);
    tapes.filter_map(|(&group, tape)| Some((group, tape, limit(ledger, group)?)))
}

fn limit(ledger: &Ledger<'_>, group: GroupId) -> Option<Limit> {
    let rules = ledger.rules_of(group);
    let messages = rules.length_max.unwrap_or(u64::MAX);
    let Some(bytes) = rules.bytes_max else { return rules.length_max.map(|most| Limit { least: most, most }) };
    let queue = ledger.history.queues.iter().position(|queue| ledger.groups.get(&group) == Some(queue));
    let [smallest, largest] =
        queue.and_then(|queue| ledger.history.bodies.get(queue).copied()).unwrap_or([1, u64::MAX]);
    // A `reject-publish` queue still accepts the message that crosses its byte limit.
    let most = if rules.refuses { bytes.div_ceil(smallest.max(1)) } else { bytes / smallest.max(1) };
    Some(Limit { least: messages.min(bytes / largest.max(1)), most: messages.min(most) })
}

fn entries(ledger: &Ledger<'_>, tape: &QueueTape<'_>) -> impl Iterator<Item = Entry> {
    let (mut ready, mut number_last, mut entry) = (BTreeSet::new(), 0, Entry::default());
    tape.facts.iter().filter_map(move |fact| {
        match *fact.what {
            Observation::Enqueued { group, last } => {
                ready.extend(ledger.history.forgotten.left(group, number_last, last));
                entry.published += ledger.history.forgotten.count_left(group, number_last, last);
                number_last = last;
            }
            Observation::Requeued { message, .. } => entry.requeued += u64::from(ready.insert(message)),
            Observation::Assigned { message, .. } | Observation::Settled { message, .. } => _ = ready.remove(&message),
            Observation::GivenUp { message, reason, .. } => {
                ready.remove(&message);
                if reason == Reason::Length {
                    entry.overflowed = true;
                    let older = ready.first().filter(|older| **older < message);
                    entry.out_of_turn = entry.out_of_turn.or(older.map(|older| (message, *older)));
                }
            }
            Observation::Applied { .. } => {
                let length = ready.len() as u64;
                let done = std::mem::replace(&mut entry, Entry { ready_before: length, ..Entry::default() });
                return Some(Entry { at: fact.at, ready_after: length, ..done });
            }
            _ => {}
        }
        None
    })
}
