//! The figures that the rest of Ferret reads from the account of the built-in clients.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{History, MessageId, Nanos, PrunedEvents, QueueId};
use ferret_record::{Fate, MessageLedger};

use super::{AccountedCopy, HistoryAccount, InferredDiscard, RabbitMqLoss};
use crate::{
    analysis::{
        ledger::{Attempt, Ledger},
        queue_rules::{discard_of, reason_of},
    },
    fates::{AccountNames, Discard, Entry, MessageAccount, Outcome, TimeRange, add_to_ledger, fate_of_publish},
};

/// At most this many messages of each fate are listed by name. A sweep keeps the records of all its runs in memory.
const LISTED_MAX: u64 = 200;

#[derive(Default)]
pub struct AccountTotals {
    pub ledger: MessageLedger,
    /// By the queue to which the messages were routed.
    pub queues: BTreeMap<QueueId, QueueTotals>,
    pub discards: Discards,
    pub waits: Vec<UnseenWait>,
    pub inferred_discards: Vec<InferredDiscard>,
    /// In a run on Warren: the queues whose messages RabbitMQ can have lost.
    pub losses_on_rabbitmq: BTreeSet<(QueueId, RabbitMqLoss)>,
}

/// Counts of the confirmed messages of one queue, each with its dead letters.
#[derive(Clone, Copy, Default)]
pub struct QueueTotals {
    /// No queue has delivered them.
    pub undelivered: u64,
    /// A consumer has rejected them, and they did not arrive as dead letters.
    pub missing_dead_letters: u64,
    /// The broker has lost them. An excuse does not change that.
    pub lost: u64,
    /// The others of `undelivered` and `missing_dead_letters`, unless they are unchecked.
    pub dropped: u64,
    /// The run could not determine their fates.
    pub unchecked: u64,
}

/// The messages that a queue has discarded without passing them on.
#[derive(Default)]
pub struct Discards {
    /// For each queue and cause, the number of discarded messages and the first of them.
    pub counted: BTreeMap<(QueueId, DiscardCause), (u64, MessageId)>,
    /// Cases in which messages are missing, but may have been purged, auto-acked or left behind by the drain.
    pub uncertain: BTreeSet<(QueueId, DiscardCause)>,
    /// Cases in which unconfirmed messages are missing. The queue may never have had them.
    pub unconfirmed: BTreeSet<(QueueId, DiscardCause)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiscardCause {
    DeliveryLimit,
    Rejected,
    Expired,
    Overflow,
    /// The queue has both a TTL and a length limit, and a client cannot see which one applied.
    ExpiredOrOverflow,
}

/// A time in which a message was ready in its queue, although no delivery shows that.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UnseenWait {
    pub queue: QueueId,
    pub from: Nanos,
    pub to: Nanos,
}

impl DiscardCause {
    fn of(discard: Discard, other: Option<Discard>) -> Self {
        match (discard, other) {
            (Discard::Expired, Some(Discard::LengthLimit)) | (Discard::LengthLimit, Some(Discard::Expired)) => {
                Self::ExpiredOrOverflow
            }
            (Discard::Rejected, _) => Self::Rejected,
            (Discard::Expired, _) => Self::Expired,
            (Discard::LengthLimit, _) => Self::Overflow,
            (Discard::DeliveryLimit, _) => Self::DeliveryLimit,
        }
    }
}

impl AccountTotals {
    pub(crate) fn of(ledger: &Ledger<'_>) -> Self {
        let pruned = &ledger.history.forgotten;
        let mut totals = Self { ledger: pruned.fates.clone(), ..Self::default() };
        for (&(queue, reason), counted) in &pruned.discards {
            totals.discards.counted.insert((queue, DiscardCause::of(discard_of(reason), None)), *counted);
        }

        let account = ledger.account();
        for index in 0..account.messages.len() {
            account.add_to(&mut totals.ledger, ledger, index);
            if account.messages[index].entries.iter().all(|entry| entry.outcome == Outcome::Acked) {
                continue;
            }

            let copies: Vec<AccountedCopy<'_>> = account.copies_of(ledger, index).collect();
            totals.count_by_queue(ledger, &copies);
            for copy in &copies {
                totals.discards.add(ledger, copy);
                totals.waits.extend(unseen_wait(ledger, copy));
                totals.inferred_discards.extend(InferredDiscard::of(copy));
            }
        }
        totals.losses_on_rabbitmq = RabbitMqLoss::find_all(ledger);
        totals
    }

    /// `copies` are those of one message.
    fn count_by_queue(&mut self, ledger: &Ledger<'_>, copies: &[AccountedCopy<'_>]) {
        let is_routed = |copy: &&AccountedCopy<'_>| !copy.entry.is_dead_letter && copy.entry.source.is_none();
        for routed in copies.iter().filter(is_routed).filter(|copy| copy.is_confirmed()) {
            let own = || copies.iter().filter(|copy| copy.attempt.queue == routed.attempt.queue);
            let is_undelivered = own().all(|copy| copy.entry.last_delivery.is_none());
            let is_rejected_letter = match routed.entry.outcome {
                Outcome::DeadLettered(Discard::Rejected) => true,
                // The dead-letter exchange has no route for it.
                Outcome::Discarded(Discard::Rejected) => ledger.rules(routed.queue()).letter_exchange.is_some(),
                _ => false,
            };
            let is_missing_letter = is_rejected_letter
                && own().filter(|copy| copy.entry.is_dead_letter).all(|copy| copy.entry.last_delivery.is_none());

            let is_unchecked = own().any(|copy| matches!(copy.entry.outcome, Outcome::Unchecked(_)));
            let is_lost = own()
                .any(|copy| matches!(copy.entry.outcome, Outcome::Lost(_)) || copy.is_destroyed_by_operator(ledger));

            let totals = self.queues.entry(routed.attempt.queue).or_default();
            totals.undelivered += u64::from(is_undelivered);
            totals.missing_dead_letters += u64::from(is_missing_letter);
            totals.lost += u64::from(is_lost);
            totals.dropped += u64::from((is_undelivered || is_missing_letter) && !is_lost && !is_unchecked);
            totals.unchecked += u64::from(is_unchecked && !is_lost);
        }
    }
}

impl Discards {
    fn add(&mut self, ledger: &Ledger<'_>, copy: &AccountedCopy<'_>) {
        let Some(queue) = copy.entry.queue else { return };
        let inference = copy.entry.inference();
        match copy.entry.outcome {
            Outcome::Discarded(discard) => {
                let case = match start_of_cycle(ledger, copy.account, copy.entry) {
                    Some((queue, discard)) => (queue, DiscardCause::of(discard, None)),
                    None => (queue, DiscardCause::of(discard, inference.and_then(|it| it.other_discard))),
                };
                if inference.is_some_and(|it| it.has_alternative) {
                    self.uncertain.insert(case);
                } else {
                    self.counted.entry(case).or_insert((0, copy.attempt.id)).0 += 1;
                }
            }
            Outcome::Unknown => {
                for discard in super::DROP_REASONS {
                    let case = (queue, DiscardCause::of(discard, None));
                    if !self.unconfirmed.contains(&case) && ledger.may_discard(copy.attempt, discard, ledger.end()) {
                        self.unconfirmed.insert(case);
                    }
                }
            }
            _ => {}
        }
    }
}

/// Returns the queue and the discard with which a cycle of dead letters began, if `entry` ends it. The broker drops a
/// message that would return to that queue, so that discard is the cause of the drop.
fn start_of_cycle(ledger: &Ledger<'_>, account: &MessageAccount, entry: &Entry) -> Option<(QueueId, Discard)> {
    let rules = ledger.rules(entry.queue?);
    account.path_to(entry).find_map(|earlier| match (earlier.queue, &earlier.outcome) {
        (Some(queue), Outcome::DeadLettered(discard)) if rules.letter_queues().any(|target| target == queue) => {
            Some((queue, *discard))
        }
        _ => None,
    })
}

/// A message waits until it is purged or lost. The time of a loss is not known, but the fault that caused it had ended.
fn unseen_wait(ledger: &Ledger<'_>, copy: &AccountedCopy<'_>) -> Option<UnseenWait> {
    let inference = copy.entry.inference()?;
    let queue = copy.queue();
    let from = inference.ready?;
    let stay = TimeRange::between(from, inference.gone);

    let to = match copy.entry.outcome {
        Outcome::Removed(_) => {
            // The first removal that can have taken it gives the shortest wait.
            let traffic = ledger.traffic();
            let removals = &traffic.observed.queues[queue.0 as usize].removals;
            removals.iter().find(|removal| removal.range.overlaps(stay))?.range.from
        }
        Outcome::Lost(_) if copy.entry.outcome.is_loss_in_broker() => {
            let ends = ledger.faults.iter().filter_map(|fault| fault.ended.or(ledger.healed));
            ends.map(|ended| ledger.time(ended)).filter(|ended| (from..=inference.gone).contains(ended)).min()?
        }
        _ => return None,
    };
    (from < to).then_some(UnseenWait { queue, from, to })
}

impl HistoryAccount {
    fn add_to(&self, totals: &mut MessageLedger, ledger: &Ledger<'_>, index: usize) {
        let publish = &self.traffic.attempts(ledger, index)[0];
        let names = PublishNames { ledger, publish };
        add_to_ledger(totals, &self.messages[index].entries, publish.confirmed().is_some(), &names, LISTED_MAX);
    }
}

/// Keeps the fate of a message whose events are about to be pruned.
pub(crate) fn add_pruned(ledger: &Ledger<'_>, publish: &Attempt, pruned: &mut PrunedEvents) {
    let account = ledger.account();
    let index = account.traffic.index_of(publish);
    account.add_to(&mut pruned.fates, ledger, index);

    let message = &account.messages[index];
    for entry in &message.entries {
        if let (Some(queue), Outcome::Discarded(discard)) = (entry.queue, &entry.outcome) {
            let (queue, discard) = start_of_cycle(ledger, message, entry).unwrap_or((queue, *discard));
            pruned.discards.entry((queue, reason_of(discard))).or_insert((0, publish.id)).0 += 1;
        }
    }
}

struct PublishNames<'a, 'h> {
    ledger: &'a Ledger<'h>,
    publish: &'a Attempt,
}

impl AccountNames for PublishNames<'_, '_> {
    fn message(&self) -> String {
        self.ledger.message(self.publish.id)
    }

    fn address(&self) -> String {
        match self.publish.exchange {
            Some(exchange) => self.ledger.exchange(exchange),
            None => format!("queue {}", self.ledger.queue(self.publish.queue)),
        }
    }

    fn queue(&self, queue: QueueId) -> String {
        self.ledger.queue(queue)
    }
}

/// Returns the fate under which each publish of a complete history is counted.
pub fn fates_by_message(history: &History) -> BTreeMap<MessageId, Fate> {
    let ledger = Ledger::new(history);
    let account = ledger.account();
    let fates =
        account.messages.iter().enumerate().map(|(index, message)| {
            (account.traffic.attempts(&ledger, index)[0].id, fate_of_publish(&message.entries))
        });
    fates.collect::<BTreeMap<_, _>>()
}
