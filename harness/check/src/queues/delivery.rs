//! Checks which messages are delivered and how often: `no-phantom`, `no-fresh-duplicate` and `attempts-bound`.

use std::collections::BTreeMap;

use ferret_events::{ClientId, PublishOutcome, QueueId, ToleratedCounts};

use crate::analysis::{
    ledger::{Ledger, Receipt},
    verdict::{Judgement, Witness, seconds},
};

/// Checks that every delivered message was previously published to that queue. Deliveries of refused publishes, or of
/// publishes with an unknown outcome, are allowed and counted in the remark.
pub(crate) fn no_phantom(ledger: &Ledger<'_>) -> Judgement {
    let checked = ledger.receipts.len() as u64;
    if let Some(witness) = ledger.receipts.iter().find_map(|receipt| find_phantom(ledger, receipt)) {
        return Judgement::violated(checked, witness);
    }
    let here = count_unconfirmed_deliveries(ledger);
    let before = ledger.history.forgotten.allowed;
    let refused = here.refused + before.refused;
    let unknown = here.unknown + before.unknown;
    let remark = (refused + unknown > 0).then(|| {
        format!("{unknown} deliveries of publishes with an unknown outcome, {refused} of refused ones: allowed")
    });
    Judgement::holds_with(checked, remark)
}

/// Counts the deliveries of messages whose publish was refused or had an unknown outcome.
pub(crate) fn count_unconfirmed_deliveries(ledger: &Ledger<'_>) -> ToleratedCounts {
    let mut allowed = ToleratedCounts::default();
    for receipt in &ledger.receipts {
        match receipt.attempt.and_then(|index| ledger.attempts[index as usize].outcome) {
            Some((PublishOutcome::Nacked | PublishOutcome::Returned, _)) => allowed.refused += 1,
            Some((PublishOutcome::Unknown, _)) => allowed.unknown += 1,
            _ => {}
        }
    }
    allowed
}

fn find_phantom(ledger: &Ledger<'_>, receipt: &Receipt) -> Option<Witness> {
    let who = ledger.client(receipt.channel);
    let queue = ledger.queue(receipt.queue);
    let when = ledger.clock(receipt.received);
    let Some(id) = receipt.delivery.message else {
        let explanation = format!(
            "{who} received a message from {queue} at {when} that was never published with this body and these \
             properties"
        );
        return Some(Witness::new(explanation, vec![receipt.received]));
    };
    let name = ledger.message(id);
    let Some(index) = receipt.attempt else {
        let explanation = format!("{who} received {name} from {queue} at {when}, which was never published");
        return (!ledger.history.forgotten.has_message(id)).then(|| Witness::new(explanation, vec![receipt.received]));
    };
    let attempt = &ledger.attempts[index as usize];
    let published = ledger.clock(attempt.published);
    let explanation = if attempt.queue != receipt.queue {
        format!(
            "{name} was published to {} at {published}, but {who} received it from {queue} at {when}",
            ledger.queue(attempt.queue)
        )
    } else if attempt.published > receipt.received {
        format!("{who} received {name} at {when}, before it was published at {published}")
    } else {
        return None;
    };
    Some(Witness::new(explanation, vec![attempt.published, receipt.received]))
}

/// Checks that a message delivered again from the same queue has the `redelivered` flag.
///
/// Receipt order can differ from dispatch order: a redelivery to another channel may overtake the first delivery. An
/// unflagged (fresh) delivery is therefore a duplicate only if there is another unflagged delivery, or a delivery
/// received before this one can have been dispatched.
pub(crate) fn no_fresh_duplicate(ledger: &Ledger<'_>) -> Judgement {
    let mut checked = 0;
    for attempt in ledger.attempts.iter().filter(|attempt| !attempt.receipts.is_empty()) {
        checked += 1;
        if attempt.receipts.len() < 2 {
            continue;
        }
        let mut seen: BTreeMap<QueueId, (Option<&Receipt>, &Receipt)> = BTreeMap::new();
        let mut on_channel: BTreeMap<_, &Receipt> = BTreeMap::new();
        for receipt in ledger.receipts_of(attempt).filter(|receipt| receipt.is_direct()) {
            let before = seen.get(&receipt.queue);
            if receipt.is_fresh() {
                let earlier = before
                    .and_then(|(fresh, first)| {
                        fresh.or_else(|| (first.received < receipt.dispatched_after).then_some(*first))
                    })
                    .or_else(|| on_channel.get(&(receipt.channel, receipt.queue)).copied());
                if let Some(earlier) = earlier {
                    let explanation = format!(
                        "{} was delivered to {} at {} and again to {} at {}, not flagged as redelivered",
                        ledger.message(attempt.id),
                        ledger.client(earlier.channel),
                        ledger.clock(earlier.received),
                        ledger.client(receipt.channel),
                        ledger.clock(receipt.received)
                    );
                    let events = vec![attempt.published, earlier.received, receipt.received];
                    return Judgement::violated(checked, Witness::new(explanation, events));
                }
            }
            let entry = seen.entry(receipt.queue).or_insert((None, receipt));
            if receipt.is_fresh() {
                entry.0.get_or_insert(receipt);
            }
            on_channel.entry((receipt.channel, receipt.queue)).or_insert(receipt);
        }
    }

    let of_pruned = ledger.receipts.iter().find_map(|receipt| find_duplicate_of_pruned(ledger, receipt));
    Judgement::from_witness(checked, of_pruned.or_else(|| find_count_without_flag(ledger)))
}

/// Finds an unflagged delivery whose count shows an earlier delivery, which no client need have received.
fn find_count_without_flag(ledger: &Ledger<'_>) -> Option<Witness> {
    for attempt in &ledger.attempts {
        for receipt in ledger.receipts_of(attempt).filter(|receipt| receipt.is_direct() && receipt.is_fresh()) {
            let count = receipt.delivery.delivery_count.unwrap_or(0);
            if count > 0 && ledger.promises(receipt.queue).counts_every_return {
                let explanation = format!(
                    "{} was delivered to {} at {} with a delivery count of {count}, but not flagged as redelivered",
                    ledger.message(attempt.id),
                    ledger.client(receipt.channel),
                    ledger.clock(receipt.received)
                );
                return Some(Witness::new(explanation, vec![attempt.published, receipt.received]));
            }
        }
    }
    None
}

/// Returns a witness if a pruned message is delivered without the `redelivered` flag. A message is pruned from the
/// history only after it has been delivered.
fn find_duplicate_of_pruned(ledger: &Ledger<'_>, receipt: &Receipt) -> Option<Witness> {
    let forgotten = &ledger.history.forgotten;
    let id = receipt
        .delivery
        .message
        .filter(|id| receipt.is_fresh() && receipt.is_direct() && forgotten.has_message(*id))?;
    let explanation = format!(
        "{} was delivered and settled before {}, and delivered again to {} at {}, not flagged as redelivered",
        ledger.message(id),
        seconds(forgotten.until.0),
        ledger.client(receipt.channel),
        ledger.clock(receipt.received)
    );
    Some(Witness::new(explanation, vec![receipt.received]))
}

/// Checks that a queue holds no more copies of a sequence number than there were attempts to publish it.
///
/// A delivered attempt counts as one copy per delivery without the `redelivered` flag, and as at least one. This is a
/// lower bound, so the check has no false positives.
pub(crate) fn attempts_bound(ledger: &Ledger<'_>) -> Judgement {
    #[derive(Default)]
    struct Count {
        attempts: u64,
        entries: u64,
        events: Vec<usize>,
    }
    let mut counts: BTreeMap<(ClientId, u64, QueueId), Count> = BTreeMap::new();
    for attempt in ledger.attempts.iter().filter(|attempt| !attempt.via_dead_letter) {
        let count = counts.entry((attempt.id.publisher, attempt.id.sequence, attempt.queue)).or_default();
        count.attempts += 1;
        count.events.push(attempt.published);
        let here =
            || ledger.receipts_of(attempt).filter(|receipt| receipt.queue == attempt.queue && receipt.is_direct());
        let fresh = here().filter(|receipt| receipt.is_fresh()).count() as u64;
        if here().next().is_some() {
            count.entries += fresh.max(1);
            count.events.extend(here().filter(|receipt| receipt.is_fresh()).map(|receipt| receipt.received));
        }
    }
    let mut unpublished: Vec<_> = ledger
        .receipts
        .iter()
        .filter(|receipt| receipt.attempt.is_none())
        .filter_map(|receipt| Some((receipt.delivery.message?, receipt.queue, receipt.received)))
        .collect();
    unpublished.sort_unstable();
    unpublished.dedup_by_key(|(id, queue, _)| (*id, *queue));
    for (id, queue, received) in unpublished {
        if let Some(count) = counts.get_mut(&(id.publisher, id.sequence, queue)) {
            count.entries += 1;
            count.events.push(received);
        }
    }
    let checked = counts.len() as u64;
    let witness = counts.into_iter().find(|(_, count)| count.entries > count.attempts).map(|(key, count)| {
        let publisher = ledger.history.clients.get(key.0.0 as usize).map_or("?", String::as_str);
        let explanation = format!(
            "{publisher}/{} was published {} times to {}, but at least {} copies of it were in the queue",
            key.1,
            count.attempts,
            ledger.queue(key.2),
            count.entries
        );
        Witness::new(explanation, count.events)
    });
    Judgement::from_witness(checked, witness)
}
