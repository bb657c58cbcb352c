//! `delivery-count`: each requeue increments a message's delivery count, and nothing resets it.
//!
//! The cause does not matter: a nack or reject, a lost consumer or connection, or a node declared lost. An assignment
//! that the channel declined does not count. The queue drops or dead-letters the message exactly when the count exceeds
//! `x-delivery-limit`.
//!
//! [`super::ownership`] checks the exact counts in the queue's log. The client-side check uses the `x-delivery-count`
//! header: two deliveries of a message never have the same count, and a delivery that was definitely dispatched later
//! has the higher count. A first delivery has no header and counts as 0. A redelivery without the header is ignored.
//! From RabbitMQ 4.3 on, a nack leaves the count as it is. See also [`crate::clients::counts`].

use std::collections::BTreeMap;

use ferret_events::conditions::Broker;
use warren_platform::{Observation, Reason};

use crate::{
    analysis::{
        ledger::{Ledger, Position, Receipt},
        subjects::Subject,
        verdict::{Judgement, Tally, Witness},
    },
    queues::ownership,
};

pub(crate) fn delivery_count(ledger: &Ledger<'_>) -> Judgement {
    let Tally { checked: inside, violation: witness } = ownership::check_counts(ledger);
    if let Some(witness) = witness {
        return Judgement::violated(inside, witness);
    }
    if let Some(witness) = find_limit_violation(ledger) {
        return Judgement::violated(inside, witness);
    }
    let Tally { checked: outside, violation: witness } = check_received_counts(ledger);
    match (witness, ledger.applied_log().incomplete(ledger)) {
        (Some(witness), _) => Judgement::violated(inside + outside, witness),
        (None, Some(reason)) => Judgement::undecided(inside + outside, reason),
        (None, None) => Judgement::holds(inside + outside),
    }
}

/// Finds a message that was requeued beyond its delivery limit, or dropped before it reached the limit.
fn find_limit_violation(ledger: &Ledger<'_>) -> Option<Witness> {
    for (&group, log) in
        ledger.applied_log().queues.iter().filter(|(_, log)| log.from_start && log.incomplete.is_none())
    {
        let Some(limit) = ledger.rules_of(group).delivery_limit else { continue };
        // The delivery count and position of each message's latest assignment.
        let mut assigned: BTreeMap<u64, (u32, Position)> = BTreeMap::new();
        for effect in &log.effects {
            let (message, action) = match *effect.observation {
                Observation::Assigned { message, count, .. } => {
                    assigned.insert(message, (count, effect.at));
                    continue;
                }
                Observation::Unseen { message, .. } => {
                    assigned.remove(&message);
                    continue;
                }
                Observation::Requeued { message, .. } => (message, "requeued once more"),
                Observation::GivenUp { message, reason: Reason::DeliveryLimit, .. } => {
                    (message, "dropped or dead-lettered")
                }
                _ => continue,
            };
            let Some((count, since)) = assigned.remove(&message) else { continue };
            let is_over = count >= limit;
            if is_over != matches!(effect.observation, Observation::GivenUp { .. }) {
                let explanation = format!(
                    "message {message} of {} had been requeued {count} times when it was {action} at {}; the \
                     queue's delivery limit is {limit}",
                    ledger.group(group),
                    ledger.clock(effect.at)
                );
                return Some(
                    Witness::new(explanation, vec![since, effect.at]).about(Subject::Numbered(group, message)),
                );
            }
        }
    }
    None
}

fn count_of(receipt: &Receipt) -> Option<u32> {
    receipt.delivery.delivery_count.or_else(|| receipt.is_fresh().then_some(0))
}

fn check_received_counts(ledger: &Ledger<'_>) -> Tally {
    let mut checked = 0;
    for attempt in ledger.attempts.iter().filter(|attempt| attempt.receipts.len() > 1) {
        // Skip dead letters, because the count restarts in the target queue.
        let here = ledger.receipts_of(attempt).filter(|receipt| receipt.queue == attempt.queue && receipt.is_direct());
        let counted: Vec<(&Receipt, u32)> = here.filter_map(|receipt| Some((receipt, count_of(receipt)?))).collect();
        let must_rise = !matches!(ledger.history.conditions.broker, Broker::RabbitMq(_))
            || ledger.promises(attempt.queue).counts_every_return;
        let mut by_count: BTreeMap<u32, &Receipt> = BTreeMap::new();
        let mut by_channel: BTreeMap<_, (&Receipt, u32)> = BTreeMap::new();
        // The highest count so far, after each receipt.
        let mut highest: Vec<(&Receipt, u32)> = Vec::new();
        for &(receipt, count) in &counted {
            checked += u64::from(count > 0);
            let before = highest.partition_point(|(earlier, _)| earlier.received < receipt.dispatched_after);
            let certainly = before.checked_sub(1).map(|last| highest_up_to(&highest, last));
            let lower = [by_channel.get(&receipt.channel).copied(), certainly]
                .into_iter()
                .flatten()
                .find(|(_, earlier)| *earlier > count);
            // `no-fresh-duplicate` reports two deliveries with a count of 0.
            let same = by_count.get(&count).filter(|_| count > 0 && must_rise).map(|earlier| (*earlier, count));
            if let Some((earlier, known)) = lower.or(same) {
                let explanation = format!(
                    "{} was delivered to {} at {} with a delivery count of {known}, and to {} at {} with {count}",
                    ledger.message(attempt.id),
                    ledger.client(earlier.channel),
                    ledger.clock(earlier.received),
                    ledger.client(receipt.channel),
                    ledger.clock(receipt.received)
                );
                let events = vec![attempt.published, earlier.received, receipt.received];
                return Tally::violated(checked, Witness::new(explanation, events));
            }
            by_count.insert(count, receipt);
            by_channel.insert(receipt.channel, (receipt, count));
            let top = highest.last().map_or(0, |(_, top)| *top);
            highest.push((receipt, top.max(count)));
        }
    }
    Tally::holds(checked)
}

/// Returns the first receipt that reached the highest delivery count in `highest[..=last]`.
fn highest_up_to<'a>(highest: &[(&'a Receipt, u32)], last: usize) -> (&'a Receipt, u32) {
    let count = highest[last].1;
    highest[highest.partition_point(|(_, reached)| *reached < count)]
}
