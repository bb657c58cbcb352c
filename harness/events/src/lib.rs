//! The history of a run: the events seen by clients and observed inside the brokers, in virtual time.
//!
//! Events are listed in the order in which they happened. The order is total because the simulation is single-threaded.
//! The history is the only input of the checkers.
//!
//! Append a new kind of event at the end of [`EventKind`], because the trace hash includes the position of each
//! variant.

pub mod broker_steps;
pub mod clocks;
mod close_reason;
mod cluster_view;
pub mod conditions;
mod event;
pub mod exercise;
pub mod fault_periods;
mod history;
mod numbering;
pub mod operator;
mod pruned;
pub mod recorder;
pub mod releases;
mod rules;
pub mod simulation;
pub mod spool;
pub mod temporary;
pub mod tenant;

use std::time::Duration;

pub use close_reason::{CloseReason, CloseScope};
pub use cluster_view::ClusterView;
use serde::{Deserialize, Serialize};

pub use self::{
    event::{
        Change, ChangeOutcome, Connection, Delivery, Event, EventKind, NodeDown, PublishOutcome, Settle, Stray, Victim,
    },
    history::{History, Publishing, Samples, Stored},
    pruned::{Overview, PrunedEvents, ToleratedCounts},
    rules::QueueRules,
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
