//! When a change of queues or bindings has reached every node.
//!
//! Warren's nodes read the current metadata. With Khepri, a node of RabbitMQ answers a change once a majority has it,
//! and each node routes by its own copy. So another node can still use the old routes after that answer.

use std::collections::BTreeSet;

use ferret_events::{ClientId, EventKind, History, conditions::Broker};
use warren_platform::NodeId;

use super::{fault_intervals::FaultIntervals, ledger::Position, windows::Window};

/// A healthy follower applies a committed change within this time.
const LAG_MAX_NS: u64 = 1_000_000_000;
/// After a fault, it must first reconnect and catch up.
const LAG_AFTER_FAULT_MAX_NS: u64 = 10_000_000_000;

/// Shortens the windows of routes by the time that their changes need to reach the publishers' nodes.
pub(super) struct Propagation<'h> {
    history: &'h History,
    faults: FaultIntervals,
    /// The routes before this request are the initial ones, which the clients have waited for.
    first_removal: Position,
}

impl<'h> Propagation<'h> {
    /// Returns `None` if no publisher can see an old route.
    pub(super) fn of(history: &'h History) -> Option<Self> {
        if !matches!(history.conditions.broker, Broker::RabbitMq(_)) {
            return None;
        }

        let mut removers: BTreeSet<ClientId> = BTreeSet::new();
        let mut users: BTreeSet<ClientId> = BTreeSet::new();
        let mut first_removal = None;
        for (at, event) in history.events.iter().enumerate() {
            match event.kind {
                EventKind::ChangeAsked { client, change, .. } if change.is_removal() => {
                    first_removal.get_or_insert(at);
                    removers.insert(client);
                }
                EventKind::Publish { message, .. } => _ = users.insert(message.publisher),
                _ => {}
            }
        }
        users.extend(removers);

        let mut nodes: BTreeSet<NodeId> = BTreeSet::new();
        for event in &history.events {
            if let EventKind::ChannelOpened { client, node, .. } = event.kind
                && users.contains(&client)
            {
                nodes.insert(node);
            }
        }

        let first_removal = first_removal.filter(|_| nodes.len() > 1)?;
        Some(Self { history, faults: FaultIntervals::new(history, false), first_removal })
    }

    pub(super) fn shorten(&self, windows: &mut Vec<Window>) {
        let events = &self.history.events;
        for (start, _) in windows.iter_mut().filter(|(start, _)| *start > self.first_removal) {
            let known = self.known_by(events[*start].at.0);
            *start = events.partition_point(|event| event.at.0 < known);
        }
        windows.retain(|(start, end)| start < end && *start < events.len());
    }

    /// Returns the time by which every node knows of a change that was answered at `answered`.
    fn known_by(&self, answered: u64) -> u64 {
        let is_disturbed = self.history.conditions.is_always_disturbed
            || self.faults.any_fault(answered.saturating_sub(LAG_AFTER_FAULT_MAX_NS), answered + LAG_MAX_NS);
        self.faults.deadline(answered, if is_disturbed { LAG_AFTER_FAULT_MAX_NS } else { LAG_MAX_NS })
    }
}
