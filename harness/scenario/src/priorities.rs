//! The priorities with which the built-in clients really publish.
//!
//! A quorum queue without `priorities` lets messages with a priority above 4 overtake others, which exempts it from the
//! FIFO checks. So the priorities of its publishers are mapped to 0 to 4 in the same order, unless the scenario names
//! `quorum-priority`. `all` does not include that invariant.

use std::collections::BTreeSet;

use crate::{Invariant, Publishers, QueueKind, Router, Scenario};

const NORMAL_MAX: u8 = 4;

impl Scenario {
    /// Returns the priority of the group's messages. The clients and the checkers both use it.
    pub fn published_priority(&self, group: &Publishers) -> u8 {
        if group.priority == 0 || self.tests_quorum_levels() {
            return group.priority;
        }
        let router = self.router();
        if !self.reaches_queue_with_levels(&router, group) {
            return group.priority;
        }

        let higher = self.publishers.iter().filter(|other| other.priority > group.priority);
        let higher: BTreeSet<u8> =
            higher.filter(|other| self.reaches_queue_with_levels(&router, other)).map(|other| other.priority).collect();
        group.priority.min(NORMAL_MAX.saturating_sub(higher.len() as u8))
    }

    pub(crate) fn tests_quorum_levels(&self) -> bool {
        let Self { expect, .. } = self;
        expect.invariants.union(&expect.violated).any(|invariant| *invariant == Invariant::QuorumPriority)
    }

    /// Returns whether the group's messages can get into such a queue, also as dead letters.
    fn reaches_queue_with_levels(&self, router: &Router<'_>, group: &Publishers) -> bool {
        let mut reached = BTreeSet::new();
        let mut next = self.queues_of(router, group);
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
    fn queues_of(&self, router: &Router<'_>, group: &Publishers) -> Vec<usize> {
        let mut queues = vec![group.queue];
        if let Some(bindings) = router.bindings_of(group) {
            queues.extend(bindings.into_iter().map(|(queue, _)| queue.0 as usize));

            // An admin can bind a further queue during the run.
            queues.extend(self.admins.iter().filter(|admins| admins.exchange.is_some()).map(|admins| admins.queue));
        }
        queues
    }
}
