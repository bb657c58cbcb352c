//! The life of a temporary queue, as its subscriber sees it. A subscriber has one such queue at a time.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use warren_platform::NodeId;

use super::{EventKind, History, PublishOutcome};

/// The `x-expires` of the kinds that have one.
pub const EXPIRES: Duration = Duration::from_secs(2);

/// What makes a queue temporary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// Exclusive, with the same name each time.
    Exclusive,
    /// Exclusive, with a name that the broker makes up.
    ServerNamed,
    /// `amq.rabbitmq.reply-to`.
    DirectReply,
    /// Not durable, and nothing else: it is deleted under its consumer.
    Transient,
    AutoDelete,
    Expiring,
    DurableAutoDelete,
    DurableExpiring,
}

impl Kind {
    pub const ALL: [Self; 8] = [
        Self::Exclusive,
        Self::ServerNamed,
        Self::DirectReply,
        Self::Transient,
        Self::AutoDelete,
        Self::Expiring,
        Self::DurableAutoDelete,
        Self::DurableExpiring,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Exclusive => "exclusive",
            Self::ServerNamed => "server-named",
            Self::DirectReply => "direct-reply",
            Self::Transient => "transient",
            Self::AutoDelete => "auto-delete",
            Self::Expiring => "expiring",
            Self::DurableAutoDelete => "durable-auto-delete",
            Self::DurableExpiring => "durable-expiring",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    pub fn is_exclusive(self) -> bool {
        matches!(self, Self::Exclusive | Self::ServerNamed)
    }

    pub fn is_durable(self) -> bool {
        matches!(self, Self::DurableAutoDelete | Self::DurableExpiring)
    }

    pub fn expires(self) -> bool {
        matches!(self, Self::Expiring | Self::DurableExpiring)
    }
}

/// One event in that life. Messages are numbered over all queues of their subscriber.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Step {
    /// It asks for a queue through `node`. Its second connection, which publishes and probes, goes to `other`.
    Began {
        kind: Kind,
        node: NodeId,
        other: NodeId,
    },
    /// Its consumer is attached.
    Ready,
    Sent {
        number: u64,
    },
    Answered {
        number: u64,
        outcome: PublishOutcome,
    },
    /// `None`: a message that is none of this subscriber's.
    Received {
        number: Option<u64>,
        redelivered: bool,
    },
    /// The answer to a passive declare on the second connection.
    Probed(Found),
    /// The broker holds its publishes back (`connection.blocked`).
    Blocked,
    /// It begins to end the consumer's connection, or to delete a transient queue.
    Leaving,
    /// The broker has answered with `connection.close-ok`.
    Closed,
    /// It was refused something, or lost a connection or its consumer: it gives the queue up.
    Broken(String),
    /// It has no more to do with the queue, also if its process has ended.
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Found {
    Open,
    /// 405.
    Locked,
    /// 404.
    Missing,
}

impl History {
    /// Whether any subscriber has published to its queue.
    pub fn has_temporary_messages(&self) -> bool {
        self.events.iter().any(|event| matches!(event.kind, EventKind::Temporary { step: Step::Sent { .. }, .. }))
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, out: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Began { kind, node, other } => {
                write!(out, "asked {node} for a queue ({}), to publish to it through {other}", kind.name())
            }
            Self::Ready => write!(out, "consumes from its queue"),
            Self::Sent { number } => write!(out, "published message {number} to its queue"),
            Self::Answered { number, outcome: PublishOutcome::Confirmed } => {
                write!(out, "received the confirm of message {number}")
            }
            Self::Answered { number, outcome: PublishOutcome::Returned } => {
                write!(out, "got message {number} back as unroutable")
            }
            Self::Answered { number, .. } => write!(out, "received the nack of message {number}"),
            Self::Received { number: Some(number), .. } => write!(out, "received message {number}"),
            Self::Received { number: None, .. } => write!(out, "received a message that is none of its own"),
            Self::Probed(Found::Open) => write!(out, "found its queue open to another connection"),
            Self::Probed(Found::Locked) => write!(out, "found its queue locked to another connection (405)"),
            Self::Probed(Found::Missing) => write!(out, "found its queue gone (404)"),
            Self::Blocked => write!(out, "was asked to hold back"),
            Self::Leaving => write!(out, "leaves its queue"),
            Self::Closed => write!(out, "received connection.close-ok"),
            Self::Broken(reason) => write!(out, "gave its queue up: {reason}"),
            Self::Over => write!(out, "is done with its queue"),
        }
    }
}
