//! The quorum queue as a pure state machine: `apply(command) -> effects`.
//!
//! The queue does not depend on Raft, sockets, disks or clocks; each command carries a timestamp. Every replica applies
//! the same commands in the same order and produces the same state and effects. Each node acts on the effects for its
//! own session and ignores the rest. The client's node therefore sends a delivery or confirm when it applies the entry.
//! This needs no extra message from the leader, so a leader change loses neither.
//!
//! Messages that stay in the queue for long are paged out to disk ([`QueueState::page_out`]). Paging is not replicated:
//! each replica decides based on its own memory.
//!
//! Messages are numbered in log order and delivered by number. A requeued message returns to its original position,
//! ahead of all undelivered messages. RabbitMQ's classic queues do the same; its quorum queues requeue at the back.

mod consumers;
mod hash;
mod messages;
mod paging;
mod peek;
#[cfg(feature = "planted-bugs")]
mod planted_bugs;
mod reconcile;
mod rules;
mod snapshot;
mod state;
mod two_priorities;

use bytes::Bytes;
pub(crate) use paging::MessageLocation;
pub use paging::{PAGE_BYTES, Write};
pub(crate) use rules::Overflow;
pub use rules::{DeadLetters, Rules};
use serde::{Deserialize, Serialize};
pub use state::QueueState;
pub use warren_platform::Reason;

use crate::{routing::Arguments, session::Session};

/// A message's number in its queue: 1 and up in the order of the log, never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageNumber(pub u64);

/// A client channel, cluster-wide. `channel` is unique within the session, across its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChannelKey {
    pub session: Session,
    pub channel: u64,
}

/// A consumer, cluster-wide. `consumer` is unique within the session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConsumerKey {
    pub channel: ChannelKey,
    pub consumer: u64,
}

/// A published message, as stored in a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub exchange: String,
    pub routing_key: String,
    /// The content header's properties in AMQP's own encoding, opaque here.
    pub properties: Bytes,
    pub body: Bytes,
}

/// The expiry time and priority of a queued message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageAttributes {
    /// The expiry time in milliseconds, on the clock of the queue's command timestamps.
    pub expires_at: Option<u64>,
    /// Messages with a higher priority are delivered first.
    pub priority: u8,
}

/// A discarded message that is waiting to be forwarded to the dead-letter exchange.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub number: MessageNumber,
    /// The message, or an empty placeholder if it is paged out.
    pub message: Message,
    pub reason: Reason,
    /// The message's location on disk, if it is paged out.
    pub paged: Option<MessageLocation>,
}

/// One log entry: consecutive operations of one session, numbered from `first`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub session: Session,
    pub first: u64,
    pub operations: Vec<Operation>,
}

/// A request from a node to a queue on behalf of its clients. `channel` and `consumer` ids belong to the command's
/// session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// The format 1 version of [`Operation::Begin`]. It counts messages requeued by a node restart as failed
    /// deliveries.
    Start,
    Publish {
        channel: u64,
        message: Message,
    },
    /// Adds a consumer, or does nothing if it exists. Prefetch is unlimited if `prefetch` is `None` or 0 (as in
    /// `basic.qos`), or if acks are automatic.
    Attach {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
        acks: Acks,
    },
    /// Removes a consumer. Its unacked messages stay with the channel until they are settled.
    Cancel {
        channel: u64,
        consumer: u64,
    },
    /// Takes one message, if any is ready (`basic.get`).
    Get {
        channel: u64,
        acks: Acks,
    },
    /// Settles messages held by `channel`. Numbers that the channel does not hold (any more) are ignored.
    Settle {
        channel: u64,
        messages: Vec<MessageNumber>,
        settle: Settle,
    },
    /// Removes the channel's consumers and requeues its unacked messages.
    CloseChannel {
        channel: u64,
    },
    /// Drops all ready messages.
    Purge {
        channel: u64,
    },
    /// Returns the message and consumer counts, which `queue.declare` reports.
    Count {
        channel: u64,
    },
    /// The format 1 version of [`Operation::GiveUp`]. It counts the requeued messages as failed deliveries.
    NodeLost {
        lost: Session,
    },
    /// The first operation of a session. Requeues the unacked messages of the node's previous incarnation.
    Begin,
    /// Closes all channels of the session `lost`, whose node has been unreachable for too long. The session can still
    /// publish if the node returns.
    GiveUp {
        lost: Session,
    },
    /// Like [`Operation::Attach`], with a consumer priority (the default is 0). While the consumer has credit, it is
    /// served before consumers with a lower priority.
    AttachFirst {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
        acks: Acks,
        priority: i32,
    },
    /// Deletes the queue if the `if_empty` and `if_unused` conditions hold at this position in the log. Afterwards the
    /// queue accepts and delivers nothing, so a concurrent publish is refused instead of being lost.
    Delete {
        channel: u64,
        if_empty: bool,
        if_unused: bool,
    },
    /// Like [`Operation::Publish`], with a per-message TTL in milliseconds and a priority.
    PublishOn {
        channel: u64,
        message: Message,
        ttl: Option<u64>,
        priority: u8,
    },
    /// Like [`Operation::AttachFirst`], for an exclusive consumer.
    AttachAlone {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
        acks: Acks,
        priority: i32,
    },
    /// Sets the consumer's prefetch limit. `None` is unlimited.
    Limit {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
    },
    /// Advances the queue's clock, which expires any overdue messages and an unused queue.
    Tick,
    /// Removes these dead letters, which have reached their target queues.
    Bury {
        messages: Vec<MessageNumber>,
    },
    /// Replaces the queue's effective arguments after a policy change.
    Rule {
        arguments: Arguments,
    },
    /// Pauses deliveries to the consumer until its next [`Operation::Limit`], even if it settles messages.
    Hold {
        channel: u64,
        consumer: u64,
    },
}

/// The acknowledgement mode of a consumer or a `basic.get`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Acks {
    /// `no-ack = false`: held until settled.
    Manual,
    /// `no-ack = true`: settled when dispatched.
    Automatic,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Settle {
    Ack,
    /// Reject without requeue: the message is dropped.
    Drop,
    /// Requeue at the original position, mark as `redelivered`, and count a failed delivery (`basic.reject`).
    Requeue,
    /// Like [`Settle::Requeue`], but without counting a failed delivery (`basic.nack`).
    Release,
    /// Requeue at the original position without counting a delivery, because the message was never sent to the client.
    Unseen,
}

/// A message on its way to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub number: MessageNumber,
    /// The message, or an empty placeholder while it is paged out. Channels receive the delivery only after the message
    /// has been read from disk.
    pub message: Message,
    pub redelivered: bool,
    /// How often the message was requeued before this delivery, for whatever reason.
    pub delivery_count: u32,
    /// The number of earlier deliveries that failed because the client rejected the message or its channel closed.
    pub failures: u32,
    /// Where the message is on this node's disk, until it has been read.
    #[serde(skip)]
    pub paged: Option<MessageLocation>,
}

/// An output of applying a command. All replicas produce the same effects, and each node acts on the effects for its
/// own session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// The result of operation `sequence` of `session`. `channel` is 0 if the operation has no channel.
    Outcome {
        session: Session,
        sequence: u64,
        channel: u64,
        outcome: Outcome,
    },
    Deliver {
        to: ConsumerKey,
        delivery: Delivery,
    },
    /// The channel's consumers were removed and its unacked messages requeued, because its node was declared lost.
    Revoked {
        channel: ChannelKey,
    },
    /// For observers: the consumer may be served from now on.
    Attached {
        consumer: ConsumerKey,
        prefetch: Option<u32>,
    },
    /// For observers: the consumer is gone.
    Detached {
        consumer: ConsumerKey,
    },
    /// For observers: the message was assigned to channel `by`, for `consumer` or for a `basic.get`. In no-ack mode it
    /// is settled immediately.
    Assigned {
        message: MessageNumber,
        by: ChannelKey,
        consumer: Option<u64>,
        /// The number of times the message was requeued before.
        count: u32,
    },
    /// For observers: the queue discarded the message and will not deliver it again. With a dead-letter exchange, the
    /// message is settled once it has been forwarded.
    GivenUp {
        message: MessageNumber,
        reason: Reason,
    },
    /// For observers: the message was published with a priority above the lowest.
    Ranked {
        message: MessageNumber,
        priority: u8,
    },
    /// For observers: the message was permanently removed.
    Settled {
        message: MessageNumber,
    },
    /// For observers: all messages in this range were permanently removed.
    SettledAll {
        numbers: std::ops::RangeInclusive<u64>,
    },
    /// For observers: the message is ready again.
    Requeued {
        message: MessageNumber,
    },
    /// For observers: the consumer's prefetch limit changed.
    Limited {
        consumer: ConsumerKey,
        prefetch: Option<u32>,
    },
    /// For observers: the message is about to be requeued without having been sent to the client. No delivery is
    /// counted.
    Unseen {
        message: MessageNumber,
        by: ChannelKey,
    },
    /// For observers: the queue was deleted, with its messages and consumers.
    Ended,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    Done,
    /// The answer to a get, with the number of messages still ready.
    Got {
        delivery: Option<Delivery>,
        ready: u64,
    },
    Counted {
        ready: u64,
        consumers: u64,
    },
    Purged {
        count: u64,
    },
    /// The queue was deleted. `ready` is the number of ready messages that it had.
    Deleted {
        ready: u64,
    },
    /// The `if_empty` delete was refused because the queue has messages.
    NotEmpty,
    /// The delete or attach was refused because of an existing consumer.
    InUse,
    /// The operation was ignored because the queue has been deleted.
    Ended,
    /// The operation was applied, but its result was in a part of the log this node never saw (it received a
    /// snapshot instead).
    Missed,
    /// The message was refused: the queue is full.
    Full,
}
