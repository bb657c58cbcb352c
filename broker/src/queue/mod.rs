//! The quorum queue as a pure state machine: `apply(command) -> effects`.
//!
//! It knows nothing of Raft, sockets, disks or clocks: each command says what time it is. Every replica applies the
//! same commands in the same order and reaches the same state, effects included; each node acts on the effects that
//! name its own session and ignores the rest. So a delivery or a confirm needs no message from the leader: it happens
//! where the client is, when the entry is applied there, and a change of leader loses none.
//!
//! What a queue holds and does not hand out for long goes to disk, in pages ([`QueueState::page_out`]). That changes
//! nothing that replicas have to agree on: each does it when its own memory calls for it.
//!
//! Order: messages are numbered in log order. Ready messages are served by number, so a requeued message goes back
//! to its original position, ahead of everything that was never delivered. (RabbitMQ's quorum queues put it at the
//! back; its classic queues do as we do.)

mod consumers;
mod hash;
mod messages;
mod paging;
mod reconcile;
mod rules;
mod snapshot;
mod state;
mod tamper;
mod two_priorities;

use bytes::Bytes;
pub use paging::{PAGE_BYTES, Spot, Write};
pub use rules::{DeadLetters, Overflow, Rules};
use serde::{Deserialize, Serialize};
pub use snapshot::RestoreError;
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

/// What a client published, as the queue keeps it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub exchange: String,
    pub routing_key: String,
    /// The content header's properties in AMQP's own encoding, opaque here.
    pub properties: Bytes,
    pub body: Bytes,
}

/// What a message is to the queue beside its content.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Terms {
    /// In milliseconds of the queue's time.
    pub expires_at: Option<u64>,
    /// Messages of a higher one are served first.
    pub priority: u8,
}

/// A message that the queue gave up, on its way to another one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    pub number: MessageNumber,
    /// Empty if it is still on disk.
    pub message: Message,
    pub reason: Reason,
    /// Where it is then.
    pub paged: Option<Spot>,
}

/// One log entry: consecutive operations of one session, numbered from `first`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Command {
    pub session: Session,
    pub first: u64,
    pub operations: Vec<Operation>,
}

/// What a node asks of a queue on behalf of its clients. `channel` and `consumer` belong to the command's session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Operation {
    /// What sessions began with in format 1, where a node that restarted counted as a delivery that failed.
    Start,
    Publish {
        channel: u64,
        message: Message,
    },
    /// Adds a consumer; one that is there already stays as it is. `prefetch` of `None` (and of 0, as in AMQP's
    /// `basic.qos`) is unlimited, and so is a consumer without acks.
    Attach {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
        acks: Acks,
    },
    /// Removes a consumer; what it holds stays with its channel until settled.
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
    /// The channel is gone: its consumers are removed, what it held is requeued.
    CloseChannel {
        channel: u64,
    },
    /// Drops all ready messages.
    Purge {
        channel: u64,
    },
    /// Asks for the counts (`queue.declare` reports them).
    Count {
        channel: u64,
    },
    /// What format 1 said for [`Operation::GiveUp`]; there it counted as a delivery that failed.
    NodeLost {
        lost: Session,
    },
    /// The session's first operation: whatever an earlier incarnation of the node held goes back to the queue.
    Begin,
    /// A node found that `lost` has been silent for too long: all its channels count as gone. Its session may go on
    /// publishing if it comes back.
    GiveUp {
        lost: Session,
    },
    /// As [`Operation::Attach`], for a consumer that is served before those of a lower priority as long as it has
    /// credit. Those have 0.
    AttachFirst {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
        acks: Acks,
        priority: i32,
    },
    /// Ends the queue if, at this point of its log, it holds nothing (asked by `if_empty`) and nobody consumes
    /// (`if_unused`). From then on it takes and hands out nothing: what was not refused before is not lost by it.
    Delete {
        channel: u64,
        if_empty: bool,
        if_unused: bool,
    },
    /// As [`Operation::Publish`], for a message that says how long it lives, in milliseconds, or how urgent it is.
    PublishOn {
        channel: u64,
        message: Message,
        ttl: Option<u64>,
        priority: u8,
    },
    /// As [`Operation::AttachFirst`], for a consumer that wants to be the only one.
    AttachAlone {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
        acks: Acks,
        priority: i32,
    },
    /// From now on the consumer may hold so many messages; `None` is unlimited.
    Limit {
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
    },
    /// Time has passed: what is due happens now.
    Tick,
    /// These dead letters have arrived where they were sent.
    Bury {
        messages: Vec<MessageNumber>,
    },
    /// Policies have changed: from now on the queue goes by these arguments.
    Rule {
        arguments: Arguments,
    },
    /// The consumer gets nothing more, whatever it settles, until its next [`Operation::Limit`].
    Hold {
        channel: u64,
        consumer: u64,
    },
}

/// Whether the taker of a message acknowledges it.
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
    /// Back to its original position, as a delivery that failed (`basic.reject`): `redelivered` from now on.
    Requeue,
    /// The same, and not counted as failed (`basic.nack`).
    Release,
    /// Back to its original position as if it had never been handed out: its client has not seen it.
    Unseen,
}

/// A message on its way to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delivery {
    pub number: MessageNumber,
    /// Empty if it is still on disk: channels hear of it once it has been read.
    pub message: Message,
    pub redelivered: bool,
    /// How often the message was requeued before this delivery, for whatever reason.
    pub delivery_count: u32,
    /// How many deliveries before this one failed: the client rejected the message, or its channel ended under it.
    pub failures: u32,
    /// Where the message is on this node's disk, until it has been read.
    #[serde(skip)]
    pub paged: Option<Spot>,
}

/// What applying a command asks of the world. The same on every replica; each node picks its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Operation `sequence` of `session` has been applied, with this result. `channel` is 0 where it has none.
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
    /// The channel lost its consumers and all that it held (its node was given up as lost).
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
    /// For observers: the message now belongs to `by`, through this consumer of it or a get. Without acks it is
    /// settled right after.
    Assigned {
        message: MessageNumber,
        by: ChannelKey,
        consumer: Option<u64>,
        /// How often it was requeued before.
        count: u32,
    },
    /// For observers: the queue itself gives the message up, and hands it to nobody any more. Where dead letters go
    /// somewhere, it is settled once it has arrived there.
    GivenUp {
        message: MessageNumber,
        reason: Reason,
    },
    /// For observers: the message was published with a priority above the lowest.
    Ranked {
        message: MessageNumber,
        priority: u8,
    },
    /// For observers: the message is gone for good.
    Settled {
        message: MessageNumber,
    },
    /// The same of all messages with these numbers.
    SettledAll {
        numbers: std::ops::RangeInclusive<u64>,
    },
    /// For observers: the message is ready again.
    Requeued {
        message: MessageNumber,
    },
    /// For observers: the consumer may hold so many messages from now on.
    Limited {
        consumer: ConsumerKey,
        prefetch: Option<u32>,
    },
    /// For observers: the message that is ready again next was never sent to its client, and no delivery counts.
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
    /// The queue has ended, with so many messages ready.
    Deleted {
        ready: u64,
    },
    /// Not deleted: it is not empty.
    NotEmpty,
    /// Not deleted, or not attached: somebody consumes from it.
    InUse,
    /// Nothing was done: the queue has ended.
    Ended,
    /// The operation was applied, but its result was in a part of the log this node never saw (it received a
    /// snapshot instead).
    Missed,
    /// The message was refused: the queue is full.
    Full,
}
