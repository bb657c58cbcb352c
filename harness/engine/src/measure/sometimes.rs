//! Counts how often each [`Sometimes`] coverage condition occurred.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ClientId, CloseReason, Connection, EventKind, History, PublishOutcome};
use ferret_scenario::Sometimes;
use warren_platform::{GroupId, Observation, reply::ReplyCause};

#[derive(Default)]
pub(super) struct SometimesCounter {
    counts: BTreeMap<Sometimes, u64>,
    led: BTreeSet<GroupId>,
    connected: BTreeSet<ClientId>,
}

impl SometimesCounter {
    pub(super) fn observe(&mut self, event: &EventKind, draining: bool) {
        let condition = match event {
            EventKind::PublishOutcome { outcome, .. } => match outcome {
                PublishOutcome::Confirmed => return,
                PublishOutcome::Nacked => Sometimes::Nacked,
                PublishOutcome::Returned => Sometimes::Returned,
                PublishOutcome::Unknown => Sometimes::UnknownOutcome,
            },
            EventKind::GetReply { delivery: None, .. } if !draining => Sometimes::GetEmpty,
            EventKind::Deliver { delivery, .. } | EventKind::GetReply { delivery: Some(delivery), .. }
                if delivery.redelivered =>
            {
                Sometimes::Redelivered
            }
            EventKind::ChannelLost { reason, .. }
                if CloseReason::parse(reason).has_cause(ReplyCause::ConsumerTimeout) =>
            {
                Sometimes::ConsumerTimeout
            }
            EventKind::ChannelOpened { client, connection: Connection::New, .. }
                if !draining && !self.connected.insert(*client) =>
            {
                Sometimes::Reconnected
            }
            EventKind::Observed { observation, .. } => match observation {
                Observation::BecameLeader { group, .. } if *group != GroupId::META && !self.led.insert(*group) => {
                    Sometimes::LeaderChanged
                }
                Observation::SnapshotInstalled { .. } => Sometimes::SnapshotInstalled,
                Observation::Compacted { .. } => Sometimes::Compacted,
                _ => return,
            },
            _ => return,
        };
        *self.counts.entry(condition).or_default() += 1;
    }

    /// Adds the number of lock overlaps, and returns all counts. A lock's message is never settled, so even a pruned
    /// `history` has all lock events.
    pub(super) fn finish(mut self, history: &History) -> BTreeMap<Sometimes, u64> {
        self.counts.insert(Sometimes::LockOverlap, ferret_check::lock_overlaps(history));
        self.counts
    }
}
