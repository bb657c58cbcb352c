//! The node heartbeat: which peers this node exchanges messages with, and which peers they reach.
//!
//! The driver sends one heartbeat to each peer per Raft heartbeat interval, however many groups there are. It stands in
//! for the heartbeats of hibernating groups ([`super::hibernation`]), and it reveals partial partitions
//! ([`super::partial_partition`]). Time is counted in the driver's own ticks, so a paused node does not blame its
//! peers.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::platform::NodeId;

/// The liveness and connectivity report that a node sends to each peer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeHeartbeat {
    /// Drawn at random when the process starts: a new value shows a restart.
    pub process: u64,
    /// The peers that the sender has received from within an election timeout.
    pub receives_from: BTreeSet<NodeId>,
    /// The peers that the sender reaches in both directions.
    pub reaches: BTreeSet<NodeId>,
    /// The peers from which a part of a large frame has arrived since the last heartbeat.
    pub receives_large: BTreeSet<NodeId>,
    /// False while the sender is drained, stopping, or waiting for a stalled disk.
    pub can_lead: bool,
    /// See [`super::Host::has_memory_alarm`].
    pub memory_alarm: bool,
}

/// The latest node heartbeat of each peer.
pub(super) struct Contacts {
    node: NodeId,
    process: u64,
    /// The election timeout, in ticks.
    timeout: usize,
    peers: BTreeMap<NodeId, Contact>,
    /// The result of the last [`Self::take_changes`]: the process of each peer that was reached.
    reported: BTreeMap<NodeId, u64>,
    receives_large: BTreeSet<NodeId>,
}

struct Contact {
    heartbeat: NodeHeartbeat,
    silent_ticks: usize,
}

impl Contacts {
    pub(super) fn new(node: NodeId, process: u64, timeout: usize) -> Self {
        Self {
            node,
            process,
            timeout,
            peers: BTreeMap::new(),
            reported: BTreeMap::new(),
            receives_large: BTreeSet::new(),
        }
    }

    pub(super) fn tick(&mut self) {
        for contact in self.peers.values_mut() {
            contact.silent_ticks = contact.silent_ticks.saturating_add(1);
        }
    }

    pub(super) fn record(&mut self, from: NodeId, heartbeat: NodeHeartbeat) {
        self.peers.insert(from, Contact { heartbeat, silent_ticks: 0 });
    }

    /// Any other traffic also shows that the peer is alive. Its heartbeat may be queued behind that traffic.
    pub(super) fn note_traffic(&mut self, from: NodeId) {
        if let Some(contact) = self.peers.get_mut(&from) {
            contact.silent_ticks = 0;
        }
    }

    /// Records that part of a large frame has arrived from a peer.
    pub(super) fn note_large_frame(&mut self, from: NodeId) {
        self.note_traffic(from);
        self.receives_large.insert(from);
    }

    /// Removes a peer whose process has exited.
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Returns the random id of the peer's process, unless it has exited or never sent a heartbeat.
    pub(super) fn process(&self, peer: NodeId) -> Option<u64> {
        self.peers.get(&peer).map(|contact| contact.heartbeat.process)
    }

    /// Ticks since the last message of the peer, up to the election timeout.
    pub(super) fn silent_ticks(&self, peer: NodeId) -> usize {
        self.peers.get(&peer).map_or(self.timeout, |contact| contact.silent_ticks.min(self.timeout))
    }

    /// Whether messages pass in both directions. A node reaches itself.
    pub(super) fn reaches(&self, peer: NodeId) -> bool {
        let mutual = |contact: &Contact| {
            contact.silent_ticks < self.timeout && contact.heartbeat.receives_from.contains(&self.node)
        };
        peer == self.node || self.peers.get(&peer).is_some_and(mutual)
    }

    fn reached(&self) -> impl Iterator<Item = (NodeId, &NodeHeartbeat)> {
        self.peers.iter().filter(|(peer, _)| self.reaches(**peer)).map(|(peer, contact)| (*peer, &contact.heartbeat))
    }

    /// The peers that were lost, regained or restarted since the last call.
    pub(super) fn take_changes(&mut self) -> BTreeSet<NodeId> {
        let processes = || self.reached().map(|(peer, heartbeat)| (peer, heartbeat.process));
        let is_unchanged = processes().eq(self.reported.iter().map(|(peer, process)| (*peer, *process)));
        if is_unchanged {
            return BTreeSet::new();
        }
        let now: BTreeMap<NodeId, u64> = processes().collect();
        let before = std::mem::replace(&mut self.reported, now);
        let peers = before.keys().chain(self.reported.keys());
        peers.filter(|peer| before.get(peer) != self.reported.get(peer)).copied().collect::<BTreeSet<_>>()
    }

    /// The peers that can lead, reach every node that this node reaches, and reach at least one more.
    pub(super) fn better_connected(&self) -> BTreeSet<NodeId> {
        let is_better = |(candidate, heartbeat): &(NodeId, &NodeHeartbeat)| {
            let covers = self.reached().all(|(peer, _)| peer == *candidate || heartbeat.reaches.contains(&peer));
            heartbeat.can_lead && covers && heartbeat.reaches.iter().any(|peer| !self.reaches(*peer))
        };
        self.reached().filter(is_better).map(|(peer, _)| peer).collect::<BTreeSet<_>>()
    }

    /// This node's own heartbeat.
    pub(super) fn heartbeat(&mut self, can_lead: bool) -> NodeHeartbeat {
        let receives_from =
            self.peers.keys().copied().filter(|peer| self.silent_ticks(*peer) < self.timeout).collect::<BTreeSet<_>>();
        let reaches = self.reached().map(|(peer, _)| peer).collect::<BTreeSet<_>>();
        let receives_large = std::mem::take(&mut self.receives_large);
        NodeHeartbeat { process: self.process, receives_from, reaches, receives_large, can_lead, memory_alarm: false }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: usize = 10;

    fn nodes(numbers: &[u64]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    fn reaching(numbers: &[u64]) -> NodeHeartbeat {
        NodeHeartbeat {
            process: 7,
            receives_from: nodes(numbers),
            reaches: nodes(numbers),
            can_lead: true,
            ..NodeHeartbeat::default()
        }
    }

    #[test]
    fn a_peer_is_reached_only_in_both_directions_and_until_the_timeout() {
        let mut contacts = Contacts::new(NodeId(1), 1, TIMEOUT);
        contacts.record(NodeId(2), reaching(&[1]));
        contacts.record(NodeId(3), reaching(&[2]));
        assert_eq!(contacts.take_changes(), nodes(&[2]));
        assert_eq!(contacts.heartbeat(true).receives_from, nodes(&[2, 3]));
        (1..TIMEOUT).for_each(|_| contacts.tick());
        assert_eq!(contacts.take_changes(), nodes(&[]));
        contacts.tick();
        assert_eq!(contacts.take_changes(), nodes(&[2]));
        assert!(!contacts.reaches(NodeId(2)));
    }

    #[test]
    fn a_restart_is_a_change_even_without_a_gap() {
        let mut contacts = Contacts::new(NodeId(1), 1, TIMEOUT);
        contacts.record(NodeId(2), reaching(&[1]));
        contacts.take_changes();
        contacts.record(NodeId(2), NodeHeartbeat { process: 8, ..reaching(&[1]) });
        assert_eq!(contacts.take_changes(), nodes(&[2]));
    }

    #[test]
    fn a_peer_is_better_connected_only_if_no_node_would_lose_its_leader() {
        let better = |heartbeat| {
            let mut contacts = Contacts::new(NodeId(1), 1, TIMEOUT);
            contacts.record(NodeId(2), heartbeat);
            contacts.record(NodeId(3), reaching(&[1]));
            contacts.better_connected()
        };
        assert_eq!(better(reaching(&[1, 3, 4])), nodes(&[2]));
        assert_eq!(better(reaching(&[1, 3])), nodes(&[]), "it reaches no more");
        assert_eq!(better(reaching(&[1, 4, 5])), nodes(&[]), "it does not reach n3");
        assert_eq!(better(NodeHeartbeat { can_lead: false, ..reaching(&[1, 3, 4]) }), nodes(&[]));
    }
}
