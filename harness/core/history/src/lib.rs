//! The history of a run: the events seen by clients and observed inside the brokers, in virtual time.
//!
//! Events are listed in the order in which they happened. The history is the only input of the checkers.
//!
//! This crate is the stable interface to Ferret's internal events. It has the kinds of events that were released, and
//! omits later ones from the histories that it returns.

#[deprecated = "renamed"]
#[doc(hidden)]
pub use ferret_events::compat::PrunedEvents as Forgotten;
pub use ferret_events::{
    Change, ChangeId, ChangeOutcome, ChannelId, ClientId, CloseReason, CloseScope, ClusterView, Connection, Delivery,
    ExchangeId, MessageId, Nanos, NodeDown, Overview, PublishOutcome, Publishing, QueueId, QueueRules, Samples, Settle,
    Spool, Stored, Stray, ToleratedCounts, Victim,
    compat::{Event, EventKind, History, PrunedEvents},
    nanos, recorder, spool, temporary, tenant,
};

/// The results of the model client, which compares each answer of the broker with a sequential model.
pub mod exercise {
    pub use ferret_events::exercise::{Exercises, Failure};
}
