//! The data that a simulated run produces besides its history: the trace, captured packets, log lines and errors.
//!
//! `ferret-sim` fills in these types and re-exports them. They are defined here so that the engine can carry them
//! without depending on the simulation.

mod packet;
mod trace;

use std::time::Duration;

pub use self::{
    packet::{Packet, PacketKind, PacketOutcome},
    trace::{TraceEvent, TraceKind},
};
use crate::Nanos;

/// Identifies a simulated machine. Machines are numbered in the order in which they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub u32);

/// The work that a simulation has done. These counts do not depend on the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WorkCounts {
    /// The ticks that were executed, not skipped.
    pub ticks: u64,
    /// The polls of the processes' tasks.
    pub polls: u64,
    pub timers: u64,
    /// The packets that have entered the network.
    pub packets: u64,
}

/// A fatal simulation error. Apart from a lack of memory, it indicates a bug in the simulated program or the simulator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SimError {
    /// A task panicked.
    #[error("{} panicked in task `{task}`: {message}", machine.as_deref().unwrap_or("the simulation"))]
    Panic { machine: Option<String>, task: &'static str, message: String },
    /// A tick did not finish within the real-time limit.
    #[error("virtual time has stood still for {waited:?} of real time, probably in an endless loop; {last} ran last")]
    Stuck { waited: Duration, last: String },
    /// The process has no memory left for the simulation.
    #[error("there is no memory left")]
    OutOfMemory,
    /// The simulation engine failed.
    #[error("the simulation engine failed: {0}")]
    Engine(String),
    /// A node is configured to run a broker release that is not built into this executable.
    #[error("{0}")]
    Release(String),
    /// The executable reads the real clock, so its runs would not be deterministic.
    #[error("this executable does not use Ferret's clock and entropy functions; link it dynamically, on Linux")]
    EntropyNotLinked,
}

/// One line of a broker's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogLine {
    pub at: Nanos,
    pub machine: MachineId,
    /// The log level, such as `INFO`.
    pub level: &'static str,
    /// The message, then its fields.
    pub text: String,
}
