//! `--hold`: limits how many events of a run stay in memory before the events of settled messages are evicted.

use std::sync::atomic::AtomicBool;

use clap::Args;
use ferret_app::Observations;
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_scenario::{Scenario, failures::Questions};
use ferret_virtual_time::{NodeSurvey, SupportError, SurveyError};

use crate::{
    error::argument::ArgumentError,
    runner::simulate::{RunRequest, Simulate},
};

/// The minimum value of `--hold`. With a lower limit, the checkers would process the same events repeatedly.
pub(crate) const EVENTS_MIN: usize = 1_000;

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct HoldArg {
    /// Evict settled messages from memory when the history exceeds this many events (at least 1000); `all` keeps
    /// everything, at about 130 bytes per event
    #[arg(long, value_name = "EVENTS", default_value = "2000000", value_parser = parser)]
    hold: usize,
}

fn parser(text: &str) -> Result<usize, ArgumentError> {
    if text.eq_ignore_ascii_case("all") {
        return Ok(usize::MAX);
    }
    let events = text.parse().ok().filter(|events| *events >= EVENTS_MIN);
    events.ok_or(ArgumentError::EventLimit)
}

impl HoldArg {
    /// Returns the event limit, or `None` for `all`.
    pub(crate) fn events(self) -> Option<usize> {
        Some(self.hold).filter(|events| *events < usize::MAX)
    }

    /// Wraps `simulate` so that every run uses this event limit.
    pub(crate) fn apply_to(self, simulate: &dyn Simulate) -> WithEventLimit<'_> {
        WithEventLimit { simulate, hold: self.events() }
    }
}

pub(crate) struct WithEventLimit<'a> {
    simulate: &'a dyn Simulate,
    hold: Option<usize>,
}

impl Simulate for WithEventLimit<'_> {
    fn simulate(
        &self,
        mut request: RunRequest<'_>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> FinishedRun<Option<Observations>> {
        request.options.hold = self.hold;
        self.simulate.simulate(request, stop, progress)
    }

    fn installed_rabbitmq(&self, scenario: &Scenario) -> Result<String, SupportError> {
        self.simulate.installed_rabbitmq(scenario)
    }

    fn check_rabbitmq(&self, scenario: &Scenario) -> Result<(), SupportError> {
        self.simulate.check_rabbitmq(scenario)
    }

    fn survey(&self, nodes: &Scenario, questions: &Questions, stop: &AtomicBool) -> Result<NodeSurvey, SurveyError> {
        self.simulate.survey(nodes, questions, stop)
    }

    fn effort(&self) -> ferret_virtual_time::Effort {
        self.simulate.effort()
    }

    fn take_notes(&self) -> Vec<String> {
        self.simulate.take_notes()
    }
}
