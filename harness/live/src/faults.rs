//! Executes a scenario's fault timeline on real processes and on the proxied links between them.

mod restarts;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use ferret_history::{ClusterView, EventKind, Nanos, NodeDown, Victim, nanos, recorder::Recorder};
use ferret_reports::FaultRecord;
use ferret_run::{
    engine::{BegunStep, Leaders, Roster, Scheduler},
    faults::{effect, wording, wording::Named},
};
use ferret_scenario::{Action, Scenario};
use warren_platform::NodeId;

use super::{LiveError, clients::Cast, cluster::Cluster, deeds, deeds::Deed, wires::Way};

/// How long a step waits for the scenario's queue before it falls back to a queue that the application declared.
const OWN_NAME_WAIT: Duration = Duration::from_secs(1);

/// A node is killed this long after SIGTERM.
const STOP_PATIENCE: Duration = Duration::from_secs(30);

/// A fault that has started and not yet ended.
struct Active {
    fault: u32,
    action: Action<Named>,
    ends: Option<Nanos>,
    /// The remaining operations with their due times, earliest first.
    due: Vec<(Nanos, Deed)>,
    /// The operations that undo the fault's current changes. They run when the fault ends.
    undo: Vec<Deed>,
    /// The links that the fault affects. `held_before` is their count of delayed transfers when the fault started.
    ways: Vec<Way>,
    held_before: u64,
    /// The targets' count of operations affected by this kind of fault, taken when the fault started.
    felt_before: u64,
    /// Descriptions of the fault's effects so far.
    done: Vec<String>,
}

pub struct Timeline {
    pub scheduler: Scheduler,
    recorder: Rc<Recorder>,
    view: Rc<RefCell<ClusterView>>,
    active: Vec<Active>,
    /// The number of faults that keep each node down.
    down: BTreeMap<NodeId, u32>,
    /// Nodes that are shutting down gracefully, each with the deadline at which it is killed.
    stopping: BTreeMap<NodeId, Nanos>,
    /// Powered-off nodes, each with the links that stay cut until it restarts.
    dark: BTreeMap<NodeId, Vec<Way>>,
    /// The built-in clients. `None` if an application replaces them.
    pub cast: Option<Cast>,
    seed: u64,
    /// Whether every fault counts as affecting all nodes. False for Warren, which guarantees service on nodes that the
    /// fault does not target.
    harms_all: bool,
    /// Nodes whose last process exited before it served clients.
    failed_boots: BTreeSet<NodeId>,
    /// When rolling restarts were last paced, and for how long they have waited in total.
    paced_at: Nanos,
    delay: Duration,
}

impl Timeline {
    pub fn new(
        scenario: Rc<Scenario>,
        recorder: Rc<Recorder>,
        view: Rc<RefCell<ClusterView>>,
        seed: u64,
        harms_all: bool,
    ) -> Self {
        let drawn = scenario.draw(seed);
        let scheduler = Scheduler::new(scenario, recorder.clone(), view.clone(), Leaders::Polled, drawn);
        let (active, down, stopping, dark) = (Vec::new(), BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self {
            scheduler,
            recorder,
            view,
            active,
            down,
            stopping,
            dark,
            cast: None,
            seed,
            harms_all,
            failed_boots: BTreeSet::new(),
            paced_at: Nanos::default(),
            delay: Duration::ZERO,
        }
    }

    /// Ends expired faults, and runs the operations and steps that are due.
    pub fn act(&mut self, cluster: &mut Cluster) -> Result<(), LiveError> {
        let now = self.recorder.now();
        while let Some(over) = self.active.iter().position(|active| active.ends.is_some_and(|ends| ends <= now)) {
            self.end(over, cluster)?;
        }
        self.pace_rolling_restarts(now, cluster);
        for index in 0..self.active.len() {
            while self.active[index].due.first().is_some_and(|(at, _)| *at <= now) {
                let (_, deed) = self.active[index].due.remove(0);
                let takes_time = matches!(deed, Deed::Start(_) | Deed::Stop(_));
                self.do_it(index, deed, cluster)?;
                // A rolling restart may have to wait for the node before it continues.
                if takes_time {
                    break;
                }
            }
        }
        while let Some(spent) = self.active.iter().position(|active| active.due.is_empty() && active.undo.is_empty()) {
            self.end(spent, cluster)?;
        }
        self.scheduler.poll_triggers();
        while let Some(due) = self.scheduler.next_due() {
            let members = cluster.nodes();
            let running = members.iter().copied().filter(|node| !self.is_down(*node)).collect();
            let step = self.scheduler.begin_step(due, &Roster { members, running });
            self.inject(step, cluster)?;
        }
        if self.cast.is_none() && self.scheduler.overdue() > Some(OWN_NAME_WAIT) {
            self.scheduler.adopt_declared_queue();
        }
        Ok(())
    }

    /// Ends every fault and starts every node.
    pub fn heal(&mut self, cluster: &mut Cluster) -> Result<(), LiveError> {
        while !self.active.is_empty() {
            self.end(0, cluster)?;
        }
        for node in cluster.nodes() {
            self.start(node, cluster)?;
        }
        Ok(())
    }

    /// Returns whether the step has started and its immediate operations have run.
    pub fn has_begun(&self, number: u32) -> bool {
        let active = self.active.iter().find(|active| active.fault == number);
        let is_done = |began: u64| active.is_none_or(|active| active.due.iter().all(|(at, _)| at.0 > began));
        self.scheduler.record(number).began_ns.is_some_and(is_done)
    }

    /// Ends a step that has no effect because its target nodes are down. Returns the reason if the step is over and had
    /// no effect.
    pub fn end_idle(&mut self, number: u32, cluster: &mut Cluster) -> Result<Option<String>, LiveError> {
        if let Some(position) = self.active.iter().position(|active| active.fault == number) {
            let Active { action, done, .. } = &self.active[position];
            let nodes = wording::touched(action);
            let takes_down = matches!(action, Action::Kill { .. } | Action::PowerLoss { .. });
            let are_down = !nodes.is_empty() && nodes.iter().all(|node| self.is_down(*node));
            if !done.is_empty() || !(takes_down || are_down) {
                return Ok(None);
            }
            self.end(position, cluster)?;
        }
        let FaultRecord { bit, effect, nodes, .. } = self.scheduler.record(number);
        let is_stopped = |node: &&NodeId| self.is_down(**node) && nodes.contains(&node.to_string());
        Ok((!bit).then(|| match self.down.keys().any(|node| is_stopped(&node)) {
            true => format!("nothing: {} is not running", nodes.join(", ")),
            false => effect.clone(),
        }))
    }

    fn is_down(&self, node: NodeId) -> bool {
        self.down.get(&node).is_some_and(|faults| *faults > 0)
    }

    fn inject(&mut self, step: BegunStep, cluster: &mut Cluster) -> Result<(), LiveError> {
        let BegunStep { fault, action, began, lasts, ends, .. } = step;
        let nodes = cluster.nodes();
        if self.harms_all {
            for &node in &nodes {
                self.recorder.record(EventKind::FaultHits { fault, victim: Victim::Node(node) });
            }
        }
        let mut done = Vec::new();
        match &action {
            Action::Heal => {
                let others = self.active.len();
                self.heal(cluster)?;
                done.push(format!("ended {others} fault{}", if others == 1 { "" } else { "s" }));
            }
            Action::Restart { node } => {
                for node in &node.nodes {
                    self.down.remove(node);
                    for active in &mut self.active {
                        active.undo.retain(|deed| *deed != Deed::Start(*node));
                    }
                    if self.start(*node, cluster)? {
                        done.push(format!("started {node}"));
                    }
                }
            }
            _ => {}
        }
        let deeds = deeds::deeds(&action, lasts, &nodes);
        let due = deeds.into_iter().map(|(after, deed)| (Nanos(began.0 + nanos(after)), deed)).collect();
        let ways = deeds::ways(&action, &nodes);
        let (held_before, felt_before) = (cluster.wires.held(&ways), self.felt(&action, cluster));
        self.active.push(Active { fault, action, ends, due, undo: Vec::new(), ways, held_before, felt_before, done });
        Ok(())
    }

    /// Returns how many operations of the action's targets this kind of fault has affected so far.
    fn felt(&self, action: &Action<Named>, cluster: &mut Cluster) -> u64 {
        if let (Action::Client { client, trouble }, Some(cast)) = (action, &self.cast) {
            return cast.felt(client, trouble);
        }
        let Some((node, ailment)) = deeds::ailment(action) else { return 0 };
        node.nodes.iter().filter_map(|node| Some(cluster.machine(*node)?.felt(&ailment))).sum()
    }

    fn do_it(&mut self, active: usize, deed: Deed, cluster: &mut Cluster) -> Result<(), LiveError> {
        let (mut undo, mut done) = (None, None);
        match &deed {
            Deed::Worsen(ways, weather) => {
                cluster.wires.worsen(ways, self.active[active].fault, weather);
                undo = Some(Deed::Clear(ways.clone()));
            }
            Deed::Clear(ways) => cluster.wires.clear(ways, self.active[active].fault),
            Deed::Cut(ways) => {
                cluster.wires.cut(ways);
                undo = Some(Deed::Join(ways.clone()));
            }
            Deed::Join(ways) => cluster.wires.join(ways),
            Deed::Kill(node) => {
                undo = Some(Deed::Start(*node));
                let killed = self.take_down(*node, NodeDown::Killed, cluster)?;
                done = killed.then(|| format!("killed the process of {node}"));
            }
            Deed::LosePower(node) => {
                undo = Some(Deed::Start(*node));
                let ways = deeds::around(&[*node], &cluster.nodes());
                cluster.wires.cut(&ways);
                if let Some(before) = self.dark.insert(*node, ways) {
                    cluster.wires.join(&before);
                }
                let killed = self.take_down(*node, NodeDown::PowerLost, cluster)?;
                if let Some(machine) = cluster.machine(*node) {
                    let taken = machine.lose_unsynced(self.seed ^ self.recorder.now().0);
                    let lost = taken.map_err(LiveError::io(format!("discard the unsynced writes of {node}")))?;
                    done = killed.then(|| format!("ended the process of {node} and lost {lost} unsynced bytes"));
                }
            }
            Deed::Ail(node, ailment) => {
                if let Some(machine) = cluster.machine(*node) {
                    machine.ail(ailment.clone()).map_err(LiveError::io(format!("inject a fault into {node}")))?;
                    undo = Some(Deed::Cure(*node, ailment.clone()));
                    if ailment.slows() {
                        self.recorder.record(EventKind::Slowed { node: *node });
                    }
                }
            }
            Deed::Cure(node, ailment) => {
                if let Some(machine) = cluster.machine(*node) {
                    machine.cure(ailment).map_err(LiveError::io(format!("remove a fault from {node}")))?;
                    if ailment.slows() && !machine.is_slowed() {
                        self.recorder.record(EventKind::UpToSpeed { node: *node });
                    }
                }
            }
            Deed::Rot(node, bits) => {
                if let Some(machine) = cluster.machine(*node) {
                    let flipped = machine.rot(*bits, self.seed ^ self.recorder.now().0);
                    let flipped = flipped.map_err(LiveError::io(format!("change the files of {node}")))?;
                    self.recorder.record(EventKind::SyncedDataLost { node: *node });
                    done = (flipped > 0).then(|| format!("flipped {flipped} bits on the disk of {node}"));
                }
            }
            Deed::ResetClients(group) => {
                if let Some(cast) = &self.cast {
                    let before = cast.resets();
                    cast.reset(group);
                    let streams = cast.resets() - before;
                    done = (streams > 0).then(|| format!("reset {streams} connections of {group}"));
                }
            }
            Deed::Churn(group, every) => {
                if let Some(cast) = &self.cast {
                    cast.reset(group);
                }
                let next = Nanos(self.recorder.now().0 + nanos(*every));
                self.active[active].due.push((next, deed.clone()));
            }
            Deed::Trouble(group, trouble) => {
                if let Some(cast) = &self.cast {
                    cast.trouble(group, trouble, true);
                    undo = Some(Deed::Relieve(group.clone(), trouble.clone()));
                }
            }
            Deed::Relieve(group, trouble) => {
                if let Some(cast) = &self.cast {
                    cast.trouble(group, trouble, false);
                }
            }
            Deed::Stop(node) => {
                *self.down.entry(*node).or_default() += 1;
                undo = Some(Deed::Start(*node));
                if cluster.tell_to_stop(*node)? {
                    self.stopping.insert(*node, Nanos(self.recorder.now().0 + nanos(STOP_PATIENCE)));
                    done = Some(format!("asked the process of {node} to stop"));
                }
            }
            Deed::Wipe(node) => {
                cluster.wipe(*node)?;
                self.recorder.record(EventKind::SyncedDataLost { node: *node });
                done = Some(format!("emptied the folder of {node}"));
            }
            Deed::Start(node) => {
                let held = self.down.get_mut(node).map_or(0, |count| {
                    *count = count.saturating_sub(1);
                    *count
                });
                if held == 0 {
                    self.start(*node, cluster)?;
                }
            }
            Deed::Pause(node) => {
                if cluster.pause(*node, true)? {
                    self.recorder.record(EventKind::Slowed { node: *node });
                    undo = Some(Deed::Resume(*node));
                    done = Some(format!("paused the process of {node}"));
                }
            }
            Deed::Resume(node) => {
                if cluster.pause(*node, false)? {
                    self.recorder.record(EventKind::UpToSpeed { node: *node });
                }
            }
            Deed::Reset(node) => {
                let streams = cluster.wires.reset(*node);
                done = (streams > 0).then(|| format!("reset {streams} connections of {node}"));
            }
        }
        let active = &mut self.active[active];
        active.undo.retain(|other| *other != deed);
        active.undo.extend(undo);
        active.done.extend(done);
        Ok(())
    }

    /// Kills the node's process. Returns whether it was running.
    fn take_down(&mut self, node: NodeId, how: NodeDown, cluster: &mut Cluster) -> Result<bool, LiveError> {
        *self.down.entry(node).or_default() += 1;
        let ran = cluster.kill(node)?;
        if ran {
            self.record_down(node, how, cluster);
        }
        Ok(ran)
    }

    fn end(&mut self, position: usize, cluster: &mut Cluster) -> Result<(), LiveError> {
        self.active[position].due.clear();
        while let Some(deed) = self.active[position].undo.pop() {
            self.do_it(position, deed, cluster)?;
        }
        let Active { fault, action, ways, held_before, felt_before, mut done, .. } = self.active.remove(position);
        let felt = self.felt(&action, cluster) - felt_before;
        if felt > 0 {
            let (verb, what) = effect::felt_as(action.kind());
            done.push(format!("{verb} {felt} {what}{}", if felt == 1 { "" } else { "s" }));
        }
        let held = cluster.wires.held(&ways) - held_before;
        if held > 0 {
            done.push(format!("delayed traffic {held} time{}", if held == 1 { "" } else { "s" }));
        }
        self.scheduler.end_step(fault);
        let description = if !done.is_empty() {
            done.join(", ")
        } else if self.scheduler.record(fault).nodes.is_empty() {
            let view = self.view.borrow();
            let queues: Vec<&str> = view.queues().collect();
            match queues.is_empty() {
                true => "it hit no node: there is no queue yet".to_owned(),
                false => format!("it hit no node: check the queue name. Existing queues: {}", queues.join(", ")),
            }
        } else {
            effect::nothing(action.kind()).to_owned()
        };
        self.scheduler.set_effect(fault, !done.is_empty(), description);
        Ok(())
    }
}
