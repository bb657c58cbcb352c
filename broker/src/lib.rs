//! Warren: a clustered AMQP 0-9-1 broker with Raft-replicated quorum queues.
//!
//! Outside [`platform::real`], the crate never names a socket, a file, a clock, a thread or a source of chance: all of
//! them come in through [`platform::Platform`], so the same compiled broker runs on a real machine and inside a
//! simulation.

pub mod amqp;
mod budget;
pub mod cluster;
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
mod seats;
pub mod session;
pub mod storage;

pub use warren_types::text;

/// The version of RabbitMQ whose protocol, HTTP API and file of definitions Warren has.
pub(crate) const RABBITMQ_VERSION: &str = "3.10.8";
