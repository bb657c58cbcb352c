//! The history of a run: the events seen by clients and observed inside the brokers, in virtual time.
//!
//! Events are listed in the order in which they happened. The order is total because the simulation is single-threaded.
//! The history is the only input of the checkers.
//!
//! This crate is internal to Ferret, and any release may change it. `ferret-history` is the stable interface. Append a
//! new kind of event at the end of [`EventKind`], because the trace hash includes the position of each variant.

mod close_reason;
mod cluster_view;
#[doc(hidden)]
pub mod compat;
pub mod exercise;
mod pruned;
pub mod recorder;
pub mod simulation;
pub mod spool;
pub mod temporary;
pub mod tenant;

use std::time::Duration;

pub use close_reason::{CloseReason, CloseScope};
pub use cluster_view::ClusterView;
use ferret_record::{DiskSample, LinkSample};
use serde::{Deserialize, Serialize};
use warren_platform::{NodeId, Observation, Reason};

pub use self::{
    pruned::{Overview, PrunedEvents, ToleratedCounts},
    spool::Spool,
};

/// Virtual nanoseconds since the start of the simulation. In a run's output, time is counted from the start of the load
/// instead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nanos(pub u64);

impl Nanos {
    /// Returns this time relative to `zero`. Earlier times become 0.
    #[must_use]
    pub fn since(self, zero: Self) -> Self {
        Self(self.0.saturating_sub(zero.0))
    }

    /// Returns the time in seconds.
    #[expect(clippy::cast_precision_loss, reason = "for display only; virtual time stays far below 2^53 ns")]
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1e9
    }
}

/// Converts a duration to nanoseconds, saturating at `u64::MAX`.
pub fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// A client process of the workload, `pub-1` or `con-2`: an index into [`History::clients`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClientId(pub u32);

/// A queue of the scenario: an index into [`History::queues`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct QueueId(pub u32);

/// An exchange of the scenario: an index into [`History::exchanges`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ExchangeId(pub u32);

/// Identifies a client's request to change a queue, exchange or binding. Unique within a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChangeId(pub u32);

/// The declared behaviour of a queue: TTL, limits, dead-lettering, priorities and single active consumer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueRules {
    /// The message TTL in milliseconds.
    pub ttl_ms: Option<u64>,
    /// The maximum number of ready messages. On overflow, the queue drops the oldest message or refuses the new one.
    pub length_max: Option<u64>,
    /// The maximum total size of ready messages, in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    pub refuses: bool,
    /// Whether publishes refused on overflow are also dead-lettered (`reject-publish-dlx`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forwards_refused: bool,
    /// A message that is requeued more often than this is dropped or dead-lettered.
    pub delivery_limit: Option<u32>,
    /// The queue that receives this queue's dead letters.
    pub dead_letters: Option<QueueId>,
    /// The dead-letter exchange. `letter_key` is the dead-letter routing key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_key: Option<String>,
    /// Other queues that may receive dead letters, if the dead-letter exchange does not route them all to one queue.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub letters_also: Vec<QueueId>,
    /// The highest message priority that the queue supports.
    pub priorities: u8,
    /// Whether the queue delivers to only one consumer at a time (single active consumer).
    pub single_active: bool,
    /// Whether these rules are set through a policy, where possible, instead of through queue arguments.
    pub by_policy: bool,
}

impl QueueRules {
    /// Returns the queue's `x-overflow` value, or `None` for the default.
    pub fn overflow(&self) -> Option<&'static str> {
        self.refuses.then_some(if self.forwards_refused { "reject-publish-dlx" } else { "reject-publish" })
    }

    /// Returns all queues that may receive this queue's dead letters.
    pub fn letter_queues(&self) -> impl Iterator<Item = QueueId> {
        self.dead_letters.into_iter().chain(self.letters_also.iter().copied())
    }

    /// Returns whether the queue can drop a message that no client has received. A delivery limit allows this too,
    /// because every delivery may have gone to a consumer that had already disconnected.
    pub fn drop_unseen(&self) -> bool {
        let has_limit = self.length_max.is_some() || self.bytes_max.is_some();
        self.ttl_ms.is_some() || self.delivery_limit.is_some() || has_limit && !self.refuses
    }
}

/// Identifies an AMQP channel, uniquely within the run. A reconnect opens a channel with a new id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChannelId(pub u32);

/// Identifies a message. A retry after an unknown outcome has the same `sequence` and a new `attempt`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct MessageId {
    pub publisher: ClientId,
    pub sequence: u64,
    pub attempt: u32,
}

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
    /// The channel was closed or lost. `reason` is the stored form of a [`CloseReason`].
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
    /// A fault of the timeline began. `fault` is an index into [`History::faults`].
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
    /// removed, because released readers of the file reject unknown kinds, and stored seeds must keep their traces.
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

/// The events and metadata of a run, as input for the checkers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub clients: Vec<String>,
    pub queues: Vec<String>,
    pub nodes: Vec<NodeId>,
    /// Queues that hold one message, which clients use as a lock.
    pub locks: Vec<QueueId>,
    #[serde(default)]
    pub exchanges: Vec<String>,
    /// The rules of each queue, in the order of `queues`. A queue without an entry has the default rules.
    #[serde(default)]
    pub rules: Vec<QueueRules>,
    /// The routing, TTL and delay settings of clients that do more than publish to a named queue.
    #[serde(default)]
    pub publishing: Vec<Publishing>,
    /// Whether any step of the scenario skews clocks. Queues use those clocks to measure time.
    #[serde(default)]
    pub skewed_clocks: bool,
    /// How long a client may hold an unacked message, in milliseconds. `None` means 30 minutes.
    #[serde(default)]
    pub consumer_timeout_ms: Option<u64>,
    /// The largest body that may be published, in bytes. `None` if the run includes nodes of another version.
    #[serde(default)]
    pub body_max: Option<u64>,
    /// The minimum and maximum body size in bytes for each queue, in the order of `queues`, if known.
    #[serde(default)]
    pub bodies: Vec<[u64; 2]>,
    /// Each node's disk usage at the end of the run, in the order of `nodes`. Set only for simulated runs.
    #[serde(default)]
    pub stored_at_end: Vec<Stored>,
    /// A description of each fault of the timeline.
    pub faults: Vec<String>,
    pub events: Vec<Event>,
    /// Disk and link samples, used only for charts. They are neither checked nor stored in the history file.
    #[serde(skip)]
    pub samples: Samples,
    /// A summary of the events that a long run pruned from memory. The history file still has all events.
    #[serde(skip)]
    pub forgotten: PrunedEvents,
}

/// A node's disk usage, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// Bytes used by the log and its snapshots.
    pub log: u64,
    /// Bytes used by messages that queues have paged to disk.
    pub pages: u64,
}

/// The settings shared by all messages that one client publishes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publishing {
    pub client: ClientId,
    /// The bindings that match the client's messages, as (queue, binding index). `None` if the exchange routes by queue
    /// name or to all bound queues.
    pub taken_by: Option<Vec<(QueueId, u16)>>,
    /// The per-message TTL in milliseconds.
    pub ttl_ms: Option<u64>,
    /// How long the exchange delays the messages before routing them, in milliseconds.
    pub delay_ms: Option<u64>,
}

/// Disk and link activity, sampled at a fixed interval.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Samples {
    pub every_ns: u64,
    pub disks: Vec<DiskSample>,
    pub links: Vec<LinkSample>,
}

impl History {
    /// Returns a copy of the run's metadata, without events.
    pub fn without_events(&self) -> Self {
        Self {
            clients: self.clients.clone(),
            queues: self.queues.clone(),
            nodes: self.nodes.clone(),
            locks: self.locks.clone(),
            exchanges: self.exchanges.clone(),
            rules: self.rules.clone(),
            publishing: self.publishing.clone(),
            skewed_clocks: self.skewed_clocks,
            consumer_timeout_ms: self.consumer_timeout_ms,
            body_max: self.body_max,
            bodies: self.bodies.clone(),
            faults: self.faults.clone(),
            ..Self::default()
        }
    }

    /// Makes all times relative to `zero`, the start of the load, to match the scenario's times. Earlier events get
    /// time 0 and keep their order.
    pub fn rebase_time(&mut self, zero: Nanos) {
        for event in &mut self.events {
            event.at = event.at.since(zero);
            if let EventKind::Exercised(exercise::Outcome::Failed(failure)) = &mut event.kind {
                failure.requests.iter_mut().for_each(|(at, _)| *at = at.since(zero));
            }
        }
        self.samples.rebase_time(zero);
    }

    /// Returns the events that the history file has.
    pub fn stored_events(&self) -> impl Iterator<Item = &Event> {
        self.events.iter().filter(|event| event.kind.is_stored())
    }

    /// Removes the events for which `keep` returns false.
    pub fn retain(&mut self, keep: impl Fn(&EventKind) -> bool) {
        let checked = self.events.iter().take(self.forgotten.gaps_end);
        self.forgotten.gaps_end -= checked.filter(|event| !keep(&event.kind)).count();
        self.events.retain(|event| keep(&event.kind));
    }
}

impl Samples {
    fn rebase_time(&mut self, zero: Nanos) {
        let Some(before) = zero.0.checked_div(self.every_ns) else { return };
        self.disks.retain_mut(|sample| rebase_sample(&mut sample.sample, before));
        self.links.retain_mut(|sample| rebase_sample(&mut sample.sample, before));
    }
}

/// Subtracts `before` from a sample index. Returns `false` if the sample precedes `before` and should be dropped.
fn rebase_sample(sample: &mut u64, before: u64) -> bool {
    let is_kept = *sample >= before;
    *sample = sample.saturating_sub(before);
    is_kept
}

/// Limits the size of an event, because a busy cluster produces tens of thousands of events per second.
const _: () = assert!(size_of::<Event>() <= 72, "`Event` is too large: box the fields of rare variants");
