//! Looks up consumer priorities by node and broker-side channel number.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, EventKind};
use warren_platform::NodeId;

use crate::analysis::{ledger::Ledger, pairing::broker_channels};

/// Consumer priorities by node and channel number. Holds `None` if no consumer in the run set a priority.
pub(crate) struct Priorities(Option<BTreeMap<(NodeId, u64), Option<i32>>>);

impl Priorities {
    pub(crate) fn new(ledger: &Ledger<'_>) -> Self {
        let requested = ledger.history.events.iter().filter_map(|event| match event.kind {
            EventKind::ConsumerPriority { channel, priority } => Some((channel, priority)),
            _ => None,
        });
        let requested: BTreeMap<ChannelId, i32> = requested.collect();
        if requested.is_empty() {
            return Self(None);
        }
        let consuming: BTreeSet<ChannelId> =
            ledger.subscriptions.iter().map(|subscription| subscription.channel).collect();
        let mut known = BTreeMap::new();
        for (&channel, broker_channel) in
            broker_channels(ledger).iter().filter(|(channel, _)| consuming.contains(channel))
        {
            let priority = requested.get(&channel).copied().unwrap_or(0);
            known
                .entry((broker_channel.node, broker_channel.number))
                .or_insert(Some(priority))
                .take_if(|other| *other != priority);
        }
        Self(Some(known))
    }

    /// Returns the priority of the channel's consumers. Returns `None` if it is unknown, for example because a
    /// restarted node reused the channel number with another priority.
    pub(crate) fn of(&self, node: NodeId, channel: u64) -> Option<i32> {
        self.0.as_ref().map_or(Some(0), |known| *known.get(&(node, channel))?)
    }
}
