//! The user's application in a scenario: its processes, its checks, and the steps that refer to them.

mod aimed_step;
pub(crate) mod aliases;
mod container;
mod data;
mod edit;
pub(crate) mod faults;
mod frame;
mod helper_processes;
pub(crate) mod hosts;
pub(crate) mod link;
mod login;
mod outside;
mod request;
pub(crate) mod tables;
#[cfg(test)]
mod tests;
pub(crate) mod trigger;
mod write;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

pub use crate::text::tokens::MASK;
pub use ferret_record::Situation;

pub use self::{
    aimed_step::{AimedAction, AimedStep},
    container::{Container, QUERY_SCRIPT, Volume, VolumeSource},
    edit::{relative as relative_path, with_command},
    faults::{ProcessAction, ProcessFault},
    frame::{FrameEvent, FrameTrigger},
    hosts::Machine,
    link::{LOSS_SCALE, LinkFault, RequestError},
    login::GUEST,
    outside::OutsideServer,
    request::{RequestFilter, RequestLabels, RequestPart, RequestTrigger},
    trigger::{ApplicationTrigger, EventFilter, Moment, ProtocolEvent, ProtocolTrigger, name_pattern},
};
pub(crate) use self::{
    container::is_secret_file,
    data::DataRules,
    hosts::{DnsOptions, Hosts},
    login::Credentials,
};
use crate::{Scenario, Step, Trigger};

/// The default of [`Application::quiet`].
const QUIET: Duration = Duration::from_secs(1);

/// The tables `[application]`, `[[processes]]` and `[[checks]]`.
#[derive(Clone, Debug, PartialEq)]
pub struct Application {
    /// The working directory of all commands, relative to the scenario's folder.
    pub folder: PathBuf,
    /// The folder of the scenario's file.
    pub scenario_folder: PathBuf,
    /// The key `variables`, relative to `folder`. With it, `env` has the interpolation of Compose.
    pub variable_files: Option<Vec<PathBuf>>,
    /// The key `env-file`. The list of each command begins with these.
    pub env_files: Vec<PathBuf>,
    /// `None` if `[cluster]` has neither `user` nor `password`.
    pub credentials: Option<Credentials>,
    /// Runs after the helpers are ready, and before the other processes start.
    pub setup: Option<Command>,
    /// The application is quiet after this time without a publish, a confirm, a delivery or an ack.
    pub quiet: Duration,
    pub keeps_data: bool,
    /// The key `amqp-variables`: whether the user's commands get `AMQP_URL` and the like.
    pub exports_amqp_variables: bool,
    /// The key `shortcuts`. An exploration sets it for a large application.
    pub shortcuts: Option<bool>,
    pub data: DataRules,
    /// The key `outside`. Without it, a run reaches no server, and is undecided if it tries to.
    pub outside: Option<Vec<OutsideServer>>,
    /// The key `links`. Unless it is false, Ferret relays the connections between processes in virtual time and in an
    /// exploration. If it is true, it always does.
    pub links: Option<bool>,
    /// The key `connect-through` of `[cluster]`: the helper to which the built-in clients connect.
    pub balancer: Option<String>,
    /// The key `tls`: whether commands trust the certificate of the proxy, and get its URLs for TLS.
    pub tls: Option<bool>,
    /// The key `unexplored`: the situations that an exploration leaves out.
    pub unexplored: BTreeSet<Situation>,
    /// The stored seeds that were found with the first version of the swarm, and that keep its steps.
    pub first_swarm_seeds: BTreeSet<u64>,
    /// The table `[hosts]`.
    pub hosts: Hosts,
    pub processes: Vec<Process>,
    pub checks: Vec<Check>,
    /// The hash of the programs with which a reproducer was made.
    pub programs_hash: Option<String>,
    /// The id of each image with which a reproducer was made, by its name.
    pub image_ids: BTreeMap<String, String>,
    /// The value and the position of each variable whose name marks it as a secret.
    pub secrets: Vec<(String, Range<usize>)>,
    /// Whether the last process is the command that [`with_command`] has added.
    pub has_command_line: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// The program and its arguments. `${NAME}` stands for one of Ferret's variables.
    pub words: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// Files with further variables, relative to the application's folder. Later files and `env` override earlier ones.
    pub env_files: Vec<PathBuf>,
    /// The working directory, relative to the application's. Empty if it is the same.
    pub folder: PathBuf,
    /// The container in which it runs. The words of a process then follow the entrypoint, and may be empty.
    pub container: Option<Arc<Container>>,
}

/// A group of identical processes.
#[derive(Clone, Debug, PartialEq, Eq)]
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
    /// Whether the run fails if the process does not become ready.
    pub must_be_ready: bool,
    /// The key `faults`: whether a search may aim faults at it. Without it, a test driver's requests are left alone.
    /// It is false for a job.
    pub faults: Option<bool>,
    /// The groups whose links with this one a search leaves alone.
    pub no_faults_to: Vec<String>,
    /// Its `FERRET_PORT` in virtual time, unless that is a free port.
    pub port: Option<u16>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Service,
    /// Gets SIGTERM at the end of `duration`.
    Load,
    /// Starts before the others, and stops after them.
    Helper,
    /// Runs to completion before the load. It is ready when it has exited with status 0.
    Job,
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
pub struct Check {
    pub name: String,
    pub description: Option<String>,
    pub command: Command,
    pub timeout: Duration,
}

impl Command {
    /// Returns the command's working directory, given that of the application.
    pub fn working_directory(&self, of_application: &Path) -> PathBuf {
        if self.folder.as_os_str().is_empty() {
            return of_application.to_owned();
        }
        let folder = of_application.join(&self.folder);
        folder.canonicalize().unwrap_or(folder)
    }
}

impl Role {
    /// Returns whether the process is a part of the application that works during the load.
    pub fn is_under_test(self) -> bool {
        matches!(self, Self::Service | Self::Load)
    }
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
            must_be_ready: true,
            faults: None,
            no_faults_to: Vec::new(),
            port: None,
        }
    }

    /// Returns the set-up, the command and the readiness probe.
    pub(crate) fn commands(&self) -> impl Iterator<Item = &Command> {
        let probe = if let Ready::Command(probe) = &self.ready { Some(probe) } else { None };
        self.setup.iter().chain([&self.command]).chain(probe)
    }

    /// Returns whether a search may aim faults at the link between two groups.
    pub fn allows_faults_to(&self, peer: &Self) -> bool {
        let allows = |one: &Self, other: &Self| one.faults != Some(false) && !one.no_faults_to.contains(&other.name);
        allows(self, peer) && allows(peer, self)
    }

    /// Returns the name of each process of the group: `billing`, or `billing-1` and `billing-2`.
    pub fn instances(&self) -> Vec<String> {
        match self.count {
            1 => vec![self.name.clone()],
            count => (1..=count).map(|number| format!("{}-{number}", self.name)).collect(),
        }
    }
}

impl Default for Application {
    /// Returns the application of a scenario that has none of its tables.
    fn default() -> Self {
        Self {
            folder: PathBuf::new(),
            scenario_folder: PathBuf::new(),
            variable_files: None,
            env_files: Vec::new(),
            credentials: None,
            setup: None,
            quiet: QUIET,
            keeps_data: false,
            exports_amqp_variables: true,
            shortcuts: None,
            data: DataRules::default(),
            outside: None,
            links: None,
            balancer: None,
            tls: None,
            unexplored: BTreeSet::new(),
            first_swarm_seeds: BTreeSet::new(),
            hosts: Hosts::new(),
            processes: Vec::new(),
            checks: Vec::new(),
            programs_hash: None,
            image_ids: BTreeMap::new(),
            secrets: Vec::new(),
            has_command_line: false,
        }
    }
}

impl Application {
    /// Returns every command of the application.
    pub fn commands(&self) -> impl Iterator<Item = &Command> {
        let of_processes = self.processes.iter().flat_map(Process::commands);
        let of_checks = self.checks.iter().map(|check| &check.command);
        self.setup.iter().chain(of_processes).chain(of_checks).chain(self.data.dumps.values())
    }

    /// Returns the settings of each process with `image`.
    pub(crate) fn containers(&self) -> impl Iterator<Item = &Container> {
        self.processes.iter().filter_map(|process| process.command.container.as_deref())
    }

    /// Returns the files and folders that containers mount, relative to the application's folder.
    pub fn mounted_paths(&self) -> impl Iterator<Item = &Path> {
        self.containers().flat_map(|container| &container.volumes).filter_map(Volume::path)
    }

    /// Returns the absolute working directory of the commands that have no `folder`.
    pub fn working_directory(&self) -> PathBuf {
        let folder = self.scenario_folder.join(&self.folder);
        folder.canonicalize().unwrap_or(folder)
    }

    /// Returns the indexes of the processes that start before `setup`: the helpers, and the jobs that they wait for.
    pub fn early_processes(&self) -> BTreeSet<usize> {
        let role = |index: usize| self.processes[index].role;
        let mut pending: Vec<usize> = (0..self.processes.len()).filter(|index| role(*index) == Role::Helper).collect();
        let mut early = BTreeSet::new();
        while let Some(index) = pending.pop() {
            if early.insert(index) {
                pending.extend(self.processes[index].depends_on.iter().filter(|other| role(**other) == Role::Job));
            }
        }
        early
    }
}

/// Returns whether the value of a variable with this name is masked in reports.
pub fn is_secret_name(name: &str) -> bool {
    crate::text::secret_names::is_masked_variable(name, "")
}

impl Scenario {
    pub fn has_processes(&self) -> bool {
        !self.application.processes.is_empty()
    }

    pub fn has_containers(&self) -> bool {
        self.application.containers().next().is_some()
    }

    /// Returns the name of each image that a run in virtual time needs.
    pub fn images(&self) -> BTreeSet<&str> {
        let of_nodes = self.rabbitmq.image.as_deref().filter(|_| self.uses_rabbitmq());
        self.application.containers().map(|container| container.image.as_str()).chain(of_nodes).collect::<BTreeSet<_>>()
    }

    pub fn has_builtin_clients(&self) -> bool {
        let Self { publishers, consumers, getters, lockers, subscribers, admins, .. } = self;
        publishers.len() + consumers.len() + getters.len() + lockers.len() + subscribers.len() + admins.len() > 0
    }

    /// Returns whether the scenario can only run with a command from the command line.
    pub fn needs_application(&self) -> bool {
        let refers_to_application = self.expect.thresholds.iter().any(|it| it.metric == crate::Metric::StandstillMax)
            || !self.application.checks.is_empty()
            || self.steps.iter().any(Step::needs_application);
        !self.has_processes() && (refers_to_application || !self.has_builtin_clients())
    }

    /// Returns whether the scenario asks for links, with `links = true` or with a step.
    pub fn asks_for_links(&self) -> bool {
        let is_link_fault = |action: &ProcessAction| matches!(action.fault, ProcessFault::Link(_));
        let needs_links = |step: &Step| {
            matches!(step.trigger, Some(Trigger::Request(_))) || step.action.of_process().is_some_and(is_link_fault)
        };
        self.application.links == Some(true) || self.steps.iter().any(needs_links)
    }

    /// Returns whether a step cuts the power of a process.
    pub fn cuts_power_of_process(&self) -> bool {
        self.steps.iter().filter_map(|step| step.action.of_process()).any(|it| it.fault == ProcessFault::PowerLoss)
    }

    /// Returns the absolute working directory of the application's commands.
    pub fn working_directory(&self) -> PathBuf {
        let folder = Path::new(&self.path).with_file_name(".").join(&self.application.folder);
        folder.canonicalize().unwrap_or(folder)
    }
}
