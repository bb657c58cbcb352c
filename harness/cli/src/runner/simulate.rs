//! The interface between the command line and the simulator. Command-line tests implement it with a scripted fake.

use std::{path::Path, sync::atomic::AtomicBool};

use ferret_app::{Observations, StackPoint};
use ferret_engine::{FinishedRun, RunOptions, progress::Progress};
use ferret_scenario::{Scenario, failures::Questions};
use ferret_virtual_time::{NodeSurvey, Reuse, Sharing, SupportError, SurveyError};

/// One run to simulate.
#[derive(Clone, Copy)]
pub struct RunRequest<'a> {
    pub scenario: &'a Scenario,
    pub seed: u64,
    pub options: RunOptions,
    /// The snapshots of earlier runs that a run with processes or RabbitMQ nodes may use.
    pub reuse: Reuse,
    /// The instant of an earlier run at which this one ends, with the stacks of its processes.
    pub stacks_at: Option<&'a StackPoint>,
    /// A copy of the installed RabbitMQ with a planted bug, for a run with built-in clients.
    pub planted_home: Option<&'a Path>,
    /// Whether the observations get the result files of the application.
    pub leaves_results: bool,
    /// Whether the run is one point of an exploration.
    pub is_point: bool,
}

impl<'a> RunRequest<'a> {
    /// Creates a request with the default options.
    pub fn new(scenario: &'a Scenario, seed: u64) -> Self {
        Self {
            scenario,
            seed,
            options: RunOptions::default(),
            reuse: Reuse::Everything,
            stacks_at: None,
            planted_home: None,
            leaves_results: false,
            is_point: false,
        }
    }

    pub(crate) fn with_options(self, options: RunOptions) -> Self {
        Self { options, ..self }
    }
}

/// Runs scenarios.
pub trait Simulate: Sync {
    /// Simulates the run on the calling thread, which must be new. If `stop` becomes true, returns promptly with
    /// partial results and the verdict `incomplete`.
    fn simulate(
        &self,
        request: RunRequest<'_>,
        stop: &AtomicBool,
        progress: &Progress,
    ) -> FinishedRun<Option<Observations>>;

    /// Returns the version of the RabbitMQ that runs would use.
    ///
    /// # Errors
    /// If none is installed.
    fn installed_rabbitmq(&self, scenario: &Scenario) -> Result<String, SupportError> {
        ferret_virtual_time::installed_rabbitmq(Some(scenario))
    }

    /// Checks that this machine can run the scenario on RabbitMQ in virtual time.
    ///
    /// # Errors
    /// If the machine or the installed version lacks a feature.
    fn check_rabbitmq(&self, scenario: &Scenario) -> Result<(), SupportError> {
        ferret_virtual_time::check_support(scenario)
    }

    /// Boots the RabbitMQ cluster of `nodes`, and asks it about the user's definitions.
    ///
    /// # Errors
    /// If RabbitMQ refuses them, or does not boot.
    fn survey(&self, nodes: &Scenario, questions: &Questions, stop: &AtomicBool) -> Result<NodeSurvey, SurveyError> {
        ferret_virtual_time::survey(nodes, questions, &Sharing::nothing(), stop)
    }

    /// Counts all runs of applications so far.
    fn effort(&self) -> ferret_virtual_time::Effort {
        ferret_virtual_time::Effort::default()
    }

    /// Returns the notes of [`Self::end_command`] that are already known. Each note is returned once.
    fn take_notes(&self) -> Vec<String> {
        Vec::new()
    }

    /// Forgets the runs of a command. Returns what the user should know about them, apart from their results.
    fn end_command(&self) -> Vec<String> {
        Vec::new()
    }
}
