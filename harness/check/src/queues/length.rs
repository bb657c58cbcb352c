//! `max-length`: a queue never has more ready messages than its limit, overflows only when full, and drops its oldest
//! message first.
//!
//! The length is checked after each log entry. A `reject-publish` queue may exceed its limit through requeues. The log
//! has no message sizes, so a byte limit is converted to a range of message counts, using the smallest and largest
//! possible body.

use std::collections::{BTreeMap, BTreeSet};

use warren_platform::{GroupId, Observation, Reason};

use crate::analysis::{
    applied_log::QueueLog,
    ledger::{Ledger, Position},
    verdict::{Judgement, Witness},
};

/// Lower and upper bounds on a queue's capacity, in messages.
#[derive(Clone, Copy)]
struct Limit {
    /// A queue with fewer messages than this can always accept another.
    min: u64,
    /// The queue must never have more ready messages than this.
    max: u64,
}

/// The effect of one log entry on the queue's length.
#[derive(Default)]
struct LengthChange {
    at: Position,
    ready_before: u64,
    ready_after: u64,
    published: u64,
    requeued: u64,
    overflowed: bool,
    /// The number of a message dropped on overflow, and the number of an older message that was kept.
    dropped_out_of_order: Option<(u64, u64)>,
}

impl LengthChange {
    /// Returns an upper bound on the number of ready messages while the entry was applied.
    fn peak(&self) -> u64 {
        self.ready_before + self.published + self.requeued
    }
}

pub(crate) fn max_length(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    for (group, log, limit) in limited_queues(ledger) {
        let rules = ledger.rules_of(group);
        for entry in length_changes(ledger, log).filter(|entry| !ledger.in_pruned_prefix(entry.at)) {
            checked += 1;
            let allowed = match rules.refuses {
                true => limit.max.max(entry.ready_before).saturating_add(entry.requeued),
                false => limit.max,
            };
            let what = match entry.dropped_out_of_order.filter(|_| !rules.refuses && !ledger.has_priorities(group)) {
                _ if entry.ready_after > allowed => format!("had {} ready messages", entry.ready_after),
                _ if entry.overflowed && entry.peak() <= limit.min => {
                    format!("overflowed with a length of {}", entry.peak())
                }
                Some((dropped, older)) => format!("dropped message {dropped} instead of its oldest one, {older},"),
                None => continue,
            };
            let declared = [("max-length", rules.length_max), ("max-length-bytes", rules.bytes_max)];
            let declared = declared.iter().filter_map(|(key, limit)| Some(format!("its {key} is {}", (*limit)?)));
            let queue = ledger.group(group);
            let when = ledger.clock(entry.at);
            let explanation =
                format!("{queue} {what} at {when}, although {}", declared.collect::<Vec<_>>().join(" and "));
            return Judgement::violated(checked, Witness::new(explanation, vec![entry.at]));
        }
    }
    Judgement::holds(checked)
}

/// Returns, by queue name, the sorted positions of the entries at which each `reject-publish` queue may have been full.
pub(crate) fn full_positions(ledger: &Ledger<'_>) -> BTreeMap<String, Vec<Position>> {
    let mut full: BTreeMap<String, Vec<Position>> = BTreeMap::new();
    for (group, log, limit) in limited_queues(ledger).filter(|(group, ..)| ledger.rules_of(*group).refuses) {
        let times = length_changes(ledger, log).filter(|entry| entry.peak() >= limit.min).map(|entry| entry.at);
        full.entry(ledger.group(group)).or_default().extend(times);
    }
    full.values_mut().for_each(|times| times.sort_unstable());
    full
}

fn limited_queues<'l, 'h>(ledger: &'l Ledger<'h>) -> impl Iterator<Item = (GroupId, &'l QueueLog<'h>, Limit)> {
    let logs = ledger.applied_log().queues.iter().filter(|(_, log)| log.from_start);
    logs.filter_map(|(&group, log)| Some((group, log, limit(ledger, group)?)))
}

fn limit(ledger: &Ledger<'_>, group: GroupId) -> Option<Limit> {
    let rules = ledger.rules_of(group);
    let messages = rules.length_max.unwrap_or(u64::MAX);
    let Some(bytes) = rules.bytes_max else { return rules.length_max.map(|max| Limit { min: max, max }) };
    let queue = ledger.history.queues.iter().position(|queue| ledger.groups.get(&group) == Some(queue));
    let [smallest, largest] =
        queue.and_then(|queue| ledger.history.bodies.get(queue).copied()).unwrap_or([1, u64::MAX]);
    // A `reject-publish` queue still accepts the message that crosses its byte limit.
    let max = if rules.refuses { bytes.div_ceil(smallest.max(1)) } else { bytes / smallest.max(1) };
    Some(Limit { min: messages.min(bytes / largest.max(1)), max: messages.min(max) })
}

fn length_changes(ledger: &Ledger<'_>, log: &QueueLog<'_>) -> impl Iterator<Item = LengthChange> {
    let mut ready = BTreeSet::new();
    let mut number_last = 0;
    let mut entry = LengthChange::default();
    log.effects.iter().filter_map(move |effect| {
        match *effect.observation {
            Observation::Enqueued { group, last } => {
                ready.extend(ledger.history.forgotten.retained_numbers(group, number_last, last));
                entry.published += ledger.history.forgotten.count_retained(group, number_last, last);
                number_last = last;
            }
            Observation::Requeued { message, .. } => entry.requeued += u64::from(ready.insert(message)),
            Observation::Assigned { message, .. } | Observation::Settled { message, .. } => _ = ready.remove(&message),
            Observation::GivenUp { message, reason, .. } => {
                ready.remove(&message);
                if reason == Reason::Length {
                    entry.overflowed = true;
                    let older = ready.first().filter(|older| **older < message);
                    entry.dropped_out_of_order = entry.dropped_out_of_order.or(older.map(|older| (message, *older)));
                }
            }
            Observation::Applied { .. } => {
                let length = ready.len() as u64;
                let done =
                    std::mem::replace(&mut entry, LengthChange { ready_before: length, ..LengthChange::default() });
                return Some(LengthChange { at: effect.at, ready_after: length, ..done });
            }
            _ => {}
        }
        None
    })
}
