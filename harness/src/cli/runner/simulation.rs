//! Implements [`Simulate`] with the real simulator.

use std::sync::atomic::AtomicBool;

use crate::{
    cli::runner::simulate::{Simulate, Simulated},
    progress::Progress,
    run::{self, Bare, RunOptions, RunOutput},
    scenario::Scenario,
    sim::TraceEvent,
};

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
        let RunOutput { record, trace, packets, machines, history, spool, log, cpu } =
            run::run(scenario, seed, options, stop, progress);
        Simulated { record, trace, packets, machines, history, spool, log, cpu }
    }

    fn bare(&self, scenario: &Scenario, simulated: &Simulated<TraceEvent>) -> Option<Bare> {
        run::bare(scenario, &simulated.trace, simulated.machines.len()).ok()
    }

    fn describe(event: &TraceEvent, machines: &[String]) -> String {
        event.describe(machines)
    }
}
