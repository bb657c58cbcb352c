//! The wrong code of planted bugs in operation submission and queue snapshots.

use bytes::Bytes;

use super::{ChannelEvent, Inner, Queue, bytes_of, pending::OperationBatch};
use crate::{
    platform::{GroupId, Platform},
    queue::{Command, Operation, Outcome},
};

impl<P: Platform> Inner<P> {
    /// On even-numbered nodes, reverses a command that consists only of publishes.
    pub(super) fn reorder_on_even_nodes(&self, mut command: Command) -> Command {
        if self.platform.node().0.is_multiple_of(2) && command.operations.iter().all(is_publish) {
            command.operations.reverse();
        }
        command
    }

    pub(super) fn snapshot_without_counts(&self, group: GroupId) -> Bytes {
        let queues = self.queues.borrow();
        queues.get(&group).map(|queue| queue.state.clone().without_counts().snapshot()).unwrap_or_default()
    }

    /// Submits an operation and returns its sequence. The leader confirms a publish at once.
    pub(super) fn push_and_confirm(
        &self,
        group: GroupId,
        queue: &mut Queue,
        operation: Operation,
        channel: Option<u64>,
    ) -> u64 {
        let publishes = is_publish(&operation);
        let bytes = bytes_of(&operation);
        let sequence = queue.pending.push(operation, bytes);
        if publishes && self.leads(group) {
            queue.suppressed_outcomes.insert(sequence);
            let event = ChannelEvent::Outcome { group, sequence, outcome: Outcome::Done };
            self.channels.borrow().send(channel.unwrap_or_default(), event);
        }
        sequence
    }

    /// Returns whether the operation's outcome is suppressed, and clears that mark.
    pub(super) fn take_suppressed(&self, group: GroupId, sequence: u64) -> bool {
        self.queues.borrow_mut().get_mut(&group).is_some_and(|queue| queue.suppressed_outcomes.remove(&sequence))
    }
}

impl Queue {
    /// Submits an operation and returns its sequence. One publish in 100 is submitted twice.
    pub(super) fn sometimes_push_twice(&mut self, operation: Operation, bytes: usize) -> u64 {
        let sequence = self.pending.push(operation.clone(), bytes);
        if is_publish(&operation) && sequence % 100 == 10 {
            self.pending.push(operation, bytes);
        }
        sequence
    }

    pub(super) fn suppress_proposed_confirms(&mut self) {
        self.suppressed_outcomes.extend(self.pending.proposed(is_publish));
    }
}

/// Reverses a batch that consists only of publishes.
pub(super) fn reverse_publishes(mut batch: OperationBatch<'_, Operation>) -> OperationBatch<'_, Operation> {
    if batch.operations.iter().copied().all(is_publish) {
        batch.operations.reverse();
    }
    batch
}

fn is_publish(operation: &Operation) -> bool {
    matches!(operation, Operation::Publish { .. })
}
