//! Blocks publishers on a founder that bootstrapped a second cluster and then discovers the original one.
//!
//! Consumers of the original cluster would never receive messages published here. So publishers are blocked while any
//! member of that cluster keeps connecting. Consumers may continue, to recover the messages already confirmed.

use super::Inner;
use crate::platform::Platform;

/// How many ticks publishers stay blocked after a handshake from the older cluster. Longer than the reconnect interval.
const ALARM_TICKS: u64 = 100;

impl<P: Platform> Inner<P> {
    /// Raises or clears the split-brain alarm. Called on every tick.
    pub(super) fn check_split_brain(&self) {
        let left = self.split_brain_ticks.get();
        if let Some(node) = self.links.take_older_cluster_member() {
            self.split_brain_ticks.set(ALARM_TICKS);
            if left == 0 {
                tracing::warn!(
                    "{node} belongs to an older cluster of the same founders, so publishers are blocked. To return \
                     to the older cluster, consume the messages in this one, stop the founders, empty their data \
                     folders and start them with --rejoin. To keep this cluster instead, stop the members of the older \
                     one"
                );
            }
        } else if left > 0 {
            self.split_brain_ticks.set(left - 1);
            if left == 1 {
                tracing::info!("the older cluster has stopped connecting: publishers are unblocked");
                self.applied.notify_waiters();
            }
        }
    }
}
