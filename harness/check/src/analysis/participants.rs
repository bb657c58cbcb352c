//! Finds the nodes and clients involved in a witness, so that unrelated faults can be left out of it.

use std::collections::BTreeSet;

use ferret_events::{ChannelId, ClientId, EventKind, Victim, temporary::Step};
use warren_platform::{NodeId, Observation};

use crate::analysis::ledger::{FaultWindow, Ledger, Position};

/// The display name of the Raft group that stores queue definitions and cluster membership.
pub const METADATA: &str = "meta";

/// Returns whether any of a fault's `victims` is among `participants`. An empty list means unknown and always matches.
pub fn affects_any(victims: &[Victim], participants: &BTreeSet<Victim>) -> bool {
    victims.is_empty() || participants.is_empty() || victims.iter().any(|victim| participants.contains(victim))
}

impl Ledger<'_> {
    /// Returns the nodes and clients that appear in a witness's events or explanation.
    pub(crate) fn participants(&self, explanation: &str, events: &[Position]) -> BTreeSet<Victim> {
        let mut participants = self.named_in(explanation);
        events.iter().for_each(|at| self.add_participants(*at, &mut participants));
        participants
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
    pub(crate) fn targets_other_queues(&self, fault: &FaultWindow, explanation: &str) -> bool {
        let Some(step) = self.history.faults.get(fault.fault as usize) else { return false };
        let changed = self.groups_in(step);
        let mentioned = self.groups_in(explanation);
        fault.victims.is_empty() && !changed.is_empty() && !mentioned.is_empty() && changed.is_disjoint(&mentioned)
    }

    fn add_participants(&self, at: Position, participants: &mut BTreeSet<Victim>) {
        let mut add_channel = |id: &ChannelId| {
            if let Some(channel) = self.channels.get(id) {
                participants.extend([Victim::Client(channel.client), Victim::Node(channel.node)]);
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
            EventKind::PublishOutcome { message, .. } => drop(participants.insert(Victim::Client(message.publisher))),
            EventKind::Temporary { step: Step::Began { other, .. }, .. } => {
                participants.insert(Victim::Node(*other));
            }
            EventKind::NodeUp { node }
            | EventKind::NodeDown { node, .. }
            | EventKind::SyncedDataLost { node }
            | EventKind::Slowed { node }
            | EventKind::UpToSpeed { node }
            | EventKind::AskedToStop { node, .. } => drop(participants.insert(Victim::Node(*node))),
            EventKind::Observed { node, observation } => {
                participants.extend([*node].into_iter().chain(owner(observation)).map(Victim::Node));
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
