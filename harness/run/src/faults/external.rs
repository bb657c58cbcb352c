//! The nemesis's knowledge of nodes that run another broker than Warren.
//!
//! Such a node takes time to boot, so it counts as up only once it accepts clients. It reports nothing from inside, and
//! promises no service while any fault lasts.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet, VecDeque},
    rc::Rc,
    time::Duration,
};

use ferret_events::{ClusterView, EventKind, Nanos, NodeDown, Victim};
use ferret_record::{ClusterState, ClusterStates, CommandRecord};
use ferret_scenario::TriggerEvent;
use ferret_sim::{LocalBoxFuture, SimPlatform};
use warren_platform::NodeId;

use super::{
    Nemesis,
    procedures::Procedure,
    resources::FaultResource,
    runbook::RunbookResults,
    tools::{Command, NodeStatus, Service},
};

/// A node that boots for longer than this is not waited for.
pub(crate) const BOOT_TIMEOUT: Duration = Duration::from_secs(120);

/// A broker whose nodes run on the simulated machines in place of Warren's.
pub trait ExternalBroker {
    /// Runs a node's process until it exits. Dropping the future kills it.
    fn run_node(self: Rc<Self>, platform: SimPlatform) -> LocalBoxFuture<'static, ()>;

    /// Returns whether the node's present process has finished booting.
    fn has_booted(&self, node: NodeId) -> bool;

    /// Returns whether a queue holds dead letters that their target has not confirmed, or `None` if that is unknown.
    fn has_pending_dead_letters(&self) -> Option<bool>;

    /// Discards unsynced writes of a node that is not running. Returns the number of lost bytes.
    fn lose_power(&self, node: NodeId) -> u64;

    /// Removes the files of a node that is not running.
    fn wipe(&self, node: NodeId);

    /// Makes a node without data join one of `members` at its next start.
    fn prepare_join(&self, node: NodeId, members: &[NodeId]);

    /// Runs one command of the broker's tools, on a separate machine.
    fn run_command(self: Rc<Self>, platform: SimPlatform, command: Command) -> LocalBoxFuture<'static, CommandRecord>;

    fn status(&self, node: NodeId) -> NodeStatus;

    /// Returns why the node's last boot has failed, as its log says.
    fn boot_failure(&self, node: NodeId) -> Option<String>;

    /// Counts the events that can interrupt a client. These are logged errors, and changes to a node's service, the
    /// cluster's members or a queue's replicas.
    fn disturbances(&self) -> u64;

    /// Asks each of `nodes` for its state.
    fn request_state(&self, nodes: &[NodeId]);

    /// Returns whether each node that runs has answered that request.
    fn has_state(&self) -> bool;

    /// Returns the answers so far.
    fn state(&self) -> ClusterState;

    /// Asks each of `nodes` what it still has to do. A node may never answer.
    fn remaining_work(&self, nodes: &[NodeId]) -> LocalBoxFuture<'static, RemainingWork>;

    /// Asks each of `nodes` for its replicas of Raft groups, and returns those that have not recovered.
    fn read_replicas(self: Rc<Self>, nodes: &[NodeId]) -> LocalBoxFuture<'static, ReplicaRecovery>;

    /// Kills the Erlang process at whose step the node is held.
    fn kill_process_of_step(&self, node: NodeId);

    /// Returns whether that process has died of the kill since the last call.
    fn take_killed_process(&self, node: NodeId) -> bool;

    /// Returns the members of the cluster, as most nodes report them.
    fn members(&self) -> Vec<NodeId>;

    /// Returns the events since the last call that can start a step, and that the history does not have.
    fn take_events(&self) -> Vec<TriggerEvent>;

    /// Returns the versions from which and to which the nodes are upgraded, such as `RabbitMQ 4.2.5`.
    fn upgrade(&self) -> Option<[String; 2]>;

    /// Returns the leaders and members of the queues, which the broker keeps up to date.
    fn view(&self) -> Rc<RefCell<ClusterView>>;

    /// Returns why a node cannot continue in the simulation.
    fn failure(&self) -> Option<String>;
}

/// What a cluster still has to do, according to its nodes.
#[derive(Debug, PartialEq, Eq)]
pub enum RemainingWork {
    /// All nodes serve, and the replicas agree. Only `queues` have messages, and no consumer holds one.
    OnlyReadyMessages { queues: BTreeSet<String> },
    /// The cluster may be recovering, or a message is on its way.
    Any,
}

/// The worst state of the replicas on the nodes that serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicaRecovery {
    Complete,
    /// A replica does not run.
    Down,
    /// A replica runs, and lacks entries that its leader has applied.
    Behind,
}

pub(crate) struct ExternalNodes {
    pub broker: Rc<dyn ExternalBroker>,
    /// The restarted nodes that do not accept clients yet, each with the time of its start.
    booting: BTreeMap<NodeId, Nanos>,
    /// The nodes whose last process exited before it accepted clients.
    failed: BTreeSet<NodeId>,
    /// The booting nodes whose boot has overlapped a fault.
    disturbed: BTreeSet<NodeId>,
    /// For how long the timeline has waited for commands, and for nodes to stop and to boot.
    rolling_delay: Duration,
    /// The last tick that `rolling_delay` has.
    last_delayed: Option<Nanos>,
    pub(super) procedures: Vec<Procedure>,
    /// The wiped nodes whose replacement has not begun, each with its fault.
    pub(super) wiped: BTreeMap<NodeId, u32>,
    /// The nodes that a procedure will start. Nothing else may start them.
    pub(super) awaiting_start: BTreeSet<NodeId>,
    pub(super) busy_slots: BTreeSet<u32>,
    pub(super) command_count: u32,
    pub(crate) has_load_ended: bool,
    /// The end of the liveness bound, if the settle phase has ended before it.
    pub(crate) skipped_until: Option<Nanos>,
    /// Whether the state at the end has been read, so that Ferret may return nodes to service.
    pub(super) may_repair: bool,
    /// The nodes that a command has shut down, and that have not been started since.
    pub(super) shut_down: BTreeSet<NodeId>,
    pub(crate) states: ClusterStates,
    pub runbook: RunbookResults,
    /// The members that the nodes have last reported.
    reported_members: Vec<NodeId>,
    /// The nodes whose present disk alarm has been counted as the effect of a fault.
    counted_alarms: BTreeSet<NodeId>,
    /// The faults whose Erlang process has not died yet, each with its node.
    pub(super) pending_kills: Vec<(u32, NodeId)>,
}

impl ExternalNodes {
    pub(super) fn new(broker: Rc<dyn ExternalBroker>) -> Self {
        Self {
            reported_members: broker.members(),
            broker,
            last_delayed: None,
            procedures: Vec::new(),
            wiped: BTreeMap::new(),
            awaiting_start: BTreeSet::new(),
            busy_slots: BTreeSet::new(),
            command_count: 0,
            has_load_ended: false,
            skipped_until: None,
            may_repair: false,
            shut_down: BTreeSet::new(),
            states: ClusterStates::default(),
            runbook: RunbookResults::default(),
            counted_alarms: BTreeSet::new(),
            pending_kills: Vec::new(),
            booting: BTreeMap::new(),
            failed: BTreeSet::new(),
            disturbed: BTreeSet::new(),
            rolling_delay: Duration::ZERO,
        }
    }
}

impl Nemesis {
    /// Returns the nodes that are booting, each with the time since its start.
    pub(crate) fn booting(&self) -> impl Iterator<Item = (NodeId, Duration)> {
        let booting = self.external.iter().flat_map(|external| &external.booting);
        booting.map(|(node, began)| (*node, Duration::from_nanos(self.world.now().since(*began).0)))
    }

    pub(crate) fn rolling_delay(&self) -> Duration {
        self.external.as_ref().map_or(Duration::ZERO, |external| external.rolling_delay)
    }

    /// Follows the nodes' boots and reports, and the operator's procedures. Call it once after each tick.
    pub(crate) fn poll_external(&mut self) {
        let Some(external) = &self.external else { return };
        external.broker.take_events().into_iter().for_each(|event| self.scheduler.report_event(event));
        self.poll_boots();
        self.follow_members();
        self.count_disk_alarms();
        self.count_killed_processes();
        self.poll_procedures();
    }

    /// A runbook can add and remove members.
    fn follow_members(&mut self) {
        let external = self.outside();
        let members = external.broker.members();
        if members == external.reported_members {
            return;
        }

        // A node stays a member while it is being replaced.
        let is_replaced = |node: &NodeId| external.wiped.contains_key(node) || external.awaiting_start.contains(node);
        let left: Vec<NodeId> = external
            .reported_members
            .iter()
            .copied()
            .filter(|node| !members.contains(node) && !is_replaced(node))
            .collect();
        external.reported_members.clone_from(&members);
        self.absent.extend(left);
        self.absent.retain(|node| !members.contains(node));
    }

    /// Counts the alarms that `disk-fill` has raised.
    fn count_disk_alarms(&mut self) {
        if self.active.is_empty() {
            return;
        }
        for (node, machine) in self.nodes.clone() {
            let faults = self.impairments.faults_on(FaultResource::DiskSpace(machine));
            let external = self.outside();
            if faults.is_empty() || !external.broker.status(node).has_disk_alarm {
                external.counted_alarms.remove(&node);
            } else if external.counted_alarms.insert(node) {
                for fault in faults {
                    self.impairments.count(fault, FaultResource::DiskSpace(machine), |effect| effect.hits += 1);
                }
            }
        }
    }

    /// Returns whether a procedure starts the node instead of the caller. That begins the replacement of a wiped node.
    pub(super) fn leaves_start_to_procedure(&mut self, node: NodeId) -> bool {
        let Some(external) = &mut self.external else { return false };
        if let Some(fault) = external.wiped.remove(&node) {
            external.awaiting_start.insert(node);
            self.begin_replacement(fault, node);
        }
        self.outside().awaiting_start.contains(&node)
    }

    /// Starts a node that has no data, so that it joins the members that are left.
    pub(super) fn start_empty(&mut self, node: NodeId) {
        let members: Vec<NodeId> = self.cluster_nodes().into_iter().filter(|member| *member != node).collect();
        let external = self.outside();
        external.awaiting_start.remove(&node);
        external.broker.prepare_join(node, &members);
        // Another fault may keep it down. Its end then starts the node.
        if self.impairments.current(FaultResource::Node(node)).is_none() {
            self.start(node);
        }
    }

    /// Returns whether a node has exited because of a line of a runbook. Its next start uses the current version.
    pub(super) fn note_halt(&mut self, node: NodeId) -> bool {
        let has_halted = self.external.as_ref().is_some_and(|it| it.broker.status(node).service == Service::Halting);
        if has_halted {
            self.world.upgrade(self.nodes[&node]);
            self.outside().shut_down.insert(node);
        }
        has_halted
    }

    /// Returns whether the end of the load must leave the node down, because that is how the runbook has left it.
    pub(super) fn stays_shut_down(&self, node: NodeId) -> bool {
        self.external.as_ref().is_some_and(|it| it.has_load_ended && it.shut_down.contains(&node))
    }

    /// Starts the members that a runbook has shut down, and lets the procedures return the others to service.
    pub(crate) fn repair(&mut self) {
        self.outside().may_repair = true;
        for node in self.cluster_nodes() {
            if self.stays_shut_down(node) && self.start(node) {
                self.outside().states.repairs.push(format!("started {node}"));
                self.acted = true;
            }
        }
    }

    /// Returns a clause such as "n1 did not boot: …".
    pub(super) fn describe_failed_boot(&self, node: NodeId) -> String {
        if !self.world.has_exited(self.nodes[&node]) {
            return format!("{node} was still booting after {} s", BOOT_TIMEOUT.as_secs());
        }
        match self.external.as_ref().and_then(|external| external.broker.boot_failure(node)) {
            Some(reason) => format!("{node} did not boot: {reason}"),
            None => format!("{node} exited during its boot"),
        }
    }

    /// Describes the upgrade that a rolling restart makes, if any.
    pub(super) fn describe_upgrade(&self) -> Option<String> {
        let [from, to] = match &self.external {
            Some(external) => external.broker.upgrade()?,
            None => [self.scenario.from.clone()?, "the current Warren".to_owned()],
        };
        Some(format!("restarted nodes were upgraded from {from} to {to}"))
    }

    /// Records the nodes that have finished booting.
    fn poll_boots(&mut self) {
        let Some(ExternalNodes { broker, booting, .. }) = &mut self.external else { return };
        for (node, _) in booting.extract_if(.., |node, _| broker.has_booted(*node)) {
            self.recorder.record(EventKind::NodeUp { node });
        }
    }

    pub(super) fn record_start(&mut self, node: NodeId) {
        match &mut self.external {
            Some(external) => {
                external.failed.remove(&node);
                external.shut_down.remove(&node);
                external.disturbed.remove(&node);
                external.booting.insert(node, self.world.now());
            }
            None => self.recorder.record(EventKind::NodeUp { node }),
        }
    }

    pub(super) fn record_down(&mut self, node: NodeId, how: NodeDown) {
        // A booting node is still recorded as down. Its power loss can lose data, so the checkers must see that.
        let was_booting = self.external.as_mut().is_some_and(|external| external.booting.remove(&node).is_some());
        if !was_booting || how == NodeDown::PowerLost {
            self.recorder.record(EventKind::NodeDown { node, how });
        }
    }

    /// Records that a fault is active while the booting nodes boot.
    pub(super) fn note_disturbed_boots(&mut self) {
        if let Some(ExternalNodes { booting, disturbed, .. }) = &mut self.external {
            disturbed.extend(booting.keys());
        }
    }

    /// Restarts a node whose boot has failed after the faults that overlapped it ended. Returns whether it did.
    ///
    /// A boot may time out if it loses a peer, and a service manager then repeats it. The next boot must succeed.
    pub(super) fn retry_boot(&mut self, node: NodeId) -> bool {
        let was_disturbed =
            self.external.as_ref().is_some_and(|it| it.booting.contains_key(&node) && it.disturbed.contains(&node));
        was_disturbed && self.active.is_empty() && self.start(node)
    }

    /// Ends the boot of a node whose process has exited by itself, if it was booting.
    pub(super) fn fail_boot(&mut self, node: NodeId) {
        if let Some(external) = &mut self.external
            && external.booting.remove(&node).is_some()
        {
            external.failed.insert(node);
            // `liveness` must see the start, or it attributes the exit to a fault from before it.
            self.recorder.record(EventKind::NodeUp { node });
        }
    }

    /// Records that a fault may affect every node, whatever its targets are.
    pub(super) fn widen_victims(&self, fault: u32) {
        for node in self.nodes.keys().filter(|_| self.external.is_some()) {
            self.recorder.record(EventKind::FaultHits { fault, victim: Victim::Node(*node) });
        }
    }

    /// Returns whether a rolling restart must wait one more tick for a boot. If a boot has failed, it restarts none of
    /// the `remaining` nodes.
    pub(super) fn delays_rolling_restart(&mut self, fault: u32, remaining: &mut VecDeque<NodeId>) -> bool {
        let stuck = self.booting().find(|(_, lasted)| *lasted > BOOT_TIMEOUT).map(|(node, _)| node);
        let Some(external) = &self.external else { return false };
        if let Some(node) = stuck.or(external.failed.first().copied()) {
            self.scheduler.set_not_restarted(fault, &remaining.drain(..).collect::<Vec<_>>());
            self.scheduler.set_failure(fault, self.describe_failed_boot(node));
            let note = format!("restarted no more nodes, because {node} did not come back");
            self.impairments.effect(fault).notes.push(note);
            return false;
        }
        let waits = !external.booting.is_empty();
        if waits {
            self.delay_timeline();
        }
        waits
    }

    /// Extends the load by a tick in which a step has waited for a node or a command.
    pub(super) fn delay_timeline(&mut self) {
        let now = self.world.now();
        if let Some(external) = &mut self.external
            && external.last_delayed.replace(now) != Some(now)
        {
            external.rolling_delay += self.scenario.run.tick;
        }
    }
}
