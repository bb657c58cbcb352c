//! Findings about consumers: automatic acks, order, poison messages and discarded messages.

use std::collections::{BTreeMap, BTreeSet};

use ferret_reports::InvariantResult;

use super::{Case, holds, quoted, violated_by, violated_for, were};
use crate::{
    ledger::{Account, Discard, Entry, Evidence, Ledger, Loss, Outcome},
    message::Properties,
    recording::{End, SECOND, Time},
    topology::RemovalCause,
};

/// A consumer may still be working on a message for this long after its delivery.
const PROCESSING_TIME: Time = SECOND;
/// A message is poison after this many deliveries without leaving its queue, or after twice as many rounds of a
/// dead-letter retry loop.
const POISON_DELIVERIES: usize = 10;

pub(super) fn check(ledger: &Ledger<'_>) -> [InvariantResult; 4] {
    [acks(ledger), order(ledger.evidence), poison(ledger), drops(ledger)]
}

fn acks(ledger: &Ledger<'_>) -> InvariantResult {
    let Evidence { recording, topology, .. } = ledger.evidence;
    // A temporary queue ends with its consumer, so manual acks would not save its messages.
    let automatic = || {
        recording
            .consumed()
            .filter(|delivery| delivery.no_ack && !topology.rules(delivery.queue, delivery.at).is_temporary())
    };
    let in_work = automatic().filter_map(|delivery| {
        let (ended, End::ConnectionLost) = recording.channel(delivery.channel).end.as_ref()? else { return None };
        (*ended <= delivery.at + PROCESSING_TIME).then(|| {
            let message = delivery.publish.map_or_else(|| "a message".to_owned(), |index| quoted(recording, index));
            let queue = recording.queue(delivery.queue);
            let text = format!(
                "received {message} from queue {queue} with an automatic ack, and lost its connection within a second"
            );
            Case { at: delivery.at, channel: delivery.channel, text }
        })
    });
    let in_flight = ledger.with(|outcome| *outcome == Outcome::Lost(Loss::AutoAck));
    let checked = automatic().count() + in_flight.len();
    let cases: Vec<_> = in_flight.into_iter().map(|message| Case::of_message(ledger, message)).chain(in_work).collect();
    violated_by(
        holds(
            "app-acks",
            "the broker keeps a message until its consumer has finished it",
            checked,
            "deliveries with automatic acks",
        ),
        recording,
        cases,
        |count| format!("{} acked automatically and may never have been processed", were(count)),
        "Turn off automatic acks, and ack after the work",
    )
}

/// Checks that messages are acked in publish order. Applies only to queues with a single active consumer, because
/// competing consumers always finish out of order.
fn order(Evidence { recording, topology, .. }: &Evidence<'_>) -> InvariantResult {
    let ordered = recording
        .consumed()
        .filter(|delivery| delivery.deaths.is_empty() && topology.rules(delivery.queue, delivery.at).single_active);
    let mut acks: Vec<_> =
        ordered.filter_map(|delivery| Some((delivery.acked()?, delivery.publish?, delivery))).collect();
    acks.sort_by_key(|(at, index, _)| (*at, *index));
    let (mut finished, mut latest, mut cases) = (BTreeSet::new(), BTreeMap::new(), Vec::new());
    for (at, index, delivery) in
        acks.into_iter().filter(|(_, index, delivery)| finished.insert((delivery.queue, *index)))
    {
        let publish = &recording.publishes[index];
        let properties = Properties::decode(&publish.properties);
        let latest = latest
            .entry((delivery.queue, publish.channel, properties.priority, properties.number("x-delay")))
            .or_insert(index);
        if *latest > index {
            let (message, queue) = (quoted(recording, index), recording.queue(delivery.queue));
            let text = format!("acked {message} of queue {queue} after the later {}", recording.message_name(*latest));
            cases.push(Case { at, channel: delivery.channel, text });
        }
        *latest = index.max(*latest);
    }
    violated_by(
        holds(
            "app-order",
            "a single active consumer finishes messages in the order of their publishes",
            finished.len(),
            "acks of single active consumers",
        ),
        recording,
        cases,
        |count| format!("{} acked out of order", were(count)),
        "Finish one message before the next, or give related messages to the same thread",
    )
}

fn poison(ledger: &Ledger<'_>) -> InvariantResult {
    let Evidence { recording, topology, .. } = ledger.evidence;
    let case = |account: &Account<'_>| {
        let last_consumed = account.entries.iter().rfind(|entry| entry.deliveries > 0)?.queue;
        let rounds = account.entries.iter().filter(|entry| entry.queue == last_consumed).count();
        let was_limited = account.find(|outcome| *outcome == Outcome::DeadLettered(Discard::DeliveryLimit)).is_some();
        let is_poison = |entry: &&Entry| {
            let Some(rules) = entry.queue.map(|queue| topology.rules(queue, entry.entered.1)) else { return false };
            let has_exit = rules.dead_letter_exchange.is_some()
                && rules.delivery_limit.is_some_and(|limit| entry.deliveries as u64 <= limit.saturating_add(1));
            let circulates = entry.is_dead_letter && (entry.queue == last_consumed || rules.ttl.is_some());
            match entry.outcome {
                Outcome::Discarded(Discard::DeliveryLimit) => true,
                // The broker drops a message that completes a dead-letter cycle without a rejection.
                Outcome::Discarded(Discard::Expired) => was_limited && rules.dead_letter_exchange.is_some(),
                Outcome::Queued | Outcome::Removed(_) => {
                    entry.deliveries >= POISON_DELIVERIES && !has_exit || circulates && rounds >= 2 * POISON_DELIVERIES
                }
                _ => false,
            }
        };
        let entry = account.entries.iter().find(is_poison)?;
        let queue = if entry.deliveries > 0 { entry.queue } else { last_consumed }?;
        let mut deliveries = account
            .deliveries
            .iter()
            .filter(|delivery| delivery.queue == queue && !recording.connection(delivery.channel).is_drain);
        let (count, first) = (deliveries.clone().count(), deliveries.next()?);
        let (message, fate) = (quoted(recording, account.index), ledger.describe(account, entry));
        let text = format!(
            "received {message} from queue {} for the first of {count} times. It {fate}",
            recording.queue(queue)
        );
        Some(Case { at: first.at, channel: first.channel, text })
    };
    violated_by(
        holds(
            "app-poison",
            "a message that always fails ends in a dead-letter queue",
            recording.consumed().count(),
            "deliveries",
        ),
        recording,
        ledger.accounts.iter().filter_map(case).collect::<Vec<_>>(),
        |count| format!("{} redelivered again and again and never acked", were(count)),
        "Limit the retries (`x-delivery-limit`, or the count in `x-death`), and dead-letter the message to a queue that keeps it",
    )
}

fn drops(ledger: &Ledger<'_>) -> InvariantResult {
    let mut dropped = ledger.with(|outcome| {
        matches!(outcome, Outcome::Discarded(_) | Outcome::Removed(RemovalCause::OwnerLost | RemovalCause::Unused))
    });
    dropped.retain(|(account, entry)| match entry.outcome {
        // `app-poison` reports the messages that were delivered before they reached the limit.
        Outcome::Discarded(Discard::DeliveryLimit) => entry.deliveries == 0,
        _ => account.publish.confirms,
    });
    violated_for(
        holds("app-drops", "queues discard no confirmed message", ledger.accounts.len(), "publishes"),
        ledger,
        dropped,
        "discarded by the rules of a queue",
        "If these messages matter, use a durable queue with a dead-letter exchange",
    )
}
