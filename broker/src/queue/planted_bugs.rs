//! Planted bugs in requeueing. They have no effect unless they are enabled.

use super::{MessageAttributes, QueueState, messages::Item};
use crate::platform::Sabotage;

impl QueueState {
    /// Returns the requeued message as altered by the enabled planted bug, or `None` if no such bug affects requeueing.
    pub(super) fn sabotaged_requeue(&self, item: &Item, failed: bool) -> Option<Item> {
        let terms = item.terms;
        let requeued = || item.clone().requeued(failed);
        match self.planted? {
            Sabotage::CountStandsStill => Some(item.clone()),
            Sabotage::PriorityForgotten => Some(requeued().with_terms(MessageAttributes { priority: 0, ..terms })),
            Sabotage::LifeBeginsAnew => {
                let expires_at = self.rules.ttl.map(|ttl| self.now.saturating_add(ttl));
                Some(requeued().with_terms(MessageAttributes { expires_at, ..terms }))
            }
            _ => None,
        }
    }
}
