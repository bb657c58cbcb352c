//! Runs a node's Raft groups with one driver, one shared write-ahead log and one link per peer.
//!
//! The driver loops over peer messages, proposals, ticks and fsync completions. After each round it writes the records
//! of all groups with a single fsync (group commit). Only after that fsync does it mark the records as persisted and
//! send the messages that depend on them. At most one fsync is in flight, and the loop collects the next batch in the
//! meantime.
//!
//! Commands are opaque to this module. Every replica passes committed commands to a [`Host`] in log order.

mod apply;
mod batches;
mod contacts;
mod detour;
mod driver;
mod election;
mod error;
mod forgetful;
mod founding;
mod group;
mod hibernation;
mod host;
mod inputs;
mod large;
mod link;
mod log;
mod membership;
mod memory;
mod operate;
mod paging;
mod partial_partition;
mod probation;
mod reconcile;
mod room;
mod send_queue;
mod succession;
mod tamper;
mod transfer;
mod wire;
mod writer;

pub use driver::Driver;
pub use error::DriverError;
pub use host::{Compaction, Host, OpenGroup, Recovered, ReplicationConfig};
pub use inputs::{DriverHandle, DriverInputs, GroupStatus, LogError};
pub(crate) use large::to_commit;
pub(crate) use link::DiskReport;
pub use link::Links;
pub use membership::{MemberChange, Refusal};
pub(crate) use operate::heard_lately;
pub use wire::{FRAME_BYTES_MAX, WIRE_VERSION};
pub(crate) use wire::{Frame, operator_frame, read_operator_frame};
