//! The reasons for which a correct broker can have lost a message. Each covers only the queues on its path.

use ferret_events::{QueueId, conditions::UnsyncedLoss};

use super::{AccountedCopy, traffic::span_of};
use crate::{
    analysis::ledger::{Ledger, UnrecoverableLoss},
    fates::{Entry, Outcome, TimeRange},
};

pub(crate) enum LossExcuse {
    /// The faults have destroyed the data of one of its queues.
    Unrecoverable(UnrecoverableLoss),
    /// A bug that the scenario accepts has destroyed what the queue held.
    AcceptedBug,
    /// Its queue confirms without an fsync, and the scenario allows a power loss to destroy it.
    Unsynced(UnsyncedLoss),
    /// It was a dead letter during a fault, and this queue forwards at most once.
    AtMostOnce(QueueId),
}

impl AccountedCopy<'_> {
    /// Returns whether the broker has lost the copy, and must not have.
    pub(crate) fn is_unexcused_loss(&self, ledger: &Ledger<'_>) -> bool {
        self.entry.outcome.is_loss_in_broker() && self.excuse(ledger).is_none()
    }

    /// Returns whether an operator's command has purged or deleted the copy, and the scenario does not expect that.
    pub(crate) fn is_destroyed_by_operator(&self, ledger: &Ledger<'_>) -> bool {
        if !matches!(self.entry.outcome, Outcome::Removed(cause) if cause.is_of_operator()) {
            return false;
        }
        !ledger.history.conditions.intended_purges.contains(&self.queue())
    }

    /// Returns whether the history shows which request without acks has taken the copy.
    ///
    /// An unanswered `basic.get` takes at most one message. A dead letter needs only the log's word, because nothing
    /// bounds the time of its arrival.
    pub(crate) fn is_surely_taken(&self, ledger: &Ledger<'_>) -> bool {
        let Some(inference) = self.entry.inference() else { return false };
        let stay = TimeRange::between(self.entry.entered.from, inference.gone);

        let traffic = ledger.traffic();
        let chances = traffic.observed.queues[self.queue().0 as usize].lost_without_acks.iter();
        let has_only_gets = chances.filter(|it| it.range.overlaps(stay)).all(|it| it.deliveries_max.is_some());
        has_only_gets || (self.entry.is_dead_letter && inference.is_logged)
    }

    /// Returns why the broker may have lost the copy.
    pub(crate) fn excuse(&self, ledger: &Ledger<'_>) -> Option<LossExcuse> {
        // A delivery shows that the message has survived the queues before it.
        let undelivered = self.path().take_while(|entry| entry.last_delivery.is_none()).count();
        let places = self.path().take(undelivered + 1);

        if let Some(loss) = self.unrecoverable_loss(ledger, places.clone()) {
            return Some(LossExcuse::Unrecoverable(loss));
        }

        for queue in places.clone().filter_map(|entry| entry.queue) {
            let Some(copy) = ledger.copy_in(self.attempt.id, queue) else { continue };
            if ledger.is_lost_by_accepted_bug(copy) {
                return Some(LossExcuse::AcceptedBug);
            }
            if let Some(loss) = ledger.unsynced_loss_of(copy) {
                return Some(LossExcuse::Unsynced(*loss));
            }
        }

        if self.message.delay.is_some()
            && let Some(loss) = ledger.unrecoverable_loss_outside_queues()
        {
            return Some(LossExcuse::Unrecoverable(loss));
        }

        let sources = places.filter_map(|letter| self.source_that_may_lose(ledger, letter));
        sources.last().map(LossExcuse::AtMostOnce)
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
        let source = &self.account.entries[letter.source?];
        if !letter.is_dead_letter || ledger.forwarding(source.queue?).keeps_letters() {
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
        source.queue.filter(|_| ledger.evidence().disturbances.has_node_fault(span_of(at_risk)))
    }
}
