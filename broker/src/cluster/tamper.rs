//! Planted bugs of how operations get to their queues, and what snapshots say of them. Each is asked for by name;
//! without, nothing is touched.

use bytes::Bytes;

use super::{ChannelEvent, Inner, Queue, bytes_of};
use crate::{
    platform::{GroupId, Platform, Sabotage},
    queue::{Operation, Outcome, QueueState},
};

fn publishes(operation: &Operation) -> bool {
    matches!(operation, Operation::Publish { .. })
}

/// Spoils the order in which a command's publishes are applied, on some nodes.
pub(super) fn applied<P: Platform>(platform: &P, operations: &mut [Operation]) {
    let here = platform.sabotaged(Sabotage::OwnOrder) && platform.node().0.is_multiple_of(2);
    if here && operations.iter().all(publishes) {
        operations.reverse();
    }
}

/// Spoils the order in which they are proposed.
pub(super) fn gathered<P: Platform>(platform: &P, operations: &mut [&Operation]) {
    if platform.sabotaged(Sabotage::ReorderBatch) && operations.iter().copied().all(publishes) {
        operations.reverse();
    }
}

/// Spoils what is to be proposed again. Whether anything still is.
pub(super) fn proposed_again<P: Platform>(platform: &P, queue: &mut Queue) -> bool {
    if platform.sabotaged(Sabotage::ResendRenumbered) {
        queue.pending.renumber();
    }
    if platform.sabotaged(Sabotage::ConfirmLostWithLeader) {
        queue.told.extend(queue.pending.proposed(publishes));
    }
    !first_batch_lost(platform, queue)
}

/// Whether what a queue was sent first is never sent again.
pub(super) fn first_batch_lost<P: Platform>(platform: &P, queue: &Queue) -> bool {
    platform.sabotaged(Sabotage::FirstBatchLost) && queue.pending.is_untried()
}

/// Spoils the state that a snapshot brought.
pub(super) fn restored<P: Platform>(platform: &P, state: &mut QueueState) {
    if platform.sabotaged(Sabotage::SnapshotServesAll) {
        state.forget_single_active();
    }
    if platform.sabotaged(Sabotage::SnapshotForgetsRules) {
        state.forget_rules();
    }
}

impl<P: Platform> Inner<P> {
    /// The snapshot that a bug takes of a queue, if one does.
    pub(super) fn spoilt_snapshot(&self, group: GroupId) -> Option<Bytes> {
        if self.platform.sabotaged(Sabotage::SnapshotEmpty) {
            return Some(QueueState::default().snapshot());
        }
        if !self.platform.sabotaged(Sabotage::SnapshotForgetsCounts) {
            return None;
        }
        let queues = self.queues.borrow();
        Some(queues.get(&group).map(|queue| queue.state.clone().without_counts().snapshot()).unwrap_or_default())
    }

    /// Spoils an operation that was submitted a moment ago, for `channel`.
    pub(super) fn submitted(
        &self,
        group: GroupId,
        queue: &mut Queue,
        (sequence, operation): (u64, Option<Operation>),
        channel: u64,
    ) {
        let Some(operation) = operation.filter(publishes) else { return };
        if Sabotage::PublishTwice.strikes(&self.platform, sequence, 100) {
            let bytes = bytes_of(&operation);
            queue.pending.push(operation, bytes);
        }
        if self.platform.sabotaged(Sabotage::ConfirmBeforeMajority) && self.leads(group) {
            queue.told.insert(sequence);
            let event = ChannelEvent::Outcome { group, sequence, outcome: Outcome::Done };
            self.channels.borrow().tell(channel, event);
        }
    }

    /// A copy of an operation, if [`Self::submitted`] needs one.
    pub(super) fn copied(&self, operation: &Operation) -> Option<Operation> {
        let wanted = [Sabotage::PublishTwice, Sabotage::ConfirmBeforeMajority];
        wanted.into_iter().any(|bug| self.platform.sabotaged(bug)).then(|| operation.clone())
    }
}
