//! Runs unmodified RabbitMQ nodes as the processes of simulated machines. `docs/design/supervisor.md` has the design.
//!
//! - `vm` starts an Erlang VM under a separate supervisor, and `agent` controls it.
//! - `node` connects a VM to its machine's network, disk and clock.
//! - `cluster` keeps what outlasts a node's process, and `boot` forms the cluster and gives it the `import`.
//! - `command` runs the `lines` of an operator. `reports`, `rules` and `effects` follow what they do.
//! - `state` reads the cluster before and after the timeline, and `leftovers` judges the result.
//! - `remaining_work` asks the nodes whether the settle phase can end, and `recovery` whether each replica is back.
//! - `findings` and `hung_boots` read the nodes' logs, and `survey` asks a node about the user's definitions.
//! - `programs` performs the commands of the programs on which two releases are compared.
//! - `search` aims the faults of a swarm at the states of the replicas, and `plant` patches a copy of RabbitMQ.

#[cfg(test)]
mod advice_tests;
mod agent;
mod boot;
mod boot_cache;
mod cluster;
mod command;
pub(crate) mod controls;
mod effects;
mod error;
mod files;
mod findings;
mod hung_boots;
mod image;
mod import;
mod installation;
mod leftovers;
mod lines;
mod node;
mod paths;
mod plant;
mod ports;
mod programs;
mod recovery;
mod remaining_work;
mod reports;
mod rules;
pub mod search;
#[cfg(test)]
mod settings_tests;
mod state;
mod survey;
pub(crate) mod unsynced;
mod upgrade;
mod vm;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use ferret_supervisor::Snapshots;

pub(crate) use self::{
    boot::BOOT_SEED,
    cluster::{Cluster, Remains},
    findings::{add_state_findings, forgotten_replica_note},
    hung_boots::add_boot_findings,
    installation::InstallationError,
    recovery::NodeCauses,
};
pub use self::{
    error::Error,
    findings::add_findings,
    installation::Installation,
    plant::{PlantError, plant},
};

/// The usual number of sessions in a run: three nodes and a restart.
const SESSIONS_PER_RUN: usize = 4;

/// The boots that the runs of one command share. It must not outlive the command.
pub struct Clusters {
    snapshots: Arc<Snapshots>,
    /// The starts of RabbitMQ's tools. They are kept apart, so that they do not displace a boot.
    tool_snapshots: Arc<Snapshots>,
    /// For each kind of cluster, whether one has booted. The run that boots the first holds the lock.
    gates: Mutex<BTreeMap<String, Arc<Mutex<bool>>>>,
}

impl Default for Clusters {
    fn default() -> Self {
        let snapshots = || Arc::new(Snapshots::for_sessions_per_run(SESSIONS_PER_RUN));
        Self { snapshots: snapshots(), tool_snapshots: snapshots(), gates: Mutex::default() }
    }
}

impl Clusters {
    /// Returns the reasons why nodes booted without a snapshot. Each comes once.
    pub fn take_reasons(&self) -> Vec<String> {
        self.snapshots.take_reasons()
    }

    fn gate(&self, key: String) -> Arc<Mutex<bool>> {
        Arc::clone(self.gates.lock().unwrap_or_else(PoisonError::into_inner).entry(key).or_default())
    }
}
