//! The observations of the clients and the operator in one run of a program.
//!
//! AMQP orders the deliveries of a consumer and the replies of a channel, and nothing across those. So each is a
//! [`Source`] of its own, and a transcript has no order between sources.

use std::{collections::BTreeMap, fmt};

/// The observations of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Transcript {
    /// One entry for each step. A last one has the removal of the virtual host, and the crashes of the whole run.
    pub steps: Vec<BTreeMap<Source, Vec<Observed>>>,
    /// The nodes' log. It is not compared.
    pub log: Vec<String>,
}

/// A sequence of observations. An earlier variant is more likely the cause of a later one.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// The result of a command.
    Operator,
    /// The replies and closes of a client.
    Replies(u8),
    /// Its confirms, by message.
    Confirms(u8),
    Returns(u8),
    /// The deliveries of a client's consumer, which has the name of its queue.
    Consumer(u8, String),
    /// The notifications that a connection is blocked or unblocked.
    Alarms(u8),
    /// The rows that a command lists, sorted.
    Listing,
    /// The Erlang processes that have crashed, sorted.
    Crashes,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Observed {
    pub kind: ObservedKind,
    /// The number of a message, a reply code, the first cell of a row, or the initial call of a process.
    pub subject: String,
    pub fields: BTreeMap<String, String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ObservedKind {
    Ok,
    /// A command has failed.
    Error,
    NoAnswer,
    Empty,
    ChannelError,
    ConnectionError,
    /// The socket has closed, or the node has refused it.
    Disconnected,
    Message,
    Ack,
    Nack,
    Returned,
    Cancelled,
    Blocked,
    Unblocked,
    Row,
    Crash,
}

impl ObservedKind {
    pub fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Error => "error",
            Self::NoAnswer => "no-answer",
            Self::Empty => "empty",
            Self::ChannelError => "channel-error",
            Self::ConnectionError => "connection-error",
            Self::Disconnected => "disconnected",
            Self::Message => "message",
            Self::Ack => "ack",
            Self::Nack => "nack",
            Self::Returned => "returned",
            Self::Cancelled => "cancelled",
            Self::Blocked => "blocked",
            Self::Unblocked => "unblocked",
            Self::Row => "row",
            Self::Crash => "crash",
        }
    }
}

impl Observed {
    pub fn new(kind: ObservedKind, subject: impl ToString) -> Self {
        Self { kind, subject: subject.to_string(), fields: BTreeMap::new() }
    }

    #[must_use]
    pub fn with(mut self, field: &str, value: impl ToString) -> Self {
        self.fields.insert(field.to_owned(), value.to_string());
        self
    }
}

impl Transcript {
    pub fn of(&self, step: usize, source: &Source) -> &[Observed] {
        self.steps.get(step).and_then(|sources| sources.get(source)).map_or(&[], Vec::as_slice)
    }
}

impl fmt::Display for Source {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Operator => write!(formatter, "the result"),
            Self::Replies(client) | Self::Alarms(client) => write!(formatter, "c{client}"),
            Self::Confirms(client) => write!(formatter, "the confirms of c{client}"),
            Self::Returns(client) => write!(formatter, "the returns of c{client}"),
            Self::Consumer(client, queue) => write!(formatter, "the consumer of c{client} on {queue}"),
            Self::Listing => write!(formatter, "the listing"),
            Self::Crashes => write!(formatter, "the log"),
        }
    }
}
