//! Serializes the application to TOML. Each table gets all variables of its command, so none is in `[application]`
//! unless the set-up has it.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use toml::{Table, Value};

use super::{Application, Check, Command, Container, Process, QUIET, Ready, Restart, Role};
use crate::write::format_duration;

impl Application {
    /// Appends the tables `[application]`, `[[processes]]` and `[[checks]]`, except empty ones.
    pub(crate) fn write(&self, out: &mut String) {
        let settings = self.settings();
        let processes: Vec<Table> = self.processes.iter().map(|process| self.process_table(process)).collect();
        let checks: Vec<Table> = self.checks.iter().map(|check| self.check_table(check)).collect();
        let tables = table([
            ("application", (!settings.is_empty()).then(|| settings.into())),
            ("hosts", (!self.hosts.is_empty()).then(|| self.hosts.clone().into())),
            ("processes", (!processes.is_empty()).then(|| processes.into())),
            ("checks", (!checks.is_empty()).then(|| checks.into())),
        ]);
        if !tables.is_empty() {
            *out += &format!("\n{tables}");
        }
    }

    fn settings(&self) -> Table {
        let unexplored: Vec<&str> = self.unexplored.iter().map(|situation| situation.name()).collect();
        let list = |patterns: &[String]| (!patterns.is_empty()).then(|| patterns.to_vec().into());
        let dumps: Table = self.data.dumps.iter().map(|(name, command)| (name.clone(), words(command))).collect();
        table([
            ("folder", folder(&self.folder)),
            ("variables", self.variable_files.as_deref().map(paths)),
            ("env-file", (!self.env_files.is_empty()).then(|| paths(&self.env_files))),
            ("setup", self.setup.as_ref().map(words)),
            (
                "env",
                self.setup.iter().chain(self.data.dumps.values()).filter(|it| it.container.is_none()).find_map(env),
            ),
            ("quiet", (self.quiet != QUIET).then(|| duration(self.quiet))),
            ("keep-data", self.keeps_data.then_some(true.into())),
            ("amqp-variables", (!self.exports_amqp_variables).then_some(false.into())),
            ("shortcuts", self.shortcuts.map(Value::from)),
            (
                "outside",
                self.outside.as_ref().map(|servers| Vec::from_iter(servers.iter().map(ToString::to_string)).into()),
            ),
            ("compare-data", self.data.is_lenient.then(|| "lenient".into())),
            ("ignore-data", list(&self.data.ignored)),
            ("may-repeat", list(&self.data.may_repeat)),
            ("dumps", (!dumps.is_empty()).then(|| dumps.into())),
            ("links", self.links.map(Value::from)),
            ("tls", self.tls.map(Value::from)),
            ("unexplored", (!unexplored.is_empty()).then(|| unexplored.into())),
        ])
    }

    fn process_table(&self, process: &Process) -> Table {
        let role = match process.role {
            Role::Service => None,
            Role::Load => Some("load"),
            Role::Helper => Some("helper"),
            Role::Job => Some("job"),
        };
        let restart = match process.restart {
            Restart::Never => None,
            Restart::OnFailure => Some("on-failure"),
            Restart::Always => Some("always"),
        };
        let container = process.command.container.as_deref();
        let ignores_health_check = process.role != Role::Job && container.is_some_and(|it| !it.uses_health_check);
        let ready = match &process.ready {
            Ready::Started => ignores_health_check.then_some(("started", true.into())),
            Ready::Output(text) => Some(("output", text.as_str().into())),
            Ready::Consumes(queue) => Some(("consumes", queue.as_str().into())),
            Ready::Command(probe) if probe.internal_verb() == Some("await-port") => {
                probe.internal_option("--port").find_map(|port| Some(("port", Value::Integer(port.parse().ok()?))))
            }
            Ready::Command(command) => Some(("command", words(command))),
        };
        let mut ready: Table = ready.into_iter().map(|(key, value)| (key.to_owned(), value)).collect();
        if !process.must_be_ready && (container.is_some() || !ready.is_empty()) {
            ready.insert("required".to_owned(), false.into());
        }

        let depends_on: Vec<&str> = process.depends_on.iter().map(|index| &*self.processes[*index].name).collect();
        let mut keys = table([
            ("name", Some(process.name.as_str().into())),
            ("command", (!process.command.words.is_empty()).then(|| words(&process.command))),
            ("folder", folder(&process.command.folder)),
            ("env", env(&process.command)),
            ("env-file", self.own_env_files(&process.command)),
            ("setup", process.setup.as_ref().map(words)),
            ("count", (process.count != 1).then(|| process.count.into())),
            ("role", role.map(Value::from)),
            ("restart", restart.map(Value::from)),
            ("restart-delay", Some(duration(process.restart_delay))),
            ("depends-on", (!depends_on.is_empty()).then(|| depends_on.into())),
            ("ready", (!ready.is_empty()).then(|| ready.into())),
            ("port", process.port.map(|port| i64::from(port).into())),
            ("faults", process.faults.map(Value::from)),
            ("no-faults-to", (!process.no_faults_to.is_empty()).then(|| process.no_faults_to.clone().into())),
        ]);
        keys.extend(container.into_iter().flat_map(|container| container_keys(container, &process.command)));
        keys
    }

    fn check_table(&self, check: &Check) -> Table {
        table([
            ("name", Some(check.name.as_str().into())),
            ("description", check.description.as_deref().map(Value::from)),
            ("command", Some(words(&check.command))),
            ("process", check.command.container.as_ref().map(|container| container.process.as_str().into())),
            ("folder", folder(&check.command.folder)),
            ("env", env(&check.command)),
            ("env-file", self.own_env_files(&check.command)),
            ("timeout", Some(duration(check.timeout))),
        ])
    }

    /// Returns the files of `command` that `[application]` does not name.
    fn own_env_files(&self, command: &Command) -> Option<Value> {
        let own = command.env_files.strip_prefix(self.env_files.as_slice()).unwrap_or(&command.env_files);
        (!own.is_empty()).then(|| paths(own))
    }
}

fn container_keys(container: &Container, command: &Command) -> Table {
    let Container { image, entrypoint, user, folder, volumes, files, .. } = container;
    let contents =
        files.iter().map(|(path, variable)| (path.display().to_string(), command.env[variable].clone().into()));
    table([
        ("image", Some(image.as_str().into())),
        ("entrypoint", entrypoint.clone().map(Value::from)),
        ("user", user.clone().map(Value::from)),
        ("folder", folder.clone().map(Value::from)),
        ("volumes", (!volumes.is_empty()).then(|| Vec::from_iter(volumes.iter().map(ToString::to_string)).into())),
        ("files", (!files.is_empty()).then(|| Table::from_iter(contents).into())),
    ])
}

/// Returns a table of the keys that have a value.
fn table<const N: usize>(keys: [(&str, Option<Value>); N]) -> Table {
    keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

fn words(command: &Command) -> Value {
    command.words.clone().into()
}

fn env(command: &Command) -> Option<Value> {
    (!command.env.is_empty()).then(|| command.env.clone().into())
}

fn folder(path: &Path) -> Option<Value> {
    (!path.as_os_str().is_empty()).then(|| path.to_string_lossy().as_ref().into())
}

fn paths(paths: &[PathBuf]) -> Value {
    paths.iter().map(|path| path.to_string_lossy().into_owned()).collect::<Vec<_>>().into()
}

fn duration(duration: Duration) -> Value {
    format_duration(duration).into()
}
