//! The adapter between a history of the built-in clients and `fates`.
//!
//! `traffic` and `model` describe the run, and `logs` adds what simulated Warren reports. The checkers read the fates
//! through [`Ledger::account`]. `causes` names the lost messages for which the broker is not to blame.
//! `doubts` has the fates that only a further run can decide.

mod causes;
mod doubts;
mod drain;
mod logs;
mod model;
mod totals;
mod traffic;

use std::{collections::BTreeSet, rc::Rc};

use ferret_events::{MessageId, Nanos, QueueId, QueueRules};

use crate::fates::{
    Bookkeeper, Discard, Entry, MessageAccount, Outcome, PublishAnswer, SentMessage, SizeLimit, TimeRange,
};

pub(crate) use self::{causes::LossCause, totals::add_pruned};
pub use self::{
    doubts::{InferredDiscard, RabbitMqLoss, inferred_discards},
    drain::drain_wait,
    totals::{AccountTotals, DiscardCause, Discards, UnseenWait, fates_by_message},
};
use self::{model::HistoryModel, traffic::HistoryTraffic};
use crate::{
    analysis::ledger::{Attempt, Ledger},
    clients::evidence::Span,
    queues::delayed::pending_delayed_count,
};

/// The reasons for which a queue removes a message without a client's request.
const DROP_REASONS: [Discard; 3] = [Discard::Expired, Discard::LengthLimit, Discard::DeliveryLimit];

/// The fates of all messages of a history.
pub(crate) struct HistoryAccount {
    traffic: Rc<HistoryTraffic>,
    /// In the order of the publishes.
    messages: Vec<MessageAccount>,
}

/// One entry of the account, with its message.
#[derive(Clone, Copy)]
pub(crate) struct AccountedCopy<'a> {
    /// The publish, as its copy in the queue to which it was routed.
    pub(crate) attempt: &'a Attempt,
    pub(crate) message: &'a SentMessage,
    pub(crate) account: &'a MessageAccount,
    pub(crate) entry: &'a Entry,
}

impl HistoryAccount {
    fn new(ledger: &Ledger<'_>) -> Self {
        let messages = ledger.with_bookkeeper(|keeper| keeper.accounts());
        let mut account = Self { traffic: ledger.traffic(), messages };
        account.keep_delayed_messages(ledger);
        account
    }

    /// A delayed exchange shows only how many messages it still has. If no more are missing, they are those.
    fn keep_delayed_messages(&mut self, ledger: &Ledger<'_>) {
        let mut missing: Vec<&mut Entry> = Vec::new();
        let mut messages = 0;
        for (account, message) in self.messages.iter_mut().zip(&self.traffic.observed.messages) {
            if message.delay.is_none() {
                continue;
            }
            let before = missing.len();
            let unseen = account.entries.iter_mut().filter(|it| !it.is_dead_letter && it.last_delivery.is_none());
            missing.extend(unseen.filter(|entry| entry.outcome.is_loss_in_broker()));

            // The exchange stores a message once, whatever the number of its queues.
            messages += u64::from(missing.len() > before);
        }
        if missing.is_empty() {
            return;
        }

        let outcome = match pending_delayed_count(ledger) {
            Some(pending) if pending < messages => return,
            Some(_) => Outcome::Queued,
            None => Outcome::Unchecked("they may still be delayed by clock skew".to_owned()),
        };
        for entry in missing {
            entry.outcome = outcome.clone();
        }
    }

    /// Returns all entries, in the order of the publishes.
    pub(crate) fn copies<'a>(&'a self, ledger: &'a Ledger<'_>) -> impl Iterator<Item = AccountedCopy<'a>> {
        (0..self.messages.len()).flat_map(move |index| self.copies_of(ledger, index))
    }

    fn copies_of<'a>(&'a self, ledger: &'a Ledger<'_>, index: usize) -> impl Iterator<Item = AccountedCopy<'a>> {
        let account = &self.messages[index];
        let message = &self.traffic.observed.messages[index];
        let attempts = self.traffic.attempts(ledger, index);
        account.entries.iter().map(move |entry| {
            let routed_to =
                if attempts.len() > 1 { account.path_to(entry).last().and_then(|it| it.queue) } else { None };
            let attempt = attempts.iter().find(|attempt| Some(attempt.queue) == routed_to).unwrap_or(&attempts[0]);
            AccountedCopy { attempt, message, account, entry }
        })
    }
}

impl<'a> AccountedCopy<'a> {
    pub(crate) fn is_confirmed(&self) -> bool {
        self.message.answer == PublishAnswer::Confirmed
    }

    /// Returns its entry, and then those through which the message came there.
    pub(crate) fn path(&self) -> impl Iterator<Item = &'a Entry> + Clone + use<'a> {
        self.account.path_to(self.entry)
    }

    /// Returns the index of the last receipt on its path, if a client has received it.
    pub(crate) fn last_receipt(&self) -> Option<usize> {
        self.path().find_map(|entry| entry.last_delivery)
    }

    /// # Panics
    /// If the message has reached no queue.
    pub(crate) fn queue(&self) -> QueueId {
        self.entry.queue.expect("only a copy in a queue can be missing")
    }
}

impl Ledger<'_> {
    pub(crate) fn account(&self) -> Rc<HistoryAccount> {
        self.memoize(HistoryAccount::new)
    }

    fn traffic(&self) -> Rc<HistoryTraffic> {
        self.memoize(HistoryTraffic::new)
    }

    fn with_bookkeeper<T>(&self, ask: impl FnOnce(Bookkeeper<'_>) -> T) -> T {
        let traffic = self.traffic();
        let broker = HistoryModel::new(self, &traffic);
        ask(Bookkeeper { traffic: &traffic.observed, broker: &broker, indexes: &traffic.indexes })
    }

    /// Returns whether the queue may have discarded the message for `reason`, up to the time `until`.
    pub(crate) fn may_discard(&self, attempt: &Attempt, reason: Discard, until: Nanos) -> bool {
        let message = self.traffic().index_of(attempt);
        self.with_bookkeeper(|keeper| keeper.may_discard(message, attempt.queue, reason, until))
    }

    /// Returns whether the queue may have dropped or dead-lettered the message without a client's request.
    pub(crate) fn may_drop(&self, attempt: &Attempt) -> bool {
        DROP_REASONS.into_iter().any(|reason| self.may_discard(attempt, reason, self.end()))
    }

    /// Returns whether the queue may have dropped a message that no client has received from it.
    pub(crate) fn may_drop_undelivered(&self, queue: QueueId) -> bool {
        let own = self.attempts.iter().filter(|attempt| attempt.queue == queue && !attempt.via_dead_letter);
        own.filter(|attempt| !self.receipts_of(attempt).any(|it| it.is_direct())).any(|it| self.may_drop(it))
    }

    /// Returns whether a purge, a delete, a shovel or a client without acks may have taken the message from its queue.
    pub(crate) fn may_be_emptied(&self, attempt: &Attempt) -> bool {
        let traffic = self.traffic();
        let queue = &traffic.observed.queues[attempt.queue.0 as usize];
        let since = TimeRange::since(self.time(attempt.published));

        let is_deleted = self.topology.removals(attempt.queue).iter().any(|removal| removal.is_delete);
        let is_purged = queue.removals.iter().any(|removal| removal.range.overlaps(since));
        let is_moved = queue.shovels.iter().any(|shovel| shovel.range.overlaps(since));
        is_deleted || is_purged || is_moved || queue.lost_without_acks.iter().any(|chance| chance.range.overlaps(since))
    }

    pub(crate) fn may_be_full(&self, queue: QueueId) -> bool {
        self.with_bookkeeper(|keeper| keeper.may_be_full(queue))
    }

    /// Returns whether the messages that the queue may have had in `span` exceed half of the limit of `rules`.
    pub(crate) fn may_be_half_full(&self, queue: QueueId, rules: &QueueRules, span: Span) -> bool {
        let half = SizeLimit { messages: rules.length_max.map(|it| it / 2), bytes: rules.bytes_max.map(|it| it / 2) };
        let range = TimeRange::between(Nanos(span.from), Nanos(span.to));
        self.with_bookkeeper(|keeper| keeper.may_exceed_in_total(queue, half, range))
    }
}

/// Returns a predicate for confirmed but undelivered messages. It is true if the message may still be stored or may
/// have been removed legitimately.
pub fn absence_is_explained<'l>(ledger: &'l Ledger<'_>) -> impl Fn(&Attempt) -> bool + 'l {
    let account = ledger.account();
    let lost = account.copies(ledger).filter(|copy| copy.is_fault_of_broker(ledger) && copy.last_receipt().is_none());
    let lost: BTreeSet<(MessageId, QueueId)> = lost.map(|copy| (copy.attempt.id, copy.attempt.queue)).collect();
    move |attempt| attempt.confirmed().is_some() && !lost.contains(&(attempt.id, attempt.queue))
}
