//! Runs a scenario that has real programs in virtual time: its processes, or the nodes of `ferret-rabbitmq-nodes`.
//!
//! `ferret-supervisor` controls the processes' clocks and threads. It is stepped by a task of the simulation
//! (`ferret-driver`). Each process has a machine in the simulated network, on which its proxy runs behind `tls`.
//! `ferret-app` drives and judges the run through the `host`, as it does for a live run. A replay can end early with
//! the stacks of its processes (`stacks`). `builtin` runs the built-in clients against RabbitMQ,
//! and `helper_processes` runs them beside processes.

mod assertions;
mod balancer;
mod builtin;
mod compat;
mod confirmation;
mod containers;
mod cost;
mod data;
mod effort;
mod error;
mod helper_processes;
mod host;
mod isolation;
mod probe;
mod program_cluster;
mod programs;
mod reference;
mod run;
mod shortcuts;
mod stacks;
mod start_seed;
mod support;
mod survey;
mod tls;
mod trial;
mod waits;

pub use self::compat::*;

/// Items for Ferret's own crates. This module is not a stable interface.
#[doc(hidden)]
pub mod internal {
    pub use ferret_rabbitmq::planted::{PATCHES, Patch};
    pub use ferret_rabbitmq_nodes::{Clusters, InstallationError, PlantError, names_rabbitmq, plant};
    pub use ferret_supervisor::internal::{CallCost, CallKind, Counts, NoLayer, Reuse, Snapshots, take_call_costs};

    pub use crate::{
        builtin::run_builtin,
        confirmation::Confirmations,
        effort::{Effort, EffortMeter},
        isolation::{ALLOW_OVERLAYS, Announcer, OUTSIDE},
        probe::{ProbeError, probe, probe_image, probe_isolation, probe_snapshots},
        program_cluster::{ClusterError, ProgramCluster, Release},
        reference::References,
        run::{REPLAYABLE, Sharing, mark_unreplayable, run, run_for_stacks},
        stacks::no_stacks_at,
        support::{SupportError, check_support, installed_rabbitmq, left_out},
        survey::{NodeSurvey, SurveyError, survey},
    };
}
