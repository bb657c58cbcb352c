//! The account of a run: one typed fate for each message in each queue that it should reach.
//!
//! This is the only code that decides what became of a message. An adapter describes a run as [`ObservedTraffic`] and a
//! [`BrokerModel`]. `account` has the adapter of the built-in clients, and `ferret_analysis::ledger` that of an
//! application.
//!
//! A copy of a message that a client acked, or that the drain found, needs no explanation. For any other copy:
//! 1. `absence` finds the time by which it had left its queue.
//! 2. `discards` lists the TTLs and limits that it can have reached until then, and `removals` the purges and deletes.
//! 3. `follow` chooses an explanation, and follows dead letters and shovels. Without one, the copy is lost.
//! 4. `survivors` refutes the drops by a length limit that the other fates contradict. `follow` then chooses again.
//!
//! Only what clients saw can explain a missing message. A broker's log can refute an explanation.

mod absence;
mod discards;
mod fate;
mod follow;
mod model;
mod occupancy;
mod removals;
mod stays;
mod summary;
mod survivors;
#[cfg(test)]
mod tests;
mod time;
mod traffic;

pub use self::{
    discards::{Bookkeeper, QueueIndexes},
    fate::{Discard, Entry, FaultExposure, Loss, Outcome, RemovalCause, Subscribers, fate_of_publish},
    model::{BrokerModel, Forwarding, LetterRoute, MissingCopy, OverflowMode, RemovalRules, SizeLimit},
    summary::{AccountNames, add_to_ledger, describe},
    time::{LATENCY_MAX, TimeRange},
    traffic::{
        BlindSpot, Certainty, Death, DrainTimes, ObservedQueue, ObservedTraffic, PublishAnswer, QueueRemoval, Release,
        ReleaseKind, RouteTarget, SeenDelivery, SentMessage,
    },
};
pub(crate) use self::{
    fate::{Inference, MessageAccount, Proof},
    model::LoggedEnds,
    time::later_by,
    traffic::ShovelRoute,
};
