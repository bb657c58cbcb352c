//! Describes single events, and finds the messages that a text names.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
    fmt,
    rc::Rc,
};

use ferret_check::internal::{
    ledger::{Ledger, Position},
    pairing::BrokerChannel,
};
use ferret_events::{ChannelId, ClientId, History, MessageId};
use ferret_record::WitnessEvent;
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

    /// Returns the messages that `text` mentions, without duplicates. Messages mentioned by name or as `message 7 of
    /// orders` come first, in text order. The messages of entries mentioned as `entry 12 of orders` follow.
    pub fn messages_in(&self, text: &str) -> Vec<MessageName> {
        let separates = |c: char| c.is_whitespace() || ",;:()".contains(c);
        let words: Vec<&str> =
            text.split(separates).map(|word| word.trim_end_matches('.')).filter(|word| !word.is_empty()).collect();
        let places = 0..words.len();
        // Direct mentions come first, because the mention of an entry may refer to any of its messages, or to none.
        let named = places.clone().flat_map(|place| self.parse_message_reference(&words[place..]));
        let in_entries = places.flat_map(|place| self.parse_entry_reference(&words[place..]));
        let mut found: Vec<MessageName> = Vec::new();
        for name in named.chain(in_entries) {
            if !found.contains(&name) {
                found.push(name);
            }
        }
        found
    }

    /// Parses a message reference at the start of `words`: a name, or `message N of QUEUE`.
    fn parse_message_reference(&self, words: &[&str]) -> Option<MessageName> {
        if let ["message", number, "of", queue, rest @ ..] = words
            && let Some((group, number)) = self.resolve_in_queue(number, queue, rest)
        {
            return self.message_by_number(group, number);
        }
        self.message(words.first()?).ok()
    }

    /// If `words` starts with `entry N of QUEUE`, returns the messages that this entry enqueued.
    fn parse_entry_reference(&self, words: &[&str]) -> Vec<MessageName> {
        let ["entry", index, "of", queue, rest @ ..] = words else { return Vec::new() };
        let term = match rest {
            ["term", term, ..] => term.parse().ok(),
            _ => None,
        };
        self.resolve_in_queue(index, queue, rest)
            .map(|(group, index)| self.messages_in_entry(group, index, term))
            .unwrap_or_default()
    }

    /// Resolves `number` and `queue` to a group and an integer. A redeclared queue restarts its numbering, so the first
    /// timestamp in `rest` selects the incarnation of the queue.
    fn resolve_in_queue(&self, number: &str, queue: &str, rest: &[&str]) -> Option<(GroupId, u64)> {
        let seconds = rest.windows(2).find_map(|pair| pair[0].parse::<f64>().ok().filter(|_| pair[1] == "s"));
        let events = &self.ledger.history.events;
        // Times are written in whole milliseconds.
        let until = seconds.map(|seconds| events.partition_point(|event| event.at.seconds() < seconds + 0.001));
        Some((self.group_of(queue, until)?, number.parse().ok()?))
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
