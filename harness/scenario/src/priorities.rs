//! The priorities with which the built-in clients really publish.
//!
//! A quorum queue without `priorities` lets messages with a priority above 4 overtake others, which exempts it from the
//! FIFO checks. So the priorities of its publishers are mapped to 0 to 4 in the same order, unless the scenario names
//! `quorum-priority`. `all` does not include that invariant.

use std::collections::BTreeSet;

use crate::{Invariant, Publishers, QueueKind, Scenario};

const NORMAL_MAX: u8 = 4;

impl Scenario {
    /// Returns the priority of the group's messages. The clients and the checkers both use it.
    pub fn published_priority(&self, group: &Publishers) -> u8 {
        if group.priority == 0 || self.tests_quorum_levels() || !self.reaches_queue_with_levels(group) {
            return group.priority;
        }

        let higher = self.publishers.iter().filter(|other| other.priority > group.priority);
        let higher: BTreeSet<u8> =
            higher.filter(|other| self.reaches_queue_with_levels(other)).map(|other| other.priority).collect();
        group.priority.min(NORMAL_MAX.saturating_sub(higher.len() as u8))
    }

    pub(crate) fn tests_quorum_levels(&self) -> bool {
        let Self { expect, .. } = self;
        expect.invariants.union(&expect.violated).any(|invariant| *invariant == Invariant::QuorumPriority)
    }

    /// Returns whether the group's messages can get into such a queue, also as dead letters.
    fn reaches_queue_with_levels(&self, group: &Publishers) -> bool {
        let mut reached = BTreeSet::new();
        let mut next = self.queues_of(group);
        while let Some(index) = next.pop() {
            if reached.insert(index) {
                next.extend(self.queues[index].rules.letter_queues().map(|queue| queue.0 as usize));
            }
        }
        reached
            .into_iter()
            .map(|index| &self.queues[index])
            .any(|it| it.kind == QueueKind::Quorum && it.rules.priorities == 0)
    }

    /// Returns the queues to which the group's messages can be routed.
    pub(crate) fn queues_of(&self, group: &Publishers) -> Vec<usize> {
        let mut queues = vec![group.queue];
        if let Some(exchange) = group.exchange {
            let key = self.routing_key(&group.routing, group.queue);
            let bindings = self.matching_bindings(exchange, &key, &group.routing.headers);
            queues.extend(bindings.into_iter().map(|(queue, _)| queue.0 as usize));

            // An admin can bind a further queue during the run.
            queues.extend(self.admins.iter().filter(|admins| admins.exchange.is_some()).map(|admins| admins.queue));
        }
        queues
    }
}
