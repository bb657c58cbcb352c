//! Starts the scenario's commands with their variables, and collects their output.

use std::{
    cell::RefCell, ffi::OsString, io, os::unix::process::ExitStatusExt, path::PathBuf, process::ExitStatus, rc::Rc,
    sync::Arc,
};

use ferret_analysis::ledger::recording::Recorder;
use ferret_engine::progress::monitor::Monitor;
use ferret_scenario::{
    application::Command,
    environment::{Environment, Variables, passwords::Secrets},
};

use super::output::{Echo, Output};
use crate::{Launch, assertions::Assertions, host::Host, hosts::HostNames, proxy::machine::Child};

/// Names the process in whose container the host must start a command.
pub const CONTAINER_VARIABLE: &str = "FERRET_CONTAINER";
const NOT_IN_CONTAINER: &str = ". Its container lacks this command or health check, or the interpreter in its `#!` \
                                line. A script must not have Windows line ends";

pub type SharedOutput = Rc<RefCell<Output>>;

pub struct Launcher {
    pub recorder: Rc<Recorder>,
    pub hosts: Rc<HostNames>,
    pub folder: PathBuf,
    pub environment: Environment,
    /// The variables of every command. A process has its own addresses of the nodes.
    pub variables: Variables,
    pub exports_amqp_variables: bool,
    /// Further values of `${NAME}` in the words of a command. They are not exported.
    pub placeholders: Variables,
    pub secrets: Rc<Secrets>,
    /// For a command that writes to the terminal, where nothing can be masked later.
    pub secrets_of_terminal: Secrets,
    pub assertions: RefCell<Assertions>,
    pub monitor: Option<Arc<Monitor>>,
}

impl Launcher {
    pub fn new_output(&self) -> SharedOutput {
        Rc::new(Output::new(&self.secrets).into())
    }

    pub fn prepare(&self, name: &str, command: &Command, own: &Variables, output: &SharedOutput) -> Launch {
        if let Some(monitor) = self.monitor.clone().filter(|monitor| monitor.wants_output()) {
            output.borrow_mut().echo = Some(Echo { process: name.to_owned(), monitor });
        }

        let mut variables = self.variables.clone();
        variables.extend(own.clone());
        variables.extend(self.assertions.borrow_mut().prepare_start(name));
        let of_ferret = variables.clone();
        if !self.exports_amqp_variables && command.internal_verb().is_none() {
            variables.retain(|name, _| !name.starts_with("AMQP"));
        }
        variables.extend(self.environment.exported(command, &of_ferret));
        variables.extend(command.container.iter().map(|it| (CONTAINER_VARIABLE.to_owned(), it.process.clone())));

        let mut of_words = of_ferret.clone();
        of_words.extend(variables.clone());
        of_words.extend(self.placeholders.clone());
        of_words.insert("FERRET_ADDRESS".to_owned(), self.hosts.listening_address(name).to_string());
        let words = command.words.iter().map(|word| OsString::from(self.environment.expand_word(word, &of_words)));
        let recorder = Rc::clone(&self.recorder);
        let output = Rc::clone(output);
        let mut launch = Launch {
            name: name.to_owned(),
            words: words.collect(),
            env: variables,
            folder: command.working_directory(&self.folder),
            is_attached: false,
            secrets: self.secrets_of_terminal.clone(),
            output: Rc::new(move |bytes| output.borrow_mut().write(recorder.now(), bytes)),
        };
        self.hosts.adapt(&mut launch, &of_ferret);
        launch
    }
}

#[derive(Debug, thiserror::Error)]
#[error("cannot start `{}` for {name}: {source}{hint}", program.display())]
pub struct SpawnError {
    program: OsString,
    /// The process or the check that the command belongs to.
    name: String,
    source: io::Error,
    hint: &'static str,
}

pub fn spawn(host: &mut impl Host, launch: Launch) -> Result<Rc<dyn Child>, SpawnError> {
    let program = launch.words[0].clone();
    let name = launch.name.clone();
    let is_in_container = launch.env.contains_key(CONTAINER_VARIABLE);
    host.spawn(launch).map_err(|source| {
        let hint = if is_in_container && source.kind() == io::ErrorKind::NotFound { NOT_IN_CONTAINER } else { "" };
        SpawnError { program, name, source, hint }
    })
}

/// Describes an exit as a predicate: "exited with status 1".
pub fn describe_exit(status: ExitStatus) -> String {
    match status.code() {
        Some(code) => format!("exited with status {code}"),
        None => format!("was ended by signal {}", status.signal().unwrap_or(0)),
    }
}
