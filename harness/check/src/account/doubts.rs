//! The fates that only a further run can decide: without a TTL or a limit, or on RabbitMQ in place of Warren.

use std::collections::BTreeSet;

use ferret_events::{EventKind, History, MessageId, Nanos, NodeDown, QueueId, releases::DEFAULT_DELIVERY_LIMIT};

use super::AccountedCopy;
use crate::{
    analysis::ledger::Ledger,
    fates::{Discard, FaultExposure, Outcome},
};

/// A confirmed message that is missing, and whose absence a TTL or a limit explains. No client saw the discard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InferredDiscard {
    pub message: MessageId,
    pub queue: QueueId,
    /// The rules that explain it. They can be equal.
    pub rules: [Discard; 2],
    pub exposure: FaultExposure,
}

impl InferredDiscard {
    pub(super) fn of(copy: &AccountedCopy<'_>) -> Option<Self> {
        let Outcome::Discarded(rule) = copy.entry.outcome else { return None };
        let inference = copy.entry.inference()?;
        if rule == Discard::Rejected || inference.is_logged || !copy.is_confirmed() {
            return None;
        }

        let rules = [rule, inference.other_discard.unwrap_or(rule)];
        let exposure = copy.entry.fault_exposure(&copy.account.entries);
        Some(Self { message: copy.attempt.id, queue: copy.queue(), rules, exposure })
    }
}

/// Returns the inferred discards of a complete history.
pub fn inferred_discards(history: &History) -> Vec<InferredDiscard> {
    let without_readers = crate::streams::without_readers(history);
    let ledger = Ledger::new(without_readers.as_ref().unwrap_or(history));
    ledger.account().copies(&ledger).filter_map(|copy| InferredDiscard::of(&copy)).collect()
}

/// A way in which RabbitMQ loses a confirmed message, and Warren does not.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RabbitMqLoss {
    /// A classic queue had the message while a node lost its power or its disk.
    Unreplicated,
    /// The queue dead-letters at most once, and did so during a fault of a node.
    DeadLetter,
    /// The message returned to a quorum queue more often than the default delivery limit allows.
    DefaultLimit,
}

impl RabbitMqLoss {
    /// Returns nothing unless the run was on Warren.
    pub(super) fn find_all(ledger: &Ledger<'_>) -> BTreeSet<(QueueId, Self)> {
        let mut losses = BTreeSet::new();
        if !ledger.is_on_warren() {
            return losses;
        }

        let destructive = ledger.crashes.iter().filter(|crash| {
            let kind = &ledger.history.events[crash.at].kind;
            matches!(kind, EventKind::NodeDown { how: NodeDown::PowerLost, .. }) || ledger.is_wipe(crash)
        });
        let destructions: Vec<Nanos> = destructive.map(|crash| ledger.time(crash.at)).collect();

        let account = ledger.account();
        for copy in account.copies(ledger).filter(AccountedCopy::is_confirmed) {
            let Some(queue) = copy.entry.queue else { continue };
            let traits = |queue: QueueId| ledger.history.conditions.queues.get(queue.0 as usize).copied();
            let Some(own) = traits(queue) else { continue };

            if !own.is_quorum && destructions.iter().any(|at| was_stored_at(&copy, *at)) {
                losses.insert((queue, Self::Unreplicated));
            }
            if let Some(source) = copy.source_in_fault(ledger, copy.entry)
                && traits(source).is_some_and(|traits| !traits.dead_letters_at_least_once)
            {
                losses.insert((source, Self::DeadLetter));
            }

            let is_over_default = copy.entry.deliveries > DEFAULT_DELIVERY_LIMIT as usize + 1;
            if is_over_default && own.is_quorum {
                let rules = ledger.rules(queue);
                if rules.delivery_limit.is_none() && rules.letter_queues().next().is_none() {
                    losses.insert((queue, Self::DefaultLimit));
                }
            }
        }
        losses
    }
}

/// Returns whether the copy had arrived by `at`, and a client needed it later.
fn was_stored_at(copy: &AccountedCopy<'_>, at: Nanos) -> bool {
    let last = copy.message.deliveries.iter().find(|delivery| Some(delivery.id) == copy.entry.last_delivery);
    copy.entry.entered.from <= at && last.is_some_and(|last| last.received > at)
}
