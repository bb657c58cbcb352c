//! The user's application in a scenario: its processes, its checks, and the steps that refer to them.
//!
//! The fields of [`Scenario`] and the variants of [`crate::Action`] and [`crate::Trigger`] are a stable API. So this
//! part of a scenario has its own types, and [`Scenario::application`] reads it from the scenario's text.

mod edit;
pub(crate) mod faults;
pub(crate) mod tables;
#[cfg(test)]
mod tests;
pub(crate) mod trigger;

use std::{
    collections::BTreeMap,
    ops::Range,
    path::{Path, PathBuf},
    time::Duration,
};

#[doc(hidden)]
pub use self::edit::relative as relative_path;
pub use self::{
    edit::with_command,
    faults::{ProcessAction, ProcessFault},
    trigger::{EventFilter, Moment, ProtocolEvent, ProtocolTrigger},
};
use crate::{Action, ClientFault, Scenario, Step, Trigger, faults::Capability};

/// Replaces a secret in reports.
#[doc(hidden)]
pub const MASK: &str = "PASSWORD";

/// The default of [`Application::quiet`].
const QUIET: Duration = Duration::from_secs(1);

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
    /// The faults of processes that `[swarm]` allows.
    pub(crate) swarm_faults: Vec<ProcessFault>,
    /// By the start of [`Step::span`].
    pub(crate) steps: BTreeMap<usize, StepDetails>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Command {
    /// The program and its arguments. `${NAME}` stands for one of Ferret's variables.
    pub words: Vec<String>,
    pub env: BTreeMap<String, String>,
}

/// A group of identical processes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Process {
    pub name: String,
    pub command: Command,
    /// Runs once, before the group's first start.
    pub setup: Option<Command>,
    pub count: u32,
    pub role: Role,
    pub restart: Restart,
    pub restart_delay: Duration,
    /// Indexes of the groups that must be ready first. They form no cycle.
    pub depends_on: Vec<usize>,
    pub ready: Ready,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    Service,
    /// Gets SIGTERM at the end of `duration`.
    Load,
    /// Starts before the others. Only written steps target it.
    Helper,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Restart {
    Never,
    OnFailure,
    Always,
}

/// When the processes that depend on a process may start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ready {
    Started,
    /// It has printed this text.
    Output(String),
    /// It has subscribed to this queue.
    Consumes(String),
    /// This command has exited with status 0.
    Command(Command),
}

/// An invariant of the user's: it holds if the command exits with status 0.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Check {
    pub name: String,
    pub description: Option<String>,
    pub command: Command,
    pub timeout: Duration,
}

/// The parts of a step that [`Step`] cannot express.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StepDetails {
    /// Narrows the step's [`Trigger::Reached`].
    pub trigger: Option<ProtocolTrigger>,
    /// Replaces the step's action, which is then an [`Action::Client`] that names the process.
    pub action: Option<ProcessAction>,
}

impl Process {
    /// Returns one service that has no command yet and is never restarted.
    pub fn named(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            command: Command::default(),
            setup: None,
            count: 1,
            role: Role::Service,
            restart: Restart::Never,
            restart_delay: Duration::ZERO,
            depends_on: Vec::new(),
            ready: Ready::Started,
        }
    }

    /// Returns the name of each process of the group: `billing`, or `billing-1` and `billing-2`.
    pub fn instances(&self) -> Vec<String> {
        match self.count {
            1 => vec![self.name.clone()],
            count => (1..=count).map(|number| format!("{}-{number}", self.name)).collect(),
        }
    }
}

impl Application {
    pub fn details(&self, step: &Step) -> StepDetails {
        self.steps.get(&step.span.start).filter(|_| may_have_details(step)).cloned().unwrap_or_default()
    }

    /// Returns every command of the application.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        let of_processes = self.processes.iter().flat_map(|process| {
            let probe = if let Ready::Command(probe) = &process.ready { Some(probe) } else { None };
            process.setup.iter().chain([&process.command]).chain(probe)
        });
        self.setup.iter().chain(of_processes).chain(self.checks.iter().map(|check| &check.command))
    }
}

/// Returns whether the value of a variable with this name is masked in reports.
pub fn is_secret_name(name: &str) -> bool {
    const WORDS: [&str; 7] = ["PASSWORD", "PASSWD", "PASSPHRASE", "SECRET", "TOKEN", "API_KEY", "PRIVATE_KEY"];
    let name = name.to_uppercase();
    WORDS.iter().any(|word| name.contains(word))
}

fn may_have_details(step: &Step) -> bool {
    matches!(step.action, Action::Client { trouble: ClientFault::Crash, .. })
        || matches!(step.trigger, Some(Trigger::Reached(..)))
}

impl Scenario {
    /// Reads the application from the scenario's text. Keep the result instead of calling this in a loop.
    pub fn application(&self) -> Application {
        // The text is valid, unless a caller of the library built the scenario by hand.
        crate::check::application_of(&self.text).unwrap_or(Application { quiet: QUIET, ..Application::default() })
    }

    pub fn has_processes(&self) -> bool {
        self.text.contains("processes") && !self.application().processes.is_empty()
    }

    pub fn has_builtin_clients(&self) -> bool {
        let Self { publishers, consumers, getters, lockers, subscribers, admins, .. } = self;
        publishers.len() + consumers.len() + getters.len() + lockers.len() + subscribers.len() + admins.len() > 0
    }

    /// Returns the absolute working directory of the application's commands.
    pub fn working_directory(&self) -> PathBuf {
        let folder = Path::new(&self.path).with_file_name(".").join(self.application().folder);
        folder.canonicalize().unwrap_or(folder)
    }

    pub fn details(&self, step: &Step) -> StepDetails {
        if may_have_details(step) { self.application().details(step) } else { StepDetails::default() }
    }

    /// Returns the key of the step's fault.
    pub fn kind_of(&self, step: &Step) -> &'static str {
        self.details(step).action.map_or(step.action.kind(), |action| action.fault.key())
    }

    /// Returns the capabilities that the step needs. Every backend can inject the faults of processes.
    pub fn needs_of(&self, step: &Step) -> Vec<Capability> {
        match self.details(step).action {
            Some(_) => Step { action: Action::Heal, ..step.clone() }.needs(),
            None => step.needs(),
        }
    }
}
