//! The part of the scheduler that an application's workload uses. The workload counts protocol events and injects the
//! faults of processes, so a backend never sees those steps.

use std::{mem, time::Duration};

use ferret_events::{EventKind, Nanos, nanos};
use ferret_scenario::{
    Action, DrawnStep, MessageCounter, Trigger, TriggerEvent,
    application::{ApplicationTrigger, ProcessAction, ProtocolTrigger},
    faults::format_duration,
};

use super::{Scheduler, triggers::describe_fired};

/// A step that waits for a protocol event.
pub struct ArmedStep {
    pub fault: u32,
    pub trigger: ApplicationTrigger,
    /// The time between the event and [`Scheduler::fire_trigger`].
    pub delay: Duration,
    pub action: Option<ProcessAction>,
}

/// A fault for the workload to inject.
pub struct ProcessStep {
    pub fault: u32,
    pub action: ProcessAction,
    pub lasts: Option<Duration>,
    pub max_retries: Option<u64>,
}

impl Scheduler {
    /// Returns the steps that wait for a protocol event, and that no earlier call has returned.
    pub fn take_armed_steps(&mut self) -> Vec<ArmedStep> {
        let first = mem::replace(&mut self.armed, self.records.len() as u32);
        let arm = |(fault, step): &(u32, DrawnStep)| {
            let trigger = match self.scenario.steps[step.step].trigger.as_ref()? {
                Trigger::Happened(TriggerEvent::Redelivered(queue)) => {
                    let mut trigger = ProtocolTrigger::after(MessageCounter::Delivered, 1);
                    trigger.filter.queue = Some(self.queue_name(*queue));
                    trigger.filter.redelivered = Some(true);
                    ApplicationTrigger::Message(trigger)
                }
                other => other.of_application().or(other.as_protocol().map(ApplicationTrigger::Message))?,
            };
            Some(ArmedStep { fault: *fault, trigger, delay: step.at, action: step.action.of_process().cloned() })
        };
        self.awaiting.iter().filter(|(fault, _)| *fault >= first).filter_map(arm).collect()
    }

    /// Makes an armed step due. If the step targets the `group` of the event's `process`, it targets only that process.
    ///
    /// The trigger fired `ago`. The process has been held since then, so its fault is recorded with that time.
    pub fn fire_trigger(&mut self, fault: u32, ago: Duration, process: &str, group: &str) {
        let Some((_, mut step)) = self.awaiting.extract_if(.., |(other, _)| *other == fault).next() else { return };
        if let Action::Process(ProcessAction { process: Some(target), .. }) = &mut step.action
            && target == group
        {
            process.clone_into(target);
        }
        step.at = self.elapsed().unwrap_or_default().saturating_sub(ago);
        self.pending.insert(self.pending.partition_point(|(_, other)| other.at <= step.at), (fault, step));
    }

    /// Begins the faults of processes that [`Self::next_due`] has found due.
    pub fn start_process_steps(&mut self) -> Vec<ProcessStep> {
        let due = mem::take(&mut self.due_for_processes);
        let begin = |(fault, step): (u32, DrawnStep)| {
            let now = self.recorder.now();
            let action = step.action.of_process()?.clone();
            let at_request = match &self.scenario.steps[step.step].trigger {
                Some(Trigger::Request(trigger)) => action.describe_at(trigger, step.lasts),
                _ => None,
            };
            let description = at_request.unwrap_or_else(|| action.describe(step.lasts) + &self.trigger_clause(&step));
            let was_held = self.scenario.steps[step.step].trigger.as_ref().and_then(Trigger::of_application).is_some();
            let held = self.elapsed().filter(|_| was_held);
            let held = nanos(held.unwrap_or_default().saturating_sub(step.at));
            let record = &mut self.records[fault as usize];
            assert!(record.began_ns.is_none(), "fault {fault} has already begun");
            record.description = description;
            record.began_ns = Some(now.0.saturating_sub(held));
            self.recorder.record(EventKind::FaultBegan { fault });
            self.activate(fault, &step);
            let max_retries = self.scenario.steps[step.step].max_retries;
            Some(ProcessStep { fault, action, lasts: step.lasts, max_retries })
        };
        due.into_iter().filter_map(begin).collect()
    }

    /// Returns the `heal` step that has begun since the last call.
    pub fn take_heal(&mut self) -> Option<u32> {
        self.heal.take()
    }

    /// Returns whether the step has a time and has not begun.
    pub fn is_pending(&self, fault: u32) -> bool {
        self.pending.iter().chain(&self.due_for_processes).any(|(other, _)| *other == fault)
    }

    /// Returns the faults that have begun, or that [`Self::start_process_steps`] is about to begin.
    pub fn started_faults(&self) -> impl Iterator<Item = u32> {
        let begun = (0..).zip(self.records.iter()).filter(|(_, record)| record.began_ns.is_some());
        begun.map(|(fault, _)| fault).chain(self.due_for_processes.iter().map(|(fault, _)| *fault))
    }

    pub fn has_active_fault(&self) -> bool {
        !self.active.is_empty()
    }

    pub fn active_faults(&self) -> impl Iterator<Item = u32> {
        self.active.keys().copied()
    }

    /// Returns how long an active fault will last, if it goes on after the load of an application.
    pub fn time_to_outlast(&self, fault: u32) -> Option<Duration> {
        let ends = self.outlasting.get(&fault).filter(|_| self.active.contains_key(&fault))?;
        Some(Duration::from_nanos(ends.0.saturating_sub(self.recorder.now().0)))
    }

    /// Records that a step's fault is active from now on.
    pub(super) fn activate(&mut self, fault: u32, step: &DrawnStep) {
        self.active.insert(fault, step.lasts.is_some());
        self.finishing.insert(fault, (step.step, Vec::new()));

        // The load of an application ends on time, so that it sends the same inputs as without faults.
        let written = &self.scenario.steps[step.step];
        let must_outlast = written.outlasts_load || !written.may_miss && self.scenario.has_processes();
        if let Some(lasts) = step.lasts.filter(|_| must_outlast) {
            self.outlasting.insert(fault, Nanos(self.recorder.now().0.saturating_add(nanos(lasts))));
        }
    }

    /// Returns whether a step will begin or end at a known time.
    pub fn has_timed_work(&self) -> bool {
        !self.pending.is_empty() || !self.due_for_processes.is_empty() || self.active.values().any(|ends| *ends)
    }

    /// Returns whether a step has not had its length yet. A step with `may-miss` may be cut short.
    pub fn has_unfinished_step(&self) -> bool {
        self.active.iter().any(|(fault, has_length)| *has_length && self.extends_load(*fault))
    }

    /// Returns when the last step without `may-miss` began and ended, unless a fault is still active.
    pub(crate) fn last_interruption(&self) -> Option<[Nanos; 2]> {
        if self.has_active_fault() {
            return None;
        }
        let required =
            (0..).zip(&self.records).filter(|(fault, _)| self.extends_load(*fault)).map(|(_, record)| record);
        let periods = required.filter_map(|record| Some([Nanos(record.began_ns?), Nanos(record.ended_ns?)]));
        periods.max_by_key(|[_, ended]| *ended)
    }

    /// Returns the time until the earliest step that has a time is due.
    pub fn time_to_next_step(&self) -> Option<Duration> {
        let (_, step) = self.due_for_processes.first().or(self.pending.first())?;
        Some(step.at.saturating_sub(self.elapsed()?))
    }

    /// Describes the step's trigger, as the end of the step's description.
    pub(super) fn trigger_clause(&self, step: &DrawnStep) -> String {
        let written = &self.scenario.steps[step.step];
        let Some(trigger) = &written.trigger else { return String::new() };
        let Some(trigger) = trigger.of_application() else {
            return format!(", {}", describe_fired(trigger, |queue| self.queue_name(queue)));
        };
        let delay = match written.at {
            at if at.max.is_zero() => "just".to_owned(),
            at if at.min == at.max => format_duration(at.min),
            at => format!("up to {}", format_duration(at.max)),
        };
        format!(", {delay} {} {}", trigger.moment().name(), trigger.describe())
    }
}
