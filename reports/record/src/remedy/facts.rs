//! An observation about one chain of events, from a fault to its damage.

use super::{Advice, Remedy, rules};

/// Each fact is about the process, the message or the queue of one chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    // Connections and channels.
    ConnectionLost,
    /// The process opened another connection.
    Reconnected,
    /// The connection no longer reached its node, and the client did not notice that.
    DeadConnection,
    HasHeartbeats,
    /// The broker closed the connection for missed heartbeats while the client held a delivery.
    SilentDuringWork,
    /// The broker closed the channel, and no other one continued its work.
    ChannelAbandoned,
    RapidAttemptsToConnect,
    /// The client made no progress while only its own node was unavailable.
    WaitedForNode,
    /// That node ran, and could not reach the others.
    NodeCutOff,

    // Consumers.
    ConsumerCancelled,
    /// The consumer was interrupted, and never subscribed again.
    ConsumerStopped,
    /// It subscribed again only long after the fault.
    SubscribedLate,
    /// It stayed far below its earlier rate or prefetch.
    ConsumerSlowed,
    /// Its acks waited, because the broker had blocked its connection for publishing.
    AcksBlocked,
    AutomaticAck,
    /// The consumer acked later deliveries, and left this one unsettled.
    AckForgotten,
    /// An unread result of Celery's backend `rpc://` stayed unacked.
    UnreadCeleryResult,
    /// A tag of an earlier channel was used on a later one.
    StaleTag,
    AckedOutOfOrder,
    /// The client had cancelled its consumer, and kept working on its messages.
    WorkedAfterCancel,
    /// The message waited, while a consumer of another queue received nothing.
    OtherQueueIdle,

    // Publishers.
    /// The publisher was interrupted, and never published again.
    PublisherStopped,
    /// The message reached no queue, and was not published again.
    NotPublishedAgain,
    UsesConfirms,
    /// The publisher closed its channel with an open transaction.
    Uncommitted,
    /// The exchange has subscribers, and had no route for the message.
    Unrouted,
    /// A named exchange had no lasting subscriber.
    NoSubscriber,
    /// The message that a handler or a relay publishes without faults reached no queue.
    OutputMissing,
    /// The process acked the input of that message, and did not get the input again.
    InputAcked,
    /// The process answered the request that causes that message with a success.
    RequestAccepted,
    /// The process has stored the work that causes that message.
    StoredBeforePublish,
    /// A server sent a reply, and its client neither received it nor asked again.
    ReplyMissed,
    /// A handler looked for a row whose transaction the publisher had not committed.
    ReadBeforeCommit,

    // Queues.
    /// A TTL, a limit or a rejection removed the message.
    Discarded,
    HasDeadLetterExchange,
    DeadLetterUnrouted,
    /// A dead letter did not reach its queue during the fault of a node.
    DeadLetterLostInFault,
    DeadLettersAtLeastOnce,
    /// A node has logged that dead letters form a cycle.
    DeadLetterCycle,
    /// The publisher sent the header `x-death` itself.
    CopiedDeathHeader,
    /// `x-expires` deleted the queue with its messages.
    QueueExpired,
    /// A confirmed message was lost, and was not persistent or had no replicas. Or it can be lost so.
    NotDurable,
    /// The message came back to its consumer again and again.
    RetriedWithoutEnd,
    /// The queue has a delivery limit that the user has set.
    HasDeliveryLimit,
    /// Each of its returns was the end of a channel that held other messages too.
    ReturnedWithOthers,
    /// RabbitMQ's default delivery limit drops a message that was acked in the end.
    OverDefaultLimit,

    // The work of a handler.
    /// A power loss undid writes.
    UnsyncedWritesLost,
    /// The consumer acked the message before its write had succeeded.
    AckedBeforeWrite,
    /// It acked the message after a request had failed, and did not try again.
    AckedAfterError,
    /// It received the message again, and repeated a write.
    RepeatedWrite,
    /// It received the message again after an attempt without the write, and skipped it.
    SkippedRedelivery,
    /// Its data has the id of the message, apart from the damaged write.
    StoresMessageId,
    /// The copies of the message have different ids.
    NewIdInRetry,
    /// It handled SIGTERM, and exited with an unacked message.
    ExitedBeforeAck,
    /// One handler repeated a committed write on a new connection.
    RetriedCommittedWrite,
    /// A request to another service took effect twice.
    RepeatedRequest,
    HasIdempotencyKey,
    /// A handler wrote a value that it had computed from a stale read.
    LostUpdate,
    /// Two handlers found no row, and both inserted one.
    BothInserted,
    /// The write of an earlier message replaced that of a later one.
    OlderWriteWon,
    /// The client took the reply to one request for the reply to another.
    WrongReplyUsed,
}

/// The facts of one chain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Facts(u128);

impl Facts {
    pub const NONE: Self = Self(0);

    pub fn of(facts: &[Fact]) -> Self {
        facts.iter().fold(Self::NONE, |all, fact| all.with(*fact, true))
    }

    /// Adds `fact` if it `holds`.
    #[must_use]
    pub fn with(self, fact: Fact, holds: bool) -> Self {
        Self(self.0 | u128::from(holds) << fact as u32)
    }

    pub fn has(self, fact: Fact) -> bool {
        self.0 >> fact as u32 & 1 == 1
    }

    /// Returns the remedy for the earliest link that these facts show, unless it is in place already.
    pub fn remedy(self) -> Option<Remedy> {
        rules::choose(self)
    }

    /// Returns [`Self::remedy`] for a finding that is its own evidence.
    pub fn advice(self) -> Option<Advice> {
        self.remedy().map(Advice::of)
    }

    /// Returns [`Self::remedy`] with the events that show these facts.
    pub fn because(self, evidence: String) -> Option<Advice> {
        Some(Advice { evidence: Some(evidence), ..self.advice()? })
    }
}

impl From<Fact> for Facts {
    fn from(fact: Fact) -> Self {
        Self::of(&[fact])
    }
}
