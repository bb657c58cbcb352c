//! The nemesis: starts, ends and records the faults of a simulated run.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    mem,
    rc::Rc,
};

use ferret_history::{EventKind, Nanos, NodeDown, recorder::Recorder};
use ferret_reports::FaultRecord;
use ferret_scenario::{AdminAction, DrawnStep, Scenario};
use ferret_sim::{FolderCopy, MachineId, World};
use warren_platform::NodeId;

use super::{
    ClusterView, effect,
    effect::Effect,
    holds::{Conducts, Grip, Holds, Thing},
    operator::Operator,
    pulse::Pulse,
};
use crate::engine::{BegunStep, Leaders, Roster, Scheduler};

const UNDER_WAY: &str = "still active when the run ended";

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
    leaving: BTreeSet<NodeId>,
    /// The machines of each client group, by group name.
    pub(super) clients: BTreeMap<String, Vec<MachineId>>,
    pub(crate) scheduler: Scheduler,
    /// The number of misdirected sectors on each node's disk at the last check.
    misdirected: BTreeMap<NodeId, u64>,
    /// The files that faults have deleted on each node.
    pub(super) missing_files: BTreeMap<NodeId, Vec<String>>,
    /// The latest copy of each node's data folder.
    pub(super) backups: BTreeMap<NodeId, FolderCopy>,
    pub(super) active: Vec<Active>,
    pub(super) holds: Holds,
    pub(super) operator: Operator,
}

/// A fault that has started and not yet ended.
pub(super) struct Active {
    pub(super) fault: u32,
    ends: Option<Nanos>,
    /// The resources that the fault still impairs. The fault ends when this is empty and no recurring action remains.
    pub(super) things: Vec<Thing>,
    pub(super) pulse: Option<Pulse>,
}

impl Active {
    /// Returns the target node and action of this fault's pending admin request, if any.
    fn admin_action(&self) -> Option<(NodeId, AdminAction)> {
        self.pulse.as_ref().and_then(Pulse::admin_action)
    }
}

impl Nemesis {
    /// Creates a nemesis for the steps in `drawn`.
    ///
    /// `nodes` and `clients` map node ids and client group names to machines. `controls` has the handles through which
    /// faults control publishers.
    pub fn new(
        (world, view): (World, Rc<RefCell<ClusterView>>),
        recorder: Rc<Recorder>,
        scenario: Rc<Scenario>,
        (nodes, clients, conducts): (BTreeMap<NodeId, MachineId>, BTreeMap<String, Vec<MachineId>>, Conducts),
        operator: Operator,
        drawn: Vec<DrawnStep>,
    ) -> Self {
        let holds = Holds::new(world.clone(), conducts, drawn.len());
        let scheduler = Scheduler::new(scenario.clone(), recorder.clone(), view.clone(), Leaders::Observed, drawn);
        let absent = scenario.cluster.spare_ids().collect();
        Self {
            world,
            recorder,
            view,
            scenario,
            nodes,
            absent,
            stopping: BTreeMap::new(),
            leaving: BTreeSet::new(),
            clients,
            scheduler,
            misdirected: BTreeMap::new(),
            missing_files: BTreeMap::new(),
            backups: BTreeMap::new(),
            active: Vec::new(),
            holds,
            operator,
        }
    }

    /// Starts the timeline. Step times are relative to this call.
    pub fn begin(&mut self) {
        self.scheduler.begin();
    }

    /// Ends expired faults and starts the steps that are due.
    pub fn act(&mut self) {
        if self.scheduler.elapsed().is_none() {
            return;
        }
        self.note_misdirected();
        let now = self.world.now();
        while let Some(over) = self.active.iter().position(|active| active.ends.is_some_and(|ends| ends <= now)) {
            self.end(over);
        }
        self.beat(now);
        self.scheduler.poll_triggers();
        while let Some(due) = self.scheduler.next_due() {
            let members = self.present();
            let running = members.iter().copied().filter(|node| self.world.is_running(self.nodes[node])).collect();
            let step = self.scheduler.begin_step(due, &Roster { members, running });
            self.inject(step);
        }
    }

    /// Records `SyncedDataLost` for each node with new misdirected writes. Such a write loses both its own data and the
    /// data that it overwrites.
    fn note_misdirected(&mut self) {
        for (node, machine) in &self.nodes {
            let astray = self.world.disk(*machine).counters().sectors_misdirected;
            if self.misdirected.insert(*node, astray).unwrap_or(0) < astray {
                self.recorder.record(EventKind::SyncedDataLost { node: *node });
            }
        }
    }

    /// Ends every fault and starts every node. Pending admin requests cannot be cancelled: see
    /// [`Self::poll_admin_replies`].
    pub fn heal(&mut self) {
        self.note_misdirected();
        while let Some(over) = self.active.iter().position(|active| active.admin_action().is_none()) {
            self.end(over);
        }
        let errands = self.active.iter().filter_map(Active::admin_action);
        let leaving =
            errands.filter(|(_, admin_action)| *admin_action == AdminAction::RemoveMember).map(|(node, _)| node);
        self.leaving = leaving.filter(|node| !self.world.is_running(self.nodes[node])).collect();
        for node in self.present() {
            if !self.leaving.contains(&node) {
                self.start(node);
            }
        }
    }

    /// Records replies to admin requests that arrive after the final heal.
    pub fn hear(&mut self) {
        self.beat(self.world.now());
    }

    /// Starts `node` if a heal left it down for a removal that then did not happen.
    pub(super) fn stays(&mut self, node: NodeId) {
        if self.leaving.remove(&node) {
            self.start(node);
        }
    }

    /// Records that a node's process has exited, by itself or after a shutdown request.
    pub fn node_exited(&mut self, node: NodeId) {
        let told = self.stopping.remove(&node);
        let how = if told.is_some() { NodeDown::Stopped } else { NodeDown::Exited };
        // A node may refuse to run without a deleted file. The loss is recorded only on such an exit, so a node that
        // starts with missing data still fails the checks.
        if told.is_none() && self.exited_for_lost_file(node) {
            self.recorder.record(EventKind::SyncedDataLost { node });
        }
        self.recorder.record(EventKind::NodeDown { node, how });
        self.view.borrow_mut().node_down(node);
        self.release_all(Thing::Process(node, self.nodes[&node]));
        let Some(fault) = told else { return };
        self.holds.effect(fault).processes_ended += 1;
        match self.active.iter().position(|active| active.fault == fault) {
            Some(position) => {
                self.holds.take(fault, Thing::Node(node), Grip::Down);
                self.active[position].things.push(Thing::Node(node));
            }
            // The fault ended before the node finished shutting down, so restart the node now.
            None => {
                self.start(node);
                self.tell(fault);
            }
        }
    }

    /// Returns the record of every step. Steps that never started are reported as having no effect.
    pub fn records(mut self) -> Vec<FaultRecord> {
        for active in mem::take(&mut self.active) {
            let is_errand = active.admin_action().is_some();
            let Active { fault, things, .. } = active;
            for thing in things {
                self.holds.credit(thing);
            }
            let note = if is_errand { "the admin request was still pending when the run ended" } else { UNDER_WAY };
            self.holds.effect(fault).notes.push(note.into());
            self.tell(fault);
        }
        self.scheduler.records()
    }

    /// Returns the nodes that belong to the cluster, whether they are running or down.
    pub(super) fn present(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().filter(|node| !self.absent.contains(node)).collect()
    }

    fn inject(&mut self, BegunStep { fault, action, ends, notes, .. }: BegunStep) {
        self.holds.effect(fault).notes.extend(notes);
        self.holds.effect(fault).felt_as = effect::felt_as(action.kind());
        let things = self.apply(fault, &action);
        let pulse = self.pulse(fault, &action);
        self.active.push(Active { fault, ends, things, pulse });
        self.end_spent();
    }

    /// Returns the number of cluster nodes that are not running.
    pub(super) fn down(&self) -> u64 {
        self.present().iter().filter(|node| !self.world.is_running(self.nodes[*node])).count() as u64
    }

    /// Starts a node. Returns false if it was already running.
    pub(super) fn start(&self, node: NodeId) -> bool {
        let machine = self.nodes[&node];
        if self.world.is_running(machine) {
            return false;
        }
        self.world.start(machine);
        self.recorder.record(EventKind::NodeUp { node });
        true
    }

    /// Removes the impairments of all faults from `resource`.
    pub(super) fn release_all(&mut self, thing: Thing) {
        for fault in self.holds.holders(thing) {
            self.holds.release(fault, thing);
        }
        for active in &mut self.active {
            active.things.retain(|held| *held != thing);
        }
    }

    /// Ends the faults that have no impaired resources and no recurring action left.
    pub(super) fn end_spent(&mut self) {
        while let Some(spent) = self.active.iter().position(|active| active.things.is_empty() && active.pulse.is_none())
        {
            self.end(spent);
        }
    }

    fn end(&mut self, position: usize) {
        let Active { fault, things, .. } = self.active.remove(position);
        self.let_go(fault, things);
        self.scheduler.end_step(fault);
        self.tell(fault);
    }

    pub(super) fn let_go(&mut self, fault: u32, things: Vec<Thing>) {
        for thing in things {
            let free = self.holds.release(fault, thing);
            if let (Thing::Node(node), true) = (thing, free) {
                self.start(node);
            }
        }
    }

    /// Writes the fault's measured effect into its record.
    fn tell(&mut self, fault: u32) {
        let covered = self.holds.was_covered(fault);
        let effect: &Effect = self.holds.effect(fault);
        let description = effect.describe(if covered {
            "nothing: another fault masked it for its whole duration"
        } else {
            effect::nothing(&self.scheduler.record(fault).kind)
        });
        self.scheduler.set_effect(fault, effect.bit(), description);
    }
}
