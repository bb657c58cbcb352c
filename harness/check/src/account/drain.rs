//! Tells the final drain whether a message can still arrive.

use std::time::Duration;

use ferret_events::{History, Nanos};

use super::AccountedCopy;
use crate::{
    analysis::ledger::{Drain, Ledger},
    clients::evidence::AFTERMATH_NS,
    fates::{LATENCY_MAX, Outcome, Proof, later_by},
    streams,
};

/// Returns how much longer the drain must look, if that is at most `limit`. Its last pass has found each queue empty.
///
/// Returns `None` if each message has a fate, or if the evidence shows that the rest is gone.
pub fn drain_wait(history: &History, limit: Duration) -> Option<Duration> {
    let without_readers = streams::without_readers(history);
    let mut ledger = Ledger::new(without_readers.as_ref().unwrap_or(history));
    ledger.drain = Drain::Complete(ledger.history.events.len().checked_sub(1)?);

    let last_look = ledger.time(ledger.drain_round?);
    let now = ledger.end();
    let deadline = later_by(now, limit);

    // Before a message counts as lost, the broker has had the time to notice any client that is gone.
    let last_receipt = ledger.receipts.last().map(|receipt| receipt.received);
    let quiet_since = ledger.time(last_receipt.max(ledger.drain_began)?);
    let patience = later_by(quiet_since, Duration::from_nanos(AFTERMATH_NS)).min(deadline);

    let account = ledger.account();
    let waits = account.copies(&ledger).filter_map(|copy| wait_for(&copy, now, patience, deadline));
    let until = waits.max().filter(|until| last_look < *until)?;
    if ledger.has_empty_logs() {
        return None;
    }
    Some(Duration::from_nanos(until.since(now).0))
}

/// Returns until when the drain should look for the copy.
fn wait_for(copy: &AccountedCopy<'_>, now: Nanos, patience: Nanos, deadline: Nanos) -> Option<Nanos> {
    let inference = match copy.entry.proof {
        Proof::Inferred(inference) => inference,
        Proof::Delivery(id) if copy.entry.outcome == Outcome::Queued => {
            // A consumer that still holds the message is about to close its channel.
            let is_held = copy.message.deliveries.iter().any(|it| it.id == id && !it.is_drained);
            return is_held.then(|| later_by(now, LATENCY_MAX).min(patience));
        }
        Proof::Answer | Proof::Delivery(_) | Proof::Death(_) => return None,
    };
    if inference.is_logged {
        return None;
    }

    // Waiting is of no use if the limit comes first.
    let due = Some(inference.due).filter(|due| *due <= deadline);
    match copy.entry.outcome {
        Outcome::Queued if inference.may_be_held => due,
        Outcome::Queued | Outcome::Lost(_) | Outcome::Unchecked(_) => due.max(Some(patience)),
        _ => due,
    }
}
