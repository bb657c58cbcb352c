//! Sums up the CPU time of a run for each process.

use std::collections::BTreeMap;

use ferret_app::{ProcessCost, RunCost};
use ferret_scenario::{Scenario, application::Role};
use ferret_supervisor::Summary;

pub(crate) fn run_cost(scenario: &Scenario, summary: &Summary, has_skipped_time: bool) -> RunCost {
    let mut by_name: BTreeMap<&str, ProcessCost> = BTreeMap::new();
    for start in &summary.costs {
        let process = by_name.entry(&start.name).or_default();
        process.name.clone_from(&start.name);
        process.cpu += start.cpu_time;
        if start.is_restart {
            process.start_cpu += start.cpu_time;
        }
    }

    let services = scenario.application.processes.iter().filter(|process| process.role == Role::Service);
    let is_large = services.flat_map(|it| it.instances()).any(|name| summary.large_commands.contains(&name));
    RunCost { processes: by_name.into_values().collect(), is_large, has_skipped_time }
}
