//! Describes single events, and finds the messages of a finding.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    ops::Range,
    rc::Rc,
};

use ferret_check::{
    ledger::{Ledger, Position},
    pairing::BrokerChannel,
};
use ferret_events::{ChannelId, ClientId, History, MessageId};
use ferret_record::{MessageReference, Subjects, WitnessEvent};
use warren_platform::{GroupId, Observation};

/// Maps a queue's group and a message number to the messages (publisher and sequence number) received under that
/// number.
pub(crate) type Received = BTreeMap<(GroupId, u64), BTreeSet<(ClientId, u64)>>;

/// Describes the events of one history as text.
pub struct Narrator<'h> {
    pub(crate) ledger: Ledger<'h>,
    pub(crate) pairs: OnceCell<Rc<BTreeMap<ChannelId, BrokerChannel>>>,
    pub(crate) received: OnceCell<Received>,
}

impl<'h> Narrator<'h> {
    pub fn new(history: &'h History) -> Self {
        Self { ledger: Ledger::new(history), pairs: OnceCell::new(), received: OnceCell::new() }
    }

    /// Returns a description of the event at `position`.
    pub fn event(&self, position: usize) -> Option<WitnessEvent> {
        (position < self.ledger.history.events.len()).then(|| self.ledger.format_event(position))
    }

    /// Returns a description of each event, in order.
    pub fn events(&self) -> impl Iterator<Item = WitnessEvent> {
        (0..self.ledger.history.events.len()).map(|position| self.ledger.format_event(position))
    }

    /// Returns the messages among `subjects` that the history has, without duplicates. The most relevant is first.
    pub(crate) fn messages_of(&self, subjects: &Subjects) -> impl Iterator<Item = MessageName> {
        let referenced = subjects.references.iter().flat_map(|reference| self.resolve(reference));
        let of_check = subjects.messages.iter().filter_map(|id| self.message(id).ok());

        let mut seen = BTreeSet::new();
        referenced.chain(of_check).filter(move |name| seen.insert((name.publisher, name.sequence)))
    }

    fn resolve(&self, reference: &MessageReference) -> Vec<MessageName> {
        match *reference {
            MessageReference::Published { ref publisher, sequence } => {
                let mut ids = self.ledger.attempts.iter().map(|attempt| attempt.id);
                let clients = &self.ledger.history.clients;
                let id =
                    ids.find(|id| id.sequence == sequence && clients.get(id.publisher.0 as usize) == Some(publisher));
                Vec::from_iter(id.map(|id| self.name(id)))
            }
            MessageReference::Numbered { group, number } => {
                Vec::from_iter(self.message_by_number(GroupId(group), number))
            }
            MessageReference::Entry { group, index, term } => self.messages_in_entry(GroupId(group), index, term),
        }
    }

    /// Returns the positions of the events with the time `at_ns`.
    pub(crate) fn positions_at(&self, at_ns: u64) -> Range<Position> {
        let events = &self.ledger.history.events;
        events.partition_point(|event| event.at.0 < at_ns)..events.partition_point(|event| event.at.0 <= at_ns)
    }

    /// Returns the Raft group of `queue`. If several groups have had that name, returns the last group opened before
    /// `until`.
    pub(crate) fn group_of(&self, queue: &str, until: Option<Position>) -> Option<GroupId> {
        let has_name = |group: &GroupId| self.ledger.groups.get(group).is_some_and(|known| known == queue);
        let mut incarnations = self.ledger.groups.keys().copied().filter(has_name);
        let first = incarnations.next()?;
        if incarnations.next().is_none() {
            return Some(first);
        }
        let until = until?;
        let before = self.ledger.observations().take_while(|(at, ..)| *at < until);
        let opened = before.filter_map(|(.., observation)| match observation {
            Observation::GroupOpened { group, .. } => Some(*group),
            _ => None,
        });
        opened.filter(has_name).max()
    }

    /// Returns the display name of a published message.
    pub(crate) fn name(&self, id: MessageId) -> MessageName {
        let first = MessageId { attempt: 1, ..id };
        MessageName { publisher: id.publisher, sequence: id.sequence, text: self.ledger.message(first) }
    }

    /// Looks up a message by its name, such as `pub-1/417`.
    ///
    /// # Errors
    /// Fails if the name is malformed or no such message was published in this run.
    pub fn message(&self, text: &str) -> Result<MessageName, MessageError> {
        let malformed = || MessageError::Malformed(text.to_owned());

        // All attempts to publish a message are explained together.
        let text = text.rsplit_once(" (attempt ").map_or(text, |(name, _)| name);
        let (client, sequence) = text.rsplit_once('/').ok_or_else(malformed)?;
        let sequence: u64 = sequence.parse().map_err(|_| malformed())?;
        let clients = &self.ledger.history.clients;
        let Some(index) = clients.iter().position(|known| known == client) else {
            return Err(MessageError::UnknownClient { client: client.to_owned(), clients: clients.clone() });
        };
        let publisher = ClientId(u32::try_from(index).unwrap_or(u32::MAX));
        let sent = |last: &mut u64, id: &MessageId| {
            if id.publisher == publisher {
                *last = (*last).max(id.sequence);
            }
        };
        let mut last = 0;
        self.ledger.attempts.iter().for_each(|attempt| sent(&mut last, &attempt.id));
        let known = self
            .ledger
            .attempts
            .iter()
            .any(|attempt| attempt.id.publisher == publisher && attempt.id.sequence == sequence);
        if !known {
            return Err(match last {
                0 => MessageError::NothingPublished { client: client.to_owned() },
                last => MessageError::NeverPublished { client: client.to_owned(), name: text.to_owned(), last },
            });
        }
        Ok(MessageName { publisher, sequence, text: text.to_owned() })
    }
}

/// Why a text does not name a message of a run.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("`{0}` is not a message name: write PUBLISHER/NUMBER, such as `pub-1/417`")]
    Malformed(String),
    #[error("there is no client `{client}` in this run; there are {}", clients.join(", "))]
    UnknownClient { client: String, clients: Vec<String> },
    #[error("{client} published nothing")]
    NothingPublished { client: String },
    #[error("{client} never published {name}; its last is {client}/{last}")]
    NeverPublished { client: String, name: String, last: u64 },
}

/// The user-facing name of a message. It covers all attempts by one publisher to publish one sequence number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MessageName {
    pub publisher: ClientId,
    pub sequence: u64,
    text: String,
}

impl fmt::Display for MessageName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}
