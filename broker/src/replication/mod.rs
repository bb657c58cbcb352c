//! The Raft groups of a node: one driver steps them all, one write-ahead log makes them durable, one link per peer
//! carries their messages.
//!
//! The driver is a loop over inputs: messages of peers, commands to propose, ticks, finished syncs. After each round
//! it collects what every group has to write, hands all of it to the log as one write with one sync (group commit),
//! and only after that sync sends the messages that promise it, and counts it as persisted. While a sync is in
//! flight the loop goes on and gathers the next batch; it never starts a second one.
//!
//! What replication knows nothing of: what a command means. It hands committed commands to a [`Host`] in log order,
//! on every replica.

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
