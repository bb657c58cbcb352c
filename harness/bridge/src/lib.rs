//! Runs the scenario's processes in virtual time, against the simulated cluster. Its nodes can be `rabbitmq`.
//!
//! `ferret-supervisor` controls the processes' clocks and threads. It is stepped by a task of the simulation
//! (`driver`). Each process has a `machine` in the simulated network, on which its proxy runs. `ferret-app` drives
//! and judges the run through the `host`, as it does for a live run. A replay can end early with the `stacks` of its
//! processes.

mod assertions;
mod compat;
mod driver;
mod error;
mod host;
mod machine;
mod probe;
mod programs;
mod rabbitmq;
mod reference;
mod run;
mod stacks;
mod start_seed;
mod support;
mod tls;
mod upstream;

pub use self::compat::*;

/// Items for Ferret's own crates. This module is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use ferret_rabbitmq::planted::{PATCHES, Patch};
    pub use ferret_supervisor::internal::{Counts, Reuse, Snapshots};

    pub use crate::{
        probe::{ProbeError, probe, probe_snapshots},
        rabbitmq::{Clusters, InstallationError, PlantError, plant, run_builtin},
        reference::References,
        run::{Sharing, mark_unreplayable, run, run_for_stacks},
        stacks::no_stacks_at,
        support::{SupportError, check_support, installed_rabbitmq, left_out},
    };
}
