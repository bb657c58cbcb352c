//! Implements [`Simulate`] with the real simulator.

use std::sync::atomic::AtomicBool;

use ferret_app::{Judged, Observations};
use ferret_model::Scenario;
use ferret_run::{Bare, RunOptions, RunOutput, progress::Progress};
use ferret_sim::TraceEvent;

use crate::cli::runner::simulate::{Simulate, Simulated};

/// Simulates complete Warren clusters. Most command-line tests use a scripted fake instead.
pub struct Simulation;

impl Simulate for Simulation {
    type Event = TraceEvent;

    fn simulate(
        &self,
        scenario: &Scenario,
        seed: u64,
        options: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Simulated<TraceEvent> {
        self.observe(scenario, seed, options, stop, progress).0
    }

    fn observe(
        &self,
        scenario: &Scenario,
        seed: u64,
        request: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> (Simulated<TraceEvent>, Option<Observations>) {
        let (output, observations) = if scenario.has_processes() {
            let Judged { output, observations } = ferret_bridge::run(scenario, seed, request, stop, progress);
            (output, Some(observations))
        } else {
            (ferret_run::run(scenario, seed, request, stop, progress), None)
        };
        let RunOutput { record, trace, packets, machines, history, spool, log, cpu } = output;
        (Simulated { record, trace, packets, machines, history, spool, log, cpu }, observations)
    }

    fn bare(&self, scenario: &Scenario, simulated: &Simulated<TraceEvent>) -> Option<Bare> {
        ferret_run::bare(scenario, &simulated.trace, simulated.machines.len()).ok()
    }

    fn describe(event: &TraceEvent, machines: &[String]) -> String {
        event.describe(machines)
    }
}

/// Returns a message if this program, or this machine, cannot simulate the scenario.
pub(crate) fn refusal(scenario: &Scenario) -> Option<String> {
    ferret_run::release_of(scenario)
        .err()
        .or_else(|| scenario.has_processes().then(|| ferret_bridge::check_support(scenario))?.err())
}
