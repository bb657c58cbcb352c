//! Decides when each step of a timeline begins and which nodes it hits, and keeps the steps' records.
//!
//! The backend injects the fault, undoes it, and reports its effect.

pub(super) mod application;
mod ending;
#[cfg(test)]
mod tests;
mod triggers;
mod victims;

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use ferret_events::{
    ClusterView, EventKind, History, Nanos,
    conditions::{Conditions, Reach},
    nanos,
    recorder::Recorder,
};
use ferret_record::{CommandRecord, FaultRecord, FaultTarget, LostWrites, RecordedKind::Known};
use ferret_scenario::{
    Action, DrawnStep, DrawnTarget, Scenario, Step, Target, Trigger, TriggerEvent,
    faults::{ResolvedTargets, format_duration, format_nodes},
    resolve,
};
use warren_platform::NodeId;

use self::{triggers::TriggerTracker, victims::victims};
use crate::targets::{resolve_targets, target_nodes};

/// The longest time for which a step waits for the queue of its target to have a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

const NEVER_BEGAN: &str = "the run ended before this step began";

/// The steps of one timeline. A step's fault number is the index of its record.
pub struct Scheduler {
    scenario: Rc<Scenario>,
    recorder: Rc<Recorder>,
    view: Rc<RefCell<ClusterView>>,
    leaders: Leaders,
    /// When the load began. No step begins before.
    origin: Option<Nanos>,
    /// Steps that have a time and have not begun, earliest first.
    pending: Vec<(u32, DrawnStep)>,
    /// Steps whose trigger has not fired.
    awaiting: Vec<(u32, DrawnStep)>,
    triggers: TriggerTracker,
    pub(crate) records: Vec<FaultRecord>,
    /// The faults that have begun and not ended, and whether each has a duration.
    active: BTreeMap<u32, bool>,
    /// When each fault of a step with `outlasts-load` ends.
    outlasting: BTreeMap<u32, Nanos>,
    due_for_processes: Vec<(u32, DrawnStep)>,
    /// The steps below this fault number have been offered to the workload.
    armed: u32,
    /// For each fault that has begun and can still finish: the index of its step, and the nodes that it starts.
    finishing: BTreeMap<u32, (usize, Vec<NodeId>)>,
    heal: Option<u32>,
    ending: ending::Ending,
}

/// How a backend learns which node leads a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaders {
    /// Nodes record each election in the history. Later steps overtake a step that waits for an election.
    Observed,
    /// The backend polls the nodes. A leader may exist and not be known yet, so the steps keep their order.
    Polled,
}

/// The nodes at the moment when a step begins.
pub struct Roster {
    /// The cluster's members, sorted.
    pub members: Vec<NodeId>,
    /// The members whose process runs, sorted.
    pub running: Vec<NodeId>,
}

/// A step that must be passed to [`Scheduler::start_step`] now.
pub struct DueStep {
    fault: u32,
    step: DrawnStep,
}

/// A fault for the backend to inject.
pub struct BegunStep {
    pub fault: u32,
    pub action: Action<ResolvedTargets>,
    pub began: Nanos,
    pub lasts: Option<Duration>,
    /// When the backend must undo the fault. `None`: at the heal.
    pub ends: Option<Nanos>,
    /// One note for each target that matched no node.
    pub notes: Vec<String>,
}

impl Scheduler {
    /// Schedules `steps`, which were drawn from the timeline of `scenario`.
    pub fn for_steps(
        scenario: Rc<Scenario>,
        recorder: Rc<Recorder>,
        view: Rc<RefCell<ClusterView>>,
        leaders: Leaders,
        steps: Vec<DrawnStep>,
    ) -> Self {
        let mut scheduler = Self {
            scenario,
            recorder,
            view,
            leaders,
            origin: None,
            pending: Vec::new(),
            awaiting: Vec::new(),
            triggers: TriggerTracker::default(),
            records: Vec::new(),
            active: BTreeMap::new(),
            outlasting: BTreeMap::new(),
            due_for_processes: Vec::new(),
            armed: 0,
            finishing: BTreeMap::new(),
            heal: None,
            ending: Default::default(),
        };
        let mut repetitions: BTreeMap<usize, Vec<u32>> = BTreeMap::new();
        for step in steps {
            repetitions.entry(step.step).or_default().push(scheduler.enqueue(step));
        }
        for (step, faults) in repetitions {
            scheduler.note_missing_repetitions(step, &faults);
        }
        scheduler
    }

    /// Marks the last repetition of a step if the load ends before the step's `count` is reached.
    fn note_missing_repetitions(&mut self, step: usize, faults: &[u32]) {
        let Some(repeat) = self.scenario.steps[step].repeat else { return };
        let drawn = faults.len() as u64;
        if let Some((count, last)) = repeat.count.zip(faults.last())
            && drawn < count
            && repeat.until >= self.scenario.run.duration
        {
            let missing = format!("only {drawn} of its {count} repetitions began before the load ended");
            self.records[*last as usize].unfinished = Some(missing);
        }
    }

    /// Starts the timeline's clock.
    pub fn begin(&mut self) {
        self.origin = Some(self.recorder.now());
        self.recorder.read(|history| self.triggers.begin(history));
    }

    /// Returns the time since [`Self::begin`].
    pub fn elapsed(&self) -> Option<Duration> {
        Some(Duration::from_nanos(self.recorder.now().since(self.origin?).0))
    }

    /// Gives a time to the steps whose trigger has fired. Call it once between two ticks.
    pub fn poll_triggers(&mut self) {
        self.poll_ending();
        if self.awaiting.is_empty() {
            return;
        }
        let Some(elapsed) = self.elapsed() else { return };
        self.recorder.read(|history| self.triggers.update(history));
        if self.leaders == Leaders::Polled {
            for queue in 0..self.scenario.queues.len() {
                if let Some(leader) = self.leader(queue) {
                    self.triggers.set_leader(queue, leader);
                }
            }
        }
        self.triggers.schedule_triggered(&self.scenario, elapsed, &mut self.awaiting, &mut self.pending);
    }

    /// Takes the earliest step that can begin now.
    pub fn next_due(&mut self) -> Option<DueStep> {
        let elapsed = self.elapsed()?;
        debug_assert!(self.pending.is_sorted_by_key(|(_, step)| step.at), "pending steps are out of order");
        let due = self.pending.partition_point(|(_, step)| step.at <= elapsed);
        let targets_process = |(_, step): &mut (u32, DrawnStep)| step.action.of_process().is_some();
        self.due_for_processes.extend(self.pending.extract_if(..due, targets_process));
        for (position, (fault, step)) in self.pending.iter().enumerate() {
            let waited = elapsed.checked_sub(step.at)?;
            let Some(queue) = self.leaderless_queue(step).filter(|_| waited < LEADER_TIMEOUT) else {
                let (fault, step) = self.pending.remove(position);
                return Some(DueStep { fault, step });
            };
            if self.leaders == Leaders::Polled {
                break;
            }
            self.records[*fault as usize].effect = format!("{NEVER_BEGAN}: {} had no leader", self.queue_name(queue));
        }
        None
    }

    /// Returns how long the earliest step is overdue, which it can only be for lack of a leader.
    pub fn overdue(&self) -> Option<Duration> {
        self.elapsed()?.checked_sub(self.pending.first()?.1.at)
    }

    /// Resolves the step's targets to nodes, and records that it began and which nodes and clients it may harm.
    pub fn start_step(&mut self, DueStep { fault, step }: DueStep, roster: &Roster) -> BegunStep {
        assert!(self.origin.is_some(), "a step began before the timeline");
        assert!(self.fault_record(fault).began_ns.is_none(), "fault {fault} has already begun");
        assert!(step.action.of_process().is_none(), "fault {fault} is for the workload to inject, not the backend");
        let began = self.recorder.now();
        let written = &self.scenario.steps[step.step];
        let waited = format_duration(self.elapsed().unwrap_or_default().saturating_sub(step.at));
        let mut targets = Vec::new();
        let _ = written.action.map(|target| targets.push(target.clone()));
        let mut targets = targets.iter();
        let mut unmatched = BTreeSet::new();
        let action = step.action.map(|drawn| {
            let target = targets.next().expect("a drawn step has the targets of its written step");
            let drawn = redirect_any(written, target, drawn, roster);
            let mut resolved = self.resolve(target, &drawn, roster);
            if matches!(written.action, Action::RollingRestart { .. }) {
                resolved.nodes = self.resolve_in_order(target, &drawn, roster);
            }
            unmatched.extend(resolved.unresolved.iter().cloned());
            resolved
        });
        let description =
            action.describe(step.lasts, &self.scenario.queues, &roster.members) + &self.trigger_clause(&step);
        self.activate(fault, &step);
        if let Action::Kill { node }
        | Action::PowerLoss { node }
        | Action::Restart { node }
        | Action::RollingRestart { node, .. } = &action
        {
            self.finishing.insert(fault, (step.step, node.nodes.clone()));
        }
        if self.scenario.steps[step.step].is_last {
            // Without `for`, a node stays down until the load has ended.
            let restarted = self.finishing.get(&fault).filter(|_| step.lasts.is_some());
            self.begin_last_step(fault, restarted.map(|(_, nodes)| nodes.clone()).unwrap_or_default());
        }
        if action == Action::Heal {
            self.heal = Some(fault);
        }
        let record = &mut self.records[fault as usize];
        record.description = description;
        record.nodes = target_nodes(&action).iter().map(ToString::to_string).collect();
        record.began_ns = Some(began.0);
        if let Action::RollingRestart { node, down, pause, .. } = &action {
            let turns = node.nodes.len() as u32;
            record.planned_ns = Some(nanos((*down + *pause).saturating_mul(turns).saturating_sub(*pause)));
        }
        self.recorder.update_conditions(|conditions| {
            self.describe_to_checkers(fault, &action, conditions);
            conditions.impacts.insert(fault, victims::impact(&action, &roster.members, self.scenario.run.disk.size));
        });

        self.recorder.record(EventKind::FaultBegan { fault });
        for victim in self.recorder.read(|history| victims(&action, &roster.members, history)) {
            self.recorder.record(EventKind::FaultHits { fault, victim });
        }
        let ends = step.lasts.map(|lasts| Nanos(began.0.saturating_add(nanos(lasts))));
        let notes = unmatched.into_iter().map(|reason| format!("{reason}, for {waited} now")).collect();
        BegunStep { fault, action, began, lasts: step.lasts, ends, notes }
    }

    /// Records what the fault that begins now can excuse.
    fn describe_to_checkers(&self, fault: u32, action: &Action<ResolvedTargets>, conditions: &mut Conditions) {
        // Faults of one kind add up, so only one of them at a time is known to be harmless.
        let adds_up = self
            .active
            .keys()
            .any(|other| *other != fault && self.fault_record(*other).kind == Known(action.descriptor().kind));
        let reach = if victims::is_mild(action) && !adds_up { Reach::Harmless } else { victims::reach(action) };
        conditions.reach.insert(fault, reach);

        if matches!(action, Action::Wipe { .. }) {
            conditions.wipes.insert(fault);
        }
        if let Some(strength) = victims::clock_fault(action) {
            conditions.clock_faults.get_or_insert_default().insert(fault, strength);
        }
        if let Action::Operate { admin_action, .. } = action
            && let Some(queue) = admin_action.queue()
        {
            conditions.operated_queues.insert(fault, self.queue_name(queue));
        }
    }

    /// Records that the backend has undone a fault.
    pub fn end_step(&mut self, fault: u32) {
        self.assert_scheduled(fault);
        self.active.remove(&fault);
        self.recorder.record(EventKind::FaultEnded { fault });
        self.records[fault as usize].ended_ns = Some(self.recorder.now().0);
        self.finish_step(fault);
    }

    /// Lets the steps that wait for this one begin. The fault may last longer.
    pub fn finish_step(&mut self, fault: u32) {
        if let Some((step, started)) = self.finishing.remove(&fault) {
            self.triggers.end_step(step, started);
        }
    }

    /// Keeps the steps that wait for this one from beginning, because it has failed.
    pub fn fail_step(&mut self, fault: u32) {
        self.finishing.remove(&fault);
    }

    /// Records that a step has left out a part.
    pub fn set_unfinished(&mut self, fault: u32, missing: String) {
        self.fail_step(fault);
        self.records[fault as usize].unfinished = Some(missing);
    }

    /// Records the failure because of which a step has left out a part. More time would not have helped it.
    pub fn set_failure(&mut self, fault: u32, failure: String) {
        self.records[fault as usize].failure = Some(failure);
    }

    pub fn add_command(&mut self, fault: u32, command: CommandRecord) {
        self.records[fault as usize].commands.push(command);
    }

    /// Fires the trigger of an event that the history does not have.
    pub fn report_event(&mut self, event: TriggerEvent) {
        self.triggers.fire(event);
    }

    /// Records whether a fault had an effect, with a description of the effect or of the reason for none.
    pub fn set_effect(&mut self, fault: u32, had_effect: bool, description: String) {
        self.assert_scheduled(fault);
        let record = &mut self.records[fault as usize];
        // Both the backend and the workload report the effect of a `heal`.
        if had_effect || !record.bit {
            record.bit = had_effect;
            record.effect = description;
        }
    }

    /// Records what a fault has done to each target. Without this, all targets get the times of the step.
    pub fn set_targets(&mut self, fault: u32, targets: Vec<FaultTarget>) {
        self.assert_scheduled(fault);
        self.records[fault as usize].targets = targets;
    }

    /// Records that a rolling restart has ended before it reached these nodes.
    pub fn set_not_restarted(&mut self, fault: u32, nodes: &[NodeId]) {
        self.assert_scheduled(fault);
        if nodes.is_empty() {
            return;
        }

        let record = &mut self.records[fault as usize];
        record.nodes.retain(|name| nodes.iter().all(|node| node.to_string() != *name));
        let were = if nodes.len() == 1 { "was" } else { "were" };
        record.unfinished = Some(format!("{} {were} not restarted", format_nodes(nodes)));
    }

    /// Records the processes that a fault has hit, and the writes that they lost.
    pub fn set_process_damage(&mut self, fault: u32, processes: Vec<String>, lost_writes: LostWrites) {
        self.assert_scheduled(fault);
        let record = &mut self.records[fault as usize];
        record.processes = processes;
        record.lost_writes = lost_writes;
    }

    /// Adds a step that is in no file, and returns its fault number. The time of `drawn` counts from now.
    pub fn add_step(&mut self, step: Step, mut drawn: DrawnStep) -> u32 {
        drawn.step = self.scenario.steps.len();
        // A trigger adds the elapsed time when it fires.
        if step.trigger.is_none() {
            drawn.at += self.elapsed().unwrap_or_default();
        }
        Rc::make_mut(&mut self.scenario).steps.push(Step { number: drawn.step as u32 + 1, line: 0, ..step });
        self.enqueue(drawn)
    }

    /// Cancels a step. Its lack of effect then does not fail the run.
    pub fn withdraw(&mut self, fault: u32) {
        self.assert_scheduled(fault);
        self.pending.retain(|(other, _)| *other != fault);
        self.awaiting.retain(|(other, _)| *other != fault);
        self.records[fault as usize].may_miss = true;
    }

    /// If the scenario has one queue and no client has declared it, targets the cluster's first queue instead.
    pub fn adopt_declared_queue(&mut self) {
        let view = self.view.borrow();
        if let [queue] = &self.scenario.queues[..]
            && view.members(&queue.name).is_none()
            && let Some(declared) = view.queues().next()
        {
            declared.clone_into(&mut Rc::make_mut(&mut self.scenario).queues[0].name);
        }
    }

    /// Takes the events so far from the recorder, after the triggers have seen them. Call it between two ticks.
    pub fn release_history(&mut self) -> History {
        self.recorder.read(|history| self.triggers.update(history));
        let batch = self.recorder.take_batch();
        self.triggers.on_events_released(batch.events.len());
        batch
    }

    pub fn fault_record(&self, fault: u32) -> &FaultRecord {
        self.assert_scheduled(fault);
        &self.records[fault as usize]
    }

    /// Returns the records as if the run ended now. A step that has not begun has the reason as its effect.
    pub fn fault_records(&self) -> Vec<FaultRecord> {
        let mut records = self.records.to_vec();
        for (fault, step) in &self.pending {
            let effect = &mut records[*fault as usize].effect;
            if self.leaders == Leaders::Polled && self.leaderless_queue(step).is_some() {
                *effect = format!("{NEVER_BEGAN}: its queue has no leader, or no client has declared it");
            } else if effect.is_empty() {
                NEVER_BEGAN.clone_into(effect);
            }
        }
        for (fault, step) in self.awaiting.iter().filter(|(fault, _)| self.fault_record(*fault).effect.is_empty()) {
            let trigger = self.scenario.steps[step.step].trigger.as_ref().expect("an awaiting step has a trigger");
            records[*fault as usize].effect =
                triggers::describe_unfired(trigger, &self.triggers, |queue| self.queue_name(queue));
        }

        for record in records.iter_mut().filter(|record| record.targets.is_empty()) {
            let Some(began_ns) = record.began_ns else { continue };
            let ended_ns = record.ended_ns;
            let active_ns = ended_ns.unwrap_or(self.recorder.now().0).saturating_sub(began_ns);
            let target = |name: &String| FaultTarget {
                name: name.clone(),
                began_ns,
                ended_ns,
                active_ns,
                ..FaultTarget::default()
            };
            record.targets = record.nodes.iter().chain(&record.processes).map(target).collect();
        }
        records
    }

    #[track_caller]
    fn assert_scheduled(&self, fault: u32) {
        let count = self.records.len();
        assert!((fault as usize) < count, "there is no fault {fault} among the {count} of this timeline");
    }

    fn enqueue(&mut self, step: DrawnStep) -> u32 {
        assert!(step.step < self.scenario.steps.len(), "step {} was drawn from another scenario", step.step);
        let fault = self.records.len() as u32;
        let written = &self.scenario.steps[step.step];
        let kind = step.action.descriptor().kind;
        self.records.push(FaultRecord {
            step: written.number,
            line: written.line,
            kind: Known(kind),
            description: kind.to_string(),
            may_miss: written.may_miss,
            planned_ns: step.lasts.map(nanos),
            ..FaultRecord::default()
        });
        if written.trigger.is_some() {
            self.awaiting.push((fault, step));
        } else {
            let position = self.pending.partition_point(|(_, other)| other.at <= step.at);
            self.pending.insert(position, (fault, step));
        }
        fault
    }

    /// Returns the first queue that the step's targets refer to and that has no leader.
    fn leaderless_queue(&self, step: &DrawnStep) -> Option<usize> {
        let mut queues = BTreeSet::new();
        let _ = step.action.map(|targets| {
            queues.extend(targets.iter().filter_map(|target| match target {
                DrawnTarget::Leader(queue)
                | DrawnTarget::Followers(queue)
                | DrawnTarget::OneFollower { queue, .. }
                | DrawnTarget::OneLearner { queue, .. } => Some(*queue),
                DrawnTarget::Node(_) => None,
            }));
        });
        queues.into_iter().find(|queue| self.leader(*queue).is_none())
    }

    fn resolve(&self, written: &[Target], drawn: &[DrawnTarget], roster: &Roster) -> ResolvedTargets {
        let replicas = |queue: usize| {
            let known = self.view.borrow().members(&self.scenario.queues[queue].name);
            known.unwrap_or_else(|| [roster.members.clone(), Vec::new()])
        };
        let leader = |queue| self.leader(queue);
        let followers = |target: &DrawnTarget| resolve(&[*target], leader, replicas);
        let size = self.scenario.cluster.node_ids().count();
        resolve_targets(written, drawn, size, |queue| self.queue_name(queue), leader, followers)
    }

    /// Returns the nodes in the order of the targets that name them.
    fn resolve_in_order(&self, written: &[Target], drawn: &[DrawnTarget], roster: &Roster) -> Vec<NodeId> {
        let mut ordered = Vec::new();
        for count in 1..=written.len() {
            let mut added = self.resolve(&written[..count], drawn, roster).nodes;
            added.retain(|node| !ordered.contains(node));
            ordered.extend(added);
        }
        ordered
    }

    fn leader(&self, queue: usize) -> Option<NodeId> {
        self.view.borrow().leader(&self.scenario.queues[queue].name)
    }

    fn queue_name(&self, queue: usize) -> String {
        self.scenario.queues[queue].name.clone()
    }
}

/// Replaces the node that was drawn for `any` before the run by the next running node, if it has become unsuitable.
///
/// A node is unsuitable if it has left the cluster. If the step waited for a node to go down, a stopped node is
/// unsuitable too, unless the fault also applies to stopped nodes.
fn redirect_any(step: &Step, written: &[Target], drawn: &[DrawnTarget], roster: &Roster) -> Vec<DrawnTarget> {
    let must_run =
        matches!(step.trigger, Some(Trigger::Happened(TriggerEvent::Down(_)))) && !step.action.applies_to_down_nodes();
    let suitable = if must_run { &roster.running } else { &roster.members };
    match (written, drawn) {
        ([Target::Any], [DrawnTarget::Node(node)]) if !suitable.contains(node) => {
            let next = roster.running.iter().find(|other| *other > node).or(roster.running.first());
            vec![DrawnTarget::Node(*next.unwrap_or(node))]
        }
        _ => drawn.to_vec(),
    }
}
