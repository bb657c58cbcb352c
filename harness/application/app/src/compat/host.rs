//! The released `Host` trait. Each of its implementations is also a host of the internal trait.

use std::{io, path::Path, rc::Rc};

use ferret_engine::{Backend, PhaseResult, Scheduler, WorkloadState};
use ferret_environment::Variables;
use ferret_history::History;
use ferret_proxy::{
    machine::{Child, Network},
    proxy::Proxy,
};
use ferret_record::compat::FaultRecord;
use serde_json::Value;
use warren_platform::NodeId;

use crate::{Launch, internal};

/// A backend that can run an application.
#[expect(async_fn_in_trait, reason = "a run is single-threaded, so its futures need not be Send")]
pub trait Host: Backend {
    fn scheduler(&mut self) -> &mut Scheduler;

    /// Returns the run's clock in nanoseconds.
    fn clock(&self) -> Box<dyn Fn() -> u64>;

    /// If the cluster can have other clients, returns a number that distinguishes this run's messages from theirs.
    fn shared_cluster_run(&self) -> Option<u32>;

    /// Returns the network of Ferret's own clients, a running node, and a URL with their login.
    fn admin_access(&self) -> (Rc<dyn Network>, NodeId, String);

    /// Opens a port for each node, served by `proxy`. Returns the variables with their addresses.
    fn open_ports(&mut self, proxy: Proxy) -> Result<Variables, Self::Error>;

    /// Returns ports on which processes can listen.
    async fn free_ports(&mut self, count: usize) -> Result<Vec<u16>, Self::Error>;

    /// Returns the value of `FERRET_DATA`.
    fn data_folder(&self) -> &Path;

    /// Starts the scenario's built-in clients, which connect through `proxy`.
    fn start_builtin_clients(&mut self, proxy: Proxy, state: &Rc<WorkloadState>) -> Result<(), Self::Error>;

    fn spawn(&mut self, launch: Launch) -> io::Result<Rc<dyn Child>>;

    /// After a heal, waits until every node accepts clients.
    async fn wait_for_nodes(&mut self) -> PhaseResult<Self::Error>;

    /// Returns the cluster's definitions as `GET /api/definitions` exports them, if they are available.
    async fn definitions(&mut self) -> Option<Value>;

    /// Returns a copy of the cluster's history and of the fault records.
    fn snapshot(&self) -> (History, Vec<FaultRecord>);
}

impl<H: Host> internal::Host for H {
    fn scheduler(&mut self) -> &mut Scheduler {
        Host::scheduler(self)
    }

    fn clock(&self) -> Box<dyn Fn() -> u64> {
        Host::clock(self)
    }

    fn shared_cluster_run(&self) -> Option<u32> {
        Host::shared_cluster_run(self)
    }

    fn admin_access(&self) -> (Rc<dyn Network>, NodeId, String) {
        Host::admin_access(self)
    }

    fn open_ports(&mut self, proxy: Proxy) -> Result<Variables, Self::Error> {
        Host::open_ports(self, proxy)
    }

    async fn free_ports(&mut self, count: usize) -> Result<Vec<u16>, Self::Error> {
        Host::free_ports(self, count).await
    }

    fn data_folder(&self) -> &Path {
        Host::data_folder(self)
    }

    fn start_builtin_clients(&mut self, proxy: Proxy, state: &Rc<WorkloadState>) -> Result<(), Self::Error> {
        Host::start_builtin_clients(self, proxy, state)
    }

    fn spawn(&mut self, launch: Launch) -> io::Result<Rc<dyn Child>> {
        Host::spawn(self, launch)
    }

    async fn wait_for_nodes(&mut self) -> PhaseResult<Self::Error> {
        Host::wait_for_nodes(self).await
    }

    async fn definitions(&mut self) -> Option<Value> {
        Host::definitions(self).await
    }

    fn snapshot(&self) -> (ferret_events::History, Vec<ferret_record::FaultRecord>) {
        let (history, faults) = Host::snapshot(self);
        (history.into(), faults.into_iter().map(Into::into).collect())
    }
}
