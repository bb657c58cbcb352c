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
use ferret_sim::{LocalBoxFuture, SimPlatform};
use warren_platform::NodeId;

use super::Nemesis;

/// A node that boots for longer than this is not waited for.
pub(crate) const BOOT_TIMEOUT: Duration = Duration::from_secs(120);

/// A broker whose nodes run on the simulated machines in place of Warren's.
pub trait ExternalBroker {
    /// Runs a node's process until it exits. Dropping the future kills it.
    fn run_node(self: Rc<Self>, platform: SimPlatform) -> LocalBoxFuture<'static, ()>;

    /// Returns whether the node's present process has finished booting.
    fn has_booted(&self, node: NodeId) -> bool;

    /// Returns whether a queue is known to hold dead letters that their target has not confirmed.
    fn has_pending_dead_letters(&self) -> bool;

    /// Discards unsynced writes of a node that is not running. Returns the number of lost bytes.
    fn lose_power(&self, node: NodeId) -> u64;

    /// Returns the leaders and members of the queues, which the broker keeps up to date.
    fn view(&self) -> Rc<RefCell<ClusterView>>;

    /// Returns why a node cannot continue in the simulation.
    fn failure(&self) -> Option<String>;
}

pub(crate) struct ExternalNodes {
    pub broker: Rc<dyn ExternalBroker>,
    /// The restarted nodes that do not accept clients yet, each with the time of its start.
    booting: BTreeMap<NodeId, Nanos>,
    /// The nodes whose last process exited before it accepted clients.
    failed: BTreeSet<NodeId>,
    /// The booting nodes whose boot has overlapped a fault.
    disturbed: BTreeSet<NodeId>,
    /// For how long rolling restarts have waited for nodes to stop and to boot.
    rolling_delay: Duration,
}

impl ExternalNodes {
    pub(super) fn new(broker: Rc<dyn ExternalBroker>) -> Self {
        Self {
            broker,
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

    /// Records the nodes that have finished booting.
    pub(crate) fn poll_boots(&mut self) {
        let Some(ExternalNodes { broker, booting, .. }) = &mut self.external else { return };
        for (node, _) in booting.extract_if(.., |node, _| broker.has_booted(*node)) {
            self.recorder.record(EventKind::NodeUp { node });
        }
    }

    pub(super) fn record_start(&mut self, node: NodeId) {
        match &mut self.external {
            Some(external) => {
                external.failed.remove(&node);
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

    /// Extends the load by a tick in which a rolling restart has waited for a node.
    pub(super) fn delay_timeline(&mut self) {
        self.external.iter_mut().for_each(|external| external.rolling_delay += self.scenario.run.tick);
    }
}
