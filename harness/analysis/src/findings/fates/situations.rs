//! Adds the circumstances to each fate of the ledger.

use std::collections::BTreeSet;

use ferret_check::fates::FaultExposure;
use ferret_events::QueueId;
use ferret_record::Fate;

use super::{
    Copies,
    automatic::was_interrupted,
    leftovers::Leftovers,
    table::{Discarding, Failure, Loss, Retry, Situation, Takeback, Timing},
};
use crate::{
    findings::{Conclusion, Wait, causes::missed_heartbeats, recovery::AbandonedQueues},
    ledger::{
        Account, Discard, Entry, Ledger, Outcome,
        intervals::TRANSIT_TIME_MAX,
        lineage::Lineage,
        recording::{Delivery, NEVER, Time},
        topology::{QueueRules, RemovalCause, Subscribers},
    },
};

/// A message is poison after this many deliveries without leaving its queue, or after twice as many rounds of a retry
/// loop.
const POISON_DELIVERIES: usize = 10;
/// A message is also poison if the broker has had to take it back this often.
const TAKEBACKS_MAX: usize = 3;

pub struct Situations<'a> {
    pub ledger: &'a Ledger<'a>,
    pub conclusion: &'a Conclusion,
    pub leftovers: Leftovers<'a>,
    pub lineage: Lineage,
    pub copies: &'a Copies<'a>,
    /// The queues with a consumer whose process crashed or was killed before the end.
    with_crashed_consumer: BTreeSet<QueueId>,
}

impl<'a> Situations<'a> {
    pub fn new(
        ledger: &'a Ledger<'a>,
        copies: &'a Copies<'a>,
        abandoned: &AbandonedQueues,
        conclusion: &'a Conclusion,
    ) -> Self {
        let recording = ledger.evidence.recording;
        let crashed = recording.consumers.iter().filter(|consumer| {
            let exit = recording.next_exit(consumer.channel, consumer.asked);
            exit.is_some_and(|exit| exit.cause.is_abrupt() && exit.at <= consumer.until() + TRANSIT_TIME_MAX)
        });
        Self {
            ledger,
            conclusion,
            leftovers: Leftovers::of(ledger, abandoned, conclusion),
            lineage: Lineage::of(recording),
            copies,
            with_crashed_consumer: crashed.map(|consumer| consumer.queue).collect::<BTreeSet<_>>(),
        }
    }

    pub fn of(&self, account: &Account<'_>, entry: &Entry) -> Situation {
        if self.is_over_default_limit(entry) && !self.is_poison(account, entry) {
            return Situation::OverDefaultLimit;
        }
        let situation = self.without_expectations(account, entry);
        if self.is_expected(account, entry, situation) { Situation::Expected } else { situation }
    }

    /// Returns the fate and the name with which `[expect] fates` accepts the message.
    pub fn expectation<'s>(
        &'s self,
        account: &'s Account<'_>,
        entry: &Entry,
        situation: Situation,
    ) -> Option<(&'static str, &'s str)> {
        let fate = match (situation, entry.outcome.fate()) {
            (Situation::AutoAcked | Situation::Lost(Loss::Transient | Loss::AutoAck), _) => "lost",
            (Situation::Lost(Loss::Confirmed), Fate::Lost) if self.is_documented_loss(account, entry) => "lost",
            (_, Fate::Queued) => "queued",
            (_, Fate::Purged) => "purged",
            (_, Fate::Rejected) => "rejected",
            (_, Fate::Expired) => "expired",
            (_, Fate::Dropped) => "dropped",
            (_, Fate::Unroutable) => "unroutable",
            (_, Fate::Returned) => "returned",
            _ => return None,
        };

        // The source of a dead letter is the queue that has failed to keep it.
        let source = entry.source.filter(|_| entry.outcome.fate() == Fate::Lost && entry.deliveries == 0);
        let address = &account.publish.address;
        let name = match source.map_or(entry.queue, |source| account.entries[source].queue) {
            Some(queue) => &self.ledger.evidence.recording.queue(queue).name,
            None if address.exchange.name.is_empty() => address.key.as_str(),
            None => &address.exchange.name,
        };
        Some((fate, name))
    }

    /// Returns whether a consumer with automatic acks was interrupted after the delivery.
    pub fn may_be_unfinished(&self, delivery: &Delivery) -> bool {
        was_interrupted(self.ledger.evidence, delivery, self.conclusion.ending.at)
    }

    fn without_expectations(&self, account: &Account<'_>, entry: &Entry) -> Situation {
        let queue = || entry.queue.expect("only an entry with a queue has this outcome");
        match entry.outcome {
            Outcome::Acked => self.acked(account, queue()),
            Outcome::Queued | Outcome::Discarded(_) | Outcome::Removed(_) if self.is_poison(account, entry) => {
                Situation::Poison
            }
            Outcome::Queued if self.lineage.descent(account.index).rounds as usize >= 2 * POISON_DELIVERIES => {
                Situation::Republished
            }
            Outcome::Queued => self.leftovers.situation(account, entry, queue()),
            Outcome::DeadLettered(_) | Outcome::Moved => Situation::DeadLettered,
            Outcome::Discarded(why) => Situation::Discarded(self.discarding(account, entry, why)),
            Outcome::Removed(cause) => self.removed(account, entry, cause),
            Outcome::Nacked | Outcome::Unknown => self.failed(account, entry, Failure::Unconfirmed),
            Outcome::RolledBack if self.was_closed_without_commit(account) => {
                self.failed(account, entry, Failure::Uncommitted)
            }
            Outcome::RolledBack => Situation::RolledBack,
            Outcome::Returned(Subscribers::Gone) | Outcome::Unroutable(Subscribers::Gone) => {
                Situation::WithoutSubscriber(Timing::Unrelated)
            }
            Outcome::Unroutable(Subscribers::None) => Situation::WithoutSubscriber(self.timing(account.publish.at)),
            Outcome::Unroutable(Subscribers::Temporary) if !account.publish.confirms => {
                Situation::WithoutSubscriber(Timing::Unrelated)
            }
            Outcome::Returned(Subscribers::None | Subscribers::Temporary | Subscribers::Permanent)
            | Outcome::Unroutable(Subscribers::Temporary | Subscribers::Permanent) => {
                self.failed(account, entry, Failure::Unrouted)
            }
            Outcome::Lost(crate::ledger::Loss::Confirmed) if self.was_transient(account, entry) => {
                Situation::Lost(Loss::Transient)
            }
            Outcome::Lost(crate::ledger::Loss::Confirmed) => Situation::Lost(Loss::Confirmed),
            Outcome::Lost(crate::ledger::Loss::WithoutConfirms) => Situation::Lost(Loss::WithoutConfirms),
            Outcome::Lost(crate::ledger::Loss::AutoAck) if self.was_sent_during_shutdown(account) => {
                Situation::InFlight
            }
            Outcome::Lost(crate::ledger::Loss::AutoAck) => Situation::Lost(Loss::AutoAck),
            Outcome::Unchecked(_) => Situation::Unchecked,
        }
    }

    fn is_expected(&self, account: &Account<'_>, entry: &Entry, situation: Situation) -> bool {
        self.expectation(account, entry, situation)
            .is_some_and(|(fate, name)| self.conclusion.expected.allows(fate, name))
    }

    /// Returns whether RabbitMQ may lose the message in the fault of a node: in a queue without replicas, or as a dead
    /// letter that is forwarded at most once.
    fn is_documented_loss(&self, account: &Account<'_>, entry: &Entry) -> bool {
        let is_unreplicated =
            self.rules(entry).is_some_and(|it| it.known && it.kind.is_classic() || it.has_one_replica);
        let source = entry.source.and_then(|source| self.rules(&account.entries[source]));
        let is_at_most_once = entry.deliveries == 0 && source.is_some_and(|it| !it.dead_letters_at_least_once);

        let faults = &self.ledger.evidence.disturbances.of_cluster;
        (is_unreplicated || is_at_most_once) && faults.overlapping(account.publish.at, NEVER).next().is_some()
    }

    fn timing(&self, at: Time) -> Timing {
        if self.conclusion.first_fault.is_some_and(|began| began <= at) {
            Timing::AfterFault
        } else {
            Timing::Unrelated
        }
    }

    fn rules(&self, entry: &Entry) -> Option<&QueueRules> {
        self.ledger.evidence.rules_of(entry)
    }

    fn acked(&self, account: &Account<'_>, queue: QueueId) -> Situation {
        let deliveries = account.consumed_from(queue, self.ledger.evidence.recording);
        if deliveries.clone().any(|delivery| self.may_be_unfinished(delivery)) {
            return Situation::AutoAcked;
        }
        let Some(last) = deliveries.clone().next_back() else { return Situation::Acked };
        let takeback = deliveries.filter_map(|delivery| self.takeback(delivery, last)).min();
        takeback.map_or(Situation::Acked, Situation::AckedAfter)
    }

    /// Returns why the broker took a delivery back without a fault. `last` is the delivery that was acked.
    fn takeback(&self, delivery: &Delivery, last: &Delivery) -> Option<Takeback> {
        let evidence = self.ledger.evidence;
        let channel = evidence.recording.channel(delivery.channel);
        let (at, end) = channel.end.as_ref()?;
        if channel.is_ended_by_fault || std::ptr::eq(delivery, last) || delivery.until() < *at {
            return None;
        }
        if !end.is_consumer_timeout() {
            let connection = evidence.recording.connection(delivery.channel);
            return missed_heartbeats(connection, evidence.disturbances).map(|_| Takeback::MissedHeartbeats);
        }
        // A fault, such as a pause, can explain the late ack.
        let held = at.saturating_sub(delivery.at);
        let undisturbed = evidence.disturbances.felt.longest_gap(delivery.at, *at);
        if undisturbed < held / 2 {
            return None;
        }
        // Prefetched messages are taken back with a slow one, and are quick the second time too.
        let was_forgotten = self.leftovers.was_overtaken(delivery)
            && undisturbed >= self.conclusion.ending.liveness
            && last.until() <= last.at + self.conclusion.ending.liveness;
        Some(if was_forgotten { Takeback::ForgottenAck } else { Takeback::SlowJob })
    }

    fn is_over_default_limit(&self, entry: &Entry) -> bool {
        let recording = self.ledger.evidence.recording;
        let Some((queue, rules)) = entry.queue.zip(self.rules(entry)) else { return false };
        recording.is_on_warren()
            && rules.exceeds_default_limit(entry.deliveries)
            && rules.dead_letter_exchange.is_none()
            && !self.conclusion.expected.allows("dropped", &recording.queue(queue).name)
    }

    fn is_poison(&self, account: &Account<'_>, entry: &Entry) -> bool {
        let Some(rules) = self.rules(entry) else { return false };
        let Some(consumed) = account.entries.iter().rfind(|entry| entry.deliveries > 0) else { return false };
        match entry.outcome {
            Outcome::Discarded(Discard::DeliveryLimit) => true,
            // The broker drops a message that completes a dead-letter cycle without a rejection.
            Outcome::Discarded(Discard::Expired) => {
                let was_limited = account.find(|it| *it == Outcome::DeadLettered(Discard::DeliveryLimit)).is_some();
                was_limited && rules.dead_letter_exchange.is_some()
            }
            Outcome::Queued | Outcome::Removed(_) => {
                let has_exit = rules.dead_letter_exchange.is_some()
                    && rules.delivery_limit.is_some_and(|limit| entry.deliveries as u64 <= limit.saturating_add(1));
                let returns_to_consumer = entry.queue == consumed.queue || rules.ttl_ms.is_some();
                let circulates = entry.is_dead_letter && returns_to_consumer;
                let rounds = account.entries.iter().filter(|other| other.queue == consumed.queue).count();
                let is_repeated =
                    entry.deliveries >= POISON_DELIVERIES || self.takebacks(account, entry) >= TAKEBACKS_MAX;
                let is_redelivered_forever = is_repeated && !has_exit;
                let is_dead_lettered_forever = circulates && rounds >= 2 * POISON_DELIVERIES;
                is_redelivered_forever || is_dead_lettered_forever
            }
            _ => false,
        }
    }

    /// Counts the deliveries that ended with missed heartbeats or the consumer timeout.
    fn takebacks(&self, account: &Account<'_>, entry: &Entry) -> usize {
        let recording = self.ledger.evidence.recording;
        let deliveries = entry.queue.into_iter().flat_map(|queue| account.consumed_from(queue, recording));
        let was_taken_back = |delivery: &&Delivery| {
            let channel = recording.channel(delivery.channel);
            let is_timeout = channel.end.as_ref().is_some_and(|(_, end)| end.is_consumer_timeout());
            (is_timeout && !channel.is_ended_by_fault)
                || missed_heartbeats(recording.connection(delivery.channel), self.ledger.evidence.disturbances)
                    .is_some()
        };
        deliveries.filter(was_taken_back).count()
    }

    fn is_notification(&self, account: &Account<'_>, entry: &Entry) -> bool {
        !account.persistent && self.rules(entry).is_some_and(QueueRules::is_temporary)
    }

    fn discarding(&self, account: &Account<'_>, entry: &Entry, why: Discard) -> Discarding {
        let refuses = why == Discard::LengthLimit && self.rules(entry).is_some_and(|rules| rules.refuses);
        let has_dead_letters = self.rules(entry).is_some_and(|rules| rules.dead_letter_exchange.is_some());
        // Warren syncs and replicates every durable queue.
        let may_be_lost = !self.ledger.evidence.recording.is_on_warren()
            && entry.fault_exposure(&account.entries) != FaultExposure::None;

        match account.publish.confirms {
            false if self.is_notification(account, entry) => Discarding::Unwanted,
            false if refuses && !entry.is_dead_letter => Discarding::RefusedSilently,
            _ if has_dead_letters && !refuses => Discarding::PastDeadLetters,
            _ if why == Discard::Rejected && self.copies.was_acked(account) => Discarding::Rejected(Timing::Unrelated),
            _ if why == Discard::Rejected => Discarding::Rejected(self.timing(entry.settled.map_or(NEVER, |at| at.0))),
            _ if may_be_lost => Discarding::ByRuleOrFault,
            _ => Discarding::ByRule,
        }
    }

    fn removed(&self, account: &Account<'_>, entry: &Entry, cause: RemovalCause) -> Situation {
        let queue = entry.queue.expect("only a queue removes a message");
        // A temporary queue ends when Ferret stops its consumer, which must not hide a missing ack.
        if let Some(held) = self.leftovers.held(account, queue) {
            return held;
        }
        let is_temporary = self.rules(entry).is_some_and(QueueRules::is_temporary);
        let has_dead_letters = self.rules(entry).is_some_and(|rules| rules.dead_letter_exchange.is_some());
        let has_crashed =
            self.with_crashed_consumer.contains(&queue) && account.publish.at < self.conclusion.recent_from;
        Situation::Discarded(match cause {
            _ if !account.publish.confirms && self.is_notification(account, entry) => Discarding::Unwanted,
            RemovalCause::Purge | RemovalCause::Delete if is_temporary => Discarding::Unwanted,
            RemovalCause::Purge | RemovalCause::Delete => {
                Discarding::ByApplication(self.timing(entry.gone().map_or(NEVER, |at| at.0)))
            }
            RemovalCause::OwnerLeft if has_crashed => Discarding::ByRule,
            RemovalCause::OwnerLeft => Discarding::Unwanted,
            RemovalCause::Unused if has_dead_letters => Discarding::PastDeadLetters,
            RemovalCause::OwnerLost | RemovalCause::Unused => Discarding::ByRule,
            // The application has not asked for that, and `fates` does not expect it.
            RemovalCause::OperatorPurge | RemovalCause::OperatorDelete => return Situation::Lost(Loss::Confirmed),
        })
    }

    fn failed(&self, account: &Account<'_>, entry: &Entry, failure: Failure) -> Situation {
        let is_silent = matches!(entry.outcome, Outcome::Unroutable(_));
        let retry = match self.copies.retry(account, is_silent, self.conclusion) {
            Retry::Never
            | Retry::OtherMessages
            | Retry::InputRedelivered
            | Retry::Unrecognisable
            | Retry::SameBody
            | Retry::Crashed
                if self.is_notification(account, entry) =>
            {
                Retry::Notification
            }
            retry => retry,
        };
        Situation::Failed(failure, retry)
    }

    fn was_closed_without_commit(&self, account: &Account<'_>) -> bool {
        let closed = self.ledger.evidence.recording.channel(account.publish.channel).end.as_ref();
        closed.zip(account.publish.answer).is_some_and(|((closed, _), (rolled_back, _))| *closed <= rolled_back)
    }

    /// Returns whether a fault of the cluster can have removed a message that RabbitMQ keeps only in one node's memory.
    fn was_transient(&self, account: &Account<'_>, entry: &Entry) -> bool {
        let Some(rules) = self.rules(entry).filter(|rules| rules.known && rules.kind.is_classic()) else {
            return false;
        };
        // A queue that is not durable ends with its node, so later messages to it are lost too.
        let since = if rules.durable { account.publish.at } else { 0 };
        let was_disturbed = self.ledger.evidence.disturbances.of_cluster.overlapping(since, NEVER).next().is_some();
        let is_on_disk = rules.durable && account.persistent;
        was_disturbed && !is_on_disk
    }

    /// Background traffic continues while Ferret stops the processes.
    fn was_sent_during_shutdown(&self, account: &Account<'_>) -> bool {
        let Conclusion { wait, ending, .. } = self.conclusion;
        let was_stopped_after_wait = *wait != Wait::Skipped && ending.is_cut_short;
        was_stopped_after_wait && account.publish.at + TRANSIT_TIME_MAX >= ending.at
    }
}
