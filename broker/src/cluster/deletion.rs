//! Completes the deletion of queues that have ended in their own log but are still in the metadata.
//!
//! Deletion has two steps. The deleting node first ends the queue in the queue's log, where the delete conditions are
//! checked. It then removes the queue from the metadata. If that node crashes in between, the queue's leader does the
//! second step, once pending dead letters have been forwarded.

use super::{Inner, OPERATION_BYTES};
use crate::{
    platform::{GroupId, Platform},
    routing::MetaOperation,
};

/// Driver ticks between checks for ended queues.
const CHECK_INTERVAL_TICKS: u64 = 20;

impl<P: Platform> Inner<P> {
    /// Removes the ended queues that this node leads from the metadata. Called on every tick.
    pub(super) fn delete_ended_queues(&self) {
        if !self.ticks.get().is_multiple_of(CHECK_INTERVAL_TICKS) {
            return;
        }
        let ended: Vec<GroupId> = {
            let queues = self.queues.borrow();
            let ended = queues.active().filter(|(_, queue)| queue.state.has_ended() && !queue.state.has_dead_letters());
            let ended = ended.filter(|(group, _)| self.leads(**group));
            ended.map(|(group, _)| *group).collect()
        };
        ended.into_iter().for_each(|group| self.delete_ended_queue(group));
    }

    /// Proposes removing an ended queue from the metadata, if this node leads the queue.
    pub(super) fn delete_ended_queue(&self, group: GroupId) {
        let mut meta = self.meta.borrow_mut();
        let name = meta.state.queue_of(group).filter(|_| self.leads(group)).map(|(name, _)| name.to_owned());
        let Some(name) = name else { return };
        let delete = MetaOperation::DeleteQueue { name, group };
        if !meta.pending.contains(|operation| *operation == delete) {
            meta.pending.push(delete, OPERATION_BYTES);
            drop(meta);
            self.flush();
        }
    }
}
