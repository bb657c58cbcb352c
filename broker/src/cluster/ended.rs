//! Queues whose log says that they were deleted, while the metadata still has them.
//!
//! Whoever deletes a queue ends it in its own log first, where the conditions hold or do not, and then takes it out of
//! the metadata. Should that node die in between, the queue's leader does the rest. What the queue has given up before
//! goes on to where dead letters go first.

use super::{Inner, OPERATION_BYTES};
use crate::{
    platform::{GroupId, Platform},
    routing::MetaOperation,
};

/// How often to look, in ticks of the driver.
const TICKS_PER_LOOK: u64 = 20;

impl<P: Platform> Inner<P> {
    /// Takes queues that have ended out of the metadata, if this node leads them. To be called at each tick.
    pub(super) fn bury_ended(&self) {
        if !self.ticks.get().is_multiple_of(TICKS_PER_LOOK) {
            return;
        }
        let ended: Vec<GroupId> = {
            let queues = self.queues.borrow();
            let ended = queues.active().filter(|(_, queue)| queue.state.has_ended() && !queue.state.has_dead_letters());
            let ended = ended.filter(|(group, _)| self.leads(**group));
            ended.map(|(group, _)| *group).collect()
        };
        ended.into_iter().for_each(|group| self.bury(group));
    }

    /// Takes a queue that has ended out of the metadata, if this node leads it.
    pub(super) fn bury(&self, group: GroupId) {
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
