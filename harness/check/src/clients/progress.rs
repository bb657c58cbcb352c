//! Part of `liveness`: no message waits for the whole bound while a client asks for one.
//!
//! A delivery proves that its message was in the queue since its confirm, or since its last holder released it. The
//! deliveries of the final drain therefore expose a starved consumer. The last event that is known of the message names
//! the failed check: its confirm, a settle, the end of a channel, or an assignment that reached no client.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};

use super::evidence::{Evidence, Seen, Span};
use crate::{
    LivenessCheck,
    analysis::{
        ledger::{Ledger, Position},
        subjects::Subject,
        verdict::{Tally, Witness, seconds},
    },
};

/// The shortest wait that is reported, whatever the bound. An election and a few retransmissions can take this long.
pub(super) const PATIENCE_MIN_NS: u64 = 5_000_000_000;

/// A period in which a message was in its queue, and no client held it.
struct Wait<'a> {
    span: Span,
    since: Position,
    /// Whether a client that is gone may have held the message, as far as the queue knew.
    may_be_with_ghost: bool,
    delivery: Seen<'a>,
}

/// A client's demand for a message that the queue did not meet.
#[derive(Clone, Copy)]
struct Demand {
    /// Every message that was overdue before this time had to be served.
    until: u64,
    /// A message that arrived later than this was still waiting.
    due: u64,
    channel: ChannelId,
    asked: Position,
    /// The start of the consumer's credit. `None` for an empty reply to `basic.get`.
    credit_since: Option<u64>,
}

/// `bound` is in nanoseconds.
pub(crate) fn check_waiting_messages(ledger: &Ledger<'_>, evidence: &Evidence, bound: u64) -> Tally {
    let patience = bound.max(PATIENCE_MIN_NS);
    let demands = unmet_demands(ledger, evidence, patience);

    let mut checked = 0;
    for wait in evidence.direct(ledger).filter_map(|seen| wait_before(ledger, evidence, seen)) {
        checked += 1;
        let queue = wait.delivery.receipt.queue;
        let Some(demands) = demands.get(&queue) else { continue };
        if wait.span.length() <= patience {
            continue;
        }

        let mut since = ledger.deliveries_held_until(queue, wait.span);
        let retry_delay = ledger.retry_delay(queue);
        if !retry_delay.is_zero() && !wait.delivery.receipt.is_fresh() {
            // A delivery that never arrived can have begun another delay.
            let returns = 1 + evidence.disturbances.unseen_returns(queue, wait.span);
            since = since.saturating_add(ferret_events::nanos(retry_delay).saturating_mul(returns));
        }
        if since >= wait.span.to {
            continue;
        }
        let overdue = if wait.may_be_with_ghost || ledger.rules(queue).single_active {
            evidence.disturbances.deadline_without_ghosts(queue, since, patience)
        } else {
            evidence.disturbances.deadline(since, patience)
        };
        let Some(demand) = demands[..demands.partition_point(|demand| demand.due < wait.span.to)].last() else {
            continue;
        };
        if overdue < demand.until.min(wait.span.to) {
            return Tally { checked, violation: report(ledger, evidence, &wait, demand) };
        }
    }
    Tally::holds(checked)
}

fn wait_before<'a>(ledger: &'a Ledger<'_>, evidence: &'a Evidence, delivery: Seen<'a>) -> Option<Wait<'a>> {
    let received = delivery.receipt.received;
    let Some(before) = evidence.previous(ledger, delivery) else {
        let since = delivery.attempt.confirmed()?;
        let may_be_with_ghost = !delivery.receipt.is_fresh();
        return Some(Wait { span: ledger.span(since, received), since, may_be_with_ghost, delivery });
    };

    let channel = before.receipt.channel;
    let since = before.released(ledger)?;
    let span = ledger.span(since, received);

    // A classic queue that restarts can bring back a message that it had removed.
    let may_be_recovered =
        !ledger.promises(delivery.receipt.queue).is_replicated && evidence.disturbances.has_node_fault(span);
    // If an older delivery arrived late, its client was not the last holder.
    let may_be_stale = evidence.previous(ledger, before).is_some_and(|it| it.released(ledger) > Some(since));
    if may_be_recovered || may_be_stale || evidence.disturbances.may_hold_settles(channel) {
        return None;
    }

    let may_be_with_ghost =
        !evidence.disturbances.ended_cleanly(channel) || !evidence.is_next_delivery(ledger, before, delivery);
    Some(Wait { span, since, may_be_with_ghost, delivery })
}

/// Returns the demands of each queue, ascending in both `due` and `until`.
fn unmet_demands(ledger: &Ledger<'_>, evidence: &Evidence, patience: u64) -> BTreeMap<QueueId, Vec<Demand>> {
    let disturbances = &evidence.disturbances;
    let mut demands: BTreeMap<QueueId, Vec<Demand>> = BTreeMap::new();

    for (consumer, credit) in evidence.consumers.iter().zip(&evidence.credit) {
        let channel = consumer.channel;
        if disturbances.may_hold_settles(channel) {
            continue;
        }
        for span in credit.idle.iter().chain(&credit.spare) {
            let due = if ledger.rules(consumer.queue).single_active {
                disturbances.deadline_without_ghosts(consumer.queue, span.from, patience)
            } else {
                disturbances.deadline(span.from, patience)
            };
            let until = span.to.min(disturbances.served_until(ledger, channel));
            if due < until {
                let demand = Demand { until, due, channel, asked: consumer.subscribed, credit_since: Some(span.from) };
                demands.entry(consumer.queue).or_default().push(demand);
            }
        }
    }

    for get in &ledger.gets {
        let Some((replied, true)) = get.reply else { continue };
        let span = ledger.span(get.sent, replied);

        // The queue is also empty while its last message is on the way to another client.
        let due = disturbances.applied_by(span.to).min(disturbances.deadline(span.to, patience));
        let demand = Demand { until: span.from, due, channel: get.channel, asked: replied, credit_since: None };
        demands.entry(get.queue).or_default().push(demand);
    }

    for demands in demands.values_mut() {
        demands.sort_by_key(|demand| demand.due);
        demands.dedup_by(|later, earlier| later.until <= earlier.until);
    }
    demands
}

/// Names the check that the wait between two deliveries of a message violates.
fn failed_check(ledger: &Ledger<'_>, evidence: &Evidence, before: Option<Seen<'_>>, after: Seen<'_>) -> LivenessCheck {
    let Some(before) = before else {
        return if after.receipt.is_fresh() { LivenessCheck::StarvedConsumer } else { LivenessCheck::UnsentDelivery };
    };

    // A return adds at most 1 to the count. A larger step proves that the queue took the message back from its last
    // known holder, and assigned it again.
    let count = |seen: Seen<'_>| seen.receipt.delivery.delivery_count.unwrap_or(0);
    if count(after).saturating_sub(count(before)) > 1 {
        return LivenessCheck::UnsentDelivery;
    }

    // A settle may be lost if its channel ends soon after it.
    match evidence.settle_applied_by(ledger, before.receipt.channel, before.hold) {
        Some(_) => LivenessCheck::IgnoredSettle,
        None => LivenessCheck::UnreleasedChannel,
    }
}

fn report(ledger: &Ledger<'_>, evidence: &Evidence, wait: &Wait<'_>, demand: &Demand) -> Option<Witness> {
    let delivery = wait.delivery;
    let before = evidence.previous(ledger, delivery);
    let check = failed_check(ledger, evidence, before, delivery);

    let start = match before {
        Some(before) => format!("{} and {}", before.describe(ledger), before.describe_release(ledger)),
        None => format!(
            "{} was confirmed for {} at {}",
            ledger.message(delivery.attempt.id),
            ledger.queue(delivery.receipt.queue),
            ledger.clock(wait.since)
        ),
    };
    let unmet = match demand.credit_since {
        Some(since) => format!("had unused credit from {} to {}", seconds(since), seconds(demand.until)),
        None => format!("found the queue empty at {}", ledger.clock(demand.asked)),
    };
    let explanation = format!(
        "{start}; it stayed in the queue until {} received it at {}, although {} {unmet}",
        ledger.client(delivery.receipt.channel),
        ledger.clock(delivery.receipt.received),
        ledger.client(demand.channel)
    );
    check.found(Some(
        Witness::new(explanation, vec![demand.asked, wait.since, delivery.receipt.received])
            .about(Subject::Message(delivery.attempt.id)),
    ))
}
