//! The clients' parts of `ttl` and `max-length`: a queue keeps no message too long, and not too many.
//!
//! A removal that comes too early shows as a lost message or as a dead letter without a cause.

use std::collections::BTreeMap;

use ferret_events::{PublishOutcome, QueueId};

use super::evidence::{Evidence, LATENCY_MAX_NS, Span};
use crate::analysis::{
    ledger::{Attempt, Ledger, Position},
    verdict::{Tally, Witness, seconds},
};

/// A queue reads the clock when its leader appends a command, and the clocks of two leaders differ.
const TTL_TOLERANCE_NS: u64 = 1_000_000_000;

/// Checks that no message is dispatched after its TTL, which a requeue does not restart.
pub(crate) fn check_expiry(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let tolerance = TTL_TOLERANCE_NS.saturating_add(ledger.clock_error_ns());
    let mut checked = 0;
    for seen in evidence.direct(ledger) {
        let ttl = ttl_ns(ledger, seen.attempt, ledger.time(seen.receipt.received).0);
        let Some((ttl, confirmed)) = ttl.zip(seen.attempt.confirmed()) else { continue };
        checked += 1;

        let mut dispatched_after = seen.hold.dispatched_after;
        if let Some(before) = evidence.previous(ledger, seen)
            && let Some(requeued) = before.hold.settled().filter(|settled| *settled < seen.receipt.received)
        {
            let between = ledger.span(before.receipt.received, seen.receipt.received);
            let is_calm = evidence.disturbances.is_calm(between);
            if is_calm && evidence.disturbances.unseen_returns(seen.receipt.queue, between) == 0 {
                dispatched_after = dispatched_after.max(requeued);
            }
        }

        if ledger.span(confirmed, dispatched_after).length() > ttl.saturating_add(tolerance) {
            let explanation = format!(
                "{}; it was confirmed at {} with a TTL of {}, and cannot have left the queue before {}",
                seen.describe(ledger),
                ledger.clock(confirmed),
                seconds(ttl),
                ledger.clock(dispatched_after)
            );
            let events = vec![confirmed, dispatched_after, seen.receipt.received];
            return Tally::violated(checked, Witness::new(explanation, events));
        }
    }
    Tally::holds(checked)
}

/// Returns the TTL that a message certainly had until the time `until`: the shorter of its own and its queue's.
fn ttl_ns(ledger: &Ledger<'_>, attempt: &Attempt, until: u64) -> Option<u64> {
    let own = if attempt.via_dead_letter { None } else { attempt.ttl };

    let mut longest_ms = 0;
    for rules in ledger.rules_between(attempt.queue, ledger.time(attempt.published).0, until) {
        longest_ms = rules.ttl_ms.into_iter().chain(own).min()?.max(longest_ms);
    }
    Some(longest_ms.saturating_mul(1_000_000))
}

/// A change in the number of messages that were certainly ready.
enum Change {
    Confirmed { published: Position },
    MayBeDispatched,
}

/// Checks that the messages which were certainly ready fit into the queue's limit.
pub(crate) fn check_length(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let mut queues: BTreeMap<(QueueId, Limit), Vec<(Position, Change)>> = BTreeMap::new();
    let mut checked = 0;
    for seen in evidence.direct(ledger).filter(|seen| seen.receipt.is_fresh()) {
        let queue = seen.receipt.queue;
        let stay = ledger.span(seen.attempt.published, seen.receipt.received);
        let Some((limit, confirmed)) = limit(ledger, queue, stay).zip(seen.attempt.confirmed()) else { continue };
        if evidence.declining.contains(&queue) {
            continue;
        }
        checked += 1;

        if confirmed < seen.hold.dispatched_after {
            let changes = queues.entry((queue, limit)).or_default();
            changes.push((confirmed, Change::Confirmed { published: seen.attempt.published }));
            changes.push((seen.hold.dispatched_after, Change::MayBeDispatched));
        }
    }

    let violation =
        queues.into_iter().find_map(|((queue, limit), changes)| find_excess(ledger, evidence, queue, limit, changes));
    Tally { checked, violation }
}

fn find_excess(
    ledger: &Ledger<'_>,
    evidence: &Evidence,
    queue: QueueId,
    Limit { capacity, refuses }: Limit,
    mut changes: Vec<(Position, Change)>,
) -> Option<Witness> {
    changes.sort_by_key(|(at, _)| *at);
    let may_overshoot = refuses && !ledger.promises(queue).refuses_at_once;

    let mut ready = 0;
    let mut over_since = 0;
    for (at, change) in changes {
        let Change::Confirmed { published } = change else {
            ready -= 1;
            continue;
        };
        ready += 1;
        if ready <= capacity {
            continue;
        }
        if ready == capacity + 1 {
            over_since = at;
        }

        let over = ledger.span(over_since, published);
        if !may_overshoot || over.length() > LATENCY_MAX_NS && evidence.disturbances.is_calm(over) {
            let explanation = format!(
                "{} had at least {ready} ready messages at {}, although its limit allows {capacity}; all of them were \
                 delivered later",
                ledger.queue(queue),
                ledger.clock(at)
            );
            return Some(Witness::new(explanation, vec![over_since, published, at]));
        }
    }
    None
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Limit {
    /// The largest number of messages that it allows.
    capacity: u64,
    refuses: bool,
}

/// Returns the queue's limit, if it had the same one for all of `span`.
fn limit(ledger: &Ledger<'_>, queue: QueueId, span: Span) -> Option<Limit> {
    let smallest = ledger.history.bodies.get(queue.0 as usize).map_or(1, |[smallest, _]| (*smallest).max(1));
    let mut limits = ledger.rules_between(queue, span.from, span.to).map(|rules| {
        let capacity =
            rules.bytes_max.map(|bytes| bytes.div_ceil(smallest)).into_iter().chain(rules.length_max).min()?;
        Some(Limit { capacity, refuses: rules.refuses })
    });
    let first = limits.next()??;
    limits.all(|limit| limit == Some(first)).then_some(first)
}

/// Part of `confirm-protocol`: without a fault, only a queue that may be full nacks a publish.
pub(crate) fn check_nacks(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    for attempt in ledger.attempts.iter().filter(|attempt| attempt.single_target && !attempt.via_dead_letter) {
        let Some((PublishOutcome::Nacked, nacked)) = attempt.outcome else { continue };
        let span = ledger.span(attempt.published, nacked).widened(LATENCY_MAX_NS, 0);
        if !evidence.disturbances.is_calm(span)
            || span.from < ledger.history.forgotten.until.0
            || ledger.topology.first_removal(attempt.queue).is_some_and(|removal| removal < nacked)
            || super::overtaking::may_skip_entries(ledger, evidence, span)
        {
            continue;
        }

        // A quorum queue of RabbitMQ that was full accepts publishes again only well below its limit. The delay of a
        // policy already includes the time in which the channels learn of it.
        let mut rules = ledger.rules_between(attempt.queue, ledger.time(attempt.published).0, span.to);
        if rules.any(|rules| rules.refuses && ledger.may_be_half_full(attempt.queue, rules, span)) {
            continue;
        }

        let explanation = format!(
            "{} was nacked at {}, although no fault was active and {} cannot have been full",
            ledger.message(attempt.id),
            ledger.clock(nacked),
            ledger.queue(attempt.queue)
        );
        return Tally::violated(0, Witness::new(explanation, vec![attempt.published, nacked]));
    }

    // The other parts of the invariant have counted the publishes.
    Tally::NOTHING_CHECKED
}
