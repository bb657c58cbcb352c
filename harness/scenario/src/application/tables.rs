//! The serde types of `[application]`, `[[processes]]` and `[[checks]]`, and their validation. See [`crate::file`].

mod containers;
pub(crate) mod load;
mod ready_made;
pub(crate) mod services;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use schemars::JsonSchema;
use serde::Deserialize;

use self::ready_made::{InternalCommand, span_of};
use super::{Application, Check, Command, Container, Process, QUIET, Ready, Restart, Role, Situation};
use crate::{
    Invariant, PANIC, Spread,
    check::Checker,
    file::File,
    findings::is_finding,
    text::{problem::suggestion, secret_names::is_masked_variable, variables::Template},
    values::{At, DurationText, Field, Name, names},
};

/// `MAX_ARG_STRLEN` of Linux, with pages of 4 KiB.
const WORD_BYTES_MAX: usize = 128 << 10;

const HOUR: Duration = Duration::from_secs(3_600);

type Env = BTreeMap<String, At<String>>;

/// The keys of a process or a check that apply to each of its commands.
struct CommandSettings<'a> {
    application: &'a ApplicationTable,
    env: &'a Env,
    env_files: &'a [At<String>],
    folder: Option<&'a String>,
    container: Option<Arc<Container>>,
}

/// Settings for all processes and checks.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub(crate) struct ApplicationTable {
    /// The working directory of all commands. Default: the folder of this file.
    folder: Field<String>,
    /// Environment variables for all commands. `${NAME}` stands for another variable, such as `${AMQP_URL}`.
    env: Env,
    /// Files with environment variables for all commands, in the format of Compose. `env` overrides them.
    #[schemars(extend("examples" = [["app.env"]]))]
    env_file: Vec<At<String>>,
    /// Files with further values for `${NAME}`, which are not exported. With this key, `env` and the cluster's `user`
    /// and `password` have the interpolation of Compose, such as `${NAME:-default}`.
    #[schemars(extend("examples" = [[".env"]]))]
    variables: Field<Vec<At<String>>>,
    /// Whether commands get `AMQP_URL`, `AMQP_HOST` and the other addresses of the nodes. A reference such as
    /// `${AMQP_URL}` works in any case. Default true.
    amqp_variables: Field<bool>,
    /// A command that runs after the helpers are ready, and before the other processes start.
    #[schemars(extend("examples" = [["python3", "migrate.py"]]))]
    setup: Field<Vec<String>>,
    /// The checks run after this time without a publish, a confirm, a delivery or an ack. Default 1s.
    quiet: Field<DurationText>,
    /// Whether a copy of `FERRET_DATA` and of the other changed files is kept after the run. It also lets an
    /// exploration change your own files, in real time or on a machine without private files. Default false.
    keep_data: Field<bool>,
    /// Whether a run skips idle time after its faults, and a shutdown that changes no data. By default, only an
    /// exploration of a large application does. With false, no timer is ever late.
    shortcuts: Field<bool>,
    /// With `exact`, every difference of the data fails the run unless `ignore-data` names it, and data that cannot be
    /// compared makes the run undecided. With `lenient`, a difference that looks like bookkeeping is a warning, and so
    /// is such data. Default exact.
    compare_data: Field<Name<names::CompareDataName>>,
    /// The data that `app-effects` does not compare: a store, `store:table` or `store:table.column`, with `*` for any
    /// text.
    #[schemars(extend("examples" = [["postgres:outbox.sent_by"]]))]
    ignore_data: Field<Vec<String>>,
    /// Like `ignore-data`, for data that may show repeated work. Missing work still counts.
    may_repeat: Field<Vec<String>>,
    /// For each store that Ferret cannot read, a command that prints its data as lines or as JSON. If the store is a
    /// process with `image`, the command runs in its container.
    dumps: std::collections::BTreeMap<String, Field<Vec<String>>>,
    /// The only servers outside the scenario that a run in virtual time may reach: hosts with a port, and the paths of
    /// Unix sockets. Default: none. Without this key, a refused connection also makes the run undecided.
    #[schemars(extend("examples" = [["localhost:5432"]]))]
    outside: Field<Vec<At<String>>>,
    /// Whether Ferret relays the connections between processes, and aims faults at their requests. Default: it does,
    /// except that a live run relays them only for a step that needs it.
    links: Field<bool>,
    /// Whether commands get `AMQPS_URL` and trust the certificate of the nodes. Default: in virtual time they do if a
    /// command or a variable contains `amqps`. A live run sets `AMQPS_URL` in any case.
    tls: Field<bool>,
    /// The situations that an exploration leaves out, by the names of their columns.
    unexplored: Vec<At<Name<names::SituationName>>>,
}

/// A process of your application. Ferret starts it, and steps can target it.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(crate) struct ProcessTable {
    /// With a `count` above 1, the processes are called name-1, name-2, ….
    pub(crate) name: Field<String>,
    /// The program and its arguments. No shell is involved. With `image`, they replace the image's command.
    #[schemars(extend("examples" = [["python3", "worker.py"]]))]
    command: Field<Vec<String>>,
    /// The container image from which the process runs: its name, or the path of an archive or an OCI folder.
    #[schemars(extend("examples" = ["postgres:17"]))]
    image: Field<String>,
    /// With `image`: replaces its entrypoint, and drops its command.
    #[schemars(extend("examples" = [["sh", "-c"]]))]
    entrypoint: Field<Vec<String>>,
    /// With `image`: replaces its user. A name or a number, with an optional `:GROUP`.
    user: Field<String>,
    /// With `image`: mounts in the short syntax of Compose. Each run has its own copy of them.
    #[schemars(extend("examples" = [["./src:/app", "data:/data"]]))]
    volumes: Vec<At<String>>,
    /// With `image`: files to create in the container, by their paths. `${NAME}` stands for a variable.
    files: Env,
    /// How many processes. Default 1.
    #[schemars(range(min = 1, max = 100))]
    count: Field<u32>,
    /// When the process is started again after it has exited or was killed. Default never.
    restart: Field<Name<names::RestartName>>,
    /// The time until a restart. It doubles, up to 2s, while the process keeps failing. Default 100ms.
    restart_delay: Field<DurationText>,
    /// A `load` process gets SIGTERM at the end of `duration`. A `helper`, such as a database, starts before the
    /// others. A `job`, such as a migration, is ready when it has exited with status 0. Default service.
    role: Field<Name<names::RoleName>>,
    /// The working directory of this process, its `setup` and its probe, relative to that of the application. With
    /// `image`, it is a path in the image.
    folder: Field<String>,
    /// Environment variables for this process.
    env: Env,
    /// Files with environment variables for this process, relative to the application's folder. `env` overrides them.
    #[schemars(extend("examples" = [["api/.env"]]))]
    env_file: Vec<At<String>>,
    /// A command that runs once, before the first start.
    #[schemars(extend("examples" = [["python3", "migrate.py"]]))]
    setup: Field<Vec<String>>,
    /// The processes that must be ready before this one starts.
    depends_on: Vec<At<String>>,
    /// When the process is ready. Set one condition. Default: when its image's health check succeeds, or else at once.
    ready: Field<ReadyTable>,
    /// Whether an exploration or a swarm aims faults at this process and its links. Default: they do, except at the
    /// requests of a test driver.
    faults: Field<bool>,
    /// An exploration or a swarm aims no fault at the links between this process and these.
    no_faults_to: Vec<At<String>>,
    /// Its `FERRET_PORT` in virtual time. A live run replaces `NAME:PORT` by the real address. Default: a free port.
    #[schemars(range(min = 1, max = 65_535))]
    port: Field<u16>,
}

#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
struct ReadyTable {
    /// The process has printed a line with this text.
    output: Field<String>,
    /// The process has subscribed to this queue.
    consumes: Field<String>,
    /// This command exits with status 0. It is repeated until then.
    #[schemars(extend("examples" = [["pg_isready"]]))]
    command: Field<Vec<String>>,
    /// The process accepts TCP connections on this port.
    #[schemars(range(min = 1, max = 65_535))]
    port: Field<u16>,
    /// With true, it is ready as soon as it has started, even if its image has a health check.
    started: Field<bool>,
    /// With false, a process that is not ready after 60s gets a note, and the run continues. Without another key, this
    /// applies to the health check of its image. Default true.
    required: Field<bool>,
}

impl ReadyTable {
    fn has_only_required(&self) -> bool {
        let Self { output, consumes, command, port, started, required } = self;
        let conditions = [span_of(output), span_of(consumes), span_of(command), span_of(port), span_of(started)];
        required.0.is_some() && conditions.iter().all(Option::is_none)
    }
}

/// An invariant of your own: a command that must exit with status 0 once the application is quiet, or a query that must
/// then return no rows.
#[derive(Debug, Default, Deserialize, JsonSchema)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
#[schemars(extend("required" = ["name"]))]
pub(crate) struct CheckTable {
    /// The name of the invariant.
    name: Field<String>,
    /// The invariant as a sentence, for reports.
    description: Field<String>,
    /// The program and its arguments. It may run more than once, so it must not change anything.
    #[schemars(extend("examples" = [["python3", "check.py"]]))]
    command: Field<Vec<String>>,
    /// The command runs in the container of this process, with its variables. Default: on this machine.
    process: Field<String>,
    /// The working directory of this check, relative to that of the application.
    folder: Field<String>,
    /// Environment variables for this check.
    env: Env,
    /// Files with environment variables for this check, relative to the application's folder. `env` overrides them.
    #[schemars(extend("examples" = [["api/.env"]]))]
    env_file: Vec<At<String>>,
    /// The check is killed after this time, and is then undecided. Default 60s.
    timeout: Field<DurationText>,
    /// In place of `command`: a query of a PostgreSQL or MySQL, from `[services]` or from an image.
    #[schemars(extend("examples" = ["select id from orders where not is_paid"]))]
    sql: Field<String>,
    /// The service or process that gets `sql`. Default: the only database server.
    service: Field<String>,
    /// The database that gets `sql`. Default: the service's `database`.
    database: Field<String>,
}

impl Checker<'_> {
    pub(crate) fn application(&mut self, path: &str, file: &File) -> Application {
        let table = &file.application;
        let envs = file.processes.iter().map(|at| &at.value.env).chain(file.checks.iter().map(|at| &at.value.env));
        let variables: Vec<_> = envs.chain([&table.env]).flatten().collect();
        for (name, at) in &variables {
            if name.is_empty() || name.contains(['=', '\0']) || at.value.contains('\0') {
                let label = "a name must not be empty or contain `=`, and zero bytes are not allowed";
                self.problems.add(&at.span, format!("the variable `{name}` is not valid"), label, None);
            }
            if table.variables.0.is_some() {
                self.check_template(at);
            }
        }
        let secrets =
            variables.iter().filter(|(name, at)| is_masked_variable(name, &at.value) && !at.value.contains("${"));
        let settings =
            CommandSettings { application: table, env: &Env::new(), env_files: &[], folder: None, container: None };
        let processes: Vec<Process> = file.processes.iter().map(|at| self.process(at, file)).collect();
        let mut application = Application {
            folder: table.folder.value().cloned().unwrap_or_default().into(),
            scenario_folder: Path::new(path).with_file_name("."),
            variable_files: table.variables.value().map(|names| paths(names)),
            env_files: paths(&table.env_file),
            credentials: None,
            setup: self.command(&table.setup, &settings),
            quiet: self.duration(&table.quiet, Spread::exactly(QUIET), Duration::from_millis(50)..=24 * HOUR),
            keeps_data: table.keep_data.or(false),
            exports_amqp_variables: table.amqp_variables.or(true),
            shortcuts: table.shortcuts.value().copied(),
            data: self.data_rules(&settings, &processes),
            outside: table.outside.value().map(|entries| self.outside_servers(entries)),
            links: table.links.value().copied(),
            balancer: None,
            tls: table.tls.value().copied(),
            unexplored: table
                .unexplored
                .iter()
                .filter_map(|name| Situation::from_name(&name.value.text))
                .collect::<BTreeSet<_>>(),
            first_swarm_seeds: BTreeSet::new(),
            hosts: self.hosts(file, &processes),
            checks: self.checks(file, &processes),
            processes,
            image_ids: file.repro.value().map(|repro| values(&repro.images)).unwrap_or_default(),
            programs_hash: file.repro.value().and_then(|repro| repro.programs.value().cloned()),
            secrets: secrets.map(|(_, at)| (at.value.clone(), at.span.clone())).collect(),
            has_command_line: self.text.contains(super::edit::ADDED),
        };
        self.add_credentials(&file.cluster, &mut application);
        self.check_process_graph(&application, &file.processes);
        self.check_reproduced_invariant(&application, file);
        if let Some(check) = file.checks.first().filter(|_| self.needs_clients && file.processes.is_empty()) {
            self.report_needs_application(&check.span);
        }
        application
    }

    fn data_rules(&mut self, settings: &CommandSettings<'_>, processes: &[Process]) -> super::DataRules {
        let table = settings.application;
        let mut dumps = BTreeMap::new();
        for (name, words) in &table.dumps {
            let Some(mut dump) = self.command(words, settings) else { continue };
            if let Some(server) = processes.iter().find(|it| it.name == *name && it.command.container.is_some()) {
                dump = Command { words: dump.words, ..server.command.clone() };
            }
            dumps.insert(name.clone(), dump);
        }

        super::DataRules {
            is_lenient: table.compare_data.name() == Some("lenient"),
            ignored: table.ignore_data.value().cloned().unwrap_or_default(),
            may_repeat: table.may_repeat.value().cloned().unwrap_or_default(),
            dumps,
        }
    }

    /// Reports a value that Compose's interpolation cannot read.
    pub(super) fn check_template(&mut self, At { value, span }: &At<String>) {
        if let Err(error) = Template::parse(value) {
            let label = "`variables` turns on the interpolation of Compose";
            self.problems.add(span, "this value has a reference that is not valid", label, Some(error.to_string()));
        }
    }

    fn process(&mut self, At { value: table, span }: &At<ProcessTable>, file: &File) -> Process {
        let container = self.container(table, span);
        let settings = CommandSettings {
            application: &file.application,
            env: &table.env,
            env_files: &table.env_file,
            folder: table.folder.value().filter(|_| container.is_none()),
            container,
        };
        let is_job = table.role.name() == Some("job");
        if is_job {
            self.check_job(table);
        }
        let names: Vec<&str> = file.processes.iter().map(|at| at.value.name.value().map_or("", |name| name)).collect();
        let mut find = |At { value, span }: &At<String>| {
            let index = names.iter().position(|name| name == value);
            if index.is_none() {
                let help = Some(suggestion(value, &names));
                self.problems.add(span, format!("unknown process `{value}`"), "no such `[[processes]]`", help);
            }
            index
        };
        let depends_on = table.depends_on.iter().filter_map(&mut find).collect();
        let no_faults_to = table.no_faults_to.iter().filter_map(find).map(|index| names[index].to_owned()).collect();
        let delay = Spread::exactly(Duration::from_millis(100));
        Process {
            name: self.name(&table.name, "a process"),
            command: self.command(&table.command, &settings).unwrap_or_else(|| settings.command(Vec::new())),
            setup: self.command(&table.setup, &settings),
            count: table.count.or(1).clamp(1, 100),
            role: match table.role.name() {
                Some("load") => Role::Load,
                Some("helper") => Role::Helper,
                Some("job") => Role::Job,
                _ => Role::Service,
            },
            restart: match table.restart.name() {
                Some("always") => Restart::Always,
                Some("on-failure") => Restart::OnFailure,
                _ => Restart::Never,
            },
            restart_delay: self.duration(&table.restart_delay, delay, Duration::from_millis(1)..=HOUR),
            depends_on,
            ready: table.ready.0.as_ref().map_or(Ready::Started, |at| self.ready(at, &settings)),
            must_be_ready: table.ready.value().is_none_or(|ready| ready.required.or(true)),
            faults: if is_job { Some(false) } else { table.faults.value().copied() },
            no_faults_to,
            port: table.port.value().copied(),
        }
    }

    /// Reports the keys that contradict `role = "job"`.
    fn check_job(&mut self, table: &ProcessTable) {
        let ready = table.ready.0.as_ref().map(|at| &at.span);
        let always = table.restart.0.as_ref().filter(|at| at.value.text == "always").map(|at| &at.span);
        let faults = table.faults.0.as_ref().filter(|at| at.value).map(|at| &at.span);
        for (span, key, why) in [
            (ready, "`ready`", "a job is ready when it has exited with status 0"),
            (always, "`restart = \"always\"`", "the job would never end"),
            (faults, "`faults = true`", "a job ends before the faults begin"),
        ] {
            let Some(span) = span else { continue };
            let help = "remove this key, or `role = \"job\"`".to_owned();
            self.problems.add(span, format!("a job cannot have {key}"), why, Some(help));
        }
    }

    fn ready(&mut self, At { value, span }: &At<ReadyTable>, settings: &CommandSettings<'_>) -> Ready {
        let mut conditions = Vec::new();
        conditions.extend(value.output.value().cloned().map(Ready::Output));
        conditions.extend(value.consumes.value().cloned().map(Ready::Consumes));
        conditions.extend(self.command(&value.command, settings).map(Ready::Command));
        conditions.extend(value.port.0.as_ref().map(port_probe));
        conditions.extend(value.started.or(false).then_some(Ready::Started));

        let is_of_image = value.has_only_required() && settings.container.is_some();
        if conditions.len() != 1 && !is_of_image && !self.problems.any_within(span) {
            let label = "`output`, `consumes`, `command`, `port` or `started`";
            let help = Some("write `ready = { output = \"listening\" }`".to_owned());
            self.problems.add(span, "`ready` needs exactly one key", label, help);
        }
        conditions.pop().unwrap_or(Ready::Started)
    }

    fn checks(&mut self, file: &File, processes: &[Process]) -> Vec<Check> {
        let mut seen = BTreeMap::new();
        let mut checks = Vec::new();
        for At { value: table, span } in &file.checks {
            let name = self.name(&table.name, "a check");
            self.check_unique(&mut seen, &table.name, "check");
            if is_builtin_result(&name) {
                let help = Some("choose another name".to_owned());
                self.problems.add(span, format!("`{name}` is one of Ferret's own checks"), "this name is taken", help);
            }
            let timeout = Spread::exactly(Duration::from_secs(60));
            let settings = CommandSettings {
                application: &file.application,
                env: &table.env,
                env_files: &table.env_file,
                folder: table.folder.value(),
                container: None,
            };
            let mut command = self.command(&table.command, &settings).unwrap_or_default();
            if let Some(process) = &table.process.0 {
                self.refuse_keys(&[("folder", span_of(&table.folder))], "a check in a container");
                command = Command { words: command.words, ..self.container_command(process, processes) };
                command.env.extend(values(&table.env));
                command.env_files.extend(paths(&table.env_file));
            }

            checks.push(Check {
                name,
                description: table.description.value().cloned(),
                command,
                timeout: self.duration(&table.timeout, timeout, Duration::from_millis(100)..=HOUR),
            });
        }
        checks
    }

    fn command(&mut self, field: &Field<Vec<String>>, settings: &CommandSettings<'_>) -> Option<Command> {
        let At { value: words, span } = field.0.as_ref()?;
        if words.first().is_none_or(String::is_empty) || words.iter().any(|word| word.contains('\0')) {
            let help = Some("write the program and its arguments: `[\"python3\", \"worker.py\"]`".to_owned());
            self.problems.add(span, "this command cannot run", "it has no program, or has a zero byte", help);
        }
        if words.iter().any(|word| word.len() >= WORD_BYTES_MAX) {
            let help = Some("put that text into a file".to_owned());
            self.problems.add(span, "this command cannot run", "Linux limits each argument to 128 KiB", help);
        }
        Some(settings.command(words.clone()))
    }

    /// Reports ambiguous names, and processes that can never start.
    fn check_process_graph(&mut self, application: &Application, tables: &[At<ProcessTable>]) {
        let processes = &application.processes;
        let early = application.early_processes();
        let mut can_start = vec![false; processes.len()];
        for _ in processes {
            for (index, process) in processes.iter().enumerate() {
                let starts_before =
                    |other: &usize| can_start[*other] && (!early.contains(&index) || early.contains(other));
                can_start[index] = process.depends_on.iter().all(starts_before);
            }
        }
        if let Some(index) = can_start.iter().position(|can| !can) {
            let help =
                "remove the cycle from `depends-on`. A helper can depend only on other helpers and on jobs".to_owned();
            let message = format!("`{}` can never start", processes[index].name);
            self.problems.add(&tables[index].span, message, "its dependencies wait for each other", Some(help));
        }
        let numbered: Vec<String> = processes.iter().filter(|it| it.count > 1).flat_map(Process::instances).collect();
        for (Process { name, .. }, table) in processes.iter().zip(tables).filter(|(it, _)| numbered.contains(&it.name))
        {
            let message = format!("two processes are called `{name}`");
            let help = "choose another name".to_owned();
            self.problems.add(&table.span, message, "a group with a `count` has this name too", Some(help));
        }
    }

    fn check_reproduced_invariant(&mut self, application: &Application, file: &File) {
        let Some(At { value: name, span }) = file.repro.value().and_then(|repro| repro.violates.0.as_ref()) else {
            return;
        };
        let mut known: Vec<&str> = application.checks.iter().map(|check| check.name.as_str()).collect();
        let is_of_assertions = name.starts_with("assert:") || name == "assertions";
        if !is_builtin_result(name) && !is_of_assertions && !known.contains(&name.as_str()) {
            known.extend(Invariant::ALL.map(Invariant::name));
            let help = Some(suggestion(name, &known));
            self.problems.add(span, format!("unknown invariant `{name}`"), "not an invariant or a check", help);
        }
    }

    pub(crate) fn report_needs_application(&mut self, span: &std::ops::Range<usize>) {
        let help = "add `[[processes]]`, or run `ferret live SCENARIO -- COMMAND`".to_owned();
        self.problems.add(span, crate::check::NO_APPLICATION, "this applies only to an application", Some(help));
    }
}

impl CommandSettings<'_> {
    fn command(&self, words: Vec<String>) -> Command {
        Command {
            words,
            env: values(&self.application.env).into_iter().chain(values(self.env)).collect::<BTreeMap<_, _>>(),
            env_files: [paths(&self.application.env_file), paths(self.env_files)].concat(),
            folder: self.folder.map(PathBuf::from).unwrap_or_default(),
            container: self.container.clone(),
        }
    }
}

/// The probe runs outside any container, because an image may have no program for it.
fn port_probe(At { value: port, span }: &At<u16>) -> Ready {
    let mut probe = InternalCommand::new("await-port", span);
    probe.add("address", "${FERRET_ADDRESS}");
    probe.add("port", port);
    Ready::Command(Command { words: probe.words().value().cloned().unwrap_or_default(), ..Command::default() })
}

fn values(table: &Env) -> BTreeMap<String, String> {
    table.iter().map(|(name, at)| (name.clone(), at.value.clone())).collect::<BTreeMap<_, _>>()
}

fn paths(names: &[At<String>]) -> Vec<PathBuf> {
    names.iter().map(|name| PathBuf::from(&name.value)).collect()
}

fn is_builtin_result(name: &str) -> bool {
    name == PANIC || Invariant::from_name(name).is_some() || is_finding(name)
}
