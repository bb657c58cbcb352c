//! Ends a timeline early, at a step with `last = true`.
//!
//! The runs of an exploration of the broker share everything before that step, so they cannot have shorter timelines.

use std::{collections::BTreeSet, time::Duration};

use ferret_events::{Nanos, nanos};
use warren_platform::NodeId;

use super::Scheduler;

/// The clients keep working for this long after the faults, so that the recovered replicas get new entries.
const TAIL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Ending {
    /// The faults of the last steps that have begun. Empty before the first.
    last_faults: BTreeSet<u32>,
    /// The nodes that those steps have taken down.
    stopped: Vec<NodeId>,
    /// The other faults that had not ended when a last step began.
    interrupted: BTreeSet<u32>,
    /// Since when all faults with a length have been over, and their nodes up.
    calm_since: Option<Nanos>,
}

impl Scheduler {
    /// Drops the steps that have not begun, and lets those in progress fail. `stopped` are the nodes that the last step
    /// takes down.
    pub(super) fn begin_last_step(&mut self, fault: u32, stopped: Vec<NodeId>) {
        self.ending.last_faults.insert(fault);
        self.ending.stopped.extend(stopped);
        self.ending.calm_since = None;

        let waiting = self.pending.iter().chain(&self.awaiting);
        let dropped = waiting.filter(|(_, step)| !self.scenario.steps[step.step].is_last).map(|(fault, _)| *fault);
        for other in Vec::from_iter(dropped) {
            self.withdraw(other);
            let record = &mut self.records[other as usize];
            "the last step began before it".clone_into(&mut record.effect);
            record.unfinished = None;
        }

        for other in self.active.keys().filter(|other| !self.ending.last_faults.contains(other)) {
            self.ending.interrupted.insert(*other);
            self.records[*other as usize].may_miss = true;
        }
    }

    /// Follows the recovery from the last steps. Call it once between two ticks.
    pub(super) fn poll_ending(&mut self) {
        if self.ending.last_faults.is_empty() {
            return;
        }

        self.recorder.read(|history| self.triggers.update(history));
        let has_timed_fault = self.active.values().any(|has_length| *has_length);
        if has_timed_fault || self.triggers.is_any_node_down(&self.ending.stopped) {
            self.ending.calm_since = None;
        } else {
            self.ending.calm_since.get_or_insert(self.recorder.now());
        }
    }

    /// Returns whether a last step has ended the load.
    pub fn has_ended_early(&self) -> bool {
        self.ending.calm_since.is_some_and(|since| self.recorder.now().since(since).0 >= nanos(TAIL))
    }

    /// Returns whether a last step began while this fault was in progress. Its command may then fail.
    pub fn is_interrupted(&self, fault: u32) -> bool {
        self.ending.interrupted.contains(&fault)
    }

    /// Returns whether the load waits until the fault has had its length, and the clients have recovered from it.
    pub(super) fn extends_load(&self, fault: u32) -> bool {
        !self.fault_record(fault).may_miss || self.ending.last_faults.contains(&fault)
    }
}
