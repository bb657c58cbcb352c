//! `--hold`: limits how many events of a run stay in memory before the events of settled messages are evicted.

use std::sync::atomic::AtomicBool;

use clap::Args;
use ferret_app::Observations;
use ferret_model::Scenario;
use ferret_run::{Bare, RunOptions, progress::Progress};

use crate::cli::runner::simulate::{Simulate, Simulated};

/// The minimum value of `--hold`. With a lower limit, the checkers would process the same events repeatedly.
const EVENTS_MIN: usize = 1_000;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HoldArg {
    /// Evict settled messages from memory when the history exceeds this many events (at least 1000); `all` keeps
    /// everything, at about 130 bytes per event
    #[arg(long, value_name = "EVENTS", default_value = "2000000", value_parser = parser)]
    hold: usize,
}

fn parser(text: &str) -> Result<usize, String> {
    if text.eq_ignore_ascii_case("all") {
        return Ok(usize::MAX);
    }
    let events = text.parse().ok().filter(|events| *events >= EVENTS_MIN);
    events.ok_or_else(|| format!("write a number from {EVENTS_MIN} on, or `all`"))
}

impl HoldArg {
    /// Returns the event limit, or `None` for `all`.
    pub(crate) fn events(self) -> Option<usize> {
        Some(self.hold).filter(|events| *events < usize::MAX)
    }

    /// Wraps `simulate` so that every run uses this event limit.
    pub(crate) fn apply_to<S>(self, simulate: &S) -> WithEventLimit<'_, S> {
        WithEventLimit { simulate, hold: self.events() }
    }
}

pub(crate) struct WithEventLimit<'a, S> {
    simulate: &'a S,
    hold: Option<usize>,
}

impl<S: Simulate> Simulate for WithEventLimit<'_, S> {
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

    fn observe(
        &self,
        scenario: &Scenario,
        seed: u64,
        request: &RunOptions,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> (Simulated<S::Event>, Option<Observations>) {
        self.simulate.observe(scenario, seed, &RunOptions { hold: self.hold, ..*request }, stop, progress)
    }

    fn bare(&self, scenario: &Scenario, simulated: &Simulated<S::Event>) -> Option<Bare> {
        self.simulate.bare(scenario, simulated)
    }

    fn describe(event: &S::Event, machines: &[String]) -> String {
        S::describe(event, machines)
    }
}
