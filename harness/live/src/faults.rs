//! Executes a scenario's fault timeline on real processes and on the proxied links between them.

mod restarts;
#[cfg(test)]
mod tests;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use ferret_engine::{BegunStep, Leaders, Roster, Scheduler, targets};
use ferret_events::{ClusterView, EventKind, Nanos, NodeDown, Victim, nanos, recorder::Recorder};
use ferret_record::{FaultRecord, FaultTarget, plural_ending};
use ferret_scenario::{Action, Scenario, faults::ResolvedTargets};
use warren_platform::NodeId;

use super::{
    LiveError,
    clients::ClientGroups,
    cluster::Cluster,
    fault_ops::{self, FaultOp},
    proxy::LinkDirection,
};

/// How long a step waits for the scenario's queue before it falls back to a queue that the application declared.
const QUEUE_FALLBACK_DELAY: Duration = Duration::from_secs(1);

/// A node is killed this long after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// A fault that has started and not yet ended.
struct ActiveFault {
    fault: u32,
    action: Action<ResolvedTargets>,
    ends: Option<Nanos>,
    /// The remaining operations with their due times, earliest first.
    due: Vec<(Nanos, FaultOp)>,
    /// The operations that undo the fault's current changes. They run when the fault ends.
    undo: Vec<FaultOp>,
    /// The links that the fault affects. `delays_before` is their count of delayed transfers when the fault started.
    links: Vec<LinkDirection>,
    delays_before: u64,
    /// The targets' count of operations affected by this kind of fault, taken when the fault started.
    hits_before: u64,
    /// Descriptions of the fault's effects so far.
    effects: Vec<String>,
    targets: BTreeMap<NodeId, FaultTarget>,
}

impl ActiveFault {
    /// Records an operation on `node`. The fault then `holds` the node until another operation undoes this one.
    fn note_target(&mut self, node: NodeId, now: Nanos, holds: bool, effect: Option<String>) {
        let first = || FaultTarget { name: node.to_string(), began_ns: now.0, ..FaultTarget::default() };
        let target = self.targets.entry(node).or_insert_with(first);
        target.ended_ns = if holds { None } else { Some(now.0) };
        target.active_ns = now.0 - target.began_ns;
        target.effect = effect.or(target.effect.take());
    }

    /// Returns the nodes that a rolling restart has not reached yet.
    fn nodes_to_restart(&self) -> Vec<NodeId> {
        let ends = self.due.iter().filter(|(_, op)| matches!(op, FaultOp::Kill(_) | FaultOp::Stop(_)));
        let is_rolling = matches!(self.action, Action::RollingRestart { .. });
        ends.filter(|_| is_rolling).filter_map(|(_, op)| op.node()).collect()
    }

    fn is_finished(&self) -> bool {
        self.due.is_empty() && self.undo.is_empty()
    }
}

pub struct FaultInjector {
    pub scheduler: Scheduler,
    recorder: Rc<Recorder>,
    view: Rc<RefCell<ClusterView>>,
    active: Vec<ActiveFault>,
    /// The number of faults that keep each node down.
    down: BTreeMap<NodeId, u32>,
    /// The number of faults that keep each node paused.
    paused: BTreeMap<NodeId, u32>,
    /// Nodes that are shutting down gracefully, each with the deadline at which it is killed.
    stopping: BTreeMap<NodeId, Nanos>,
    /// Powered-off nodes, each with the links that stay cut until it restarts.
    powered_off: BTreeMap<NodeId, Vec<LinkDirection>>,
    /// The built-in clients. `None` if an application replaces them.
    pub clients: Option<ClientGroups>,
    seed: u64,
    /// Whether every fault counts as affecting all nodes. False for Warren, which guarantees service on nodes that the
    /// fault does not target.
    affects_all_nodes: bool,
    /// Nodes whose last process exited before it served clients.
    failed_boots: BTreeSet<NodeId>,
    /// When rolling restarts were last paced, and for how long they have waited in total.
    paced_at: Nanos,
    delay: Duration,
}

impl FaultInjector {
    pub fn new(
        scenario: Rc<Scenario>,
        recorder: Rc<Recorder>,
        view: Rc<RefCell<ClusterView>>,
        seed: u64,
        affects_all_nodes: bool,
    ) -> Self {
        let drawn = scenario.draw(seed);
        let scheduler = Scheduler::for_steps(scenario, recorder.clone(), view.clone(), Leaders::Polled, drawn);
        Self {
            scheduler,
            recorder,
            view,
            active: Vec::new(),
            down: BTreeMap::new(),
            paused: BTreeMap::new(),
            stopping: BTreeMap::new(),
            powered_off: BTreeMap::new(),
            clients: None,
            seed,
            affects_all_nodes,
            failed_boots: BTreeSet::new(),
            paced_at: Nanos::default(),
            delay: Duration::ZERO,
        }
    }

    /// Ends expired faults, and runs the operations and steps that are due.
    pub fn act(&mut self, cluster: &mut Cluster) -> Result<(), LiveError> {
        let now = self.recorder.now();
        while let Some(expired) = self.active.iter().position(|active| active.ends.is_some_and(|ends| ends <= now)) {
            self.end(expired, cluster)?;
        }
        self.pace_rolling_restarts(now, cluster);
        for index in 0..self.active.len() {
            while self.active[index].due.first().is_some_and(|(at, _)| *at <= now) {
                let (_, op) = self.active[index].due.remove(0);
                let takes_time = matches!(op, FaultOp::Start(_) | FaultOp::Stop(_));
                self.execute(index, op, cluster)?;
                // A rolling restart may have to wait for the node before it continues.
                if takes_time {
                    break;
                }
            }
        }
        while let Some(finished) = self.active.iter().position(ActiveFault::is_finished) {
            self.end(finished, cluster)?;
        }
        self.scheduler.poll_triggers();
        while let Some(due) = self.scheduler.next_due() {
            let members = cluster.nodes();
            let running = members.iter().copied().filter(|node| !self.is_down(*node)).collect();
            let step = self.scheduler.start_step(due, &Roster { members, running });
            self.inject(step, cluster)?;
        }
        if self.clients.is_none() && self.scheduler.overdue() > Some(QUEUE_FALLBACK_DELAY) {
            self.scheduler.adopt_declared_queue();
        }
        Ok(())
    }

    /// Ends every fault and starts every node. Returns the nodes that were down although no fault kept them down.
    pub fn heal(&mut self, cluster: &mut Cluster) -> Result<Vec<NodeId>, LiveError> {
        while !self.active.is_empty() {
            self.end(0, cluster)?;
        }
        let mut started = Vec::new();
        for node in cluster.nodes() {
            if self.start(node, cluster)? {
                started.push(node);
            }
        }
        Ok(started)
    }

    /// Returns whether the step has started and its immediate operations have run.
    pub fn has_begun(&self, number: u32) -> bool {
        let active = self.active.iter().find(|active| active.fault == number);
        let is_done = |began: u64| active.is_none_or(|active| active.due.iter().all(|(at, _)| at.0 > began));
        self.scheduler.fault_record(number).began_ns.is_some_and(is_done)
    }

    /// Ends a step that can no longer have an effect, for example because its target nodes are down. Returns the reason
    /// if the step is over and had no effect.
    pub fn end_if_ineffective(&mut self, number: u32, cluster: &mut Cluster) -> Result<Option<String>, LiveError> {
        if let Some(position) = self.active.iter().position(|active| active.fault == number) {
            let ActiveFault { action, effects, .. } = &self.active[position];
            let nodes = targets::target_nodes(action);
            let acts_at_once = matches!(
                action,
                Action::Kill { .. } | Action::PowerLoss { .. } | Action::Restart { .. } | Action::Heal
            );
            let are_down = !nodes.is_empty() && nodes.iter().all(|node| self.is_down(*node));
            let may_act_later = !acts_at_once && !are_down;
            if !effects.is_empty() || may_act_later {
                return Ok(None);
            }
            self.end(position, cluster)?;
        }
        let record @ FaultRecord { bit, nodes, .. } = self.scheduler.fault_record(number);
        let is_stopped = |node: &&NodeId| self.is_down(**node) && nodes.contains(&node.to_string());
        Ok((!bit).then(|| match self.down.keys().any(|node| is_stopped(&node)) {
            true => format!("nothing: {} is not running", nodes.join(", ")),
            false => record.effect_text(),
        }))
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.down.get(&node).is_some_and(|faults| *faults > 0)
    }

    fn inject(&mut self, step: BegunStep, cluster: &mut Cluster) -> Result<(), LiveError> {
        let BegunStep { fault, action, began, ends, .. } = step;
        let nodes = cluster.nodes();
        if self.affects_all_nodes {
            for &node in &nodes {
                self.recorder.record(EventKind::FaultHits { fault, victim: Victim::Node(node) });
            }
        }
        let mut effects = Vec::new();
        match &action {
            Action::Heal => {
                let ended = self.active.iter().filter(|active| !active.is_finished()).count();
                if ended > 0 {
                    effects.push(format!("ended {ended} fault{}", plural_ending(ended as u64)));
                }
                effects.extend(self.heal(cluster)?.iter().map(|node| format!("started {node}")));
            }
            Action::Restart { node } => {
                for node in &node.nodes {
                    self.down.remove(node);
                    for active in &mut self.active {
                        active.undo.retain(|op| *op != FaultOp::Start(*node));
                    }
                    if self.start(*node, cluster)? {
                        effects.push(format!("started {node}"));
                    }
                }
            }
            _ => {}
        }
        let ops = fault_ops::plan(&action, &nodes);
        let due = ops.into_iter().map(|(after, op)| (Nanos(began.0 + nanos(after)), op)).collect();
        let links = fault_ops::affected_links(&action, &nodes);
        let delays_before = cluster.wires.delays_on(&links);
        let hits_before = self.hits(&action, cluster);
        self.active.push(ActiveFault {
            fault,
            action,
            ends,
            due,
            undo: Vec::new(),
            links,
            delays_before,
            hits_before,
            effects,
            targets: BTreeMap::new(),
        });
        Ok(())
    }

    /// Returns how many operations of the action's targets this kind of fault has affected so far.
    fn hits(&self, action: &Action<ResolvedTargets>, cluster: &mut Cluster) -> u64 {
        if let (Action::Client { client, trouble }, Some(clients)) = (action, &self.clients) {
            return clients.effect_count(client, trouble);
        }
        let Some((node, machine_fault)) = fault_ops::machine_fault(action) else { return 0 };
        node.nodes.iter().filter_map(|node| Some(cluster.machine(*node)?.effect_count(&machine_fault))).sum()
    }

    fn execute(&mut self, active: usize, op: FaultOp, cluster: &mut Cluster) -> Result<(), LiveError> {
        let mut undo = None;
        let mut effects = None;
        match &op {
            FaultOp::ImpairLinks(links, impairment) => {
                cluster.wires.impair_links(links, self.active[active].fault, impairment);
                undo = Some(FaultOp::ClearImpairment(links.clone()));
            }
            FaultOp::ClearImpairment(links) => cluster.wires.restore_links(links, self.active[active].fault),
            FaultOp::Cut(links) => {
                cluster.wires.cut_links(links);
                undo = Some(FaultOp::Reconnect(links.clone()));
            }
            FaultOp::Reconnect(links) => cluster.wires.heal_links(links),
            FaultOp::Flap(links, half_period) => {
                let reconnect = FaultOp::Reconnect(links.clone());
                let is_cut = self.active[active].undo.contains(&reconnect);
                self.execute(active, if is_cut { reconnect } else { FaultOp::Cut(links.clone()) }, cluster)?;
                let next = Nanos(self.recorder.now().0 + nanos(*half_period));
                self.active[active].due.push((next, op.clone()));
            }
            FaultOp::Kill(node) => {
                undo = Some(FaultOp::Start(*node));
                let killed = self.take_down(*node, NodeDown::Killed, cluster)?;
                effects = killed.then(|| format!("killed the process of {node}"));
            }
            FaultOp::LosePower(node) => {
                undo = Some(FaultOp::Start(*node));
                let links = fault_ops::boundary_links(&[*node], &cluster.nodes());
                cluster.wires.cut_links(&links);
                if let Some(before) = self.powered_off.insert(*node, links) {
                    cluster.wires.heal_links(&before);
                }
                let killed = self.take_down(*node, NodeDown::PowerLost, cluster)?;
                if let Some(machine) = cluster.machine(*node) {
                    let taken = machine.lose_unsynced(self.seed ^ self.recorder.now().0);
                    let lost = taken.map_err(LiveError::io(format!("discard the unsynced writes of {node}")))?;
                    effects = killed.then(|| format!("ended the process of {node} and lost {lost} unsynced bytes"));
                }
            }
            FaultOp::Inject(node, machine_fault) => {
                if let Some(machine) = cluster.machine(*node) {
                    machine
                        .inject(machine_fault.clone())
                        .map_err(LiveError::io(format!("inject a fault into {node}")))?;
                    undo = Some(FaultOp::Remove(*node, machine_fault.clone()));
                    if machine_fault.slows() {
                        self.recorder.record(EventKind::Slowed { node: *node });
                    }
                }
            }
            FaultOp::Remove(node, machine_fault) => {
                if let Some(machine) = cluster.machine(*node) {
                    machine.heal(machine_fault).map_err(LiveError::io(format!("remove a fault from {node}")))?;
                    if machine_fault.slows() && !machine.is_slowed() && !self.paused.contains_key(node) {
                        self.recorder.record(EventKind::UpToSpeed { node: *node });
                    }
                }
            }
            FaultOp::FlipBits(node, bits) => {
                if let Some(machine) = cluster.machine(*node) {
                    let flipped = machine.flip_bits(*bits, self.seed ^ self.recorder.now().0);
                    let flipped = flipped.map_err(LiveError::io(format!("change the files of {node}")))?;
                    if flipped > 0 {
                        self.recorder.record(EventKind::SyncedDataLost { node: *node });
                        effects = Some(format!("flipped {flipped} bits on the disk of {node}"));
                    }
                }
            }
            FaultOp::ResetClients(group) => {
                if let Some(clients) = &self.clients {
                    let before = clients.resets();
                    clients.reset(group);
                    let streams = clients.resets() - before;
                    effects = (streams > 0).then(|| format!("reset {streams} connections of {group}"));
                }
            }
            FaultOp::Churn(group, every) => {
                if let Some(clients) = &self.clients {
                    clients.reset(group);
                }
                let next = Nanos(self.recorder.now().0 + nanos(*every));
                self.active[active].due.push((next, op.clone()));
            }
            FaultOp::InjectClientFault(group, trouble) => {
                if let Some(clients) = &self.clients {
                    clients.set_fault(group, trouble, true);
                    undo = Some(FaultOp::RemoveClientFault(group.clone(), trouble.clone()));
                }
            }
            FaultOp::RemoveClientFault(group, trouble) => {
                if let Some(clients) = &self.clients {
                    clients.set_fault(group, trouble, false);
                }
            }
            FaultOp::Stop(node) => {
                *self.down.entry(*node).or_default() += 1;
                undo = Some(FaultOp::Start(*node));
                if cluster.terminate(*node)? {
                    self.stopping.insert(*node, Nanos(self.recorder.now().0 + nanos(STOP_TIMEOUT)));
                    effects = Some(format!("asked the process of {node} to stop"));
                }
            }
            FaultOp::Wipe(node) => {
                cluster.wipe(*node)?;
                self.recorder.record(EventKind::SyncedDataLost { node: *node });
                effects = Some(format!("emptied the folder of {node}"));
            }
            FaultOp::Start(node) => {
                let held = self.down.get_mut(node).map_or(0, |count| {
                    *count = count.saturating_sub(1);
                    *count
                });
                if held == 0 {
                    self.start(*node, cluster)?;
                } else {
                    self.credit_holders(Some(active), &op, &format!("kept {node} down"));
                }
            }
            FaultOp::Pause(node) => {
                undo = Some(FaultOp::Resume(*node));
                let holders = self.paused.entry(*node).or_default();
                *holders += 1;
                if *holders == 1 && cluster.pause(*node, true)? {
                    self.recorder.record(EventKind::Slowed { node: *node });
                    effects = Some(format!("paused the process of {node}"));
                }
            }
            FaultOp::Resume(node) => {
                let holders = self.paused.entry(*node).or_insert(1);
                *holders -= 1;
                if *holders > 0 {
                    self.credit_holders(Some(active), &op, &format!("kept {node} paused"));
                } else {
                    self.paused.remove(node);
                    if cluster.pause(*node, false)? && !cluster.machine(*node).is_some_and(|it| it.is_slowed()) {
                        self.recorder.record(EventKind::UpToSpeed { node: *node });
                    }
                }
            }
            FaultOp::Reset(node) => {
                let streams = cluster.wires.reset(*node);
                effects = (streams > 0).then(|| format!("reset {streams} connections of {node}"));
            }
        }
        let active = &mut self.active[active];
        if let Some(node) = op.node() {
            let holds = undo.is_some() || matches!(op, FaultOp::Wipe(_));
            active.note_target(node, self.recorder.now(), holds, effects.clone());
        }
        active.undo.retain(|other| *other != op);
        active.undo.extend(undo);
        active.effects.extend(effects);
        Ok(())
    }

    /// Gives `effect` to the faults without one that still have to run `undo`, except the fault at `except`.
    fn credit_holders(&mut self, except: Option<usize>, undo: &FaultOp, effect: &str) {
        for (position, active) in self.active.iter_mut().enumerate() {
            if Some(position) != except && active.undo.contains(undo) && active.effects.is_empty() {
                active.effects.push(effect.to_owned());
            }
        }
    }

    /// Kills the node's process. Returns whether it was running.
    fn take_down(&mut self, node: NodeId, how: NodeDown, cluster: &mut Cluster) -> Result<bool, LiveError> {
        *self.down.entry(node).or_default() += 1;
        let was_running = cluster.kill(node)?;
        if was_running {
            self.record_down(node, how, cluster);
        }
        Ok(was_running)
    }

    fn end(&mut self, position: usize, cluster: &mut Cluster) -> Result<(), LiveError> {
        self.scheduler.set_not_restarted(self.active[position].fault, &self.active[position].nodes_to_restart());
        self.active[position].due.clear();
        while let Some(op) = self.active[position].undo.pop() {
            self.execute(position, op, cluster)?;
        }
        let ActiveFault { fault, action, links, delays_before, hits_before, mut effects, targets, .. } =
            self.active.remove(position);
        self.scheduler.set_targets(fault, targets.into_values().collect());
        let hits = self.hits(&action, cluster) - hits_before;
        if hits > 0 {
            let (verb, noun) = action.descriptor().hit_label;
            effects.push(format!("{verb} {hits} {noun}{}", plural_ending(hits)));
        }
        let held = cluster.wires.delays_on(&links) - delays_before;
        if held > 0 {
            effects.push(format!("delayed traffic {held} time{}", plural_ending(held)));
        }
        self.scheduler.end_step(fault);
        let description = if !effects.is_empty() {
            effects.join(", ")
        } else if self.scheduler.fault_record(fault).nodes.is_empty() && action != Action::Heal {
            let view = self.view.borrow();
            let queues: Vec<&str> = view.queues().collect();
            match queues.is_empty() {
                true => "it hit no node: there is no queue yet".to_owned(),
                false => format!("it hit no node: check the queue name. Existing queues: {}", queues.join(", ")),
            }
        } else {
            action.descriptor().no_effect.to_owned()
        };
        self.scheduler.set_effect(fault, !effects.is_empty(), description);
        Ok(())
    }
}
