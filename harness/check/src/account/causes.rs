//! The reasons for which a correct broker can have lost a message. Each covers only the queues on its path.
//!
//! A cause clears the broker. The run passes only if the scenario also accepts the loss.

use ferret_events::{QueueId, conditions::UnsyncedLoss};

use super::{AccountedCopy, traffic::span_of};
use crate::{
    analysis::ledger::{Ledger, UnrecoverableLoss},
    fates::{Entry, Outcome, TimeRange},
};

pub(crate) enum LossCause {
    /// The faults have destroyed the data of one of its queues.
    Unrecoverable(UnrecoverableLoss),
    /// A bug that the scenario accepts has destroyed what the queue held.
    AcceptedBug,
    /// Its queue confirms without an fsync, and the scenario allows a power loss to destroy it.
    Unsynced(UnsyncedLoss),
    /// It was a dead letter during a fault, and this queue forwards at most once.
    AtMostOnce(QueueId),
    /// It was on its way to a client with automatic acks.
    AutoAck,
}

impl AccountedCopy<'_> {
    /// Returns whether the broker has lost the copy, and must not have.
    pub(crate) fn is_fault_of_broker(&self, ledger: &Ledger<'_>) -> bool {
        self.entry.outcome.is_loss_in_broker() && self.cause(ledger).is_none()
    }

    /// Returns whether an operator's command has purged or deleted the copy, and the scenario does not expect that.
    pub(crate) fn is_destroyed_by_operator(&self, ledger: &Ledger<'_>) -> bool {
        if !matches!(self.entry.outcome, Outcome::Removed(cause) if cause.is_of_operator()) {
            return false;
        }
        !ledger.history.conditions.intended_purges.contains(&self.queue())
    }

    /// Returns the queue to name under `fates`, if the scenario does not accept the loss of the copy by this `cause`.
    pub(crate) fn unaccepted_queue(&self, ledger: &Ledger<'_>, cause: &LossCause) -> Option<QueueId> {
        let queue = match cause {
            // The history has these causes only if the scenario accepts them.
            LossCause::AcceptedBug | LossCause::Unsynced(_) => return None,
            LossCause::AtMostOnce(source) => *source,
            LossCause::AutoAck => self.queue(),
            LossCause::Unrecoverable(loss) => ledger.queue_of_group(loss.group).unwrap_or(self.queue()),
        };
        (!ledger.history.conditions.accepted_losses.contains(&queue)).then_some(queue)
    }

    /// Returns why the broker may have lost the copy.
    pub(crate) fn cause(&self, ledger: &Ledger<'_>) -> Option<LossCause> {
        // A delivery shows that the message has survived the queues before it.
        let undelivered = self.path().take_while(|entry| entry.last_delivery.is_none()).count();
        let places = self.path().take(undelivered + 1);

        if let Some(loss) = self.unrecoverable_loss(ledger, places.clone()) {
            return Some(LossCause::Unrecoverable(loss));
        }

        for queue in places.clone().filter_map(|entry| entry.queue) {
            let Some(copy) = ledger.copy_in(self.attempt.id, queue) else { continue };
            if ledger.is_lost_by_accepted_bug(copy) {
                return Some(LossCause::AcceptedBug);
            }
            if let Some(loss) = ledger.unsynced_loss_of(copy) {
                return Some(LossCause::Unsynced(*loss));
            }
        }

        if self.message.delay.is_some()
            && let Some(loss) = ledger.unrecoverable_loss_outside_queues()
        {
            return Some(LossCause::Unrecoverable(loss));
        }

        let sources = places.filter_map(|letter| self.source_that_may_lose(ledger, letter));
        sources.last().map(LossCause::AtMostOnce)
    }

    /// Returns a loss of data that can have destroyed the copy in one of `places`, or kept it there for ever.
    fn unrecoverable_loss<'e>(
        &self,
        ledger: &Ledger<'_>,
        mut places: impl Iterator<Item = &'e Entry>,
    ) -> Option<UnrecoverableLoss> {
        let mut letter = places.next()?;
        if let Some(loss) = ledger.unrecoverable_loss_of(letter.queue?) {
            return Some(loss);
        }

        for entry in places {
            // A source keeps a dead letter until all of its targets have it. One that is gone holds up the others.
            let source = entry.queue?;
            if ledger.has_forwarded(self, source) {
                return None;
            }

            let mut queues = vec![source];
            if ledger.forwarding(source).keeps_letters() {
                queues.extend(ledger.rules(source).letter_queues());
            }
            let mut losses = queues.into_iter().filter_map(|queue| ledger.unrecoverable_loss_of(queue));
            if let Some(loss) = losses.find(|loss| !letter.entered.ends_before(ledger.time(loss.at))) {
                return Some(loss);
            }
            letter = entry;
        }
        None
    }

    /// Returns the source of a dead letter, if it forwards at most once and a fault can have hit the letter.
    fn source_that_may_lose(&self, ledger: &Ledger<'_>, letter: &Entry) -> Option<QueueId> {
        self.source_in_fault(ledger, letter).filter(|source| !ledger.forwarding(*source).keeps_letters())
    }

    /// Returns the source of a dead letter, if a fault of a node can have hit the letter on its way.
    pub(super) fn source_in_fault(&self, ledger: &Ledger<'_>, letter: &Entry) -> Option<QueueId> {
        let source = &self.account.entries[letter.source?];
        if !letter.is_dead_letter {
            return None;
        }

        // A replicated target keeps what it has delivered. A classic one may lose what it has not synced, and nothing
        // waits for that sync.
        let is_replicated = ledger.promises(letter.queue?).is_replicated;
        if is_replicated && letter.last_delivery.is_some() {
            return None;
        }

        let received = source.last_delivery.map(|index| ledger.time(ledger.receipts[index].received));
        let from = received.unwrap_or(source.entered.from);
        let at_risk = TimeRange { from, to: if is_replicated { letter.entered.to } else { None } };
        if !ledger.evidence().disturbances.has_node_fault(span_of(at_risk)) {
            return None;
        }
        source.queue
    }
}
