//! Derives the subjects of a finding from the events of its witness.

use ferret_events::{Change, ChannelId, ClientId, EventKind, MessageId, QueueId, Stray, temporary::Step};
use ferret_record::{MessageReference, Release, Released, Subjects};
use warren_platform::{GroupId, NodeId, Observation};

use self::Subject::{Channel, Client, Entry, Group, Message, Node, Numbered, Queue};
use crate::analysis::{
    ledger::{Ledger, Position},
    verdict::{WITNESS_EVENTS_MAX, Witness},
};

#[derive(Clone, Copy)]
pub(crate) enum Subject {
    Node(NodeId),
    Client(ClientId),
    /// The channel's client and node.
    Channel(ChannelId),
    Queue(QueueId),
    Group(GroupId),
    /// A message and its publisher.
    Message(MessageId),
    /// A queue, and a message by its number in that queue.
    Numbered(GroupId, u64),
    /// A group, the index of one of its log entries, and the entry's term if it is known.
    Entry(GroupId, u64, Option<u64>),
}

impl Ledger<'_> {
    pub(super) fn subjects(&self, witness: &Witness) -> Subjects {
        let mut subjects = Subjects::default();
        let of_events = witness.events.iter().flat_map(|at| self.subjects_of_event(*at));
        for subject in witness.subjects.iter().copied().chain(of_events) {
            self.add_subject(subject, &mut subjects);
        }

        // A log entry may carry many messages or none, so it is the weakest reference.
        subjects.references.sort_by_key(|reference| matches!(reference, MessageReference::Entry { .. }));

        subjects.releases =
            witness.events.iter().filter_map(|at| self.release_at(*at)).take(WITNESS_EVENTS_MAX).collect();
        subjects.releases.sort_by_key(|release| release.at_ns);
        subjects
    }

    /// Returns the event at `at` if it detaches a consumer or requeues a message.
    pub fn release_at(&self, at: Position) -> Option<Release> {
        let EventKind::Observed { node, observation } = &self.history.events[at].kind else { return None };
        let (group, released) = match *observation {
            Observation::ConsumerDetached { group, owner, channel, .. } => {
                (group, Released::Consumer { owner: owner.0, channel })
            }
            Observation::Requeued { group, message } => (group, Released::Message { number: message }),
            _ => return None,
        };
        Some(Release { at_ns: self.time(at).0, node: node.0, group: group.0, released })
    }

    fn add_subject(&self, subject: Subject, subjects: &mut Subjects) {
        match subject {
            Node(node) => _ = subjects.nodes.insert(node.to_string()),
            Client(client) | Message(MessageId { publisher: client, .. }) => {
                subjects.clients.insert(self.client_name(client.0));
            }
            Channel(id) => {
                if let Some(channel) = self.channels.get(&id) {
                    self.add_subject(Client(channel.client), subjects);
                    self.add_subject(Node(channel.node), subjects);
                }
            }
            Queue(queue) => _ = subjects.queues.insert(self.queue(queue)),
            Group(group) | Numbered(group, _) | Entry(group, ..) => _ = subjects.queues.insert(self.group(group)),
        }

        let reference = match subject {
            Message(id) => {
                MessageReference::Published { publisher: self.client_name(id.publisher.0), sequence: id.sequence }
            }
            Numbered(group, number) => MessageReference::Numbered { group: group.0, number },
            Entry(group, index, term) => MessageReference::Entry { group: group.0, index, term },
            Node(_) | Client(_) | Channel(_) | Queue(_) | Group(_) => return,
        };
        if subjects.references.len() < WITNESS_EVENTS_MAX && !subjects.references.contains(&reference) {
            subjects.references.push(reference);
        }
    }

    fn subjects_of_event(&self, at: Position) -> Vec<Subject> {
        match self.history.events[at].kind {
            EventKind::Publish { message, queue, channel } => vec![Channel(channel), Queue(queue), Message(message)],
            EventKind::Deliver { channel, queue, ref delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(ref delivery) } => {
                [Channel(channel), Queue(queue)].into_iter().chain(delivery.message.map(Message)).collect()
            }
            EventKind::Stray { channel, what: Stray::Return { message: Some(message) } } => {
                vec![Channel(channel), Message(message)]
            }
            EventKind::PublishOutcome { message, .. }
            | EventKind::Unowed { message, .. }
            | EventKind::Routed { message, .. } => vec![Message(message)],
            EventKind::CameDead { channel, from: queue, .. }
            | EventKind::Subscribe { channel, queue, .. }
            | EventKind::Subscribed { channel, queue, .. }
            | EventKind::Cancel { channel, queue, .. }
            | EventKind::Unsubscribed { channel, queue, .. }
            | EventKind::Get { channel, queue, .. }
            | EventKind::GetReply { channel, queue, .. } => vec![Channel(channel), Queue(queue)],
            EventKind::ChannelOpened { channel, .. }
            | EventKind::ChannelLost { channel, .. }
            | EventKind::Blocked { channel, .. }
            | EventKind::Unblocked { channel, .. }
            | EventKind::Stray { channel, .. }
            | EventKind::ConsumerPriority { channel, .. }
            | EventKind::SharedPrefetch { channel, .. }
            | EventKind::Settle { channel, .. }
            | EventKind::SettleCommitted { channel, .. }
            | EventKind::StreamRead { channel, .. }
            | EventKind::StreamOffset { channel, .. }
            | EventKind::KeptExpiration { channel }
            | EventKind::ClosedInOrder { channel, .. } => vec![Channel(channel)],

            EventKind::Temporary { client, step: Step::Began { node, other, .. } } => {
                vec![Client(client), Node(node), Node(other)]
            }
            EventKind::Temporary { client, .. } => vec![Client(client)],
            EventKind::ChangeAsked { client, change, .. } => subjects_of_change(client, change),
            EventKind::ChangeAnswered { id, .. } => {
                let request = self.topology.changes.get(id.0 as usize);
                request.map(|request| subjects_of_change(request.client, request.change)).unwrap_or_default()
            }

            EventKind::VoterChanged { queue, node, .. } => vec![Node(node), Queue(queue)],
            EventKind::NodeUp { node, .. }
            | EventKind::NodeDown { node, .. }
            | EventKind::SyncedDataLost { node, .. }
            | EventKind::Slowed { node, .. }
            | EventKind::UpToSpeed { node, .. }
            | EventKind::AskedToStop { node, .. } => vec![Node(node)],
            EventKind::Observed { node, ref observation } => {
                [vec![Node(node)], subjects_of_observation(observation)].concat()
            }

            EventKind::FaultBegan { .. }
            | EventKind::FaultEnded { .. }
            | EventKind::FaultHits { .. }
            | EventKind::TenantCall { .. }
            | EventKind::Exercised(_)
            | EventKind::LoadStopped
            | EventKind::Healed
            | EventKind::DrainBegan
            | EventKind::DrainEnded { .. }
            | EventKind::Ended => Vec::new(),
        }
    }
}

fn subjects_of_change(client: ClientId, change: Change) -> Vec<Subject> {
    match change {
        Change::DeclareQueue { queue, .. }
        | Change::DeleteQueue { queue, .. }
        | Change::Purge { queue, .. }
        | Change::Bind { queue, .. }
        | Change::Unbind { queue, .. } => vec![Client(client), Queue(queue)],
        Change::DeclareExchange { .. } | Change::DeleteExchange { .. } => vec![Client(client)],
    }
}

fn subjects_of_observation(observation: &Observation) -> Vec<Subject> {
    match *observation {
        Observation::Assigned { group, message, owner, .. } | Observation::Unseen { group, message, owner, .. } => {
            vec![Numbered(group, message), Node(owner)]
        }
        Observation::Settled { group, message, .. }
        | Observation::Delivered { group, message, .. }
        | Observation::Requeued { group, message, .. }
        | Observation::GivenUp { group, message, .. }
        | Observation::Ranked { group, message, .. } => vec![Numbered(group, message)],
        Observation::ConsumerAttached { group, owner, .. }
        | Observation::ConsumerDetached { group, owner, .. }
        | Observation::ConsumerLimited { group, owner, .. }
        | Observation::Revoked { group, owner, .. } => vec![Group(group), Node(owner)],

        Observation::Appended { group, index, term, .. } | Observation::Applied { group, index, term, .. } => {
            vec![Entry(group, index.0, Some(term.0))]
        }
        Observation::VoteGranted { group, candidate, .. } => vec![Group(group), Node(candidate)],
        Observation::Members { group, ref voters, ref learners, .. } => {
            voters.iter().chain(learners.iter()).copied().map(Node).chain([Group(group)]).collect()
        }
        Observation::Recovered(ref state) => state.vote.map(Node).into_iter().chain([Group(state.group)]).collect(),
        Observation::GroupOpened { group, .. }
        | Observation::GroupClosed { group, .. }
        | Observation::QueueEnded { group, .. }
        | Observation::ChangeBegan { group, .. }
        | Observation::BecameLeader { group, .. }
        | Observation::SteppedDown { group, .. }
        | Observation::Persisted { group, .. }
        | Observation::AppendAcknowledged { group, .. }
        | Observation::Committed { group, .. }
        | Observation::SnapshotInstalled { group, .. }
        | Observation::Compacted { group, .. }
        | Observation::Whole { group, .. }
        | Observation::Enqueued { group, .. }
        | Observation::EnteredTerm { group, .. }
        | Observation::HardStatePersisted { group, .. } => vec![Group(group)],

        Observation::Started { .. } | Observation::ChannelOpened { .. } | Observation::Fatal { .. } => Vec::new(),
    }
}
