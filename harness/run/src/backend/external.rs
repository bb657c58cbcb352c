//! The parts of the simulation backend for nodes that run another broker than Warren.

use std::{collections::BTreeMap, mem, rc::Rc, sync::atomic::AtomicBool, time::Duration};

use ferret_clients::WorkloadState;
use ferret_engine::{Backend, Faults, Halt, PhaseResult};
use ferret_events::nanos;
use ferret_record::ClusterStates;
use ferret_scenario::{DeadLetterStrategy, Queue, Scenario};
use ferret_sim::{MachineId, SimError, World};
use warren_platform::NodeId;

use super::SimBackend;
use crate::{
    client_host::SimClientHost,
    faults::external::{BOOT_TIMEOUT, ExternalBroker},
    machines,
};

/// RabbitMQ checks its unconfirmed dead letters every 180 s, and resends those that have waited for that long.
pub(super) const RESEND_TIMEOUT: Duration = Duration::from_secs(370);

pub(super) fn add_nodes(
    world: &World,
    scenario: &Scenario,
    broker: &Rc<dyn ExternalBroker>,
) -> BTreeMap<NodeId, MachineId> {
    let add = |node: NodeId| {
        let broker = Rc::clone(broker);
        (node, world.add_machine(&node.to_string(), node, move |platform| Rc::clone(&broker).run_node(platform)))
    };
    let mut machines: BTreeMap<NodeId, MachineId> = scenario.cluster.node_ids().map(add).collect();
    for (node, machine) in scenario.cluster.spare_ids().map(add) {
        world.kill(machine);
        world.upgrade(machine);
        machines.insert(node, machine);
    }
    machines
}

impl SimBackend<'_> {
    /// Returns whether the nodes report the state of their replicas, as Warren's do.
    pub(super) fn sees_replicas(&self) -> bool {
        self.nemesis.external.is_none()
    }

    pub(super) fn check_external_broker(&self) -> Result<(), SimError> {
        let failure = self.nemesis.external.as_ref().and_then(|external| external.broker.failure());
        failure.map_or(Ok(()), |reason| Err(SimError::Engine(reason)))
    }

    pub fn has_load_ended(&self) -> bool {
        self.nemesis.external.as_ref().is_some_and(|external| external.has_load_ended)
    }

    /// Reads the state in which the timeline has left the cluster. Then returns to service the nodes that a runbook
    /// has left out of it, because the drain needs them. Returns whether there were any.
    pub(super) async fn inspect_external(&mut self, stop: &AtomicBool) -> Result<bool, Halt<SimError>> {
        /// A node that has paused in a minority restarts within this time, and a disk alarm clears within 10 s.
        const RECOVERY_TIME: Duration = Duration::from_secs(30);
        const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
        const INTERVAL: Duration = Duration::from_secs(2);

        let Some(external) = &mut self.nemesis.external else { return Ok(false) };
        let broker = Rc::clone(&external.broker);
        external.states.start = broker.state();

        let began = self.world.now();
        let patience = nanos(RECOVERY_TIME.max(self.scenario.run.liveness));
        let end = loop {
            broker.request_state(&self.members());
            self.wait(stop, ANSWER_TIMEOUT, Faults::Off, |_| broker.has_state()).await?;

            let state = broker.state();
            if state.is_final() || self.world.now().since(began).0 >= patience {
                break state;
            }
            self.wait(stop, INTERVAL, Faults::Off, |_| false).await?;
        };
        self.nemesis.outside().states.end = Some(end);

        self.nemesis.repair();
        self.wait(stop, Duration::MAX, Faults::Off, |backend| !backend.nemesis.has_procedures()).await?;
        if self.nemesis.outside().states.repairs.is_empty() {
            return Ok(false);
        }
        self.wait_for_external_boots(stop).await?;
        Ok(true)
    }

    /// Returns the states that the nodes have reported.
    pub(super) fn take_states(&mut self) -> Option<ClusterStates> {
        let external = self.nemesis.external.as_mut()?;
        if external.states.start.nodes.is_empty() {
            external.states.start = external.broker.state();
        }
        Some(mem::take(&mut external.states))
    }

    pub(super) async fn wait_for_external_boots(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        // Each task of a procedure has a timeout.
        self.wait(stop, Duration::MAX, Faults::Off, |backend| !backend.nemesis.has_working_procedures()).await?;

        // Without a majority, the remaining nodes cannot finish booting.
        let is_over = |backend: &Self| {
            let lacks_majority = backend.exited_nodes().count() * 2 >= backend.members().len();
            backend.nemesis.booting().next().is_none() || lacks_majority
        };
        // A node that has lost a peer waits for up to 300 s on purpose. If it then gives up, it boots once more.
        const PEER_TIMEOUT: Duration = Duration::from_secs(300);
        self.wait(stop, PEER_TIMEOUT + BOOT_TIMEOUT, Faults::Off, is_over).await
    }

    pub(super) async fn wait_for_external_dead_letters(&mut self, stop: &AtomicBool) -> PhaseResult<SimError> {
        let keeps_them = |queue: &Queue| queue.dead_letter_strategy() == DeadLetterStrategy::AtLeastOnce;
        let can_be_pending = !self.scenario.steps.is_empty() && self.scenario.queues.iter().any(keeps_them);
        let are_forwarded = |backend: &Self| {
            let external = backend.nemesis.external.as_ref();
            !external.is_some_and(|it| it.broker.has_pending_dead_letters().unwrap_or(can_be_pending))
        };
        self.wait(stop, RESEND_TIMEOUT, Faults::Off, are_forwarded).await
    }

    /// Returns the nodes whose process has ended by itself, and has not been started again.
    pub fn exited_nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().filter(|(_, machine)| self.world.has_exited(**machine)).map(|(node, _)| *node)
    }

    /// Returns the restarted nodes that do not accept clients yet, each with the time since its start.
    pub fn booting_nodes(&self) -> Vec<(NodeId, Duration)> {
        self.nemesis.booting().collect()
    }

    /// Starts the scenario's built-in clients, once the nodes have booted. Returns their state.
    ///
    /// # Errors
    /// If the simulation fails or is interrupted.
    pub async fn start_clients(&mut self, stop: &AtomicBool) -> Result<Rc<WorkloadState>, Halt<SimError>> {
        if !self.sees_replicas() {
            let declarer = self.add_declarer();
            self.wait(stop, Duration::MAX, Faults::Off, |backend| backend.world.has_exited(declarer)).await?;
        }
        Ok(self.add_direct_clients())
    }

    /// This is not async, because each crate that awaits an async function compiles it, here with all clients.
    fn add_direct_clients(&mut self) -> Rc<WorkloadState> {
        let state = Rc::clone(&self.workload_state);
        let (clients, controls) = if self.sees_replicas() {
            machines::add_clients(&SimClientHost::direct(&self.world), &self.scenario, &state, &self.view)
        } else {
            machines::add_patient_clients(&SimClientHost::direct(&self.world), &self.scenario, &state, &self.view)
        };
        self.sampler.add_clients(clients.values().flatten().copied());
        self.nemesis.add_clients(clients, controls);
        state
    }

    /// Adds a client that declares the replicated queues and exits.
    fn add_declarer(&mut self) -> MachineId {
        let scenario = Rc::clone(&self.scenario);
        let declare = move |platform| {
            let scenario = Rc::clone(&scenario);
            Box::pin(async move {
                let urls: Vec<_> = scenario.cluster.node_ids().map(url).collect();
                machines::declare_quorum_queues(&scenario, &platform, &urls).await;
            }) as _
        };
        // The name is not valid in a scenario, so it cannot collide.
        self.world.add_client("the declarer", declare)
    }
}

fn url(node: NodeId) -> String {
    format!("amqp://guest:guest@{}", crate::client_address(node))
}
