//! The recorded AMQP traffic of an application, and the fate of each message.
//!
//! Internal to Ferret: this crate is not a stable interface.

pub mod history;
pub mod incidents;
pub mod intervals;
mod ledger;
pub mod lineage;
pub mod login;
pub mod mark;
pub mod message;
pub mod passage;
pub mod pauses;
pub mod recording;
pub mod topology;
pub mod unseen_changes;

pub use self::ledger::*;
