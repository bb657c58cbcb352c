//! Bounds how often a queue in a dead-letter loop discards one message. Each round gives every target another copy.

use std::collections::BTreeSet;

use ferret_events::{Nanos, QueueId};

use crate::fates::{BrokerModel, ReleaseKind, RemovalRules, SeenDelivery, TimeRange};

/// A queue that holds a message, and the queue whose dead-letter routing key the message has there.
pub(super) type Position = (QueueId, Option<QueueId>);

/// The rounds of a loop at one of its queues.
pub(super) struct Rounds {
    /// The queue's targets from which the message can come back to it.
    pub(super) returning: Vec<QueueId>,
    /// How often the queue can have discarded the message.
    pub(super) count: u128,
    /// The earliest time of each round that a client has started with a reject in this queue, in ascending order.
    pub(super) rejects: Vec<Nanos>,
}

/// The dead-letter routes of one message.
pub(super) struct LetterRoutes<'a> {
    pub(super) broker: &'a dyn BrokerModel,
    /// All rules that each queue has had, by [`QueueId`].
    pub(super) rules: &'a [Vec<RemovalRules>],
    pub(super) message: usize,
}

impl LetterRoutes<'_> {
    /// Returns the queue whose routing key a dead letter from `position` has.
    pub(super) fn key_after(&self, (queue, earlier): Position) -> Option<QueueId> {
        let replaces_key = self.rules[queue.0 as usize].iter().any(|rules| rules.replaces_key);
        if replaces_key { Some(queue) } else { earlier }
    }

    /// Returns `None` if the message cannot have come back to `fork` through any of its `targets`.
    pub(super) fn rounds(&self, fork: Position, targets: &[QueueId], deliveries: &[SeenDelivery]) -> Option<Rounds> {
        // The broker drops a message that completes a round without a reject.
        let rejected: Vec<&SeenDelivery> = deliveries.iter().filter(|it| it.is_rejected()).collect();
        if rejected.is_empty() {
            return None;
        }

        let queue = fork.0;
        let key = self.key_after(fork);
        let returning: Vec<QueueId> = targets.iter().copied().filter(|to| self.leads_to((*to, key), queue)).collect();
        if returning.is_empty() {
            return None;
        }

        let mut rejects: Vec<Nanos> =
            rejected.iter().filter(|it| it.queue == queue).map(|it| it.dispatched_after).collect();
        rejects.sort_by_key(|at| *at);

        // A delivery can follow a stay in this queue only if its latest death was here or further along.
        let reached = self.reached_from(fork);
        let downstream = reached.iter().map(|(queue, _)| *queue).collect::<BTreeSet<_>>();
        let follows_stay = |it: &&SeenDelivery| it.latest_source().is_some_and(|source| downstream.contains(&source));

        let rejecting = rejected.iter().map(|it| it.queue).collect::<BTreeSet<_>>();
        let others = reached.iter().filter(|(other, _)| *other != queue && rejecting.contains(other));
        let in_loop =
            others.filter(|other| self.leads_to(**other, queue)).map(|(other, _)| *other).collect::<BTreeSet<_>>();
        let rejects_elsewhere = rejected.iter().filter(|it| in_loop.contains(&it.queue) && follows_stay(it)).count();

        // Each stay in the queue can end in a discard, unless it has ended with an ack.
        let stays = 1 + returning.len() * (rejects.len() + rejects_elsewhere);
        let returned = deliveries.iter().filter(|it| it.queue == queue && follows_stay(it));
        let acks = returned.filter(|it| it.is_certainly(ReleaseKind::Acked)).count();

        // A duplicate can add an ack, so the seen rejects are the minimum.
        let count = stays.saturating_sub(acks).max(rejects.len()).max(1);
        Some(Rounds { returning, count: count as u128, rejects })
    }

    fn leads_to(&self, from: Position, to: QueueId) -> bool {
        self.reached_from(from).iter().any(|(queue, _)| *queue == to)
    }

    /// Returns `from`, and each position to which dead-lettering can take the message from there.
    fn reached_from(&self, from: Position) -> Vec<Position> {
        let mut reached = vec![from];
        let mut next = 0;
        while let Some(&position) = reached.get(next) {
            next += 1;

            let key = self.key_after(position);
            for target in self.broker.letter_route(self.message, position.0, key, TimeRange::ALWAYS).targets {
                if !reached.contains(&(target.queue, key)) {
                    reached.push((target.queue, key));
                }
            }
        }
        reached
    }
}
