//! Whom a witness is about: the nodes and clients that it names, so that nothing is told of others.

use std::collections::BTreeSet;

use warren::platform::{NodeId, Observation};

use crate::{
    check::evidence::ledger::{Ledger, Position},
    history::{ChannelId, ClientId, EventKind, Victim, temporary::Step},
};

/// Whether who may have been harmed is one of `parties`. Where either is not known, it may be.
pub(crate) fn concerns(victims: &[Victim], parties: &BTreeSet<Victim>) -> bool {
    victims.is_empty() || parties.is_empty() || victims.iter().any(|victim| parties.contains(victim))
}

impl Ledger<'_> {
    /// The nodes and clients of a witness: those of its events, and those that its sentence names.
    pub(crate) fn parties(&self, sentence: &str, events: &[Position]) -> BTreeSet<Victim> {
        let mut parties = self.named_in(sentence);
        events.iter().for_each(|at| self.add_parties(*at, &mut parties));
        parties
    }

    /// The nodes and clients that a text names.
    pub(crate) fn named_in(&self, text: &str) -> BTreeSet<Victim> {
        let separates = |c: char| c.is_whitespace() || ",;:()/".contains(c);
        let words: BTreeSet<&str> = text.split(separates).map(|word| word.trim_end_matches(['.', '\''])).collect();
        let nodes = self.history.nodes.iter().filter(|node| words.contains(node.to_string().as_str()));
        let clients = (0..).map(ClientId).zip(&self.history.clients).filter(|(_, name)| words.contains(name.as_str()));
        nodes.copied().map(Victim::Node).chain(clients.map(|(client, _)| Victim::Client(client))).collect()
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

/// The node whose client an observation speaks of.
fn owner(observation: &Observation) -> Option<NodeId> {
    match observation {
        Observation::Assigned { owner, .. }
        | Observation::ConsumerAttached { owner, .. }
        | Observation::ConsumerDetached { owner, .. }
        | Observation::Revoked { owner, .. } => Some(*owner),
        _ => None,
    }
}
