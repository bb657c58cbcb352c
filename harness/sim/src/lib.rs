//! A deterministic simulation of machines, processes, the network and disks, in virtual time and from one seed. Only
//! this module uses turmoil.
//!
//! All machines run on a single turmoil host, which never crashes. Each machine has a kernel (network stack and disk)
//! and a process (broker or client code) that sees only its [`SimPlatform`]. Kill, power loss, restart and pause are
//! implemented here instead of by turmoil. This lets the kernel close the connections of a killed process, while a
//! machine without power sends nothing.
//!
//! The models are described in [`net`], [`disk`], `machine`, `processor`, `clock` and [`entropy`]. Not modelled:
//! memory, and the speed of a healthy CPU (polls take no time).
//!
//! # Time
//! Events happen in time order. Timers and latencies are rounded up to whole milliseconds. [`World::step`] advances
//! time by one tick, and the orchestrator acts between steps.

mod baseline;
mod chaos;
mod clock;
mod compat;
pub mod disk;
pub mod entropy;
mod idle;
mod isolate;
mod log;
mod machine;
pub mod net;
mod platform;
mod processor;
mod rng;
mod shared_host;
mod stable_hash;
mod trace;
mod watchdog;
mod world;

use std::{future::Future, pin::Pin, time::Duration};

pub use baseline::BareTraffic;
pub use chaos::ChaosCount;
pub use clock::{ClockCounters, ClockRate};
pub use disk::{DiskCounters, DiskFault, FolderCopy, PowerLoss, SimDisk, SimDiskControl, SimFile};
pub use isolate::{run_isolated, spawn_error};
pub use log::{LogLine, capture_logs};
pub use machine::MachineCounters;
pub use net::{
    Bandwidth, LinkCounters, Packet, PacketKind, PacketOutcome, Reorder, SimListener, SimStream, StreamConfig,
};
#[doc(hidden)]
pub use net::{KeepAlive, Socket, SocketTimeouts};
pub use platform::SimPlatform;
pub use processor::ProcessorCounters;
pub use stable_hash::stable_hash;
pub use trace::{Divergence, TraceEvent, TraceKind, TraceMode, first_difference};
pub use watchdog::{run_watched, without_watchdog};
pub use world::{ObservationSink, World, WorldConfig};

#[doc(hidden)]
pub use crate::compat::root::*;

/// A boxed future that need not be `Send`, as run by a simulated process.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// Identifies a simulated machine. Machines are numbered in the order in which they were added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub u32);

/// A fatal simulation error. It always indicates a bug in the simulated program or in the simulator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SimError {
    /// A task panicked.
    #[error("{} panicked in task `{task}`: {message}", machine.as_deref().unwrap_or("the simulation"))]
    Panic { machine: Option<String>, task: &'static str, message: String },
    /// A tick did not finish within the real-time limit.
    #[error("virtual time has stood still for {waited:?} of real time, probably in an endless loop; {last} ran last")]
    Stuck { waited: Duration, last: String },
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
