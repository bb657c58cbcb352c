//! The nemesis: starts, ends and records the faults of a simulated run.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
};

use ferret_engine::{BegunStep, Leaders, Roster, Scheduler};
use ferret_events::{EventKind, Nanos, NodeDown, recorder::Recorder};
use ferret_record::FaultRecord;
use ferret_scenario::{AdminAction, DrawnStep, Scenario};
use ferret_sim::{FolderCopy, MachineId, World};
use warren_platform::NodeId;

use super::{
    ClusterView,
    actuator::PublisherControls,
    effect::Effect,
    external::{ExternalBroker, ExternalNodes},
    impairments::Impairments,
    operator::Operator,
    recurring::Recurring,
    resources::{FaultResource, Impairment},
};

const STILL_ACTIVE_NOTE: &str = "still active when the run ended";

/// Executes a fault timeline in the simulation. Call [`Nemesis::act`] between ticks.
pub struct Nemesis {
    pub(super) world: World,
    pub(super) recorder: Rc<Recorder>,
    pub(super) view: Rc<RefCell<ClusterView>>,
    pub(super) scenario: Rc<Scenario>,
    pub(super) nodes: BTreeMap<NodeId, MachineId>,
    /// Nodes outside the cluster, which a heal does not start: spares that were not added, and removed members.
    pub(super) absent: BTreeSet<NodeId>,
    /// Nodes that are shutting down gracefully, each with the fault that requested the shutdown.
    pub(super) stopping: BTreeMap<NodeId, u32>,
    /// Nodes that a heal did not start, because a request to remove them is in flight.
    pending_removal: BTreeSet<NodeId>,
    /// The machines of each client group, by group name.
    pub(crate) clients: BTreeMap<String, Vec<MachineId>>,
    pub(crate) scheduler: Scheduler,
    /// The number of misdirected sectors on each node's disk at the last check.
    misdirected: BTreeMap<NodeId, u64>,
    /// The files that faults have deleted on each node.
    pub(super) missing_files: BTreeMap<NodeId, Vec<String>>,
    /// The latest copy of each node's data folder.
    pub(super) backups: BTreeMap<NodeId, FolderCopy>,
    pub(super) active: Vec<ActiveFault>,
    pub(super) impairments: Impairments,
    pub(super) operator: Operator,
    /// Whether the nemesis may have woken a task or changed an impairment since the last tick.
    pub(super) acted: bool,
    /// Set if the nodes run another broker than Warren.
    pub(crate) external: Option<ExternalNodes>,
    /// The broker's steps, once the load has ended.
    pub(super) steps: ferret_events::broker_steps::BrokerSteps,
}

/// The simulated machines that faults act on.
pub(crate) struct Machines {
    pub world: World,
    pub nodes: BTreeMap<NodeId, MachineId>,
    /// The machines of each client group, by group name.
    pub clients: BTreeMap<String, Vec<MachineId>>,
    /// The handles through which faults control publishers.
    pub controls: PublisherControls,
    pub operator: Operator,
}

/// A fault that has started and not yet ended.
pub(super) struct ActiveFault {
    pub(super) fault: u32,
    ends: Option<Nanos>,
    /// The resources that the fault still impairs. The fault ends when this is empty and no recurring action remains.
    pub(super) resources: Vec<FaultResource>,
    pub(super) recurring: Option<Recurring>,
}

impl ActiveFault {
    /// Returns the target node and action of this fault's pending admin request, if any.
    fn admin_action(&self) -> Option<(NodeId, AdminAction)> {
        self.recurring.as_ref().and_then(Recurring::admin_action)
    }
}

impl Nemesis {
    /// Creates a nemesis for the steps in `drawn`.
    pub(crate) fn with_steps(
        machines: Machines,
        scenario: Rc<Scenario>,
        recorder: Rc<Recorder>,
        view: Rc<RefCell<ClusterView>>,
        drawn: Vec<DrawnStep>,
        broker: Option<Rc<dyn ExternalBroker>>,
    ) -> Self {
        let Machines { world, nodes, clients, controls, operator } = machines;
        let impairments = Impairments::new(world.clone(), nodes.values().copied().collect::<BTreeSet<_>>(), controls);

        // A node also counts its unwritten messages as used space, so it can react somewhat above its limit.
        let limit = crate::nodes::disk_free_limit(&scenario);
        // The alarms of another broker are counted instead of its readings.
        let plenty = if broker.is_some() { 0 } else { limit + limit / 4 };
        for machine in nodes.values() {
            world.disk(*machine).set_plenty(plenty);
        }

        let leaders = if broker.is_some() { Leaders::Polled } else { Leaders::Observed };
        let scheduler = Scheduler::for_steps(scenario.clone(), recorder.clone(), view.clone(), leaders, drawn);
        let absent = scenario.cluster.spare_ids().collect::<BTreeSet<_>>();
        Self {
            world,
            recorder,
            view,
            scenario,
            nodes,
            absent,
            stopping: BTreeMap::new(),
            pending_removal: BTreeSet::new(),
            clients,
            scheduler,
            misdirected: BTreeMap::new(),
            missing_files: BTreeMap::new(),
            backups: BTreeMap::new(),
            active: Vec::new(),
            impairments,
            operator,
            acted: true,
            external: broker.map(ExternalNodes::new),
            steps: Default::default(),
        }
    }

    pub(crate) fn add_clients(&mut self, clients: BTreeMap<String, Vec<MachineId>>, controls: PublisherControls) {
        self.clients.extend(clients);
        self.impairments.add_controls(controls);
    }

    /// Starts the timeline. Step times are relative to this call.
    pub fn begin(&mut self) {
        self.scheduler.begin();
        self.begin_recording_steps();
        if let Some(external) = &self.external {
            external.broker.request_state(&self.cluster_nodes());
        }
    }

    pub(crate) fn take_acted(&mut self) -> bool {
        mem::take(&mut self.acted)
    }

    /// Returns whether no fault, admin request, shutdown or boot is in progress.
    pub(crate) fn is_idle(&self) -> bool {
        self.active.is_empty() && self.stopping.is_empty() && self.booting().next().is_none() && !self.has_procedures()
    }

    /// Ends expired faults and starts the steps that are due.
    pub fn act(&mut self) {
        if self.scheduler.elapsed().is_none() {
            return;
        }
        if !self.active.is_empty() {
            self.record_misdirected_writes();
            self.note_disturbed_boots();
        }
        let now = self.world.now();
        while let Some(position) = self.active.iter().position(|active| active.ends.is_some_and(|ends| ends <= now)) {
            self.end(position);
        }
        self.run_recurring(now);
        self.poll_broker_steps();
        self.scheduler.poll_triggers();
        while let Some(due) = self.scheduler.next_due() {
            let members = self.cluster_nodes();
            let running = members.iter().copied().filter(|node| self.world.is_running(self.nodes[node])).collect();
            let step = self.scheduler.start_step(due, &Roster { members, running });
            self.inject(step);
        }
    }

    /// Records `SyncedDataLost` for each node with new misdirected writes. Such a write loses both its own data and the
    /// data that it overwrites.
    fn record_misdirected_writes(&mut self) {
        for (node, machine) in &self.nodes {
            let sectors = self.world.disk(*machine).counters().sectors_misdirected;
            if self.misdirected.insert(*node, sectors).unwrap_or(0) < sectors {
                self.recorder.record(EventKind::SyncedDataLost { node: *node });
            }
        }
    }

    /// Ends every fault and starts every node. Pending admin requests cannot be cancelled: see
    /// [`Self::poll_admin_replies`].
    pub fn heal(&mut self) {
        self.acted = true;
        self.record_misdirected_writes();
        while let Some(position) = self.active.iter().position(|active| active.admin_action().is_none()) {
            self.end(position);
        }
        let requests = self.active.iter().filter_map(ActiveFault::admin_action);
        let leaving =
            requests.filter(|(_, admin_action)| *admin_action == AdminAction::RemoveMember).map(|(node, _)| node);
        self.pending_removal = leaving.filter(|node| !self.world.is_running(self.nodes[node])).collect::<BTreeSet<_>>();
        for node in self.cluster_nodes() {
            if !self.pending_removal.contains(&node) && !self.stays_shut_down(node) {
                self.start(node);
            }
        }
    }

    /// Like [`Self::heal`], at the end of the load. It leaves the work of a runbook as it is.
    pub(crate) fn end_load(&mut self) {
        self.external.iter_mut().for_each(|external| external.has_load_ended = true);
        self.end_recording_steps();
        self.heal();
    }

    /// Records replies to admin requests that arrive after the final heal.
    pub fn poll_admin_replies(&mut self) {
        // A node must not stay held while no fault can begin.
        self.poll_broker_steps();
        self.run_recurring(self.world.now());
    }

    /// Starts `node` if a heal left it down for a removal that then did not happen.
    pub(super) fn cancel_removal(&mut self, node: NodeId) {
        if self.pending_removal.remove(&node) {
            self.start(node);
        }
    }

    /// Records that a node's process has exited, by itself or after a shutdown request.
    pub fn node_exited(&mut self, node: NodeId) {
        self.acted = true;
        let stopped_by = self.stopping.remove(&node);
        let how = if stopped_by.is_some() || self.note_halt(node) { NodeDown::Stopped } else { NodeDown::Exited };
        // A node may refuse to run without a deleted file. The loss is recorded only on such an exit, so a node that
        // starts with missing data still fails the checks.
        if stopped_by.is_none() && self.exited_for_lost_file(node) {
            self.recorder.record(EventKind::SyncedDataLost { node });
        }
        if how == NodeDown::Exited && self.retry_boot(node) {
            return;
        }
        if how == NodeDown::Exited {
            self.fail_boot(node);
        }
        self.record_down(node, how);
        self.view.borrow_mut().node_down(node);
        let Some(fault) = stopped_by else { return };

        self.impairments.count(fault, FaultResource::Node(node), |effect| effect.processes_ended += 1);
        if !self.hold_down(fault, node) {
            // The fault ended before the node finished shutting down.
            if self.impairments.current(FaultResource::Node(node)).is_none() {
                self.start(node);
            }
            self.record_effect(fault);
        }
    }

    /// If `node` was shutting down when it was killed, lets the fault that asked for that keep it down.
    pub(super) fn end_shutdown(&mut self, node: NodeId) {
        if let Some(fault) = self.stopping.remove(&node) {
            self.hold_down(fault, node);
        }
    }

    /// Keeps `node` down on behalf of `fault`. Returns false if that fault has ended.
    fn hold_down(&mut self, fault: u32, node: NodeId) -> bool {
        let Some(active) = self.active.iter_mut().find(|active| active.fault == fault) else { return false };
        active.resources.push(FaultResource::Node(node));
        self.impairments.add(fault, FaultResource::Node(node), Impairment::Down);
        true
    }

    /// Returns the record of every step. Steps that never started are reported as having no effect.
    pub(crate) fn into_records(mut self) -> Vec<FaultRecord> {
        for active in mem::take(&mut self.active) {
            let is_admin_request = active.admin_action().is_some();
            let ActiveFault { fault, resources, .. } = active;
            for resource in resources {
                self.impairments.credit(resource);
            }
            let note = if is_admin_request {
                "the admin request was still pending when the run ended"
            } else {
                STILL_ACTIVE_NOTE
            };
            self.impairments.effect(fault).notes.push(note.into());
            self.record_effect(fault);
        }
        for fault in self.abandon_procedures() {
            self.scheduler.set_unfinished(fault, "its commands had not ended when the run did".to_owned());
            self.record_effect(fault);
        }
        self.scheduler.fault_records()
    }

    /// Returns the nodes that belong to the cluster, whether they are running or down.
    pub(crate) fn cluster_nodes(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|node| !self.absent.contains(node)).collect()
    }

    fn inject(&mut self, BegunStep { fault, action, ends, notes, .. }: BegunStep) {
        self.acted = true;
        self.note_disturbed_boots();
        self.widen_victims(fault);
        self.impairments.effect(fault).notes.extend(notes);
        self.impairments.effect(fault).hit_label = action.descriptor().hit_label;
        self.impairments.effect(fault).no_effect = action.descriptor().no_effect;
        let resources = self.apply(fault, &action);
        let recurring = self.start_recurring(fault, &action);
        self.active.push(ActiveFault { fault, ends, resources, recurring });
        self.end_finished();
    }

    /// Returns the number of cluster nodes that are not running.
    pub(super) fn down_count(&self) -> u64 {
        self.cluster_nodes().iter().filter(|node| !self.world.is_running(self.nodes[*node])).count() as u64
    }

    /// Starts a node. Returns false if it was already running.
    pub(super) fn start(&mut self, node: NodeId) -> bool {
        let machine = self.nodes[&node];
        if self.world.is_running(machine) {
            return false;
        }
        if self.leaves_start_to_procedure(node) {
            return true;
        }
        self.world.start(machine);
        if self.impairments.current(FaultResource::Process(node, machine)).is_some() {
            self.world.pause(machine);
        }
        self.record_start(node);
        true
    }

    /// Removes the impairments of all faults from `resource`.
    pub(super) fn release_all(&mut self, resource: FaultResource) {
        for fault in self.impairments.faults_on(resource) {
            self.impairments.release(fault, resource);
        }
        for active in &mut self.active {
            active.resources.retain(|held| *held != resource);
        }
    }

    /// Ends the faults that have no impaired resources and no recurring action left.
    pub(super) fn end_finished(&mut self) {
        while let Some(finished) =
            self.active.iter().position(|active| active.resources.is_empty() && active.recurring.is_none())
        {
            self.end(finished);
        }
    }

    fn end(&mut self, position: usize) {
        self.acted = true;
        let ActiveFault { fault, resources, recurring, .. } = self.active.remove(position);
        if let Some(recurring) = recurring {
            self.scheduler.set_not_restarted(fault, &recurring.nodes_to_restart());
            self.revive(fault, recurring.drained_nodes());
        }
        self.release_resources(fault, resources);
        self.end_step_if_over(fault);
    }

    /// Revives the nodes of a drain that has ended, except those that another step has drained too.
    fn revive(&mut self, fault: u32, drained: &[NodeId]) {
        let others = || self.active.iter().flat_map(|active| &active.recurring).flat_map(Recurring::drained_nodes);
        let nodes: Vec<NodeId> = drained.iter().copied().filter(|node| others().all(|other| other != node)).collect();
        if !nodes.is_empty() {
            self.end_drain(fault, &nodes);
        }
    }

    /// Records the end of a step, unless it still holds something or has a procedure.
    pub(super) fn end_step_if_over(&mut self, fault: u32) {
        let awaits_replacement = self.external.as_ref().is_some_and(|it| it.wiped.values().any(|of| *of == fault));
        if awaits_replacement || self.has_procedure_for(fault) || self.active.iter().any(|active| active.fault == fault)
        {
            return;
        }
        self.scheduler.end_step(fault);
        self.record_effect(fault);
    }

    pub(super) fn release_resources(&mut self, fault: u32, resources: Vec<FaultResource>) {
        for resource in resources {
            let free = self.impairments.release(fault, resource);
            if free && let FaultResource::Node(node) = resource {
                self.start(node);
            }
        }
    }

    /// Writes the fault's measured effect into its record.
    pub(super) fn record_effect(&mut self, fault: u32) {
        let masked = self.impairments.was_masked(fault);
        let effect: &Effect = self.impairments.effect(fault);
        let description =
            effect.describe(if masked { "another fault masked it for its whole duration" } else { effect.no_effect });
        self.scheduler.set_effect(fault, effect.is_effective(), description);
        self.scheduler.set_targets(fault, self.impairments.targets(fault));
    }
}
