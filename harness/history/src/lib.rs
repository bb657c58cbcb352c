//! What happened, as seen at the client boundary and inside the brokers, in virtual time.
//!
//! The order of events in a history is the order in which they happened; the simulation is single-threaded, so it is
//! total. Checkers need nothing else.

mod cluster_view;
mod forgotten;
pub mod recorder;
pub mod spool;
pub mod temporary;

use std::time::Duration;

pub use cluster_view::ClusterView;
use ferret_reports::{DiskSample, LinkSample};
use serde::{Deserialize, Serialize};
use warren_platform::{NodeId, Observation, Reason};

pub use self::{
    forgotten::{Allowed, Forgotten, Overview},
    spool::Spool,
};

/// Virtual nanoseconds since the start of the simulation; in what a run leaves, since the beginning of its load.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Nanos(pub u64);

impl Nanos {
    /// The same time counted from `zero`; what was before it counts as that moment.
    #[must_use]
    pub fn since(self, zero: Self) -> Self {
        Self(self.0.saturating_sub(zero.0))
    }

    /// In virtual seconds.
    #[expect(clippy::cast_precision_loss, reason = "for people; virtual time stays far below 2^53 ns")]
    pub fn seconds(self) -> f64 {
        self.0 as f64 / 1e9
    }
}

/// A duration in nanoseconds; one that is too long for them, which no run comes to, is the longest.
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

/// A change of queues, exchanges or bindings that a client asked for: a number of the run's own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChangeId(pub u32);

/// What a queue was declared to do by itself with messages and consumers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueRules {
    /// Messages are given up after so many milliseconds.
    pub ttl_ms: Option<u64>,
    /// How many messages may be ready; one too many costs the oldest its place, or is refused.
    pub length_max: Option<u64>,
    /// The same in bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes_max: Option<u64>,
    pub refuses: bool,
    /// What is refused is a dead letter too (`reject-publish-dlx`).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub forwards_refused: bool,
    /// A message that was put back more often is given up.
    pub delivery_limit: Option<u32>,
    /// Where messages go that were given up.
    pub dead_letters: Option<QueueId>,
    /// The exchange through which they get there, and the key that they have from then on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_exchange: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub letter_key: Option<String>,
    /// Where some of them may go, if that exchange does not take all of them to one place.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub letters_also: Vec<QueueId>,
    /// The highest priority.
    pub priorities: u8,
    /// One consumer is served at a time.
    pub single_active: bool,
    /// A policy says so, where one can, and not the queue's declaration.
    pub by_policy: bool,
}

impl QueueRules {
    /// Its `x-overflow`, unless that is the default.
    pub fn overflow(&self) -> Option<&'static str> {
        self.refuses.then_some(if self.forwards_refused { "reject-publish-dlx" } else { "reject-publish" })
    }

    /// The queues that may get what was given up.
    pub fn letter_queues(&self) -> impl Iterator<Item = QueueId> {
        self.dead_letters.into_iter().chain(self.letters_also.iter().copied())
    }

    /// Whether a message can leave the queue without anybody's having asked for it or seen it. Where there is a limit
    /// to how often it may come back, each time may have been on its way to somebody who was gone.
    pub fn drop_unseen(&self) -> bool {
        let has_limit = self.length_max.is_some() || self.bytes_max.is_some();
        self.ttl_ms.is_some() || self.delivery_limit.is_some() || has_limit && !self.refuses
    }
}

/// One life of one AMQP channel, unique in the run. A reconnect opens a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ChannelId(pub u32);

/// A message's identity. Retrying an unknown outcome is a new attempt of the same sequence.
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

/// The connection that a new channel is on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Connection {
    #[default]
    New,
    /// That of the client's channel before.
    Kept,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum EventKind {
    /// A client has a new channel, through `node`.
    ChannelOpened {
        client: ClientId,
        channel: ChannelId,
        node: NodeId,
        #[serde(default)]
        connection: Connection,
    },
    /// The broker asks the channel's publisher to hold back (`connection.blocked`), or lets it on.
    Blocked {
        channel: ChannelId,
    },
    Unblocked {
        channel: ChannelId,
    },
    /// The channel is gone, for whatever reason.
    ChannelLost {
        channel: ChannelId,
        reason: String,
    },
    /// A publish was handed to the socket.
    Publish {
        message: MessageId,
        queue: QueueId,
        channel: ChannelId,
    },
    /// What became of a publish, as far as its publisher will ever know.
    PublishOutcome {
        message: MessageId,
        outcome: PublishOutcome,
    },
    /// The channel's publisher heard of a publish that it had not open.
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
    /// `basic.get` was sent; the reply is the next [`EventKind::GetReply`] of the channel. A channel has at most one
    /// get under way; one that is lost before the reply has an unknown outcome.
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
    /// A settle was handed to the socket. It has no reply.
    Settle {
        channel: ChannelId,
        tag: u64,
        settle: Settle,
    },
    /// A fault of the timeline began, index into [`History::faults`].
    FaultBegan {
        fault: u32,
    },
    FaultEnded {
        fault: u32,
    },
    /// The fault that has just begun may harm this node or client. What no fault names, none explains.
    FaultHits {
        fault: u32,
        victim: Victim,
    },
    /// A node's process started, ended by a kill, or lost power.
    NodeUp {
        node: NodeId,
    },
    NodeDown {
        node: NodeId,
        how: NodeDown,
    },
    /// A fault took from the node's disk what had been synced there (a new disk, bit rot, a misdirected write): no
    /// promise of the node from before counts any more.
    SyncedDataLost {
        node: NodeId,
    },
    /// From now on a fault keeps the node from counting time as it should: its process is held or polled slowly, or its
    /// clock runs slow or stands. What it does after a while, it does late.
    Slowed {
        node: NodeId,
    },
    /// The node counts time again.
    UpToSpeed {
        node: NodeId,
    },
    Observed {
        node: NodeId,
        observation: Observation,
    },
    /// The phases of a run.
    LoadStopped,
    Healed,
    /// The final emptying of all queues begins. Drain clients are ordinary clients that never publish.
    /// The final drain goes round the nodes, for the first time or again.
    DrainBegan,
    /// `complete`: every queue was found empty, through every node, with every node up.
    DrainEnded {
        complete: bool,
        reason: String,
    },
    /// The history ends here: since the event before, nothing happened.
    Ended,
    /// How the publish right behind it is routed, where that is not by the default exchange and mandatory.
    Routed {
        message: MessageId,
        exchange: Option<ExchangeId>,
        mandatory: bool,
    },
    /// A client asks for a change. Recorded only where the scenario lets anybody rely on what others declare.
    ChangeAsked {
        id: ChangeId,
        client: ClientId,
        change: Change,
    },
    /// How it went, as far as its client will ever know.
    ChangeAnswered {
        id: ChangeId,
        outcome: ChangeOutcome,
    },
    /// The broker says that the channel's consumer of the queue is attached.
    Subscribed {
        channel: ChannelId,
        queue: QueueId,
    },
    /// The client closed its connection in order, and the broker agreed: what it had acked before stays acked.
    ClosedInOrder {
        channel: ChannelId,
    },
    /// `basic.cancel` was sent.
    Cancel {
        channel: ChannelId,
        queue: QueueId,
    },
    /// The consumer of the queue is no more, by its own wish or the broker's. Whatever it was sent has arrived.
    Unsubscribed {
        channel: ChannelId,
        queue: QueueId,
    },
    /// What the channel has just received came as a dead letter: `from` that queue, for this reason, and so many times
    /// by now.
    CameDead {
        channel: ChannelId,
        from: QueueId,
        reason: Reason,
        count: u32,
    },
    /// An operator who asked for it was told that the node votes in the queue from now on, or no more.
    VoterChanged {
        queue: QueueId,
        node: NodeId,
        votes: bool,
    },
    /// The node is asked to end, as an init system does it.
    AskedToStop {
        node: NodeId,
        fault: u32,
    },
    /// All consumers of the channel have this prefetch together (`basic.qos` with `global`); 0 is unlimited.
    SharedPrefetch {
        channel: ChannelId,
        prefetch: u16,
    },
    /// All consumers of the channel ask for this priority (`x-priority`), which is not 0.
    ConsumerPriority {
        channel: ChannelId,
        priority: i32,
    },
    /// What a subscriber does and sees with its temporary queue. Its channels are in no other event.
    Temporary {
        client: ClientId,
        step: temporary::Step,
    },
    /// The publish that follows reached no known queue. In runs of earlier versions it precedes an outcome, and means
    /// that the queue may drop the message by its own rules.
    Unowed {
        message: MessageId,
    },
    /// The broker has answered the `tx.commit` that followed the settle of this tag.
    SettleCommitted {
        channel: ChannelId,
        tag: u64,
    },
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
    /// A fanout exchange routes to every queue that is bound, without a key; a direct one to the queue that the key
    /// names.
    DeclareExchange {
        exchange: ExchangeId,
        fanout: bool,
    },
    Bind {
        exchange: ExchangeId,
        queue: QueueId,
        /// Which of the queue's bindings there, from 0 on.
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
    /// Whether it removes something.
    pub fn takes_away(self) -> bool {
        !matches!(self, Self::DeclareQueue { .. } | Self::DeclareExchange { .. } | Self::Bind { .. })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ChangeOutcome {
    Done,
    /// The broker refused, and changed nothing.
    Refused,
    /// Connection or channel lost, or timed out, before an answer: it may still take effect at any later time.
    Unknown,
}

/// Whom a fault may harm.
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
    /// Connection or channel lost, or timed out, before an answer.
    Unknown,
}

/// What a publisher could make nothing of.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Stray {
    /// A confirm or refusal for a tag that was never used, or was answered before.
    Outcome { tag: u64, outcome: PublishOutcome },
    /// A `basic.return`; `None`: its body does not parse as one of ours.
    Return { message: Option<MessageId> },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Delivery {
    /// `None`: the body does not parse as one of ours.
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
    /// The process was killed; the machine and its page cache live on.
    Killed,
    /// The machine lost power; unsynced data is gone.
    PowerLost,
    /// The process ended by itself.
    Exited,
    /// The process was told to end, and did.
    Stopped,
}

/// A whole run, ready to be judged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    pub clients: Vec<String>,
    pub queues: Vec<String>,
    pub nodes: Vec<NodeId>,
    /// Queues that hold one message, which clients use as a lock.
    pub locks: Vec<QueueId>,
    #[serde(default)]
    pub exchanges: Vec<String>,
    /// What each queue does by itself, in their order; those that are left out do nothing.
    #[serde(default)]
    pub rules: Vec<QueueRules>,
    /// How clients publish for whom the queue's name does not say it all.
    #[serde(default)]
    pub publishing: Vec<Publishing>,
    /// Some step makes clocks wrong: queues count by them.
    #[serde(default)]
    pub skewed_clocks: bool,
    /// How long a client may keep a message, in milliseconds; `None`: half an hour.
    #[serde(default)]
    pub consumer_timeout_ms: Option<u64>,
    /// Bytes of the largest body that may be published; `None` where nodes of another version take part.
    #[serde(default)]
    pub body_max: Option<u64>,
    /// Bytes of the smallest and of the largest body that can be in each queue, in their order, if that is known.
    #[serde(default)]
    pub bodies: Vec<[u64; 2]>,
    /// What is on each node's disk at the end, in the order of the nodes. Only simulated runs tell.
    #[serde(default)]
    pub stored_at_end: Vec<Stored>,
    /// What each fault of the timeline was, in words.
    pub faults: Vec<String>,
    pub events: Vec<Event>,
    /// For pictures only: no checker looks at them, and no file of the history holds them.
    #[serde(skip)]
    pub samples: Samples,
    /// What is missing of a long run. Its file has all events.
    #[serde(skip)]
    pub forgotten: Forgotten,
}

/// Bytes on a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The log, with its snapshots.
    pub log: u64,
    /// Messages that queues keep on disk.
    pub pages: u64,
}

/// What all messages of a client have in common.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Publishing {
    pub client: ClientId,
    /// The bindings that take its messages, by their queues and numbers there. `None`: its exchange routes by the names
    /// of queues, or to all that are bound.
    pub taken_by: Option<Vec<(QueueId, u16)>>,
    /// How long the messages live.
    pub ttl_ms: Option<u64>,
    /// How long their exchange is to keep them first.
    pub delay_ms: Option<u64>,
}

/// What disks and links did, counted every so often.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Samples {
    pub every_ns: u64,
    pub disks: Vec<DiskSample>,
    pub links: Vec<LinkSample>,
}

impl History {
    /// What is known of the run apart from what happened in it.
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

    /// Counts time from `zero`, the beginning of the load, as the scenario does. What was before it stays in its order.
    pub fn count_from(&mut self, zero: Nanos) {
        for event in &mut self.events {
            event.at = event.at.since(zero);
        }
        self.samples.count_from(zero);
    }
}

impl Samples {
    fn count_from(&mut self, zero: Nanos) {
        let Some(before) = zero.0.checked_div(self.every_ns) else { return };
        self.disks.retain_mut(|sample| later(&mut sample.sample, before));
        self.links.retain_mut(|sample| later(&mut sample.sample, before));
    }
}

/// Whether a sample comes after so many, which no longer count.
fn later(sample: &mut u64, before: u64) -> bool {
    let later = *sample >= before;
    *sample = sample.saturating_sub(before);
    later
}

/// Bytes. A second of a busy cluster is some ten thousand events.
const _: () = assert!(size_of::<Event>() <= 72, "box what is rare");
