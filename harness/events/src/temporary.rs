//! Lifecycle events of a temporary queue, as seen by its subscriber. A subscriber has one such queue at a time.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use warren_platform::NodeId;

use super::{EventKind, History, PublishOutcome};

/// The `x-expires` value of expiring temporary queues.
pub const EXPIRES: Duration = Duration::from_secs(2);

/// The kind of a temporary queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Kind {
    /// Exclusive, with the same name each time.
    Exclusive,
    /// Exclusive, with a name that the broker generates.
    ServerNamed,
    /// Direct reply-to (`amq.rabbitmq.reply-to`).
    DirectReply,
    /// A plain non-durable queue. It is deleted explicitly while its consumer is attached.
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

/// An event in the lifecycle of a temporary queue. Message numbers continue across all queues of a subscriber.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Step {
    /// The subscriber requests a queue through `node`. Its second connection, which publishes and probes, goes to
    /// `other`.
    Began {
        kind: Kind,
        node: NodeId,
        other: NodeId,
    },
    /// The subscriber's consumer is attached to the queue.
    Ready,
    Sent {
        number: u64,
    },
    Answered {
        number: u64,
        outcome: PublishOutcome,
    },
    /// The subscriber received a message. `number` is `None` if this subscriber did not publish it.
    Received {
        number: Option<u64>,
        redelivered: bool,
    },
    /// The answer to a passive declare on the second connection.
    Probed(Found),
    /// The broker blocked the subscriber's publishes (`connection.blocked`).
    Blocked,
    /// The subscriber starts to close the consumer's connection, or to delete a transient queue.
    Leaving,
    /// The broker has answered with `connection.close-ok`.
    Closed,
    /// The subscriber abandons the queue because a request was refused, or a connection or the consumer was lost.
    Broken(String),
    /// The subscriber has finished with the queue. Also recorded when its process ends.
    Over,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Found {
    Open,
    /// The queue is exclusive to another connection (405 `RESOURCE_LOCKED`).
    Locked,
    /// The queue does not exist (404 `NOT_FOUND`).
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
            Self::Received { number: None, .. } => write!(out, "received a message that it did not publish"),
            Self::Probed(Found::Open) => write!(out, "found its queue open to another connection"),
            Self::Probed(Found::Locked) => write!(out, "found its queue locked to another connection (405)"),
            Self::Probed(Found::Missing) => write!(out, "found that its queue no longer exists (404)"),
            Self::Blocked => write!(out, "received connection.blocked"),
            Self::Leaving => write!(out, "leaves its queue"),
            Self::Closed => write!(out, "received connection.close-ok"),
            Self::Broken(reason) => write!(out, "abandoned its queue: {reason}"),
            Self::Over => write!(out, "is done with its queue"),
        }
    }
}
