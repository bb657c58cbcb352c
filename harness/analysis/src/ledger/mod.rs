//! The recorded AMQP traffic of an application, and the fate of each message.

pub mod history;
pub mod incidents;
pub mod intervals;
pub mod lineage;
pub mod login;
pub mod mark;
pub mod message;
mod messages;
pub mod passage;
pub mod pauses;
pub mod recording;
pub mod topology;
pub mod unseen_changes;

pub use self::messages::*;
