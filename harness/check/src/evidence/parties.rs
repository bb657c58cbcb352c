//! Finds the nodes and clients involved in a witness, so that unrelated faults can be left out of it.

use std::collections::BTreeSet;

use ferret_history::{ChannelId, ClientId, EventKind, Victim, temporary::Step};
use warren_platform::{NodeId, Observation};

use crate::evidence::ledger::{FaultWindow, Ledger, Position};

/// The display name of the Raft group that stores queue definitions and cluster membership.
pub const METADATA: &str = "meta";

/// Returns whether any of a fault's `victims` is among `participants`. An empty list means unknown and always matches.
pub fn concerns(victims: &[Victim], parties: &BTreeSet<Victim>) -> bool {
    victims.is_empty() || parties.is_empty() || victims.iter().any(|victim| parties.contains(victim))
}

impl Ledger<'_> {
    /// Returns the nodes and clients that appear in a witness's events or explanation.
    pub(crate) fn parties(&self, sentence: &str, events: &[Position]) -> BTreeSet<Victim> {
        let mut parties = self.named_in(sentence);
        events.iter().for_each(|at| self.add_parties(*at, &mut parties));
        parties
    }

    /// Returns the nodes and clients whose names appear in `text`.
    pub fn named_in(&self, text: &str) -> BTreeSet<Victim> {
        let words = words(text);
        let nodes = self.history.nodes.iter().filter(|node| words.contains(node.to_string().as_str()));
        let clients = (0..).map(ClientId).zip(&self.history.clients).filter(|(_, name)| words.contains(name.as_str()));
        nodes.copied().map(Victim::Node).chain(clients.map(|(client, _)| Victim::Client(client))).collect()
    }

    /// Returns the queue names that appear in `text`, and [`METADATA`] if it appears.
    pub fn groups_in(&self, text: &str) -> BTreeSet<&str> {
        let words = words(text);
        let known = self.groups.values().chain(&self.history.queues).map(String::as_str);
        known.chain([METADATA]).filter(|name| words.contains(name)).collect()
    }

    /// Returns whether `fault` is an operator action that affects only queues not mentioned in `explanation`.
    pub(crate) fn is_elsewhere(&self, fault: &FaultWindow, sentence: &str) -> bool {
        let Some(step) = self.history.faults.get(fault.fault as usize) else { return false };
        let (changed, meant) = (self.groups_in(step), self.groups_in(sentence));
        fault.victims.is_empty() && !changed.is_empty() && !meant.is_empty() && changed.is_disjoint(&meant)
    }

    fn add_parties(&self, at: Position, parties: &mut BTreeSet<Victim>) {
        let mut add_channel = |id: &ChannelId| {
            if let Some(channel) = self.channels.get(id) {
                parties.extend([Victim::Client(channel.client), Victim::Node(channel.node)]);
            }
        };
        match &self.history.events[at].kind {
            EventKind::ChannelOpened { channel, .. }
            | EventKind::ChannelLost { channel, .. }
            | EventKind::Publish { channel, .. }
            | EventKind::Blocked { channel }
            | EventKind::Unblocked { channel }
            | EventKind::Stray { channel, .. }
            | EventKind::Subscribe { channel, .. }
            | EventKind::SharedPrefetch { channel, .. }
            | EventKind::Deliver { channel, .. }
            | EventKind::Get { channel, .. }
            | EventKind::GetReply { channel, .. }
            | EventKind::Settle { channel, .. } => add_channel(channel),
            EventKind::PublishOutcome { message, .. } => drop(parties.insert(Victim::Client(message.publisher))),
            EventKind::Temporary { step: Step::Began { other, .. }, .. } => drop(parties.insert(Victim::Node(*other))),
            EventKind::NodeUp { node }
            | EventKind::NodeDown { node, .. }
            | EventKind::SyncedDataLost { node }
            | EventKind::Slowed { node }
            | EventKind::UpToSpeed { node }
            | EventKind::AskedToStop { node, .. } => drop(parties.insert(Victim::Node(*node))),
            EventKind::Observed { node, observation } => {
                parties.extend([*node].into_iter().chain(owner(observation)).map(Victim::Node));
            }
            _ => {}
        }
    }
}

fn words(text: &str) -> BTreeSet<&str> {
    let separates = |c: char| c.is_whitespace() || ",;:()/".contains(c);
    text.split(separates).map(|word| word.trim_end_matches(['.', '\''])).collect()
}

/// Returns the node that hosts the client channel which the observation refers to.
fn owner(observation: &Observation) -> Option<NodeId> {
    match observation {
        Observation::Assigned { owner, .. }
        | Observation::ConsumerAttached { owner, .. }
        | Observation::ConsumerDetached { owner, .. }
        | Observation::Revoked { owner, .. } => Some(*owner),
        _ => None,
    }
}
