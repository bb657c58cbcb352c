//! `ttl`: a message is delivered only within its TTL, and expires neither early nor much too late. `delay`: a delayed
//! message is not delivered early.
//!
//! The time of a queue operation is the time at which the leader appends it, regardless of commit latency. The log does
//! not record the leader's clock, so the check has a tolerance of one second. The error of clock faults is added to
//! that. It skips periods with faults.

use std::collections::BTreeMap;

use ferret_events::QueueId;
use warren_platform::{GroupId, LogIndex, Observation, Reason, Term};

use crate::analysis::{
    applied_log::{LogEffect, QueueLog},
    ledger::{Ledger, Position, Receipt},
    pairing::{self, AssignmentId},
    subjects::Subject,
    verdict::{Judgement, Witness, seconds},
};

/// A millisecond in nanoseconds.
const MS: u64 = 1_000_000;

/// The tolerance for TTL comparisons, in virtual nanoseconds. For times measured by clients, it also covers commit
/// latency.
const TOLERANCE_NS: u64 = 1_000_000_000;

/// How long an expired message may stay in an idle queue, in virtual nanoseconds. This allows for an election in
/// progress.
const EXPIRY_DELAY_MAX_NS: u64 = 5_000_000_000;

pub(crate) fn ttl(ledger: &Ledger<'_>) -> Judgement {
    // A per-message TTL can be shorter than the queue's TTL.
    let mut shortest: BTreeMap<QueueId, u64> = BTreeMap::new();
    for attempt in &ledger.attempts {
        if let Some(ttl) = attempt.ttl {
            let least = shortest.entry(attempt.queue).or_insert(ttl);
            *least = ttl.min(*least);
        }
    }

    let mut checked = 0;
    for (&group, log) in &ledger.applied_log().queues {
        let Some(queue) = ledger.queue_of_group(group) else { continue };
        let queue_ttl = ledger.rules(queue).ttl_ms;
        let Some(least) = queue_ttl.into_iter().chain(shortest.get(&queue).copied()).min() else { continue };
        let ttls = TtlRange { min: least.saturating_mul(MS), max: queue_ttl.map(|ttl| ttl.saturating_mul(MS)) };
        if let Some(witness) = replay(ledger, group, log, ttls, &mut checked) {
            return Judgement::violated(checked, witness);
        }
    }
    let witness = ledger.receipts.iter().find_map(|receipt| find_expired_delivery(ledger, receipt, &mut checked));
    Judgement::from_witness(checked, witness)
}

/// The shortest and longest TTL of a queue's messages, in virtual nanoseconds. `max` is `None` if the queue has no TTL.
#[derive(Clone, Copy)]
struct TtlRange {
    min: u64,
    max: Option<u64>,
}

/// Returns a witness if a message was first dispatched after its per-message TTL had expired.
fn find_expired_delivery(ledger: &Ledger<'_>, receipt: &Receipt, checked: &mut u64) -> Option<Witness> {
    let attempt = &ledger.attempts[receipt.attempt? as usize];
    let ttl = attempt.ttl.filter(|_| receipt.is_direct() && receipt.is_fresh())?;
    let confirmed = attempt.confirmed()?;
    let ends = ledger.time(confirmed).0.saturating_add(ttl.saturating_mul(MS));
    let deadline = ends.saturating_add(TOLERANCE_NS).saturating_add(ledger.clock_error_ns());
    *checked += 1;
    if ledger.time(receipt.received).0 <= deadline {
        return None;
    }

    let dispatched = dispatch_of(ledger, receipt)?;
    let now = ledger.time(dispatched).0;
    if now <= deadline || ledger.fault_intervals().any_fault(ends.saturating_sub(TOLERANCE_NS), now) {
        return None;
    }

    let explanation = format!(
        "{} was confirmed at {} with a TTL of {}, and {} received it at {}",
        ledger.message(attempt.id),
        ledger.clock(confirmed),
        seconds(ttl.saturating_mul(MS)),
        ledger.client(receipt.channel),
        ledger.clock(receipt.received)
    );
    Some(Witness::new(explanation, vec![attempt.published, confirmed, dispatched, receipt.received]))
}

/// Returns when the queue dispatched a delivery, within the tolerance. An election can delay the delivery itself by
/// seconds.
///
/// Without a log, the receipt stands for the dispatch. That does not hold if chaos points or a bad network or disk can
/// delay it at any time. The result is then `None`, and the bounds of `clients::limits` decide.
fn dispatch_of(ledger: &Ledger<'_>, receipt: &Receipt) -> Option<Position> {
    let channels = pairing::broker_channels(ledger);
    let assignment = channels.get(&receipt.channel).and_then(|channel| channel.sent.get(&receipt.delivery.tag));
    if let Some(assignment) = assignment
        && let Some(appended) = ledger.memoize(assignment_appends).get(assignment)
    {
        return Some(*appended);
    }

    if ledger.history.conditions.is_always_disturbed {
        return None;
    }
    Some(receipt.received)
}

/// Returns when the leader appended each assignment. If a channel declined a message, the later assignment counts.
fn assignment_appends(ledger: &Ledger<'_>) -> BTreeMap<AssignmentId, Position> {
    let mut appends = BTreeMap::new();
    for (&group, log) in &ledger.applied_log().queues {
        for (appended, effects) in entries(ledger, group, log) {
            for effect in effects {
                if let Observation::Assigned { message, count, .. } = *effect.observation {
                    appends.insert(AssignmentId { group, message, count }, appended);
                }
            }
        }
    }
    appends
}

pub(crate) fn delay(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    for receipt in ledger.receipts.iter().filter(|receipt| receipt.delayed) {
        let Some(attempt) = receipt.attempt.map(|index| &ledger.attempts[index as usize]) else { continue };
        let delay = attempt.delay.unwrap_or(0).saturating_mul(MS);
        checked += 1;
        let waited = ledger.span(attempt.published, receipt.received).length();
        if waited.saturating_add(ledger.clock_error_ns()) < delay {
            let explanation = format!(
                "{} was published at {} with a delay of {}, but {} received it at {}",
                ledger.message(attempt.id),
                ledger.clock(attempt.published),
                seconds(delay),
                ledger.client(receipt.channel),
                ledger.clock(receipt.received)
            );
            let witness = Witness::new(explanation, vec![attempt.published, receipt.received]);
            return Judgement::violated(checked, witness);
        }
    }
    Judgement::holds(checked)
}

fn replay(
    ledger: &Ledger<'_>,
    group: GroupId,
    log: &QueueLog<'_>,
    ttls: TtlRange,
    checked: &mut u64,
) -> Option<Witness> {
    let mut enqueued_at: BTreeMap<u64, Position> = BTreeMap::new();
    let mut requeued_at: BTreeMap<u64, u64> = BTreeMap::new();
    let mut last = 0;
    let clock_error = ledger.clock_error_ns();
    let tolerance = TOLERANCE_NS.saturating_add(clock_error);
    // In a priority queue, a message may expire late because it waits behind a newer message of higher priority.
    let in_order = !ledger.has_priorities(group);
    for (at, effects) in entries(ledger, group, log) {
        let now = ledger.time(at).0;
        for effect in effects {
            let (message, expired) = match *effect.observation {
                Observation::Enqueued { last: up_to, .. } => {
                    enqueued_at.extend(
                        ledger.history.forgotten.retained_numbers(group, last, up_to).map(|message| (message, at)),
                    );
                    last = last.max(up_to);
                    continue;
                }
                Observation::Requeued { message, .. } => {
                    requeued_at.insert(message, now);
                    continue;
                }
                Observation::Assigned { message, .. } => (message, false),
                Observation::GivenUp { message, reason: Reason::Expired, .. } => (message, true),
                _ => continue,
            };
            let Some(&since) = enqueued_at.get(&message) else { continue };
            let Some(ttl) = (if expired { Some(ttls.min) } else { ttls.max }) else { continue };
            let began = ledger.time(since).0;
            let ends = ledger.time(since).0.saturating_add(ttl);
            *checked += 1;
            let fault_free =
                |from: u64, to: u64| !ledger.fault_intervals().any_fault(from.saturating_sub(TOLERANCE_NS), to);
            let expired_late = ttls.max.filter(|_| in_order).is_some_and(|ttl| {
                let due = began.saturating_add(ttl).max(requeued_at.get(&message).copied().unwrap_or(0));
                now > ledger.fault_intervals().deadline(due.saturating_add(clock_error), EXPIRY_DELAY_MAX_NS)
            });
            let wrong = match expired {
                true => expired_late || now.saturating_add(tolerance) < ends && fault_free(began, began),
                false => now > ends.saturating_add(tolerance) && fault_free(ends, now),
            };
            if wrong {
                let action = match (expired, expired_late) {
                    (true, true) => "expired late",
                    (true, false) => "expired early",
                    (false, _) => "delivered",
                };
                let ttl = ttls.max.filter(|_| expired_late).unwrap_or(ttl);
                let explanation = format!(
                    "message {message} of {} was enqueued at {} and was {action} at {}, although the TTL is {}",
                    ledger.group(group),
                    ledger.clock(since),
                    ledger.clock(at),
                    seconds(ttl)
                );
                return Some(Witness::new(explanation, vec![since, at]).about(Subject::Numbered(group, message)));
            }
        }
    }
    None
}

/// Returns the effects of each applied entry of a log, with the position at which the entry was first appended.
fn entries<'l, 'h>(
    ledger: &Ledger<'_>,
    group: GroupId,
    log: &'l QueueLog<'h>,
) -> impl Iterator<Item = (Position, &'l [LogEffect<'h>])> + use<'l, 'h> {
    let written = first_appends(ledger, group);

    // The effects of each log entry end with `Applied`.
    let is_end = |effect: &LogEffect<'_>| matches!(effect.observation, Observation::Applied { .. });
    log.effects.split_inclusive(is_end).filter_map(move |effects| {
        let LogEffect { at, observation: Observation::Applied { index, term, hash, .. }, .. } = effects.last()? else {
            return None;
        };
        Some((written.get(&(*index, *term, *hash)).copied().unwrap_or(*at), effects))
    })
}

/// Returns the position at which each entry of the group's log was first appended, keyed by index, term and content
/// hash.
fn first_appends(ledger: &Ledger<'_>, of: GroupId) -> BTreeMap<(LogIndex, Term, u64), Position> {
    let mut written = BTreeMap::new();
    for (at, _, observation) in ledger.observations() {
        if let Observation::Appended { group, index, term, hash } = *observation
            && group == of
        {
            written.entry((index, term, hash)).or_insert(at);
        }
    }
    written
}
