//! Adds stacks to a failed run of an application. Each instant needs one replay, which ends there.

use ferret_app::{Observations, StackPoint, points_of_failure};
use ferret_engine::{FinishedRun, RunOptions};
use ferret_reports::ProcessStacks;
use ferret_scenario::Scenario;
use ferret_virtual_time::no_stacks_at;

use crate::runner::{
    interrupt::Interrupt,
    run_thread::simulate_on_new_thread,
    simulate::{RunRequest, Simulate},
};

/// `simulated` is the result of `request`. A run that has not failed stays as it is, and costs nothing.
pub(crate) fn add_stacks(
    simulate: &dyn Simulate,
    request: RunRequest<'_>,
    simulated: &mut FinishedRun<Option<Observations>>,
    interrupt: &Interrupt,
) {
    let Some(observations) = simulated.observations.as_mut().filter(|it| !it.stack_points.is_empty()) else { return };
    let options = RunOptions { spool: None, log: false, packets: false, ..request.options };
    let scenario = Scenario { swarm: None, ..observations.drawn.as_ref().unwrap_or(request.scenario).clone() };
    // A replay would also write to a server outside again.
    let is_replayable = observations.application.replayable != Some(false);
    let take = |point: &StackPoint| -> Vec<ProcessStacks> {
        if !is_replayable {
            return no_stacks_at(point, "this run is not replayable");
        }
        let replay = RunRequest { scenario: &scenario, stacks_at: Some(point), ..request.with_options(options) };
        let replayed = simulate_on_new_thread(simulate, replay, interrupt).observations;
        match replayed.map(|it| it.application.stacks).filter(|stacks| !stacks.is_empty()) {
            _ if interrupt.asked() => Vec::new(),
            Some(stacks) => stacks,
            None => no_stacks_at(point, "a replay differed from the run before this instant"),
        }
    };
    let points = points_of_failure(&simulated.record, &scenario, &observations.stack_points);
    observations.application.stacks = points.iter().take_while(|_| !interrupt.asked()).flat_map(take).collect();
}
