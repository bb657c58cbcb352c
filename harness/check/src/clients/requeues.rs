//! Part of `requeue-order`: messages that return from one consumer keep their order, on whichever channel follows.
//!
//! Warren and classic queues restore a message's position. RabbitMQ's quorum queues serve messages in the order of
//! their return. The check compares only pairs for which both rules agree.

use std::collections::BTreeMap;

use super::evidence::{Evidence, Seen};
use crate::analysis::{
    ledger::Ledger,
    verdict::{Tally, Witness},
};

/// Two consecutive deliveries of one message.
#[derive(Clone, Copy)]
struct Return<'a> {
    before: Seen<'a>,
    after: Seen<'a>,
}

pub(crate) fn check_returned_order(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let mut latest = BTreeMap::new();
    let mut checked = 0;
    for after in evidence.direct(ledger) {
        let Some(before) = evidence.previous(ledger, after) else { continue };
        let this = Return { before, after };
        if !is_comparable(ledger, evidence, this) {
            continue;
        }

        let route = (before.receipt.channel, before.hold.consumer, after.receipt.channel, after.receipt.queue);
        let kind = (before.hold.is_requeued(), ledger.level(after.attempt));
        let Some(first) = latest.insert((route, kind), this) else { continue };
        checked += 1;

        let waited = ledger.span(before.receipt.received, after.receipt.received);
        if must_precede(this.before, first.before) && !super::overtaking::may_skip_entries(ledger, evidence, waited) {
            let explanation = format!(
                "{}, before {}, and {}; both returned to the queue, and {} received them in the opposite order at {}",
                before.describe(ledger),
                ledger.message(first.before.attempt.id),
                before.describe_release(ledger),
                ledger.client(after.receipt.channel),
                ledger.clock(after.receipt.received)
            );
            let receipts = [before, first.before, first.after, after].map(|seen| seen.receipt.received);
            let events = receipts.into_iter().chain(before.released(ledger)).collect();
            return Tally::violated(checked, Witness::new(explanation, events));
        }
    }
    Tally::holds(checked)
}

/// Returns whether it is known how the message returned, and that it then waited in the queue.
fn is_comparable(ledger: &Ledger<'_>, evidence: &Evidence, Return { before, after }: Return<'_>) -> bool {
    if !evidence.is_next_delivery(ledger, before, after) {
        return false;
    }
    if !before.hold.is_requeued() {
        // RabbitMQ treats each get as a consumer of its own, and returns their messages in any order.
        return before.hold.consumer.is_some();
    }

    // If the requeue was lost or late, the message returned with the consumer's other messages instead.
    let mut held = ledger.span(before.receipt.received, after.receipt.received);
    held.to = held.to.min(evidence.released_by(ledger, before));
    let channel = before.receipt.channel;
    held.to <= evidence.disturbances.open_until(ledger, channel) && !evidence.disturbances.has_node_fault(held)
}

/// Returns whether `one` was ahead of `other` in the queue, was delivered first, and returned no later.
fn must_precede(one: Seen<'_>, other: Seen<'_>) -> bool {
    let is_older = one.receipt.is_fresh() && other.receipt.is_fresh()
        || one.attempt.channel == other.attempt.channel && one.attempt.published < other.attempt.published
        || one.attempt.confirmed().is_some_and(|confirmed| confirmed < other.attempt.published);
    let returned_first = !one.hold.is_requeued() || one.hold.settled() <= other.hold.settled();
    is_older && one.receipt.received < other.receipt.received && returned_first
}
