//! A deterministic simulation of machines, processes, the network and disks, in virtual time and from one seed.
//!
//! All machines share one executor. Each machine has a kernel (network stack and disk) and a process (broker or client
//! code) that sees only its [`SimPlatform`]. So the kernel can close the connections of a killed process, while a
//! machine without power sends nothing.
//!
//! The models are described in [`net`], [`disk`], `machine`, `processor`, `clock` and [`entropy`]. Not modelled:
//! memory, and the speed of a healthy CPU (polls take no time).
//!
//! # Time
//! Events happen in time order. Timers and latencies are rounded up to whole milliseconds. [`World::step`] advances
//! time by one tick, and the orchestrator acts between steps.

mod chaos;
mod clock;
pub mod disk;
pub mod entropy;
mod executor;
mod frame_loss;
mod isolate;
mod log;
mod machine;
mod message_hooks;
pub mod net;
mod platform;
mod processor;
mod rest;
mod rng;
mod shared_host;
mod stable_hash;
mod steps;
mod timers;
mod trace;
mod watchdog;
mod world;

use std::{future::Future, pin::Pin};

pub use chaos::ChaosCount;
pub(crate) use clock::ClockCounters;
pub use clock::ClockRate;
pub(crate) use disk::SimDiskControl;
pub use disk::{DiskCounters, DiskFault, FolderCopy, PowerLoss, SimDisk, SimFile};
pub use ferret_events::simulation::{LogLine, MachineId, SimError};
pub use isolate::{run_isolated, spawn_error};
pub use log::capture_logs;
pub(crate) use machine::MachineCounters;
pub use net::{
    Bandwidth, LinkCounters, Packet, PacketKind, PacketOutcome, Reorder, SimListener, SimStream, StreamConfig,
};
pub use platform::SimPlatform;
pub(crate) use processor::ProcessorCounters;
pub use stable_hash::stable_hash;
pub use steps::{AwaitedStep, StepSource};
pub use trace::{Divergence, TraceEvent, TraceKind, TraceMode, first_difference};
pub use watchdog::{abandon_for_lack_of_memory, is_watched_thread, run_watched, skip_tasks_after, without_watchdog};
pub use world::{World, WorldConfig};

pub use crate::net::{
    stream::Socket,
    timeouts::{KeepAlive, SocketTimeouts},
};

/// A boxed future that need not be `Send`, as run by a simulated process.
pub type LocalBoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + 'a>>;
