//! Part of `liveness`: blocked publishers are unblocked after the heal.
//!
//! A broker may send `connection.blocked` while it cannot accept more messages. After the heal it must send
//! `connection.unblocked` within the bound. Otherwise a compliant publisher waits forever, and has no pending publish
//! for another check to report.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, EventKind};
use warren_platform::Observation;

use crate::analysis::{
    ledger::{Ledger, Position},
    verdict::{Tally, Witness, seconds},
};

/// Maximum time that a publisher may stay blocked while all queues are empty, in virtual nanoseconds.
const BLOCKED_WHILE_EMPTY_MAX_NS: u64 = 5_000_000_000;

/// Returns the number of times a connection was blocked, and a witness for the first that stayed blocked both past
/// `deadline` and for longer than `timeout`. Both are in virtual nanoseconds.
pub(crate) fn check_unblocked(ledger: &Ledger<'_>, deadline: u64, timeout: u64) -> Tally {
    let intervals = blocked_intervals(ledger);
    let checked = intervals.len() as u64;
    let is_overdue = |&&(_, since, until): &&BlockedInterval| {
        let deadline = deadline.max(ledger.time(since).0.saturating_add(timeout));
        deadline <= ledger.end().0 && until.is_none_or(|until| ledger.time(until).0 > deadline)
    };
    let witness = intervals.iter().find(is_overdue).map(|&(channel, since, until)| {
        let until = until.map_or(ledger.end().0, |until| ledger.time(until).0);
        let by = ledger.channels.get(&channel).map(|channel| format!(" by {}", channel.node)).unwrap_or_default();
        Witness::new(
            format!(
                "{} was blocked{by} at {} and was not unblocked for {}, although the faults were healed and \
                 a majority is running",
                ledger.client(channel),
                ledger.clock(since),
                seconds(until.saturating_sub(ledger.time(since).0))
            ),
            ledger.healed.into_iter().chain([since]).collect(),
        )
    });
    Tally { checked, violation: witness }
}

/// A channel, the position at which it was blocked, and the position at which it was unblocked or closed (`None` if
/// never).
type BlockedInterval = (ChannelId, Position, Option<Position>);

fn blocked_intervals(ledger: &Ledger<'_>) -> Vec<BlockedInterval> {
    let mut blocked: BTreeMap<ChannelId, Position> = BTreeMap::new();
    let mut intervals: Vec<BlockedInterval> = Vec::new();
    for (at, event) in ledger.external_events() {
        match &event.kind {
            EventKind::Blocked { channel } => {
                blocked.entry(*channel).or_insert(at);
            }
            EventKind::Unblocked { channel } | EventKind::ChannelLost { channel, .. } => {
                intervals.extend(blocked.remove(channel).map(|since| (*channel, since, Some(at))));
            }
            _ => {}
        }
    }
    intervals.extend(blocked.into_iter().map(|(channel, since)| (channel, since, None)));
    intervals
}

/// Finds a publisher that stays blocked after `healed` (virtual nanoseconds) although all queues are empty. This means
/// that the broker did not free the space of acked messages.
pub(crate) fn find_blocked_while_empty(ledger: &Ledger<'_>, healed: u64) -> Option<Witness> {
    let time = |at: Position| ledger.time(at).0;
    let held = |(_, _, until): &BlockedInterval| until.is_none_or(|until| time(until) > healed);
    let intervals: Vec<BlockedInterval> = blocked_intervals(ledger).into_iter().filter(held).collect();
    // An external broker reports no queue logs, so its queue lengths are unknown.
    if intervals.is_empty() || ledger.applied_log().queues.is_empty() {
        return None;
    }
    let empty = empty_intervals(ledger);
    intervals.into_iter().find_map(|(channel, since, until)| {
        let until = until.map_or(ledger.end().0, time);
        let (from, to) = empty.iter().find_map(|&(from, to)| {
            let from = from.max(time(since)).max(healed);
            let to = to.min(until);
            (to.saturating_sub(from) > BLOCKED_WHILE_EMPTY_MAX_NS).then_some((from, to))
        })?;
        let explanation = format!(
            "{} was blocked for {} after the heal, although all queues were empty: the space of acked messages was \
             not freed",
            ledger.client(channel),
            seconds(to - from)
        );
        Some(Witness::new(explanation, vec![since]))
    })
}

/// Returns the intervals in which all queues were empty, in virtual nanoseconds.
fn empty_intervals(ledger: &Ledger<'_>) -> Vec<(u64, u64)> {
    let mut changes: Vec<(u64, i64)> = Vec::new();
    for log in ledger.applied_log().queues.values() {
        let mut last = 0;
        for effect in &log.effects {
            let change = match *effect.observation {
                Observation::Enqueued { group, last: up_to } => {
                    ledger.history.forgotten.count_retained(group, std::mem::replace(&mut last, up_to), up_to) as i64
                }
                Observation::Settled { .. } => -1,
                _ => continue,
            };
            changes.push((ledger.time(effect.at).0, change));
        }
    }
    changes.sort_by_key(|(at, _)| *at);
    let mut queued = 0;
    let mut since = Some(0);
    let mut empty = Vec::new();
    for (at, change) in changes {
        queued += change;
        if queued > 0 {
            empty.extend(since.take().map(|since| (since, at)));
        } else {
            since.get_or_insert(at);
        }
    }
    empty.extend(since.map(|since| (since, ledger.end().0)));
    empty
}
