//! Moves leadership away from a node that cannot reach a peer which another node still reaches.
//!
//! Raft keeps such a leader, because it still has a majority. But a node serves clients from its own replica, so the
//! cut-off peer's clients would get no confirms or deliveries until the link recovers.
//!
//! The new leader must reach every node that the old one reaches, and one more. So no client loses service, and
//! leadership cannot move in a cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    platform::{GroupId, NodeId, Platform},
    replication::{driver::Driver, host::Host},
};

/// A transfer blocks proposals for up to an election timeout, so a failed one is retried only after this many timeouts.
const RETRY_TIMEOUTS: u64 = 4;

/// For each peer that is better connected than this node, the tick since which it has been.
#[derive(Default)]
pub(super) struct BetterConnected(BTreeMap<NodeId, u64>);

impl<P: Platform, H: Host> Driver<P, H> {
    /// Transfers the groups that this node leads to a better connected voter, if there is one. Called at each tick.
    pub(super) fn avoid_partial_partition(&mut self) {
        let now = self.ticks;
        let timeout = self.config.election_ticks as u64;
        let since = |peer| (peer, self.better_connected.0.get(&peer).copied().unwrap_or(now));
        self.better_connected.0 = self.contacts.better_connected().into_iter().map(since).collect::<BTreeMap<_, _>>();
        // Peers detect a failed node at slightly different times. That is not a partial partition.
        let lasting = self.better_connected.0.iter().filter(|(_, since)| now - **since >= timeout);
        let candidates: BTreeSet<NodeId> = lasting.map(|(peer, _)| *peer).collect();
        if candidates.is_empty() {
            return;
        }
        if let Some((peer, _)) = self.better_connected.0.iter().find(|(_, since)| now - **since == timeout) {
            tracing::warn!(
                "partial partition: {peer} reaches a node that this node does not, and takes over as leader"
            );
            self.schedule_wake(|group| group.leads());
        }
        let led: Vec<GroupId> = self.led_groups();
        for id in led {
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            if now >= group.next_transfer_tick && candidates.iter().any(|to| group.transfer(*to, |_| true).is_ok()) {
                group.next_transfer_tick = now + RETRY_TIMEOUTS * timeout;
                self.after_step(id);
            }
        }
    }
}
