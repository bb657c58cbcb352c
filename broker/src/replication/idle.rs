//! Finds out how long a node can do without its ticks, so that a simulation can skip the heartbeats of an idle cluster.
//!
//! The nodes count ticks, not time, to detect a silent peer. So it is harmless if all of them stop ticking together.
//! Work that depends on a tick must be known here, or must follow other work by less than two seconds.

use std::time::Duration;

use crate::{
    platform::{GroupId, Platform},
    replication::{driver::Driver, host::Host, inputs::Input, wire::MessageKind},
};

impl Input {
    /// Whether an idle cluster has this input too.
    pub(super) fn is_heartbeat(&self) -> bool {
        match self {
            Self::NodeHeartbeat { .. } => true,
            Self::Peer { group: GroupId::META, message, .. } => {
                matches!(message.kind, MessageKind::Heartbeat | MessageKind::HeartbeatResponse)
            }
            _ => false,
        }
    }
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Returns the time until a tick has more to do than to send heartbeats. Called at the end of a tick.
    pub(super) fn next_work(&self) -> Duration {
        if self.is_idle() { self.host.next_work() } else { Duration::ZERO }
    }

    fn is_idle(&self) -> bool {
        let Some(meta) = self.groups.get(&GroupId::META) else { return false };
        self.hibernation.is_complete()
            && meta.election.leader().is_some()
            && meta.is_fully_applied()
            && self.in_flight.is_empty()
            && self.transfers.is_empty()
            && self.host.members().into_iter().all(|member| self.contacts.reaches(member))
    }
}
