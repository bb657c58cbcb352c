//! The simulated world: machines, their processes, network and disks, in virtual time, from one seed. Only this folder
//! names turmoil.
//!
//! All machines run on one host of turmoil's, which never crashes in its sense. There runs a machine's kernel (network
//! stack, disk), and on that the process, broker or client code, which sees nothing but its [`SimPlatform`]. Kill,
//! power loss, restart and pause are ours, so that a killed process's kernel still says goodbye, and a machine without
//! power does not.
//!
//! Models: what the headers of [`net`], [`disk`], `machine`, `processor`, `clock` and [`entropy`] say. Does not model:
//! the speed of healthy processors (polls take no time), memory.
//!
//! # Time
//! Everything that happens in the world happens in the order of its times, which are whole milliseconds: timers and
//! latencies are rounded up. A [`World::step`] lets one tick pass; between two steps the orchestrator acts.

mod bare;
mod chaos;
mod clock;
mod dice;
pub mod disk;
pub mod entropy;
mod isolate;
mod log;
mod machine;
pub mod net;
mod platform;
mod processor;
mod shared_host;
mod stable_hash;
mod trace;
mod watchdog;
mod world;

use std::{future::Future, pin::Pin, time::Duration};

pub use bare::BareTraffic;
pub use chaos::ChaosCount;
pub use clock::{ClockCounters, ClockRate};
pub use disk::{DiskCounters, DiskFault, FolderCopy, PowerLoss, SimDisk, SimDiskControl, SimFile};
pub use isolate::{no_thread, run_isolated};
pub use log::{LogLine, listen};
pub use machine::MachineCounters;
pub use net::{Bandwidth, Fate, LinkCounters, Packet, Reorder, SimListener, SimStream, StreamConfig, Word};
pub use platform::SimPlatform;
pub use processor::ProcessorCounters;
pub use stable_hash::stable_hash;
pub use trace::{Divergence, TraceEvent, TraceKind, TraceMode, first_difference};
pub use watchdog::{run_watched, waiting};
pub use world::{ObservationSink, World, WorldConfig};

/// A future of a process.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;

/// A machine of the world, in order of addition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MachineId(pub u32);

/// Why a simulation cannot go on. Always a bug of the simulated program or of the simulator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SimError {
    /// A task panicked.
    #[error("{} panicked in task `{task}`: {message}", machine.as_deref().unwrap_or("the simulation"))]
    Panic { machine: Option<String>, task: &'static str, message: String },
    /// A tick did not end.
    #[error("virtual time has stood still for {waited:?} of real time, probably in an endless loop; {last} ran last")]
    Stuck { waited: Duration, last: String },
    /// The engine failed.
    #[error("the simulation engine failed: {0}")]
    Engine(String),
    /// A node is to run a broker that this program does not have.
    #[error("{0}")]
    Release(String),
    /// The executable reads the real clock: nothing in it would be repeatable.
    #[error("this executable does not use Ferret's clock and entropy functions; link it dynamically, on Linux")]
    EntropyNotLinked,
}
