//! A founder that began a second cluster, and hears of the first one afterwards.
//!
//! The first cluster's consumers will never get what is published here. So publishers have to wait as long as a member
//! of it keeps dialling; consumers may go on, and save what was confirmed until then.

use super::Inner;
use crate::platform::Platform;

/// For so many ticks after its last hello a member counts: longer than it takes to dial again.
const VETO_TICKS: u64 = 100;

impl<P: Platform> Inner<P> {
    /// To be called at each tick.
    pub(super) fn heed_veto(&self) {
        let left = self.veto_ticks.get();
        if let Some(node) = self.links.take_veto() {
            self.veto_ticks.set(VETO_TICKS);
            if left == 0 {
                tracing::warn!(
                    "{node} belongs to an older cluster of the same founders, so publishers have to wait. To return \
                     to it, consume what is here, stop the founders, empty their data folders and start them with \
                     --rejoin. To keep this cluster instead, stop the members of the older one"
                );
            }
        } else if left > 0 {
            self.veto_ticks.set(left - 1);
            if left == 1 {
                tracing::info!("the older cluster is not heard any more: publishers go on");
                self.applied.notify_waiters();
            }
        }
    }
}
