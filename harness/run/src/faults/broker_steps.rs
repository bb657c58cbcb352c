//! Starts the faults that aim at a step of the broker, and kills the Erlang process that has made one.

use std::mem;

use ferret_events::broker_steps::BrokerSteps;
use ferret_scenario::{Step, StepTrigger, TriggerEvent};
use ferret_sim::{AwaitedStep, StepSource};
use warren_platform::NodeId;

use super::{Nemesis, resources::FaultResource};

impl Nemesis {
    pub(super) fn begin_recording_steps(&self) {
        if !self.scenario.records_steps() {
            return;
        }

        let triggers = self.scenario.steps.iter().filter_map(Step::step_trigger).cloned();
        let awaited = triggers.map(|StepTrigger { node, name, nth }| AwaitedStep { node, name, nth });
        let source = if self.external.is_some() { StepSource::Program } else { StepSource::Platform };
        self.world.record_steps(source, awaited.collect());
    }

    /// Fires the triggers of the steps at which nodes are held. The faults then begin before the next tick.
    pub(super) fn poll_broker_steps(&mut self) {
        for AwaitedStep { node, name, nth } in self.world.take_reached_steps() {
            self.acted = true;
            self.scheduler.report_event(TriggerEvent::BrokerStep(StepTrigger { node, name, nth }));
        }
    }

    /// Returns the steps of the load. No fault can begin after that.
    pub(crate) fn take_steps(&mut self) -> BrokerSteps {
        self.end_recording_steps();
        mem::take(&mut self.steps)
    }

    pub(super) fn end_recording_steps(&mut self) {
        let steps = self.world.take_steps();
        if !steps.classes.is_empty() {
            self.steps = steps;
        }
    }

    pub(super) fn kill_erlang_process(&mut self, fault: u32, nodes: &[NodeId]) -> Vec<FaultResource> {
        for node in nodes {
            let external = self.outside();
            external.broker.kill_process_of_step(*node);
            external.pending_kills.push((fault, *node));
        }
        Vec::new()
    }

    /// Records the effect of each kill that its node has confirmed.
    pub(super) fn count_killed_processes(&mut self) {
        let external = self.outside();
        let confirmed = external.pending_kills.extract_if(.., |(_, node)| external.broker.take_killed_process(*node));
        for (fault, _) in Vec::from_iter(confirmed) {
            self.impairments.effect(fault).processes_ended += 1;
            self.record_effect(fault);
        }
    }
}
