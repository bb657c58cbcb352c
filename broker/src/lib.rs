//! Warren: a clustered AMQP 0-9-1 broker with Raft-replicated quorum queues.
//!
//! Only [`platform::real`] uses sockets, files, clocks, threads or randomness directly. All other code goes through
//! [`platform::Platform`], so the same broker runs on a real machine and inside a simulation.

// Declared first, so that its macro is in scope in all other modules.
#[macro_use]
mod planted;

pub mod amqp;
mod budget;
pub mod cluster;
mod connection_limits;
mod format;
mod level;
pub mod log;
mod management;
pub mod node;
pub mod operator;
pub mod platform;
pub mod process;
pub mod queue;
pub mod replication;
pub mod routing;
pub mod session;
pub mod storage;

pub use warren_protocol::text;

pub use crate::{
    management::DefinitionsError,
    process::launch::{Launch, LaunchError, TlsListener},
};

/// The RabbitMQ version whose protocol, HTTP API and definitions format Warren implements.
pub(crate) const RABBITMQ_VERSION: &str = "3.10.8";
