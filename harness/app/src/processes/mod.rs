//! Starts the application's processes in order, and restarts them by their policy.
//!
//! The helpers start first, then the application's `setup` runs, and then the other processes start. Each group also
//! waits for its `depends-on`, and runs its own `setup`.
//!
//! A job starts with the helpers if one of them depends on it. A helper from an image that has no `depends-on` fails
//! the run if it exits before it is ready. A database would otherwise hide a failed init script by restarting.

pub mod code;
pub mod instance;
pub(crate) mod launcher;
mod output;
pub mod programs;
pub(crate) mod ready_made;
mod replacement;

use std::{collections::BTreeMap, ffi::OsString, ops::Range, process::ExitStatus, rc::Rc};

use ferret_analysis::ledger::recording::{MILLISECOND, SECOND, Time};
use ferret_record::{ProcessLife, ProcessRecord, QuotedOutput};
use ferret_scenario::{
    application::{Application, Command, Process, Ready, Role},
    environment::{Variables, passwords::mask_command},
};

use self::{
    instance::{Crash, FaultState, Instance, State},
    launcher::{Launcher, SharedOutput, SpawnError, describe_exit, spawn},
};
use crate::{
    host::Host,
    proxy::{
        amqp::{
            Proxy,
            interceptor::{Interceptor, Owner},
        },
        links::Links,
        machine::Child,
    },
};

/// The time for a group's setup and start.
const READY_TIMEOUT: Time = 120 * SECOND;
/// The time for a group that need not become ready.
const OPTIONAL_READY_TIMEOUT: Time = 60 * SECOND;
const PROBE_INTERVAL: Time = 100 * MILLISECOND;
/// A process that fails within this time has failed at its start.
const START_LIFE_MAX: Time = 10 * SECOND;
const PORT_PREFIX: &str = "FERRET_PORT_";

/// Why the application could not start. Each `output` is a sentence with the last lines of output, or empty.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Spawn(#[from] SpawnError),
    /// A process failed before its group was ready. `failure` is its [`Instance::failure`].
    #[error("{failure}")]
    ProcessFailed { failure: String, output: QuotedOutput },
    #[error("{name} was not ready after {} s", READY_TIMEOUT / SECOND)]
    Timeout { name: String, output: QuotedOutput },
    #[error("{name} was not ready after {} s: its health check kept failing. {check}. Correct it, or set another `ready`", READY_TIMEOUT / SECOND)]
    Unhealthy { name: String, check: String, output: QuotedOutput },
    #[error("the setup of {name} {}", describe_exit(*status))]
    SetupFailed { name: String, status: ExitStatus, output: QuotedOutput },
    #[error("{name} exited before it was ready")]
    Exited { name: String, output: QuotedOutput },
}

impl StartError {
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::Timeout { .. } | Self::Unhealthy { .. })
    }

    pub fn output(&self) -> QuotedOutput {
        match self {
            Self::Spawn(_) => QuotedOutput::default(),
            Self::ProcessFailed { output, .. }
            | Self::Timeout { output, .. }
            | Self::Unhealthy { output, .. }
            | Self::SetupFailed { output, .. }
            | Self::Exited { output, .. } => output.clone(),
        }
    }
}

pub struct Services {
    pub launcher: Launcher,
    pub instances: Vec<Instance>,
    pub start_failure: Option<StartError>,
    /// Whether the connections between the processes are relayed.
    pub has_links: bool,
    /// One for each of the scenario's processes, then one for the application's setup, then one for a command.
    groups: Vec<Group>,
    /// A sentence for each group that the run has stopped waiting for.
    unready: Vec<String>,
}

/// A command for which the start of the application is waiting.
pub struct Awaited<'a> {
    pub name: &'a str,
    pub is_setup: bool,
    pub output: &'a SharedOutput,
}

struct Group {
    name: String,
    instances: Range<usize>,
    depends_on: Vec<usize>,
    setup: Option<Command>,
    setup_output: SharedOutput,
    probe_output: SharedOutput,
    ready: Ready,
    /// How its last probe has ended.
    probe_status: Option<ExitStatus>,
    must_be_ready: bool,
    stage: Stage,
    deadline: Time,
}

#[derive(Clone)]
enum Stage {
    Waiting,
    SettingUp(Rc<dyn Child>),
    /// The readiness is tested next at this time.
    Starting(Time),
    Probing(Rc<dyn Child>),
    Ready,
}

impl Services {
    /// Opens the ports of every process. Nothing starts before [`Self::poll`].
    pub async fn new<H: Host>(
        host: &mut H,
        application: &Application,
        launcher: Launcher,
        interceptor: &Rc<Interceptor>,
    ) -> Result<Self, H::Error> {
        let mut services = Self {
            launcher,
            instances: Vec::new(),
            start_failure: None,
            has_links: false,
            groups: Vec::new(),
            unready: Vec::new(),
        };
        let processes = &application.processes;
        let early = application.early_processes();
        for spec in processes.iter().cloned().map(Rc::new) {
            let ports = host.free_ports(spec.count as usize).await?;
            for (name, free_port) in spec.instances().into_iter().zip(ports) {
                let port = services.assign_port(&spec, &name, free_port);
                let owner = Owner::new(&name, &spec.name, true);
                let mut variables =
                    host.open_ports(Proxy { interceptor: Rc::clone(interceptor), owner: Rc::clone(&owner) })?;
                variables.extend([("FERRET_PROCESS".to_owned(), name), ("FERRET_PORT".to_owned(), port.to_string())]);
                let output = services.launcher.new_output();
                if let Ready::Output(text) = &spec.ready {
                    output.borrow_mut().awaited = Some(text.clone());
                }
                services.instances.push(Instance::new(&spec, owner, variables, output));
            }
            let after_setup = (!early.contains(&services.groups.len())).then_some(processes.len());
            services.add_group(&spec, spec.depends_on.iter().copied().chain(after_setup).collect());
        }
        let mut setup = Process::named("the application");
        setup.setup.clone_from(&application.setup);
        services.add_group(&setup, early.into_iter().collect());
        Ok(services)
    }

    /// Returns the `FERRET_PORT` of a process, and sets the variable with which the others reach it at 127.0.0.1.
    fn assign_port(&mut self, spec: &Process, name: &str, free_port: u16) -> u16 {
        let hosts = &self.launcher.hosts;
        // In a live run, a program of the user's probably ignores `FERRET_PORT`.
        let is_fixed = spec.command.internal_verb().is_none() && name == spec.name;
        let own = spec.port.filter(|_| hosts.has_addresses() || is_fixed).unwrap_or(free_port);
        // Several processes can have one usual port.
        let is_forwarded = hosts.has_addresses() && own != free_port;
        if is_forwarded {
            hosts.forward(free_port, name, own);
        }
        self.launcher.variables.insert(port_variable(name), if is_forwarded { free_port } else { own }.to_string());
        own
    }

    /// Makes the connections between the processes pass through `links`. With `opens_ports`, a host that cannot see
    /// them gives each process its own port for each of the others.
    pub fn open_links<H: Host>(&mut self, host: &mut H, links: &Rc<Links>, opens_ports: bool) -> Result<(), H::Error> {
        self.instances.iter().for_each(|instance| links.add_process(&instance.owner));
        self.has_links = host.intercept_links(links) || opens_ports;
        let may_serve = |instance: &&Instance| opens_ports && instance.spec.role != Role::Load;
        let with_port = |it: &Instance| Some((Rc::clone(&it.owner), it.variables.get("FERRET_PORT")?.parse().ok()?));
        let servers: Vec<(Rc<Owner>, u16)> = self.instances.iter().filter(may_serve).filter_map(with_port).collect();
        for client in &mut self.instances {
            for (server, port) in servers.iter().filter(|(server, _)| server.group != client.owner.group) {
                let link = links.between(&client.owner.name, &server.name).expect("both processes have been added");
                let own_port = host.open_link(link, *port)?;
                client.variables.extend(own_port.map(|port| (port_variable(&server.name), port.to_string())));
            }
        }
        Ok(())
    }

    /// Adds the command after `--`. It starts when all processes are ready.
    pub fn add_command(&mut self, words: &[OsString], owner: Rc<Owner>, variables: Variables) {
        let spec = Rc::new(Process::named(&owner.name));
        let mut instance = Instance::new(&spec, owner, variables, self.launcher.new_output());
        instance.attached = Some(words.to_vec());
        self.instances.push(instance);
        self.add_group(&spec, (0..self.groups.len()).collect());
    }

    pub fn command(&mut self) -> Option<&mut Instance> {
        self.instances.iter_mut().find(|instance| instance.attached.is_some())
    }

    /// Makes a group of the instances that are in none yet.
    fn add_group(&mut self, spec: &Process, depends_on: Vec<usize>) {
        self.groups.push(Group {
            name: spec.name.clone(),
            instances: self.groups.last().map_or(0, |last| last.instances.end)..self.instances.len(),
            depends_on,
            setup: spec.setup.clone(),
            setup_output: self.launcher.new_output(),
            probe_output: self.launcher.new_output(),
            ready: spec.ready.clone(),
            probe_status: None,
            must_be_ready: spec.must_be_ready,
            stage: Stage::Waiting,
            deadline: Time::MAX,
        });
    }

    pub fn are_ready(&self) -> bool {
        self.groups.iter().all(|group| matches!(group.stage, Stage::Ready))
    }

    /// Returns the commands that are not ready. Once all are, returns the processes that have not used the broker.
    pub fn awaited(&self) -> Vec<Awaited<'_>> {
        let mut awaited = Vec::new();
        let mut instances = Vec::new();
        for group in &self.groups {
            match group.stage {
                Stage::Waiting | Stage::Ready => {}
                Stage::SettingUp(_) => {
                    awaited.push(Awaited { name: &group.name, is_setup: true, output: &group.setup_output });
                }
                Stage::Starting(_) | Stage::Probing(_) => {
                    let members = self.instances[group.instances.clone()].iter();
                    instances.extend(members.filter(|member| !is_ready(member, &self.launcher)));
                }
            }
        }

        if awaited.is_empty() && instances.is_empty() {
            let connected = &self.launcher.recorder.read().clients;
            instances.extend(self.under_test().filter(|it| it.is_alive() && !connected.contains(&it.owner.name)));
        }
        awaited.extend(instances.iter().map(|it| Awaited {
            name: &it.owner.name,
            is_setup: false,
            output: &it.output,
        }));
        awaited
    }

    /// Returns the processes other than helpers and jobs.
    pub fn under_test(&self) -> impl Iterator<Item = &Instance> {
        self.instances.iter().filter(|instance| instance.spec.role.is_under_test())
    }

    pub fn poll(&mut self, host: &mut impl Host, faults: FaultState) {
        self.launcher.assertions.get_mut().poll(self.launcher.recorder.now());
        for index in 0..self.groups.len() {
            if self.start_failure.is_none() && !matches!(self.groups[index].stage, Stage::Ready) {
                match self.next_stage(host, index) {
                    Ok(stage) => self.groups[index].stage = stage,
                    Err(why) => self.start_failure = Some(why),
                }
            }
        }
        self.instances.iter_mut().for_each(|instance| instance.poll(host, &self.launcher, faults));
    }

    /// Gives up the start if a server has failed and is not restarted, and has never connected to the broker. Without
    /// `ready`, its group does not notice that. Call this only while no fault has begun.
    pub fn notice_failed_start(&mut self) {
        if self.start_failure.is_some() {
            return;
        }

        let is_short = |life: &ProcessLife| life.to_ns.is_some_and(|end| end - life.from_ns <= START_LIFE_MAX);
        for instance in &self.instances {
            let Some(failure) = &instance.failure else { continue };
            let is_server = matches!(instance.spec.role, Role::Service | Role::Helper) && instance.attached.is_none();
            let has_connected = self.launcher.recorder.read().clients.contains(&instance.owner.name);
            let has_no_probe = matches!(instance.spec.ready, Ready::Started);
            if is_server && has_no_probe && !has_connected && instance.lives.iter().all(is_short) {
                let output = instance.failure_output.clone();
                self.start_failure = Some(StartError::ProcessFailed { failure: failure.clone(), output });
                return;
            }
        }
    }

    /// Returns when the passing of time alone can change the state of a process. A start is polled at every tick.
    pub fn next_deadline(&self, now: Time) -> Option<Time> {
        if self.start_failure.is_none() && !self.are_ready() {
            return Some(now);
        }
        self.instances.iter().filter_map(|instance| instance.next_deadline(now)).min()
    }

    /// Kills the setup commands and probes, and starts no further group.
    pub fn cancel_start(&mut self) {
        self.groups.iter_mut().for_each(|group| group.stage = Stage::Ready);
    }

    fn next_stage(&mut self, host: &mut impl Host, index: usize) -> Result<Stage, StartError> {
        let now = self.launcher.recorder.now();
        let may_start = self.groups[index].depends_on.iter().all(|it| matches!(self.groups[*it].stage, Stage::Ready));
        let may_start = may_start && !self.is_early_load(index) && self.has_permission(host, index);
        let Group {
            name,
            instances,
            setup,
            setup_output,
            probe_output,
            ready,
            probe_status,
            must_be_ready,
            stage,
            deadline,
            ..
        } = &mut self.groups[index];
        let members = &mut self.instances[instances.clone()];
        // A setup command or a probe gets the process's port, but its connections are not the process's.
        let own = members.iter().take(1).flat_map(|it| it.variables.clone());
        let own: Variables =
            own.filter(|(it, _)| !it.starts_with("AMQP") && !it.starts_with(PORT_PREFIX)).collect::<BTreeMap<_, _>>();
        let mut run = |command, output: &SharedOutput| spawn(host, self.launcher.prepare(name, command, &own, output));
        if let Some(member) = members.iter().find(|member| member.failure.is_some()) {
            let failure = member.failure.clone().unwrap_or_default();
            return Err(StartError::ProcessFailed { failure, output: member.failure_output.clone() });
        }
        // After a failed init script, the official images would start again with half of their tables.
        for member in members.iter().filter(|member| is_independent_server(&member.spec)) {
            if let Some(Crash { how, output, .. }) = &member.first_crash {
                let failure = format!("{} {how} before it was ready", member.owner.name);
                return Err(StartError::ProcessFailed { failure, output: output.clone() });
            }
        }

        let waited = (now + READY_TIMEOUT).saturating_sub(*deadline);
        if !*must_be_ready && waited > OPTIONAL_READY_TIMEOUT && !matches!(stage, Stage::SettingUp(_)) {
            let check = describe_check(ready, *probe_status).map(|check| format!(". {check}")).unwrap_or_default();
            self.unready
                .push(format!("The run continued although {name} was not ready after {} s{check}", waited / SECOND));
            return Ok(Stage::Ready);
        }
        if now > *deadline {
            let own = members.first().filter(|it| it.state != State::Waiting).map_or(&*setup_output, |it| &it.output);
            let output = if probe_output.borrow().lines().is_empty() { own } else { probe_output }.borrow().tail();
            return Err(match describe_check(ready, *probe_status) {
                Some(check) => StartError::Unhealthy { name: name.clone(), check, output },
                None => StartError::Timeout { name: name.clone(), output },
            });
        }

        let has_health_check = !*must_be_ready || matches!(ready, Ready::Command(probe) if probe.container.is_some());
        let start = |members: &mut [Instance]| {
            members.iter_mut().filter(|it| it.state == State::Waiting).for_each(|it| it.state = State::Due(now));
            Stage::Starting(now)
        };
        Ok(match (&*stage, &*ready) {
            (Stage::Waiting, _) if may_start => {
                *deadline = now + READY_TIMEOUT;
                match setup {
                    Some(command) => Stage::SettingUp(run(command, setup_output)?),
                    None => start(members),
                }
            }
            (Stage::SettingUp(child), _) => match child.status() {
                Some(status) if status.success() => start(members),
                Some(status) => {
                    let output = setup_output.borrow().tail();
                    return Err(StartError::SetupFailed { name: name.clone(), status, output });
                }
                None => stage.clone(),
            },
            (Stage::Starting(at), Ready::Command(probe)) if *at <= now => match run(probe, probe_output) {
                Err(error) if !*must_be_ready => {
                    self.unready.push(format!("The run continued without a health check: {error}"));
                    Stage::Ready
                }
                started => Stage::Probing(started?),
            },
            (Stage::Probing(child), _) => match child.status() {
                Some(status) if status.success() => Stage::Ready,
                Some(status) => {
                    *probe_status = Some(status);
                    // A health check is meant to run every few seconds, and can load the whole application.
                    let backoff = if has_health_check { waited / 2 } else { 0 };
                    Stage::Starting(now + PROBE_INTERVAL + backoff)
                }
                None => stage.clone(),
            },
            (Stage::Starting(_), _) if members.iter().all(|member| is_ready(member, &self.launcher)) => Stage::Ready,
            (Stage::Starting(_), _) if members.iter().all(Instance::is_over) => {
                return Err(StartError::Exited { name: name.clone(), output: members[0].output.borrow().tail() });
            }
            _ => stage.clone(),
        })
    }

    fn has_permission(&self, host: &mut impl Host, index: usize) -> bool {
        let Group { name, instances, stage, .. } = &self.groups[index];
        let is_of_application = self.instances[instances.clone()].iter().any(|it| it.spec.role != Role::Helper);
        !is_of_application || !matches!(stage, Stage::Waiting) || host.may_start(name)
    }

    pub fn records(&self) -> Vec<ProcessRecord> {
        let setups = self.groups.iter().filter(|group| group.setup.is_some());
        let setups = setups.map(|it| {
            let name = format!("setup of {}", it.name);
            ProcessRecord { name, lives: Vec::new(), output: it.setup_output.borrow().lines() }
        });
        setups.chain(self.instances.iter().map(Instance::record)).collect()
    }
}

/// Returns the name of the variable with a process's port.
pub(crate) fn port_variable(process: &str) -> String {
    format!("{PORT_PREFIX}{}", process.to_uppercase().replace(['-', '.'], "_"))
}

/// Quotes a probe of the user's that has failed.
fn describe_check(ready: &Ready, status: Option<ExitStatus>) -> Option<String> {
    match ready {
        Ready::Command(probe) if probe.internal_verb().is_none() => {
            Some(format!("`{}` {}", mask_command(&probe.words.join(" ")), describe_exit(status?)))
        }
        _ => None,
    }
}

/// Returns whether the process is a server from an image that waits for no other, so that a restart cannot help it.
fn is_independent_server(process: &Process) -> bool {
    process.role == Role::Helper && process.command.container.is_some() && process.depends_on.is_empty()
}

fn is_ready(instance: &Instance, launcher: &Launcher) -> bool {
    let recording = launcher.recorder.read();
    match &instance.spec.ready {
        Ready::Started => instance.spec.role != Role::Job || instance.state == State::Finished,
        Ready::Output(_) => instance.output.borrow().awaited.is_none(),
        Ready::Consumes(queue) => recording.consumers.iter().any(|consumer| {
            let is_subscribed = consumer.attached.is_some() && *recording.queue(consumer.queue).name == **queue;
            is_subscribed && recording.client_name(consumer.channel) == instance.owner.name
        }),
        Ready::Command(_) => false,
    }
}
