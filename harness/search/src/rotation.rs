//! Assigns the seeds of a hunt to its scenarios.

use ferret_scenario::Scenario;

/// Returns the scenario to run with `seed`, which counts from 1. Scenarios are used round-robin. Scenarios that
/// generate random combinations differ with every seed, so they get all even seeds.
pub fn scenario_of(scenarios: &[Scenario], seed: u64) -> &Scenario {
    let combines = |scenario: &&Scenario| scenario.swarm.as_ref().is_some_and(|swarm| swarm.combinations);
    let (generated, fixed): (Vec<&Scenario>, Vec<&Scenario>) = scenarios.iter().partition(combines);
    let before = usize::try_from(seed - 1).unwrap_or(usize::MAX);
    if generated.is_empty() || fixed.is_empty() {
        return &scenarios[before % scenarios.len()];
    }
    let candidates = if seed.is_multiple_of(2) { generated } else { fixed };
    candidates[before / 2 % candidates.len()]
}
