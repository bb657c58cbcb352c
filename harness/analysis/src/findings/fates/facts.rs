//! The facts behind the fate of a message, from which the remedy follows.

use ferret_record::{Fact, Facts};

use super::{
    situations::Situations,
    table::{Discarding, Failure, Holding, Loss, NoConsumer, Retry, Situation, Takeback},
};
use crate::{
    findings::{publishing::durability_risk, recovery::has_reconnected},
    ledger::{
        Account, Discard, Entry, Outcome,
        message::Properties,
        recording::{Delivery, EndCause, NEVER, Publish},
    },
};

impl Situations<'_> {
    /// `has_other_cause` says that an event such as a refusal by the broker or a missed heartbeat explains the fate.
    pub fn facts(&self, account: &Account<'_>, entry: &Entry, situation: Situation, has_other_cause: bool) -> Facts {
        use Situation::*;

        let publish = account.publish;
        let is_celery_result = ferret_scenario::catalog::celery::is_rpc_result(&publish.body.preview);
        let rules = self.ledger.evidence.rules_of(entry);
        let has_exchange = rules.is_some_and(|it| it.dead_letter_exchange.is_some());

        let facts: Facts = match situation {
            AutoAcked | Lost(Loss::AutoAck) => Fact::AutomaticAck.into(),
            AckedAfter(Takeback::ForgottenAck) | Held(..) if is_celery_result => Fact::UnreadCeleryResult.into(),
            AckedAfter(Takeback::ForgottenAck) | Held(Holding::Overtaken, _) => Fact::AckForgotten.into(),
            Held(Holding::Alone, _) if self.was_acked_before(account, entry) => Fact::AckForgotten.into(),

            // A crash loop is the other cause of these returns.
            Poison if self.neighbours(account, entry) > 0 => {
                Facts::of(&[Fact::RetriedWithoutEnd, Fact::ReturnedWithOthers])
            }
            _ if has_other_cause => Facts::NONE,
            Poison | Republished => {
                let is_dropped = matches!(entry.outcome, Outcome::Discarded(_));
                let has_own_limit = rules.is_some_and(|it| it.delivery_limit.is_some() && !it.has_default_limit);
                Facts::from(Fact::RetriedWithoutEnd)
                    .with(Fact::HasDeliveryLimit, is_dropped && has_own_limit)
                    .with(Fact::Discarded, is_dropped)
                    .with(Fact::DeadLetterUnrouted, has_exchange && entry.outcome == LIMIT_REACHED)
            }
            OverDefaultLimit => Fact::OverDefaultLimit.into(),
            Unread(NoConsumer::WrongQueue | NoConsumer::IdleConsumer, _) => Fact::OtherQueueIdle.into(),

            Discarded(Discarding::PastDeadLetters) if matches!(entry.outcome, Outcome::Discarded(_)) => {
                Fact::DeadLetterUnrouted.into()
            }
            Discarded(Discarding::PastDeadLetters) => Fact::QueueExpired.into(),
            Discarded(Discarding::ByRule | Discarding::Rejected(_)) => Fact::Discarded.into(),

            Discarded(Discarding::RefusedSilently) | Lost(Loss::WithoutConfirms) => Fact::NotPublishedAgain.into(),
            Failed(failure, Retry::Never | Retry::OtherMessages | Retry::InputRedelivered) => match failure {
                Failure::Unconfirmed => self.facts_of_unconfirmed(account),
                Failure::Uncommitted => Fact::Uncommitted.into(),
                Failure::Unrouted => Fact::Unrouted.into(),
            },
            WithoutSubscriber(_) if !publish.address.exchange.name.is_empty() => Fact::NoSubscriber.into(),
            Lost(Loss::Transient | Loss::Confirmed) => self.facts_of_loss(account, entry),
            _ => Facts::NONE,
        };
        facts.with(Fact::HasDeadLetterExchange, has_exchange)
    }

    /// Returns whether a consumer has acked an earlier delivery. Its work is then no reason to hold the duplicate.
    fn was_acked_before(&self, account: &Account<'_>, entry: &Entry) -> bool {
        let recording = self.ledger.evidence.recording;
        entry.queue.is_some_and(|queue| account.consumed_from(queue, recording).any(|it| it.acked().is_some()))
    }

    fn facts_of_unconfirmed(&self, account: &Account<'_>) -> Facts {
        let publish = account.publish;
        if self.copies.follows_ack(publish) && !self.has_own_source(publish) {
            // A retry would not survive a crash, if the acked message was its input.
            let is_of_that_message = self.lineage.descent(account.index).generation > 0;
            return Facts::from(Fact::OutputMissing).with(Fact::InputAcked, is_of_that_message);
        }

        let recording = self.ledger.evidence.recording;
        let connection = recording.connection(publish.channel);
        let facts = Facts::of(&[Fact::NotPublishedAgain, Fact::UsesConfirms]);
        match connection.end {
            Some((lost, EndCause::ConnectionLost)) if publish.answer.is_none_or(|(at, _)| at >= lost) => facts
                .with(Fact::ConnectionLost, true)
                .with(Fact::Reconnected, has_reconnected(recording, connection, lost)),
            _ => facts,
        }
    }

    /// Returns whether the process published to this address before any delivery to it, as a timer does.
    fn has_own_source(&self, publish: &Publish) -> bool {
        let recording = self.ledger.evidence.recording;
        let process = &recording.connection(publish.channel).process;
        let first_delivery = recording.consumed().find(|it| recording.connection(it.channel).process == *process);

        let early = recording.publishes.iter().take_while(|it| first_delivery.is_none_or(|first| it.at < first.at));
        early.filter(|it| it.address == publish.address).any(|it| recording.connection(it.channel).process == *process)
    }

    fn facts_of_loss(&self, account: &Account<'_>, entry: &Entry) -> Facts {
        let evidence = self.ledger.evidence;
        let is_fragile = |entry| durability_risk(self.ledger, account, entry).is_some();
        let Some(source) = entry.source.filter(|_| entry.is_dead_letter && entry.deliveries == 0) else {
            return Facts::NONE.with(Fact::NotDurable, is_fragile(entry));
        };

        let source = &account.entries[source];
        let has_fault = evidence.disturbances.of_cluster.overlapping(account.publish.at, NEVER).next().is_some();
        Facts::NONE
            .with(Fact::NotDurable, has_fault && (is_fragile(entry) || is_fragile(source)))
            .with(Fact::DeadLetterLostInFault, has_fault)
            .with(
                Fact::DeadLettersAtLeastOnce,
                evidence.rules_of(source).is_some_and(|it| it.dead_letters_at_least_once),
            )
            .with(Fact::DeadLetterCycle, self.conclusion.has_logged_cycle)
            .with(Fact::CopiedDeathHeader, !Properties::decode(&account.publish.properties).deaths().is_empty())
    }

    /// Counts the other messages that reached the delivery limit with this one, without any rejection.
    ///
    /// A consumer with a prefetch of 5 that crashes on one message returns all five. Each of them counts that return.
    pub fn neighbours(&self, account: &Account<'_>, entry: &Entry) -> usize {
        let recording = self.ledger.evidence.recording;
        let channels = |account: &Account<'_>, entry: &Entry| {
            let has_ended_with_channel = |delivery: &Delivery| {
                recording.channel(delivery.channel).end.as_ref().is_some_and(|(at, _)| delivery.until() >= *at)
            };
            let deliveries = account.consumed_from(entry.queue?, recording);
            let is_dropped = entry.outcome == LIMIT_REACHED && deliveries.clone().all(has_ended_with_channel);
            is_dropped.then(|| Vec::from_iter(deliveries.map(|delivery| delivery.channel)))
        };

        let Some(own) = channels(account, entry) else { return 0 };
        let others =
            self.ledger.entries().filter(|(other, it)| other.index != account.index && it.queue == entry.queue);
        others
            .filter_map(|(other, it)| channels(other, it))
            .filter(|other| other.iter().any(|it| own.contains(it)))
            .count()
    }
}

const LIMIT_REACHED: Outcome = Outcome::Discarded(Discard::DeliveryLimit);
