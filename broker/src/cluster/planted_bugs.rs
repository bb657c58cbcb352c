//! Planted bugs in operation submission and queue snapshots. Each hook does nothing unless its bug is enabled.

use bytes::Bytes;

use super::{ChannelEvent, Inner, Queue, bytes_of};
use crate::{
    platform::{GroupId, Platform, Sabotage},
    queue::{Operation, Outcome, QueueState},
};

fn is_publish(operation: &Operation) -> bool {
    matches!(operation, Operation::Publish { .. })
}

/// Planted bug: even-numbered nodes apply a command's publishes in reverse order.
pub(super) fn before_apply<P: Platform>(platform: &P, operations: &mut [Operation]) {
    let here = platform.sabotaged(Sabotage::OwnOrder) && platform.node().0.is_multiple_of(2);
    if here && operations.iter().all(is_publish) {
        operations.reverse();
    }
}

/// Planted bug: reverses a batch of publishes before it is proposed.
pub(super) fn before_propose<P: Platform>(platform: &P, operations: &mut [&Operation]) {
    if platform.sabotaged(Sabotage::ReorderBatch) && operations.iter().copied().all(is_publish) {
        operations.reverse();
    }
}

/// Applies the planted bugs that affect resending. Returns whether the resend should proceed.
pub(super) fn before_resend<P: Platform>(platform: &P, queue: &mut Queue) -> bool {
    if platform.sabotaged(Sabotage::ResendRenumbered) {
        queue.pending.renumber();
    }
    if platform.sabotaged(Sabotage::ConfirmLostWithLeader) {
        queue.suppressed_outcomes.extend(queue.pending.proposed(is_publish));
    }
    !first_batch_lost(platform, queue)
}

/// Returns whether a planted bug prevents resending the queue's first batch.
pub(super) fn first_batch_lost<P: Platform>(platform: &P, queue: &Queue) -> bool {
    platform.sabotaged(Sabotage::FirstBatchLost) && queue.pending.is_first_batch_in_flight()
}

/// Applies the planted bugs that lose queue settings when a snapshot is restored.
pub(super) fn after_restore<P: Platform>(platform: &P, state: &mut QueueState) {
    if platform.sabotaged(Sabotage::SnapshotServesAll) {
        state.forget_single_active();
    }
    if platform.sabotaged(Sabotage::SnapshotForgetsRules) {
        state.forget_rules();
    }
}

impl<P: Platform> Inner<P> {
    /// Returns a faulty snapshot of the queue if a planted snapshot bug is enabled.
    pub(super) fn sabotaged_snapshot(&self, group: GroupId) -> Option<Bytes> {
        if self.platform.sabotaged(Sabotage::SnapshotEmpty) {
            return Some(QueueState::default().snapshot());
        }
        if !self.platform.sabotaged(Sabotage::SnapshotForgetsCounts) {
            return None;
        }
        let queues = self.queues.borrow();
        Some(queues.get(&group).map(|queue| queue.state.clone().without_counts().snapshot()).unwrap_or_default())
    }

    /// Applies the planted bugs that duplicate a newly submitted publish or confirm it early.
    pub(super) fn sabotage_submit(
        &self,
        group: GroupId,
        queue: &mut Queue,
        (sequence, operation): (u64, Option<Operation>),
        channel: u64,
    ) {
        let Some(operation) = operation.filter(is_publish) else { return };
        if Sabotage::PublishTwice.triggers(&self.platform, sequence, 100) {
            let bytes = bytes_of(&operation);
            queue.pending.push(operation, bytes);
        }
        if self.platform.sabotaged(Sabotage::ConfirmBeforeMajority) && self.leads(group) {
            queue.suppressed_outcomes.insert(sequence);
            let event = ChannelEvent::Outcome { group, sequence, outcome: Outcome::Done };
            self.channels.borrow().send(channel, event);
        }
    }

    /// Clones `operation` if a bug in [`Self::sabotage_submit`] needs a copy.
    pub(super) fn copy_for_sabotage(&self, operation: &Operation) -> Option<Operation> {
        let wanted = [Sabotage::PublishTwice, Sabotage::ConfirmBeforeMajority];
        wanted.into_iter().any(|bug| self.platform.sabotaged(bug)).then(|| operation.clone())
    }
}
