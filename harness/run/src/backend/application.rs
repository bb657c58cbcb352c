//! The parts of the simulation backend that an application's run needs.

use std::{cell::RefCell, collections::BTreeSet, rc::Rc};

use ferret_clients::WorkloadState;
use ferret_engine::{Scheduler, rebase_fault_times};
use ferret_events::{History, Nanos};
use ferret_record::FaultRecord;
use ferret_scenario::Scenario;
use ferret_sim::{LocalBoxFuture, SimPlatform};
use warren_platform::NodeId;

use super::SimBackend;
use crate::{client_host::SimClientHost, machines};

impl SimBackend<'_> {
    pub fn scheduler(&mut self) -> &mut Scheduler {
        &mut self.nemesis.scheduler
    }

    /// Returns the cluster's current members.
    pub fn members(&self) -> Vec<NodeId> {
        self.nemesis.cluster_nodes()
    }

    /// Returns the simulation's clock. It does not keep the world alive, so a task may own it.
    pub fn clock(&self) -> impl Fn() -> Nanos + use<> {
        self.world.clock()
    }

    /// Makes the current time the origin of the run's times, and returns it.
    pub fn start_clock(&self) -> Nanos {
        self.workload_state.load_began.set(Some(self.world.now()));
        self.world.now()
    }

    /// Makes `seed` decide the world's further draws.
    pub fn reseed(&self, seed: u64) {
        self.world.reseed(seed);
    }

    /// Adds a machine that the faults of the network reach.
    pub fn add_client(&mut self, name: &str, boot: impl Fn(SimPlatform) -> LocalBoxFuture<'static, ()> + 'static) {
        // No step can name this group.
        self.nemesis.clients.entry(String::new()).or_default().push(self.world.add_client(name, boot));
    }

    /// Adds the scenario's built-in clients, which reach each node at `address`.
    pub fn add_redirected_clients(&mut self, state: &Rc<WorkloadState>, address: Rc<dyn Fn(NodeId) -> String>) {
        let (clients, controls) =
            machines::add_clients(&SimClientHost { world: &self.world, address }, &self.scenario, state, &self.view);
        self.nemesis.add_clients(clients, controls);
    }

    /// Returns a copy of the history and of the fault records so far.
    pub fn history_and_faults(&self) -> (History, Vec<FaultRecord>) {
        let zero = self.workload_state.load_began.get().unwrap_or_default();
        let mut history = self.recorder.read(History::clone);
        let mut faults = self.nemesis.scheduler.fault_records();
        history.rebase_time(zero);
        faults.iter_mut().for_each(|fault| rebase_fault_times(fault, zero));
        (history, faults)
    }
}

/// Gives the queues of the application's virtual host the names that the scenario uses for them, as in `leader:orders`.
pub(super) struct QueueNames {
    /// Begins the broker's name of each queue of that virtual host. `None` for `/`, whose queues have no prefix.
    prefix: Option<String>,
    shortened: RefCell<BTreeSet<String>>,
}

impl QueueNames {
    pub(super) fn of(scenario: &Scenario) -> Self {
        Self { prefix: scenario.application_vhost().map(|vhost| format!("{vhost}\0")), shortened: RefCell::default() }
    }

    /// A queue of `/` keeps its name, unless that now belongs to another queue.
    pub(super) fn shorten(&self, queue: &mut String) {
        if let Some(name) = self.prefix.as_ref().and_then(|prefix| queue.strip_prefix(prefix)) {
            *queue = name.to_owned();
            self.shortened.borrow_mut().insert(queue.clone());
        } else if self.shortened.borrow().contains(queue) {
            queue.insert(0, '/');
        }
    }
}
