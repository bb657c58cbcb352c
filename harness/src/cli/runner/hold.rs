//! `--hold`: how many events of a run stay in memory before what is settled is forgotten.

use std::sync::atomic::AtomicBool;

use clap::Args;

use crate::{
    cli::runner::simulate::{Simulate, Simulated},
    progress::Progress,
    run::{Bare, RunOptions},
    scenario::Scenario,
};

/// With fewer, the checkers would judge the same events again and again.
const LEAST: usize = 1_000;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HoldArg {
    /// Of a history with more events than these (1000 at least), forget what is settled; `all` holds the whole of it in
    /// memory, at about 130 bytes an event
    #[arg(long, value_name = "EVENTS", default_value = "2000000", value_parser = parser)]
    hold: usize,
}

fn parser(text: &str) -> Result<usize, String> {
    if text.eq_ignore_ascii_case("all") {
        return Ok(usize::MAX);
    }
    let events = text.parse().ok().filter(|events| *events >= LEAST);
    events.ok_or_else(|| format!("write a number from {LEAST} on, or `all`"))
}

impl HoldArg {
    /// `None`: all of them.
    pub(crate) fn events(self) -> Option<usize> {
        Some(self.hold).filter(|events| *events < usize::MAX)
    }

    /// The same simulation, with this limit in every run.
    pub(crate) fn on<S>(self, simulate: &S) -> Holding<'_, S> {
        Holding { simulate, hold: self.events() }
    }
}

pub(crate) struct Holding<'a, S> {
    simulate: &'a S,
    hold: Option<usize>,
}

impl<S: Simulate> Simulate for Holding<'_, S> {
    type Event = S::Event;

    fn simulate(
        &self,
        scenario: &Scenario,
        seed: u64,
        request: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> Simulated<S::Event> {
        self.simulate.simulate(scenario, seed, &RunOptions { hold: self.hold, ..*request }, stop, progress)
    }

    fn bare(&self, scenario: &Scenario, simulated: &Simulated<S::Event>) -> Option<Bare> {
        self.simulate.bare(scenario, simulated)
    }

    fn describe(event: &S::Event, machines: &[String]) -> String {
        S::describe(event, machines)
    }
}
