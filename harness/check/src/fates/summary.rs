//! The account as counts and sentences, for `run.json`, the terminal and the report.

use ferret_events::QueueId;
use ferret_record::{Fate, MessageFate, MessageLedger};

use crate::fates::{Discard, Entry, Loss, Outcome, RemovalCause, fate_of_publish};

/// A description shows this many of a message's last entries. A retry loop can have thousands.
const ENTRIES_MAX: usize = 6;

/// The names in the sentences about one message.
pub trait AccountNames {
    /// Such as `orders/17`.
    fn message(&self) -> String;

    /// Where it was published, such as `exchange shop with key "order"`.
    fn address(&self) -> String;

    fn queue(&self, queue: QueueId) -> String;
}

/// Counts one publish, and lists it by name unless its fate has `listed_max` messages already.
pub fn add_to_ledger(
    ledger: &mut MessageLedger,
    entries: &[Entry],
    is_confirmed: bool,
    names: &dyn AccountNames,
    listed_max: u64,
) {
    let fate = fate_of_publish(entries);
    ledger.publishes += 1;
    if is_confirmed {
        *ledger.confirmed.entry(fate).or_default() += 1;
    }

    let count = ledger.fates.entry(fate).or_default();
    *count += 1;
    if fate != Fate::Acked && *count <= listed_max {
        let detail = describe_all(entries, names);
        ledger.messages.push(MessageFate { message: names.message(), fate, detail });
    }

    for entry in entries {
        let Some(queue) = entry.queue else { continue };
        let fate = entry.outcome.fate();
        *ledger.queues.entry(names.queue(queue)).or_default().entry(fate).or_default() += 1;
        if entry.is_dead_letter && fate != Fate::DeadLettered {
            *ledger.dead_letters.entry(fate).or_default() += 1;
        }
    }
    assert_eq!(ledger.fates.values().sum::<u64>(), ledger.publishes, "each publish has exactly one fate");
}

/// Returns the outcomes of a message's last entries, as the rest of a sentence whose subject is the message.
fn describe_all(entries: &[Entry], names: &dyn AccountNames) -> String {
    let last = &entries[entries.len().saturating_sub(ENTRIES_MAX)..];
    last.iter().map(|entry| describe(entry, names)).collect::<Vec<_>>().join("; ")
}

/// Returns the outcome of an entry, as the rest of a sentence whose subject is the message.
pub fn describe(entry: &Entry, names: &dyn AccountNames) -> String {
    let place = match entry.queue {
        Some(queue) => format!("queue {}", names.queue(queue)),
        None => names.address(),
    };
    let is_held = entry.inference().is_some_and(|inference| inference.may_be_held);

    match &entry.outcome {
        Outcome::Acked => format!("was acked in {place}"),
        Outcome::Queued if is_held => format!("may still wait for room in {place}, which was full"),
        Outcome::Queued if entry.inference().is_some() => format!("still waits in a delayed exchange before {place}"),
        Outcome::Queued if entry.deliveries > 1 => {
            format!("was still in {place} after {} deliveries", entry.deliveries)
        }
        Outcome::Queued => format!("was still in {place} at the end"),
        Outcome::Nacked => format!("was nacked by the broker, and did not reach {place}"),
        Outcome::RolledBack => "was rolled back".to_owned(),
        Outcome::Unknown => format!("got no confirm, and was not found behind {}", names.address()),
        Outcome::Returned(_) => format!("was returned: there is no route for {}", names.address()),
        Outcome::Unroutable(_) => format!("was discarded: there is no route for {}", names.address()),
        Outcome::DeadLettered(why) => format!("was dead-lettered by {place} because {}", cause(entry, *why)),
        Outcome::Discarded(why) => format!("was discarded by {place} because {}", cause(entry, *why)),
        Outcome::Removed(RemovalCause::Purge) => format!("was purged from {place}"),
        Outcome::Removed(RemovalCause::Delete) => format!("was deleted with {place}"),
        Outcome::Removed(RemovalCause::OperatorPurge) => format!("was purged from {place} by a command"),
        Outcome::Removed(RemovalCause::OperatorDelete) => format!("was deleted with {place} by a command"),
        Outcome::Moved => format!("was moved from {place} by a shovel"),
        Outcome::Removed(RemovalCause::Unused) => format!("was deleted with {place}, which had expired"),
        Outcome::Removed(RemovalCause::OwnerLeft) => format!("was deleted with the temporary {place}"),
        Outcome::Removed(RemovalCause::OwnerLost) => {
            format!("was deleted with the temporary {place} when its subscriber was cut off")
        }
        Outcome::Lost(Loss::AutoAck) => {
            format!("never arrived, and may have left {place} as a consumer with automatic acks ended")
        }
        Outcome::Lost(_) if entry.deliveries > 0 => format!("was delivered from {place}, was never acked, and is gone"),
        Outcome::Lost(_) if entry.is_dead_letter => format!("was due in {place} as a dead letter, and is not there"),
        Outcome::Lost(_) => format!("was never delivered from {place}, and is not there"),
        Outcome::Unchecked(why) => format!("is among the messages that could not be checked: {why}"),
    }
}

fn cause(entry: &Entry, why: Discard) -> String {
    match why {
        Discard::Rejected => "a consumer rejected it".to_owned(),
        Discard::Expired => "its TTL had passed".to_owned(),
        Discard::LengthLimit => "the queue was at its length limit".to_owned(),
        Discard::DeliveryLimit => format!("it passed the delivery limit with {} deliveries", entry.deliveries),
    }
}
