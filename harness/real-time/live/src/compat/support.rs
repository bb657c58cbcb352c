//! The released functions that find the parts of a scenario which a live run does not support.

use ferret_scenario::{Scenario, Step, Threshold};

use crate::{Broker, internal};

/// Returns `scenario` adapted to a live run. It uses the native client, and omits [`unsupported_steps`],
/// [`unsupported_thresholds`] and the swarm.
pub fn supported_scenario(scenario: &Scenario, broker: &Broker, has_app: bool) -> Scenario {
    internal::supported_scenario(&scenario.to_model(), broker, has_app).into()
}

/// Why `scenario` cannot run on `broker`, as far as that is known before a node starts.
pub fn unsupported(scenario: &Scenario, broker: &Broker, has_app: bool) -> Option<String> {
    internal::unsupported(&scenario.to_model(), broker, has_app)
}

/// Returns the steps that cannot run on `broker`. `has_app` is true if an application replaces the built-in clients.
pub fn unsupported_steps<'a>(scenario: &'a Scenario, broker: &Broker, has_app: bool) -> Vec<&'a Step> {
    let model = scenario.to_model();
    let steps = scenario.steps.iter().zip(&model.steps);
    let refused = steps.filter(|(_, step)| internal::refusal(&model, step, broker, has_app).is_some());
    refused.map(|(released, _)| released).collect()
}

/// Returns the thresholds that a live run cannot check, because they need the nodes' internal metrics.
pub fn unsupported_thresholds(scenario: &Scenario) -> impl Iterator<Item = &Threshold> {
    scenario.expect.thresholds.iter().filter(|threshold| threshold.metric.to_model().needs_node_state())
}

/// Like [`explain_unsupported`], for a scenario that may have processes. Built-in clients run beside those.
pub fn refusal(scenario: &Scenario, step: &Step, broker: &Broker, has_app: bool) -> Option<String> {
    internal::refusal(&scenario.to_model(), &scenario.step_to_model(step), broker, has_app)
}

/// Names `step` and the reason why it cannot run on `broker`. Returns `None` if it can run.
pub fn explain_unsupported(step: &Step, broker: &Broker, has_app: bool) -> Option<String> {
    internal::explain_unsupported(&step.to_model(), broker, has_app)
}

/// Describes an unsupported step for a message to the user.
pub fn describe_unsupported(step: &Step) -> String {
    internal::describe_unsupported(&step.to_model())
}
