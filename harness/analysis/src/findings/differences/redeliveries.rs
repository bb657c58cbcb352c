//! Finds the traffic that depends on when a broker takes a message back, or gives up on it.

use ferret_events::releases::DEFAULT_DELIVERY_LIMIT;

use super::{Case, Run};
use crate::{
    findings::quoted,
    ledger::{Account, Discard, Entry, Outcome},
};

/// Finds the messages that reached their delivery limit with the help of `basic.nack`.
pub(super) fn counted_nacks(run: &Run<'_>) -> Vec<Case> {
    let recording = run.ledger.evidence.recording;
    let is_exhausted = |outcome: &Outcome| {
        matches!(outcome, Outcome::DeadLettered(Discard::DeliveryLimit) | Outcome::Discarded(Discard::DeliveryLimit))
    };
    let cases = run.ledger.accounts.iter().filter_map(|account| {
        let queue = account.entries.iter().find(|entry| is_exhausted(&entry.outcome))?.queue?;
        let last = account.consumed_from(queue, recording).next_back().filter(|delivery| delivery.is_nacked)?;
        let message = quoted(recording, account.index);
        let text = format!("nacked {message} until it reached the delivery limit of queue {}", recording.queue(queue));
        Some(Case { at: last.until(), channel: last.channel, publish: Some(account.index), text })
    });
    cases.collect()
}

/// Finds the deliveries of classic queues that the consumer timeout took back.
pub(super) fn classic_timeouts(run: &Run<'_>) -> Vec<Case> {
    let evidence = run.ledger.evidence;
    let cases = evidence.recording.consumed().filter_map(|delivery| {
        let channel = evidence.recording.channel(delivery.channel);
        let (at, end) = channel.end.as_ref()?;
        let has_timed_out = end.is_consumer_timeout() && !channel.is_ended_by_fault && delivery.until() >= *at;
        let rules = evidence.topology.rules(delivery.queue, delivery.at);
        if !has_timed_out || !rules.known || !rules.kind.is_classic() {
            return None;
        }

        let queue = evidence.recording.queue(delivery.queue);
        let text = format!("held a message of the classic queue {queue} until the consumer timeout");
        Some(Case { at: *at, channel: delivery.channel, publish: delivery.publish, text })
    });
    cases.collect()
}

/// Finds the messages that RabbitMQ's default limit would have dead-lettered. `app-poison` has those that it drops.
pub(super) fn missed_dead_letters(run: &Run<'_>) -> Vec<Case> {
    let evidence = run.ledger.evidence;
    let case = |(account, entry): (&Account<'_>, &Entry)| {
        let rules = evidence.rules_of(entry)?;
        if !rules.exceeds_default_limit(entry.deliveries) || rules.dead_letter_exchange.is_none() {
            return None;
        }

        let message = quoted(evidence.recording, account.index);
        let text = format!("published {message}, which was requeued more than {DEFAULT_DELIVERY_LIMIT} times");
        Some(Case { at: account.publish.sent, channel: account.publish.channel, publish: Some(account.index), text })
    };
    run.ledger.entries().filter_map(case).collect()
}

/// Finds the messages that a quorum queue of RabbitMQ would have held back.
pub(super) fn delayed_messages(run: &Run<'_>) -> Vec<Case> {
    let evidence = run.ledger.evidence;
    let case = |(account, entry): (&Account<'_>, &Entry)| {
        if account.publish.delivery_time().is_none() || !evidence.rules_of(entry)?.is_quorum() {
            return None;
        }

        let text = format!("published {} with `x-opt-delivery-time`", quoted(evidence.recording, account.index));
        Some(Case { at: account.publish.sent, channel: account.publish.channel, publish: Some(account.index), text })
    };
    run.ledger.entries().filter_map(case).collect()
}
