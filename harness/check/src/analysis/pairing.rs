//! Matches client-side channels and delivery tags with the broker's channel numbers and message numbers.
//!
//! Clients identify channels by run-wide ids and messages by the publisher's ids. A node numbers both independently.
//! The node reports the client address of each channel, and a client has one channel at a time. A client's channel is
//! therefore the latest channel opened on that node from its address.

use std::{collections::BTreeMap, rc::Rc};

use ferret_events::{ChannelId, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::ledger::{Ledger, Position};

/// Identifies one assignment of a message to a channel: the queue, the message number, and the number of earlier
/// requeues.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AssignmentId {
    pub group: GroupId,
    pub message: u64,
    pub(crate) count: u32,
}

/// The broker's view of a client's channel.
#[derive(Clone)]
pub struct BrokerChannel {
    pub(crate) node: NodeId,
    pub(crate) number: u64,
    pub(crate) opened: Position,
    /// The assignment that the node sent under each delivery tag.
    pub sent: BTreeMap<u64, AssignmentId>,
    /// The first delivery tag that the node used twice on this channel.
    pub(crate) reused: Option<ReusedTag>,
}

/// A delivery tag that was used for two deliveries on one channel.
#[derive(Clone)]
pub(crate) struct ReusedTag {
    pub(crate) tag: u64,
    pub(crate) first: AssignmentId,
    pub(crate) second: AssignmentId,
    pub(crate) at: Position,
}

/// Maps client channels to broker channels. Omits channels that the node did not report and channels with a reused
/// delivery tag.
pub fn broker_channels(ledger: &Ledger<'_>) -> Rc<BTreeMap<ChannelId, BrokerChannel>> {
    let mut pairs = all_broker_channels(ledger);
    if pairs.values().any(|broker_channel| broker_channel.reused.is_some()) {
        Rc::make_mut(&mut pairs).retain(|_, broker_channel| broker_channel.reused.is_none());
    }
    pairs
}

/// Returns the client channel that had channel `number` on `node` at `at`, and the position at which it was opened.
pub fn at(
    pairs: &BTreeMap<ChannelId, BrokerChannel>,
    node: NodeId,
    number: u64,
    at: Position,
) -> Option<(ChannelId, Position)> {
    let same = pairs.iter().filter(|(_, pair)| (pair.node, pair.number) == (node, number) && pair.opened < at);
    same.map(|(id, pair)| (*id, pair.opened)).max_by_key(|(_, opened)| *opened)
}

/// Maps client channels to broker channels, including channels with a reused delivery tag.
pub(crate) fn all_broker_channels(ledger: &Ledger<'_>) -> Rc<BTreeMap<ChannelId, BrokerChannel>> {
    ledger.memoize(match_channels)
}

fn match_channels(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, BrokerChannel> {
    let mut reported: Vec<BrokerChannel> = Vec::new();
    // Indices into `reported`: by channel number in the node's current incarnation, and the latest for each client.
    let mut numbered: BTreeMap<(NodeId, u64), usize> = BTreeMap::new();
    let mut latest: BTreeMap<(NodeId, &str), usize> = BTreeMap::new();
    let mut pairs: BTreeMap<ChannelId, usize> = BTreeMap::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        match &event.kind {
            EventKind::Observed { node, observation: Observation::ChannelOpened { channel, client } } => {
                let client = client.rsplit_once(':').map_or(client.as_str(), |(host, _)| host);
                numbered.insert((*node, *channel), reported.len());
                latest.insert((*node, client), reported.len());
                reported.push(BrokerChannel {
                    node: *node,
                    number: *channel,
                    opened: at,
                    sent: BTreeMap::new(),
                    reused: None,
                });
            }
            EventKind::Observed {
                node,
                observation: Observation::Delivered { group, message, channel, count, tag },
            } => {
                if let Some(&index) = numbered.get(&(*node, *channel)) {
                    let assignment = AssignmentId { group: *group, message: *message, count: *count };
                    if let Some(first) = reported[index].sent.insert(*tag, assignment) {
                        reported[index].reused.get_or_insert(ReusedTag { tag: *tag, first, second: assignment, at });
                    }
                }
            }
            EventKind::ChannelOpened { client, channel, node, .. } => {
                let name = ledger.history.clients.get(client.0 as usize).map_or("", String::as_str);
                if let Some(index) = latest.remove(&(*node, name)) {
                    pairs.insert(*channel, index);
                }
            }
            _ => {}
        }
    }
    let mut reported: Vec<Option<BrokerChannel>> = reported.into_iter().map(Some).collect();
    pairs
        .into_iter()
        .filter_map(|(channel, index)| Some((channel, reported[index].take()?)))
        .collect::<BTreeMap<_, _>>()
}
