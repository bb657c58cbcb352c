//! Runs a node's Raft groups with one driver, one shared write-ahead log and one link per peer.
//!
//! The driver loops over peer messages, proposals, ticks and fsync completions. After each round it writes the records
//! of all groups with a single fsync (group commit). Only after that fsync does it mark the records as persisted and
//! send the messages that depend on them. At most one fsync is in flight, and the loop collects the next batch in the
//! meantime.
//!
//! Commands are opaque to this module. Every replica passes committed commands to a [`Host`] in log order.

mod admin;
mod apply;
mod batches;
mod bootstrap;
mod contacts;
mod disk_budget;
mod driver;
mod election;
mod error;
mod failover;
mod group;
mod hibernation;
mod host;
mod idle;
mod inputs;
mod large_messages;
mod link;
mod log;
mod lost_entries;
mod membership;
mod memory;
mod message_chaos;
mod messages;
mod paging;
mod partial_partition;
#[cfg(feature = "planted-bugs")]
mod planted_bugs;
mod probation;
mod reconcile;
mod send_queue;
mod wire;
mod writer;

pub(crate) use admin::is_responsive;
pub use driver::Driver;
pub(crate) use driver::Storage;
pub(crate) use error::DriverError;
pub use host::{Compaction, Host, Recovered};
pub(crate) use host::{OpenGroup, ReplicationConfig};
pub(crate) use inputs::{DriverHandle, GroupStatus, LogError};
pub(crate) use large_messages::extra_commit_time;
pub(crate) use link::DiskReport;
pub use link::Links;
pub(crate) use membership::MemberChange;
pub use membership::Refusal;
pub use wire::FRAME_BYTES_MAX;
pub(crate) use wire::{Frame, read_operator_frame, write_operator_frame};
