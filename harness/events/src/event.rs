//! The kinds of events, and their details.

use serde::{Deserialize, Serialize};
use warren_platform::{NodeId, Observation, Reason};

use crate::{ChangeId, ChannelId, ClientId, ExchangeId, MessageId, Nanos, QueueId, exercise, temporary, tenant};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub at: Nanos,
    pub kind: EventKind,
}

/// Whether a channel was opened on a new connection or an existing one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Connection {
    #[default]
    New,
    /// The connection of the client's previous channel.
    Kept,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EventKind {
    /// A client opened a channel to `node`.
    ChannelOpened {
        client: ClientId,
        channel: ChannelId,
        node: NodeId,
        #[serde(default)]
        connection: Connection,
    },
    /// The broker blocked the channel's publisher (`connection.blocked`).
    Blocked {
        channel: ChannelId,
    },
    Unblocked {
        channel: ChannelId,
    },
    /// The channel was closed or lost. `reason` is the stored form of a [`crate::CloseReason`].
    ChannelLost {
        channel: ChannelId,
        reason: String,
    },
    /// A publish was written to the socket.
    Publish {
        message: MessageId,
        queue: QueueId,
        channel: ChannelId,
    },
    /// The final outcome of a publish, as seen by the publisher.
    PublishOutcome {
        message: MessageId,
        outcome: PublishOutcome,
    },
    /// The channel's publisher received a confirm, nack or return that matches no outstanding publish.
    Stray {
        channel: ChannelId,
        what: Stray,
    },
    /// `basic.consume` was sent. `prefetch` 0 is unlimited.
    Subscribe {
        channel: ChannelId,
        queue: QueueId,
        prefetch: u16,
        no_ack: bool,
    },
    Deliver {
        channel: ChannelId,
        queue: QueueId,
        delivery: Delivery,
    },
    /// `basic.get` was sent. The reply is the channel's next [`EventKind::GetReply`]. A channel has at most one get in
    /// flight. If the channel is lost before the reply, the outcome is unknown.
    Get {
        channel: ChannelId,
        queue: QueueId,
        no_ack: bool,
    },
    GetReply {
        channel: ChannelId,
        queue: QueueId,
        delivery: Option<Delivery>,
    },
    /// An ack, nack or reject was written to the socket. The broker does not reply to these.
    Settle {
        channel: ChannelId,
        tag: u64,
        settle: Settle,
    },
    /// A fault of the timeline began. `fault` is an index into [`crate::History::faults`].
    FaultBegan {
        fault: u32,
    },
    FaultEnded {
        fault: u32,
    },
    /// The fault that just began may affect this node or client. A fault explains failures only of the victims that it
    /// lists.
    FaultHits {
        fault: u32,
        victim: Victim,
    },
    /// A node's process started.
    NodeUp {
        node: NodeId,
    },
    NodeDown {
        node: NodeId,
        how: NodeDown,
    },
    /// A fault destroyed fsynced data on the node's disk (disk replacement, bit rot or a misdirected write). The node's
    /// earlier durability guarantees no longer apply.
    SyncedDataLost {
        node: NodeId,
    },
    /// A fault now delays the node's timers: its process is paused or slowed, or its clock is slow or frozen.
    Slowed {
        node: NodeId,
    },
    /// The node's timers run at normal speed again.
    UpToSpeed {
        node: NodeId,
    },
    Observed {
        node: NodeId,
        observation: Observation,
    },
    /// The load phase of the run ended.
    LoadStopped,
    Healed,
    /// A round of the final drain began. Each round empties all queues through each node in turn. Drain clients are
    /// ordinary clients that never publish.
    DrainBegan,
    /// The final drain ended. `complete` means that all nodes were up and every queue was found empty through every
    /// node.
    DrainEnded {
        complete: bool,
        reason: String,
    },
    /// Marks the end time of the history. Nothing has happened since the previous event.
    Ended,
    /// The routing of the publish that immediately follows. Omitted for a mandatory publish to the default exchange.
    Routed {
        message: MessageId,
        exchange: Option<ExchangeId>,
        mandatory: bool,
    },
    /// A client requested a topology change. Recorded only if the scenario lets clients rely on each other's
    /// declarations.
    ChangeAsked {
        id: ChangeId,
        client: ClientId,
        change: Change,
    },
    /// The final outcome of a topology change, as seen by the client that requested it.
    ChangeAnswered {
        id: ChangeId,
        outcome: ChangeOutcome,
    },
    /// The broker confirmed the channel's subscription to the queue.
    Subscribed {
        channel: ChannelId,
        queue: QueueId,
    },
    /// The client completed the connection close handshake, so its earlier acks are final.
    ClosedInOrder {
        channel: ChannelId,
    },
    /// `basic.cancel` was sent.
    Cancel {
        channel: ChannelId,
        queue: QueueId,
    },
    /// The client or the broker cancelled the consumer of the queue. All deliveries sent to the consumer have arrived.
    Unsubscribed {
        channel: ChannelId,
        queue: QueueId,
    },
    /// The message that the channel just received was dead-lettered from the queue `from` for `reason`, `count` times
    /// so far.
    CameDead {
        channel: ChannelId,
        from: QueueId,
        reason: Reason,
        count: u32,
    },
    /// The broker confirmed an operator's request to add or remove the node as a voter of the queue.
    VoterChanged {
        queue: QueueId,
        node: NodeId,
        votes: bool,
    },
    /// The node was signalled to shut down gracefully, as by an init system.
    AskedToStop {
        node: NodeId,
        fault: u32,
    },
    /// The channel's consumers share this prefetch limit (`basic.qos` with `global`). 0 is unlimited.
    SharedPrefetch {
        channel: ChannelId,
        prefetch: u16,
    },
    /// All consumers of the channel use this non-zero priority (`x-priority`).
    ConsumerPriority {
        channel: ChannelId,
        priority: i32,
    },
    /// A step in a subscriber's use of its temporary queue. The subscriber's channels appear in no other event.
    Temporary {
        client: ClientId,
        step: temporary::Step,
    },
    /// The publish that follows reached no known queue. In histories from earlier versions, this event precedes an
    /// outcome and means that the queue may drop the message by its own rules.
    Unowed {
        message: MessageId,
    },
    /// The broker has answered the `tx.commit` that followed the settle of this tag.
    SettleCommitted {
        channel: ChannelId,
        tag: u64,
    },
    /// The channel's next subscription reads a stream from the offset `from`, or else from its first message.
    StreamRead {
        channel: ChannelId,
        from: Option<u64>,
        /// Whether the final drain reads. Its deliveries are the content of the stream.
        is_final: bool,
    },
    /// The message that the channel just received has this offset in its stream.
    StreamOffset {
        channel: ChannelId,
        offset: u64,
    },
    /// The dead letter that the channel just received still has its `expiration` property.
    KeptExpiration {
        channel: ChannelId,
    },
    /// The tenant client got the reply to a request.
    #[serde(skip)]
    TenantCall {
        request: Box<tenant::Request>,
        reply: tenant::Reply,
    },
    /// An exercise of the model client ended.
    #[serde(skip)]
    Exercised(exercise::Outcome),
}

impl EventKind {
    /// Returns whether events of this kind enter the trace hash and the history file. The others are checked and then
    /// removed, because stored seeds must keep their traces.
    pub fn is_stored(&self) -> bool {
        !matches!(self, Self::TenantCall { .. } | Self::Exercised(_))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Change {
    DeclareQueue {
        queue: QueueId,
    },
    DeleteQueue {
        queue: QueueId,
        if_empty: bool,
        if_unused: bool,
    },
    Purge {
        queue: QueueId,
    },
    /// Declares a fanout or direct exchange. A fanout exchange routes to all bound queues. A direct exchange routes to
    /// the queue named by the routing key.
    DeclareExchange {
        exchange: ExchangeId,
        fanout: bool,
    },
    Bind {
        exchange: ExchangeId,
        queue: QueueId,
        /// The zero-based index among this queue's bindings to this exchange.
        #[serde(default)]
        number: u16,
    },
    Unbind {
        exchange: ExchangeId,
        queue: QueueId,
        #[serde(default)]
        number: u16,
    },
    DeleteExchange {
        exchange: ExchangeId,
    },
}

impl Change {
    /// Returns whether the change is a delete, purge or unbind.
    pub fn is_removal(self) -> bool {
        !matches!(self, Self::DeclareQueue { .. } | Self::DeclareExchange { .. } | Self::Bind { .. })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChangeOutcome {
    Done,
    /// The broker refused, and changed nothing.
    Refused,
    /// The connection or channel was lost, or the request timed out, before a reply. The change may still take effect
    /// at any later time.
    Unknown,
}

/// A node or client that a fault may affect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Victim {
    Node(NodeId),
    Client(ClientId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum PublishOutcome {
    Confirmed,
    Nacked,
    Returned,
    /// The connection or channel was lost, or the publish timed out, before the broker replied.
    Unknown,
}

/// A reply from the broker that matches no outstanding publish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Stray {
    /// A confirm or nack for a tag that was never used or already had an outcome.
    Outcome { tag: u64, outcome: PublishOutcome },
    /// A `basic.return`. `message` is `None` if the body does not parse as a workload message.
    Return { message: Option<MessageId> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delivery {
    /// `None` if the body does not parse as a workload message.
    pub message: Option<MessageId>,
    pub redelivered: bool,
    pub delivery_count: Option<u32>,
    pub tag: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Settle {
    Ack { multiple: bool },
    Reject { requeue: bool },
    Nack { requeue: bool, multiple: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum NodeDown {
    /// The process was killed. The machine and its page cache are unaffected.
    Killed,
    /// The machine lost power; unsynced data is gone.
    PowerLost,
    /// The process ended by itself.
    Exited,
    /// The process shut down on request.
    Stopped,
}

/// Limits the size of an event, because a busy cluster produces tens of thousands of events per second.
const _: () = assert!(size_of::<Event>() <= 72, "`Event` is too large: box the fields of rare variants");
