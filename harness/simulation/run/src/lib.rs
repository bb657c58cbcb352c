//! Runs one scenario with one seed: builds the world, applies load and faults, drains the queues and checks the
//! history.
//!
//! This crate has the simulation backend. The phases, the fault scheduler and the evaluation are in `ferret-engine`.

mod addresses;
mod backend;
mod bare;
mod client_host;
mod compat;
mod cpu_time;
mod event_sink;
pub mod faults;
mod machines;
mod model;
mod nodes;
mod placement;
mod runner;
mod samples;
mod tenants;
mod topology;

pub use ferret_engine::{Measured, RunOptions, progress};

pub use self::{
    addresses::{client_address, cluster_address},
    backend::{SimBackend, drive},
    bare::Bare,
    client_host::ClientHost,
    compat::released::*,
    cpu_time::thread_cpu,
    machines::queue_declaration,
    nodes::{NodePlan, Release, register_releases},
    runner::on_simulation_thread,
};
#[doc(hidden)]
pub use crate::compat::root::*;

/// Items for Ferret's own crates. This module is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use crate::{
        backend::{
            RunSeeds, SimBackend,
            destruction::{Destruction, simulate_losses},
            management::{Management, ManagementError},
        },
        bare::bare,
        faults::{
            external::{ExternalBroker, RemainingWork},
            tools::{Command, NodeStatus, Operation, Service},
        },
        machines::{BALANCER, add_clients, add_patient_clients, balancer_address, declare_quorum_queues},
        nodes::{ReleaseError, disk_free_limit, release_of},
        runner::run,
    };

    /// Cargo's `opt-level` for the simulation. An optimized profile can still leave other crates at 0.
    pub const OPT_LEVEL: &str = env!("FERRET_OPT_LEVEL");
}
