//! A message is delivered again only if its holder gave it back or may have lost it. These are the clients' parts of
//! `no-ack-resurrection`, `single-owner` and `lock`.
//!
//! If a fault may have disconnected the holder, the message must still return in time: see [`super::progress`].

use std::collections::BTreeMap;

use super::evidence::{Evidence, Seen, Span};
use crate::{
    analysis::{
        ledger::Ledger,
        verdict::{Tally, Witness},
    },
    liveness::consumer_timeout_ns,
};

/// Checks that no message returns after an ack or a reject that must have taken effect.
pub(crate) fn check_settled_stay_away(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let mut checked = 0;
    for seen in evidence.direct(ledger) {
        checked += u64::from(is_settled_for_good(ledger, evidence, seen));

        let Some(before) = evidence.previous(ledger, seen) else { continue };
        let was_settled_first = before.hold.settled().is_none_or(|settled| settled < seen.receipt.received);
        if was_settled_first && is_settled_for_good(ledger, evidence, before) && follows(ledger, evidence, before, seen)
        {
            let release = if before.hold.no_ack { "needed no ack".to_owned() } else { before.describe_release(ledger) };
            return Tally::violated(checked, witness(ledger, before, &release, seen));
        }
    }
    Tally::holds(checked)
}

/// Checks that no message is delivered while a connected client holds it.
pub(crate) fn check_single_holder(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    check_holders(ledger, evidence, evidence.direct(ledger))
}

pub(crate) fn check_lock_holder(ledger: &Ledger<'_>, evidence: &Evidence) -> Tally {
    let of_locks = evidence.direct(ledger).filter(|seen| ledger.history.locks.contains(&seen.receipt.queue));
    check_holders(ledger, evidence, of_locks)
}

/// Part of `settle-applied`: a channel uses no delivery tag twice, because a settle could then hit the wrong message.
pub(crate) fn check_unique_tags(ledger: &Ledger<'_>, _: &Evidence) -> Tally {
    let mut used = BTreeMap::new();
    for receipt in &ledger.receipts {
        let Some(first) = used.insert((receipt.channel, receipt.delivery.tag), receipt.received) else { continue };
        let explanation = format!(
            "{} received delivery tag {} twice on channel {}, at {} and at {}",
            ledger.client(receipt.channel),
            receipt.delivery.tag,
            receipt.channel.0,
            ledger.clock(first),
            ledger.clock(receipt.received)
        );
        return Tally::violated(0, Witness::new(explanation, vec![first, receipt.received]));
    }

    // The invariant counts settles.
    Tally::NOTHING_CHECKED
}

fn check_holders<'a>(ledger: &Ledger<'_>, evidence: &Evidence, deliveries: impl Iterator<Item = Seen<'a>>) -> Tally {
    let mut checked = 0;
    for seen in deliveries {
        checked += 1;
        let Some(before) = evidence.previous(ledger, seen) else { continue };
        if before.hold.no_ack || before.hold.settled().is_some_and(|settled| settled < seen.receipt.received) {
            continue;
        }

        let now = ledger.time(seen.receipt.received).0;
        let is_open = now < evidence.disturbances.open_until(ledger, before.receipt.channel);
        if is_open && !may_be_revoked(ledger, evidence, before, now) && follows(ledger, evidence, before, seen) {
            return Tally::violated(checked, witness(ledger, before, "had not settled it", seen));
        }
    }
    Tally::holds(checked)
}

fn is_settled_for_good(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>) -> bool {
    if !seen.hold.is_acked() && !seen.hold.is_discarded() {
        return false;
    }

    let disturbances = &evidence.disturbances;
    let channel = seen.receipt.channel;
    let sent = ledger.time(seen.hold.settled().unwrap_or(seen.receipt.received)).0;
    let applied = disturbances.applied_by(sent);

    let has_lasted = applied <= disturbances.open_until(ledger, channel) && !disturbances.may_hold_settles(channel);
    let is_flushed = ledger.promises(seen.receipt.queue).settles_in_order
        && disturbances.ended_cleanly(channel)
        && disturbances.is_calm(Span { from: sent, to: applied })
        && !seen.hold.no_ack;
    (has_lasted || is_flushed) && !may_be_revoked(ledger, evidence, seen, applied)
}

/// Returns whether the queue may have taken the delivery back from an open channel, up to the time `until`.
fn may_be_revoked(ledger: &Ledger<'_>, evidence: &Evidence, seen: Seen<'_>, until: u64) -> bool {
    let held = Span { from: ledger.time(seen.receipt.received).0, to: until };

    // The broker's timer starts before the client has the message.
    let may_time_out = held.length() >= consumer_timeout_ns(ledger) / 2;
    may_time_out || evidence.disturbances.may_disconnect(ledger, seen.receipt.channel, seen.receipt.queue, held)
}

/// Returns whether the queue dispatched `after` later than `before`, and cannot have forgotten `before`. An older
/// delivery can arrive last, through a node that was cut off.
fn follows(ledger: &Ledger<'_>, evidence: &Evidence, before: Seen<'_>, after: Seen<'_>) -> bool {
    let between = ledger.span(before.receipt.received, after.receipt.received);
    if !ledger.promises(after.receipt.queue).is_replicated && evidence.disturbances.has_node_fault(between) {
        return false;
    }
    if before.receipt.channel == after.receipt.channel || before.receipt.received < after.hold.dispatched_after {
        return true;
    }

    match before.count(ledger).zip(after.count(ledger)) {
        Some((first, second)) => first <= second,
        None => before.receipt.is_fresh() || evidence.disturbances.unseen_returns(after.receipt.queue, between) == 0,
    }
}

fn witness(ledger: &Ledger<'_>, before: Seen<'_>, action: &str, after: Seen<'_>) -> Witness {
    let explanation = format!(
        "{} and {action}; {} received it again at {}, although no fault can have disconnected the first holder",
        before.describe(ledger),
        ledger.client(after.receipt.channel),
        ledger.clock(after.receipt.received)
    );
    let events = [before.receipt.received, after.receipt.received].into_iter().chain(before.hold.settled()).collect();
    Witness::new(explanation, events)
}
