//! The ledger as counts and sentences, for `run.json`, the terminal and the report.

use ferret_record::{Fate, MessageFate, MessageLedger};

use super::{Account, Discard, Entry, Ledger, Loss, Outcome};
use crate::topology::RemovalCause;

/// At most this many messages of each fate are listed by name.
const LISTED_MAX: u64 = 1000;
/// A description shows this many of a message's last entries.
const ENTRIES_MAX: usize = 6;

impl Ledger<'_> {
    pub fn table(&self) -> MessageLedger {
        let recording = self.evidence.recording;
        let mut table = MessageLedger::default();
        table.publishes = self.accounts.len() as u64;
        table.other_deliveries = recording.consumed().filter(|delivery| delivery.publish.is_none()).count() as u64;
        for account in &self.accounts {
            let fate = account.fate();
            let count = table.fates.entry(fate).or_default();
            *count += 1;
            if fate != Fate::Acked && *count <= LISTED_MAX {
                let last = &account.entries[account.entries.len().saturating_sub(ENTRIES_MAX)..];
                let detail: Vec<_> = last.iter().map(|entry| self.describe(account, entry)).collect();
                table.messages.push(MessageFate {
                    message: recording.message_name(account.index),
                    fate,
                    detail: detail.join("; "),
                });
            }
            for entry in &account.entries {
                let Some(queue) = entry.queue else { continue };
                let fate = entry.outcome.fate();
                *table.queues.entry(recording.queue(queue).to_string()).or_default().entry(fate).or_default() += 1;
                if entry.is_dead_letter && fate != Fate::DeadLettered {
                    *table.dead_letters.entry(fate).or_default() += 1;
                }
            }
        }
        assert_eq!(table.fates.values().sum::<u64>(), table.publishes, "each publish has exactly one fate");
        table
    }

    /// The outcome of an entry, as the rest of a sentence whose subject is the message.
    pub fn describe(&self, account: &Account<'_>, entry: &Entry) -> String {
        let address = &account.publish.address;
        let place = entry
            .queue
            .map_or_else(|| address.to_string(), |queue| format!("queue {}", self.evidence.recording.queue(queue)));
        let because = |why: &Discard| match why {
            Discard::Rejected => "a consumer rejected it".to_owned(),
            Discard::Expired => "its TTL had passed".to_owned(),
            Discard::LengthLimit => "the queue was at its length limit".to_owned(),
            Discard::DeliveryLimit => format!("it passed the delivery limit with {} deliveries", entry.deliveries),
        };
        match &entry.outcome {
            Outcome::Acked => format!("was acked in {place}"),
            Outcome::Queued if entry.deliveries > 1 => {
                format!("was still in {place} after {} deliveries", entry.deliveries)
            }
            Outcome::Queued => format!("was still in {place} at the end"),
            Outcome::Nacked => format!("was nacked by the broker, and did not reach {place}"),
            Outcome::RolledBack => "was rolled back".to_owned(),
            Outcome::Unknown => format!("got no confirm, and was not found behind {address}"),
            Outcome::Returned(_) => format!("was returned: there is no route for {address}"),
            Outcome::Unroutable(_) => format!("was discarded: there is no route for {address}"),
            Outcome::DeadLettered(why) => format!("was dead-lettered by {place} because {}", because(why)),
            Outcome::Discarded(why) => format!("was discarded by {place} because {}", because(why)),
            Outcome::Removed(RemovalCause::Purge) => format!("was purged from {place}"),
            Outcome::Removed(RemovalCause::Delete) => format!("was deleted with {place}"),
            Outcome::Removed(RemovalCause::Unused) => format!("was deleted with {place}, which had expired"),
            Outcome::Removed(RemovalCause::OwnerLeft) => format!("was deleted with the temporary {place}"),
            Outcome::Removed(RemovalCause::OwnerLost) => {
                format!("was deleted with the temporary {place} when its subscriber was cut off")
            }
            Outcome::Lost(Loss::AutoAck) => {
                format!("never arrived, and may have left {place} as a consumer with automatic acks ended")
            }
            Outcome::Lost(_) if entry.deliveries > 0 => {
                format!("was delivered from {place}, was never acked, and is gone")
            }
            Outcome::Lost(_) if entry.is_dead_letter => {
                format!("was due in {place} as a dead letter, and is not there")
            }
            Outcome::Lost(_) => format!("was never delivered from {place}, and is not there"),
            Outcome::Unchecked(why) => format!("is among the messages that could not be checked: {why}"),
        }
    }
}
