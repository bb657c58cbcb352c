//! The released events.

use serde::{Deserialize, Serialize};
use warren_platform::{NodeId, Observation, Reason};

use crate::{
    Change, ChangeId, ChangeOutcome, ChannelId, ClientId, Connection, Delivery, ExchangeId, MessageId, Nanos, NodeDown,
    PublishOutcome, QueueId, Settle, Stray, Victim, temporary,
};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    pub at: Nanos,
    pub kind: EventKind,
}

impl From<Event> for crate::Event {
    fn from(event: Event) -> Self {
        Self { at: event.at, kind: event.kind.into() }
    }
}

impl Event {
    /// Returns `None` for a kind of event that was added after the release.
    #[doc(hidden)]
    pub fn from_model(event: crate::Event) -> Option<Self> {
        Some(Self { at: event.at, kind: EventKind::from_model(event.kind)? })
    }
}

/// Defines the released enum, and its conversions to and from the variants of the same names.
macro_rules! released_kinds {
    ($($kind:ident $({ $($(#[$attribute:meta])* $field:ident: $type:ty),* })?,)*) => {
        /// What happened. [`crate::EventKind`] documents each variant.
        #[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
        pub enum EventKind {
            $($kind $({ $($(#[$attribute])* $field: $type),* })?,)*
        }

        impl From<EventKind> for crate::EventKind {
            fn from(kind: EventKind) -> Self {
                match kind {
                    $(EventKind::$kind $({ $($field),* })? => Self::$kind $({ $($field),* })?,)*
                }
            }
        }

        impl EventKind {
            pub(super) fn is_released(kind: &crate::EventKind) -> bool {
                matches!(kind, $(crate::EventKind::$kind { .. })|*)
            }

            /// Returns `None` for a kind of event that was added after the release.
            #[doc(hidden)]
            pub fn from_model(kind: crate::EventKind) -> Option<Self> {
                match kind {
                    $(crate::EventKind::$kind $({ $($field),* })? => Some(Self::$kind $({ $($field),* })?),)*
                    _ => None,
                }
            }
        }
    };
}

released_kinds! {
    ChannelOpened { client: ClientId, channel: ChannelId, node: NodeId, #[serde(default)] connection: Connection },
    Blocked { channel: ChannelId },
    Unblocked { channel: ChannelId },
    ChannelLost { channel: ChannelId, reason: String },
    Publish { message: MessageId, queue: QueueId, channel: ChannelId },
    PublishOutcome { message: MessageId, outcome: PublishOutcome },
    Stray { channel: ChannelId, what: Stray },
    Subscribe { channel: ChannelId, queue: QueueId, prefetch: u16, no_ack: bool },
    Deliver { channel: ChannelId, queue: QueueId, delivery: Delivery },
    Get { channel: ChannelId, queue: QueueId, no_ack: bool },
    GetReply { channel: ChannelId, queue: QueueId, delivery: Option<Delivery> },
    Settle { channel: ChannelId, tag: u64, settle: Settle },
    FaultBegan { fault: u32 },
    FaultEnded { fault: u32 },
    FaultHits { fault: u32, victim: Victim },
    NodeUp { node: NodeId },
    NodeDown { node: NodeId, how: NodeDown },
    SyncedDataLost { node: NodeId },
    Slowed { node: NodeId },
    UpToSpeed { node: NodeId },
    Observed { node: NodeId, observation: Observation },
    LoadStopped,
    Healed,
    DrainBegan,
    DrainEnded { complete: bool, reason: String },
    Ended,
    Routed { message: MessageId, exchange: Option<ExchangeId>, mandatory: bool },
    ChangeAsked { id: ChangeId, client: ClientId, change: Change },
    ChangeAnswered { id: ChangeId, outcome: ChangeOutcome },
    Subscribed { channel: ChannelId, queue: QueueId },
    ClosedInOrder { channel: ChannelId },
    Cancel { channel: ChannelId, queue: QueueId },
    Unsubscribed { channel: ChannelId, queue: QueueId },
    CameDead { channel: ChannelId, from: QueueId, reason: Reason, count: u32 },
    VoterChanged { queue: QueueId, node: NodeId, votes: bool },
    AskedToStop { node: NodeId, fault: u32 },
    SharedPrefetch { channel: ChannelId, prefetch: u16 },
    ConsumerPriority { channel: ChannelId, priority: i32 },
    Temporary { client: ClientId, step: temporary::Step },
    Unowed { message: MessageId },
    SettleCommitted { channel: ChannelId, tag: u64 },
}
