//! Which channel of a node a client's channel is, and which message a delivery tag was.
//!
//! A client knows its channel by a name of the run, and messages by their publisher's; a node numbers both on its own.
//! The node tells where each channel's client connected from, and a client has one channel at a time: its channel is
//! the latest that it opened on that node.

use std::{collections::BTreeMap, rc::Rc};

use ferret_history::{ChannelId, EventKind};
use warren_platform::{GroupId, NodeId, Observation};

use crate::evidence::ledger::{Ledger, Position};

/// A message in its queue, at one of its attempts: how often it was put back before.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Given {
    pub group: GroupId,
    pub message: u64,
    pub(crate) count: u32,
}

/// A client's channel as its node knows it.
#[derive(Clone)]
pub struct Paired {
    pub(crate) node: NodeId,
    pub(crate) number: u64,
    pub(crate) opened: Position,
    /// What the node sent under each delivery tag.
    pub sent: BTreeMap<u64, Given>,
    /// The first tag that it used a second time.
    pub(crate) reused: Option<Reused>,
}

/// A delivery tag that names two deliveries of one channel.
#[derive(Clone)]
pub(crate) struct Reused {
    pub(crate) tag: u64,
    pub(crate) first: Given,
    pub(crate) second: Given,
    pub(crate) at: Position,
}

/// The client channels whose node told of them, and whose tags name one delivery each.
pub fn pair(ledger: &Ledger<'_>) -> Rc<BTreeMap<ChannelId, Paired>> {
    let mut pairs = pair_all(ledger);
    if pairs.values().any(|paired| paired.reused.is_some()) {
        Rc::make_mut(&mut pairs).retain(|_, paired| paired.reused.is_none());
    }
    pairs
}

/// The client's channel that was channel `number` of `node` at `at`, and when it was opened.
pub fn at(
    pairs: &BTreeMap<ChannelId, Paired>,
    node: NodeId,
    number: u64,
    at: Position,
) -> Option<(ChannelId, Position)> {
    let same = pairs.iter().filter(|(_, pair)| (pair.node, pair.number) == (node, number) && pair.opened < at);
    same.map(|(id, pair)| (*id, pair.opened)).max_by_key(|(_, opened)| *opened)
}

/// The same as [`pair`], with those that have used a tag twice.
pub(crate) fn pair_all(ledger: &Ledger<'_>) -> Rc<BTreeMap<ChannelId, Paired>> {
    ledger.once(find_pairs)
}

fn find_pairs(ledger: &Ledger<'_>) -> BTreeMap<ChannelId, Paired> {
    let mut told: Vec<Paired> = Vec::new();
    // By the node's number for it, in the node's present life; and the latest of each client.
    let mut numbered: BTreeMap<(NodeId, u64), usize> = BTreeMap::new();
    let mut latest: BTreeMap<(NodeId, &str), usize> = BTreeMap::new();
    let mut pairs: BTreeMap<ChannelId, usize> = BTreeMap::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        match &event.kind {
            EventKind::Observed { node, observation: Observation::ChannelOpened { channel, client } } => {
                let client = client.rsplit_once(':').map_or(client.as_str(), |(host, _)| host);
                numbered.insert((*node, *channel), told.len());
                latest.insert((*node, client), told.len());
                told.push(Paired { node: *node, number: *channel, opened: at, sent: BTreeMap::new(), reused: None });
            }
            EventKind::Observed {
                node,
                observation: Observation::Delivered { group, message, channel, count, tag },
            } => {
                if let Some(&index) = numbered.get(&(*node, *channel)) {
                    let given = Given { group: *group, message: *message, count: *count };
                    if let Some(first) = told[index].sent.insert(*tag, given) {
                        told[index].reused.get_or_insert(Reused { tag: *tag, first, second: given, at });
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
    let mut told: Vec<Option<Paired>> = told.into_iter().map(Some).collect();
    pairs.into_iter().filter_map(|(channel, index)| Some((channel, told[index].take()?))).collect()
}
