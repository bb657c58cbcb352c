//! Finds the ack or reject that a client sent for a message, and what the queue's log says about it.
//!
//! A message can have several copies, after a retry or through several queues. And the history of an application's run
//! does not link a delivery to the queue's log. So a settle that is not found in the log may still have been committed.

use ferret_check::ledger::{Position, Receipt};
use ferret_events::{EventKind, Settle};
use warren_platform::Observation;

use crate::explain::{MessageName, narrator::Narrator};

/// An ack, or a reject without requeue.
pub(crate) struct ClientSettle<'a> {
    pub(crate) receipt: &'a Receipt,
    pub(crate) sent: Position,
    pub(crate) is_ack: bool,
}

/// Whether the queue removed the copy of a message that a client received.
pub(crate) enum Commit {
    At(Position),
    /// The recorded log has no such entry.
    Missing,
    /// The history does not link the delivery to a log.
    Unknown,
}

impl Narrator<'_> {
    /// Returns the last ack or reject for any copy of the message.
    pub(crate) fn last_settle(&self, name: &MessageName) -> Option<ClientSettle<'_>> {
        let settle_of = |receipt| {
            let sent = self.settle_of(receipt)?;
            let EventKind::Settle { settle, .. } = self.ledger.history.events[sent].kind else { return None };
            match settle {
                Settle::Ack { .. } => Some(ClientSettle { receipt, sent, is_ack: true }),
                Settle::Reject { requeue } | Settle::Nack { requeue, .. } => {
                    (!requeue).then_some(ClientSettle { receipt, sent, is_ack: false })
                }
            }
        };
        self.receipts_of(name).into_iter().filter_map(settle_of).max_by_key(|settle| settle.sent)
    }

    /// Returns whether the message was received, and never through a channel that has automatic acks for its queue.
    pub(crate) fn is_always_acked_manually(&self, name: &MessageName) -> bool {
        let receipts = self.receipts_of(name);
        let is_automatic = |kind: &EventKind| match *kind {
            EventKind::Subscribe { channel, queue, no_ack: true, .. }
            | EventKind::Get { channel, queue, no_ack: true } => {
                receipts.iter().any(|receipt| receipt.channel == channel && receipt.queue == queue)
            }
            _ => false,
        };
        !receipts.is_empty() && !self.ledger.history.events.iter().any(|event| is_automatic(&event.kind))
    }

    pub(crate) fn commit_of(&self, receipt: &Receipt) -> Commit {
        let Some(sent) = self.sent_delivery(receipt) else { return Commit::Unknown };
        let Some(log) = self.ledger.applied_log().queues.get(&sent.group) else { return Commit::Unknown };
        let removal = log.effects.iter().find(|effect| match *effect.observation {
            Observation::Settled { message, .. } | Observation::GivenUp { message, .. } => message == sent.message,
            _ => false,
        });
        removal.map_or(Commit::Missing, |effect| Commit::At(effect.at))
    }

    fn receipts_of(&self, name: &MessageName) -> Vec<&Receipt> {
        let attempts = self.ledger.attempts.iter();
        let attempts = attempts.filter(|it| it.id.publisher == name.publisher && it.id.sequence == name.sequence);
        attempts.flat_map(|attempt| self.ledger.receipts_of(attempt)).collect()
    }
}
