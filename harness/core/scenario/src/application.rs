//! The user's application in a scenario: its processes, its checks, and the steps that refer to them.

mod faults;

use std::{collections::BTreeSet, ops::Range, path::PathBuf, time::Duration};

use ferret_model as model;
pub use ferret_model::application::{
    Check, Command, EventFilter, Moment, Process, ProtocolEvent, ProtocolTrigger, Ready, Restart, Role, is_secret_name,
    with_command,
};

pub use self::faults::{ProcessAction, ProcessFault};
use crate::Step;

/// The tables `[application]`, `[[processes]]` and `[[checks]]`.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Application {
    /// The working directory of all commands, relative to the scenario's folder.
    pub folder: PathBuf,
    /// Runs after the helpers are ready, and before the other processes start.
    pub setup: Option<Command>,
    /// The application is quiet after this time without a publish, a confirm, a delivery or an ack.
    pub quiet: Duration,
    pub keeps_data: bool,
    pub processes: Vec<Process>,
    pub checks: Vec<Check>,
    /// The hash of the programs with which a reproducer was made.
    pub programs_hash: Option<String>,
    /// The value and the position of each variable whose name marks it as a secret.
    pub secrets: Vec<(String, Range<usize>)>,
    /// Supplies the settings that have no field here.
    parsed: model::application::Application,
    /// The steps of the scenario's text, in file order.
    steps: Vec<model::Step>,
}

/// The parts of a step that [`Step`] cannot express.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepDetails {
    /// Narrows the step's [`crate::Trigger::Reached`].
    pub trigger: Option<ProtocolTrigger>,
    /// Replaces the step's action, which is then an [`crate::Action::Client`] that names the process.
    pub action: Option<ProcessAction>,
}

impl Application {
    pub(crate) fn of(parsed: model::Scenario) -> Self {
        let application = parsed.application.clone();
        Self {
            folder: application.folder,
            setup: application.setup,
            quiet: application.quiet,
            keeps_data: application.keeps_data,
            processes: application.processes,
            checks: application.checks,
            programs_hash: application.programs_hash,
            secrets: application.secrets,
            parsed: parsed.application,
            steps: parsed.steps.into_iter().filter(model::Step::needs_application).collect(),
        }
    }

    pub fn details(&self, step: &Step) -> StepDetails {
        StepDetails::of(&step.to_model_in(&self.steps))
    }

    /// Returns every command of the application.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        let of_processes = self.processes.iter().flat_map(Process::commands);
        self.setup.iter().chain(of_processes).chain(self.checks.iter().map(|check| &check.command))
    }

    #[doc(hidden)]
    pub fn to_model(&self) -> model::application::Application {
        let Self { folder, setup, quiet, keeps_data, processes, checks, programs_hash, secrets, parsed, .. } =
            self.clone();
        model::application::Application {
            folder,
            setup,
            quiet,
            keeps_data,
            processes,
            checks,
            programs_hash,
            secrets,
            first_swarm_seeds: BTreeSet::new(),
            ..parsed
        }
    }
}

impl StepDetails {
    #[doc(hidden)]
    pub fn of(step: &model::Step) -> Self {
        let trigger = match &step.trigger {
            Some(model::Trigger::Protocol(trigger)) => Some(trigger.clone()),
            _ => None,
        };
        Self { trigger, action: step.action.of_process().and_then(ProcessAction::from_model) }
    }
}
