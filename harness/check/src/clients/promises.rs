//! The guarantees of a queue on each broker and version.
//!
//! For RabbitMQ, see its manual's pages "Quorum Queues" and "Negative Acknowledgements", and the module `rabbit_fifo`.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_events::{
    MessageId, QueueId,
    conditions::{Broker, QueueTraits},
    releases::Behavior,
};

use crate::analysis::ledger::{Attempt, Ledger};

/// The highest priority that a quorum queue with two levels treats as normal.
pub(crate) const NORMAL_PRIORITY_MAX: u8 = 4;

/// The default promises nothing.
#[derive(Clone, Copy, Default)]
pub(crate) struct Promises {
    /// The queue keeps its consumers and its applied acks if a node fails.
    pub(crate) is_replicated: bool,
    /// A redelivery has a count, and every return raises it and counts towards the delivery limit.
    pub(crate) counts_every_return: bool,
    /// A message that a client requeues is served before the messages that were never delivered.
    pub(crate) requeues_to_front: bool,
    /// The settles of a channel are applied in order, and before the reply to a later close.
    pub(crate) settles_in_order: bool,
    /// A delivery that the queue takes back from a disconnected node no longer counts towards the prefetch.
    pub(crate) frees_revoked_credit: bool,
    /// No fault loses a dead letter.
    pub(crate) dead_letters_at_least_once: bool,
    /// With `reject-publish`, the queue itself refuses. Otherwise it tells the channels to, and overshoots meanwhile.
    pub(crate) refuses_at_once: bool,
    /// The properties of a message do not count towards `max-length-bytes`.
    pub(crate) counts_only_bodies: bool,
    /// The queue has a delivery limit only if its rules name one.
    pub(crate) has_no_default_limit: bool,
    levels: Levels,
}

/// How a queue without `x-max-priority` treats priorities.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Levels {
    #[default]
    One,
    Two,
    Strict,
    /// An upgrade changes them, so only messages of the same priority are served in a known order.
    Changing,
}

impl Levels {
    fn of_quorum_queue(broker: Broker) -> Self {
        if broker.has(Behavior::StrictPriorities) {
            Self::Strict
        } else if broker.has(Behavior::TwoPriorities) {
            Self::Two
        } else {
            Self::One
        }
    }
}

impl Ledger<'_> {
    pub(crate) fn promises(&self, queue: QueueId) -> Promises {
        let conditions = &self.history.conditions;
        let QueueTraits { is_quorum, dead_letters_at_least_once } =
            conditions.queues.get(queue.0 as usize).copied().unwrap_or_default();

        let broker = conditions.broker;
        match broker {
            Broker::Unknown => Promises::default(),
            Broker::Warren => Promises {
                is_replicated: true,
                counts_every_return: true,
                requeues_to_front: true,
                settles_in_order: true,
                frees_revoked_credit: false,
                dead_letters_at_least_once: true,
                refuses_at_once: true,
                counts_only_bodies: true,
                has_no_default_limit: false,
                levels: if is_quorum { Levels::Two } else { Levels::One },
            },
            // It has only the promises that both of its types make.
            Broker::RabbitMq(_) if conditions.retyped_queues.contains(&queue) => {
                Promises { frees_revoked_credit: true, levels: Levels::Changing, ..Promises::default() }
            }
            Broker::RabbitMq(_) if is_quorum => Promises {
                is_replicated: true,
                counts_every_return: broker.has(Behavior::CountsEveryReturn),
                // Without a limit, the queue appends the message again, so that it can truncate its log.
                requeues_to_front: self.rules_between(queue, 0, u64::MAX).all(|rules| rules.delivery_limit.is_some()),
                settles_in_order: false,
                frees_revoked_credit: true,
                dead_letters_at_least_once,
                refuses_at_once: false,
                counts_only_bodies: broker.has(Behavior::CountsOnlyBodies),
                has_no_default_limit: false,
                levels: match conditions
                    .upgraded_from
                    .map(|older| Levels::of_quorum_queue(Broker::RabbitMq(Some(older))))
                {
                    Some(older) if older != Levels::of_quorum_queue(broker) => Levels::Changing,
                    _ => Levels::of_quorum_queue(broker),
                },
            },
            Broker::RabbitMq(_) => Promises {
                requeues_to_front: true,
                frees_revoked_credit: true,
                refuses_at_once: true,
                counts_only_bodies: true,
                has_no_default_limit: true,
                ..Promises::default()
            },
        }
    }

    /// Returns the longest time for which the queue holds back a returned message.
    pub(crate) fn retry_delay(&self, queue: QueueId) -> Duration {
        Duration::from_millis(self.history.conditions.retry_delays_ms.get(&queue).copied().unwrap_or(0))
    }

    /// Returns whether messages of different priority levels were sent to the queue.
    pub(crate) fn has_mixed_levels(&self, queue: QueueId) -> bool {
        self.memoize(queues_with_mixed_levels).contains(&queue)
    }

    /// Returns whether the order of the queue's priority levels is known.
    pub(crate) fn ranks_levels(&self, queue: QueueId) -> bool {
        self.promises(queue).levels != Levels::Changing
    }

    /// Returns the message's priority level in its queue. Messages of one level are served in order.
    pub(crate) fn level(&self, attempt: &Attempt) -> u8 {
        self.level_in(attempt.id, attempt.queue)
    }

    pub(crate) fn level_in(&self, message: MessageId, queue: QueueId) -> u8 {
        let priority = self.history.conditions.priority(message);
        let declared = self.rules(queue).priorities;
        if declared > 0 {
            return priority.min(declared);
        }

        match self.promises(queue).levels {
            Levels::One => 0,
            Levels::Two => u8::from(priority > NORMAL_PRIORITY_MAX),
            // The built-in clients omit a priority of 0, and the queue then assumes the normal one.
            Levels::Strict if self.history.conditions.omits_priority(message) => NORMAL_PRIORITY_MAX,
            Levels::Strict | Levels::Changing => priority,
        }
    }
}

fn queues_with_mixed_levels(ledger: &Ledger<'_>) -> BTreeSet<QueueId> {
    let mut first_levels = BTreeMap::new();
    let mut mixed = BTreeSet::new();
    for attempt in &ledger.attempts {
        let level = ledger.level(attempt);
        if *first_levels.entry(attempt.queue).or_insert(level) != level {
            mixed.insert(attempt.queue);
        }
    }
    mixed
}
