//! Records the [steps](ferret_events::broker_steps) of the nodes, and holds a node at a step that a fault aims at.
//!
//! A held node runs no task until the tick has ended and the fault has begun. Nothing here draws a number or enters the
//! trace. So a run with a fault is the same as the run without it, up to the step.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    mem,
};

use ferret_events::{
    Nanos,
    broker_steps::{BrokerStep, BrokerSteps, StepClass, StepKind},
};
use warren_platform::{GroupId, LogIndex, NodeId, Observation, SentMessage};

use crate::{World, machine::Machine};

/// A run keeps this many steps. Later ones are only counted, so that a long run does not use up the memory.
const STEPS_MAX: usize = 2_000_000;

/// The nth step with this name on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AwaitedStep {
    pub node: NodeId,
    pub name: String,
    pub nth: u64,
}

/// The source of the steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepSource {
    /// The simulated disks, and Warren's observations.
    Platform,
    /// The node's program, with [`SimPlatform::report_step`](crate::SimPlatform::report_step).
    Program,
}

#[derive(Default)]
pub(crate) struct StepWatch {
    /// `None` while no steps are recorded.
    source: Cell<Option<StepSource>>,
    state: RefCell<State>,
}

#[derive(Default)]
struct State {
    recorded: BrokerSteps,
    class_by_name: BTreeMap<String, usize>,
    counts: BTreeMap<(NodeId, usize), u64>,
    awaited: Vec<AwaitedStep>,
    reached: Vec<AwaitedStep>,
    /// The end of each log of Warren. An append up to there overwrites entries.
    last_indexes: BTreeMap<(NodeId, GroupId), LogIndex>,
}

impl World {
    /// Records the nodes' steps from now on, and holds a node when it makes one of `awaited`.
    pub fn record_steps(&self, source: StepSource, awaited: Vec<AwaitedStep>) {
        let watch = &self.shared().steps;
        watch.source.set(Some(source));
        watch.state.borrow_mut().awaited = awaited;
    }

    /// Returns the awaited steps since the last call. Their nodes continue with the next tick.
    pub fn take_reached_steps(&self) -> Vec<AwaitedStep> {
        let reached = mem::take(&mut self.shared().steps.state.borrow_mut().reached);
        if !reached.is_empty() {
            self.shared().each_machine(Machine::release);
        }
        reached
    }

    /// Ends the recording, and returns the steps.
    pub fn take_steps(&self) -> BrokerSteps {
        self.take_reached_steps();
        let watch = &self.shared().steps;
        watch.source.set(None);
        watch.state.take().recorded
    }
}

impl Machine {
    /// Records a step, and returns whether the machine is now held at it.
    pub(crate) fn report_step(&self, class: StepClass) -> bool {
        let watch = &self.world.steps;
        if watch.source.get().is_none() {
            return false;
        }

        let State { recorded, class_by_name, counts, awaited, reached, .. } = &mut *watch.state.borrow_mut();
        let index = class_by_name.get(&class.name).copied().unwrap_or_else(|| {
            class_by_name.insert(class.name.clone(), recorded.classes.len());
            recorded.classes.push(class.clone());
            recorded.classes.len() - 1
        });
        let count = counts.entry((self.node, index)).or_default();
        *count += 1;
        if recorded.steps.len() < STEPS_MAX {
            recorded.steps.push(BrokerStep { at: Nanos(self.now()), node: self.node, class: index, nth: *count });
        }

        let reached_before = reached.len();
        reached.extend(awaited.extract_if(.., |it| it.node == self.node && it.nth == *count && it.name == class.name));
        if reached.len() == reached_before {
            return false;
        }
        self.hold();
        true
    }

    fn report_warren_step(&self, kind: StepKind, name: String) -> bool {
        self.report_step(StepClass { name, kind, has_process: false })
    }

    /// Records a file operation of the running task. `verb` is such as "syncs". Returns whether the machine is held.
    pub(crate) fn report_file_step(&self, kind: StepKind, verb: &str, file: &str) -> bool {
        let task = self.running_task.get();
        self.report_warren_step(kind, format!("the task {task} {verb} {}", without_numbers(file)))
    }

    pub(crate) fn report_send(&self, SentMessage { group, kind }: SentMessage) {
        self.report_warren_step(StepKind::Message, format!("{} sends {kind}", replica_of(group)));
    }

    pub(crate) fn report_transition(&self, observation: &Observation) {
        let (group, transition) = match *observation {
            Observation::Appended { group, index, .. } => {
                let last = self.world.steps.state.borrow_mut().last_indexes.insert((self.node, group), index);
                if last.is_none_or(|last| last < index) {
                    return;
                }
                (group, "overwrites entries")
            }
            Observation::Recovered(ref state) => {
                self.world.steps.state.borrow_mut().last_indexes.insert((self.node, state.group), state.last.0);
                (state.group, "recovers its log")
            }
            Observation::GroupOpened { group, .. } => (group, "opens"),
            Observation::GroupClosed { group } => (group, "closes"),
            Observation::QueueEnded { group } => (group, "applies the deletion of its queue"),
            Observation::ChangeBegan { group, .. } => (group, "begins a change of members"),
            Observation::Members { group, .. } => (group, "takes up new members"),
            Observation::EnteredTerm { group, .. } => (group, "enters a term"),
            Observation::BecameLeader { group, .. } => (group, "becomes the leader"),
            Observation::SteppedDown { group, .. } => (group, "steps down"),
            Observation::SnapshotInstalled { group, .. } => (group, "installs a snapshot"),
            Observation::Compacted { group, .. } => (group, "compacts its log"),
            Observation::Whole { group, .. } => (group, "has caught up with a new disk"),
            _ => return,
        };
        self.report_warren_step(StepKind::Transition, format!("{} {transition}", replica_of(group)));
    }
}

impl StepWatch {
    /// Returns whether the simulation itself names the steps, as it does for Warren.
    pub(crate) fn follows_platform(&self) -> bool {
        self.source.get() == Some(StepSource::Platform)
    }
}

fn replica_of(group: GroupId) -> &'static str {
    if group == GroupId::META { "a replica of the metadata" } else { "a replica of a queue" }
}

/// Returns `wal-*` for `wal-0000000007`.
fn without_numbers(file: &str) -> String {
    let parts = file.split(|it: char| it.is_ascii_digit()).enumerate();
    let mut pattern = String::new();
    for (index, part) in parts {
        if index > 0 && !pattern.ends_with('*') {
            pattern.push('*');
        }
        pattern += part;
    }
    pattern
}

#[cfg(test)]
mod tests {
    use std::{rc::Rc, time::Duration};

    use warren_platform::{Disk, File, OpenMode, Platform};

    use super::*;
    use crate::WorldConfig;

    /// Returns a world whose node writes one file three times, without a pause.
    fn writer(awaited: Vec<AwaitedStep>) -> World {
        let world = World::new(WorldConfig::default(), Rc::new(|_, _, _| {}));
        world.record_steps(StepSource::Platform, awaited);
        world.add_machine("n1", NodeId(1), |platform| {
            Box::pin(async move {
                let file = platform.disk().open("wal-007.new", OpenMode::New).await.unwrap();
                for offset in 0..3 {
                    file.write_at(offset, b"x").await.unwrap();
                }
                platform.sleep(Duration::from_secs(1)).await;
            })
        });
        world
    }

    fn writes(world: &World) -> u64 {
        let counts = world.shared().steps.state.borrow().recorded.counts();
        counts.iter().find(|(name, _)| name.ends_with(" writes wal-*.new")).map_or(0, |(_, count)| *count)
    }

    #[test]
    fn a_node_is_held_at_the_awaited_step_until_that_is_taken() {
        let free = writer(Vec::new());
        free.run_for(Duration::from_millis(5)).unwrap();
        assert_eq!(writes(&free), 3);

        let name = free.take_steps().classes[1].name.clone();
        let held = writer(vec![AwaitedStep { node: NodeId(1), name, nth: 2 }]);
        held.run_for(Duration::from_millis(5)).unwrap();
        assert_eq!(writes(&held), 2);

        assert_eq!(held.take_reached_steps().len(), 1);
        held.run_for(Duration::from_millis(5)).unwrap();
        assert_eq!(writes(&held), 3);
    }
}
