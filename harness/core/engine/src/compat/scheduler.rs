//! The released methods of the [`Scheduler`] that take or return steps.

use std::{cell::RefCell, rc::Rc, time::Duration};

use ferret_events::{ClusterView, Nanos, recorder::Recorder};
use ferret_model::{
    application::{ApplicationTrigger, ProtocolTrigger},
    faults::ResolvedTargets,
};
use ferret_scenario::{
    Action, DrawnStep, Scenario, Step,
    application::{ProcessAction, StepDetails},
};

use crate::{DueStep, Leaders, Roster, Scheduler};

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

/// A step that waits for a protocol event.
pub struct ArmedStep {
    pub fault: u32,
    pub trigger: ProtocolTrigger,
    /// The time between the event and [`Scheduler::fire`].
    pub delay: Duration,
    pub action: Option<ProcessAction>,
}

/// A fault for the workload to inject.
pub struct ProcessStep {
    pub fault: u32,
    pub action: ProcessAction,
    pub lasts: Option<Duration>,
}

impl Scheduler {
    pub fn new(
        scenario: Rc<Scenario>,
        recorder: Rc<Recorder>,
        view: Rc<RefCell<ClusterView>>,
        leaders: Leaders,
        steps: Vec<DrawnStep>,
    ) -> Self {
        let scenario = scenario.to_model();
        let steps = steps.iter().map(|drawn| drawn.to_model(&scenario.steps[drawn.step])).collect();
        Self::for_steps(Rc::new(scenario), recorder, view, leaders, steps)
    }

    /// Resolves the step's targets to nodes, and records that it began and which nodes and clients it may harm.
    pub fn begin_step(&mut self, due: DueStep, roster: &Roster) -> BegunStep {
        let crate::BegunStep { fault, action, began, lasts, ends, notes } = self.start_step(due, roster);
        BegunStep { fault, action: action.into(), began, lasts, ends, notes }
    }

    /// Adds a step that is in no file, and returns its fault number. The time of `drawn` counts from now.
    pub fn add(&mut self, (step, details): (Step, StepDetails), drawn: DrawnStep) -> u32 {
        let step = step.to_model_with(details);
        let drawn = drawn.to_model(&step);
        self.add_step(step, drawn)
    }

    /// Returns the steps that wait for a protocol event, and that no earlier call has returned.
    pub fn take_armed(&mut self) -> Vec<ArmedStep> {
        let convert = |crate::ArmedStep { fault, trigger, delay, action }| {
            let ApplicationTrigger::Message(trigger) = trigger else { return None };
            Some(ArmedStep {
                fault,
                trigger,
                delay,
                action: action.and_then(|action| ProcessAction::from_model(&action)),
            })
        };
        self.take_armed_steps().into_iter().filter_map(convert).collect()
    }

    /// Makes an armed step due. If the step targets the `group` of the event's `process`, it targets only that process.
    ///
    /// The trigger fired `ago`. The process has been held since then, so its fault is recorded with that time.
    pub fn fire(&mut self, fault: u32, ago: Duration, (process, group): (&str, &str)) {
        self.fire_trigger(fault, ago, process, group);
    }

    /// Begins the faults of processes that [`Self::next_due`] has found due.
    ///
    /// A fault that [`ProcessAction`] cannot express is left out. It has no effect, which fails the run.
    pub fn begin_process_steps(&mut self) -> Vec<ProcessStep> {
        let convert = |crate::ProcessStep { fault, action, lasts, .. }| {
            Some(ProcessStep { fault, action: ProcessAction::from_model(&action)?, lasts })
        };
        self.start_process_steps().into_iter().filter_map(convert).collect()
    }
}
