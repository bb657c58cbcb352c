//! Writes a draft as a commented scenario, and its secrets as an environment file.

use std::{fmt::Write, path::PathBuf};

use ferret_scenario::text::{
    toml_writer::{array, entry, inline, key, string},
    variables::{Part, Template},
    visible::escape_line,
};
use indexmap::IndexMap;

use crate::compose::{
    draft::{Draft, Env, ImageReady, ImageSettings, Note, Process, Restart, Server},
    secrets::{self, variable_name},
    words::{reference, script_index},
};

const WIDTH: usize = 118;

/// The texts to write.
#[derive(Clone, Debug)]
pub struct Output {
    pub scenario: String,
    /// The environment file with the literal secrets, if there are any.
    pub secrets: Option<String>,
    /// They are also comments of the scenario.
    pub notes: Vec<Note>,
    /// The files that were read, from the scenario's folder.
    pub sources: Vec<String>,
    pub processes: Vec<String>,
    /// The processes that run from images.
    pub images: Vec<String>,
    pub services: Vec<String>,
    /// Whether any process is not a server.
    pub has_application: bool,
    pub nodes: usize,
}

impl Note {
    /// Returns the note as lines of about `width` characters. Lines to copy are indented, and never broken.
    pub fn lines(&self, width: usize) -> Vec<String> {
        let mut paragraphs = self.text.split('\n');
        let subjects = if self.subjects.is_empty() { String::new() } else { self.subjects.join(", ") + ": " };
        let mut lines = vec![String::new()];
        for word in (subjects + paragraphs.next().unwrap_or_default()).split(' ').map(escape_line) {
            match lines.last_mut() {
                Some(line) if line.is_empty() => *line = word,
                Some(line) if line.chars().count() + word.chars().count() < width => *line += &format!(" {word}"),
                _ => lines.push(word),
            }
        }
        lines.extend(paragraphs.map(|line| format!("  {}", escape_line(line))));
        lines
    }
}

impl Draft {
    /// Returns the texts to write. `secrets_file` is the name of a file beside the scenario.
    pub fn render(&self, secrets_file: &str) -> Output {
        let mut draft = self.clone();
        let secrets = secrets::extract(&mut draft).values;
        let is_in_files = |name: &str| secrets.contains_key(name) || self.variables.is_in_file(name);
        for process in &mut draft.processes {
            let Process { command, ready, env, file_values, .. } = process;
            for words in [command, ready] {
                simplify_references(words, env, &|name| file_values.contains_key(name), &is_in_files);
            }
        }
        for Server { args, env, .. } in &mut draft.servers {
            simplify_references(args, env, &|_| false, &is_in_files);
        }
        let mut variables: Vec<String> = draft.variables.files.iter().map(|file| draft.path(file)).collect();
        variables.extend((!secrets.is_empty()).then(|| secrets_file.to_owned()));
        let sources: Vec<String> = draft.sources.iter().map(|file| draft.path(file)).collect();
        let shared = Shared::take_from(&mut draft.processes);

        let mut writer = Writer { draft: &draft, text: String::new() };
        writer.header(&sources);
        writer.cluster();
        writer.servers();
        writer.application(&variables, &shared);
        draft.processes.iter().for_each(|process| writer.process(process));
        writer.examples();
        Output {
            scenario: writer.text,
            secrets: (!secrets.is_empty()).then(|| env_file(&secrets)),
            sources,
            processes: draft.processes.iter().map(|process| process.name.clone()).collect(),
            images: draft.processes.iter().filter(|it| it.image.is_some()).map(|it| it.name.clone()).collect(),
            services: draft.servers.iter().map(|server| server.name.clone()).collect(),
            has_application: draft.has_application(),
            nodes: draft.cluster.nodes.max(1),
            notes: draft.notes,
        }
    }
}

/// In a command, Ferret replaces only `${NAME}`, and only by a variable of the process or of the files. So any other
/// reference becomes a variable in `env`.
fn simplify_references(
    words: &mut [Template],
    env: &mut Env,
    is_in_env_file: &dyn Fn(&str) -> bool,
    is_in_files: &dyn Fn(&str) -> bool,
) {
    let script = script_index(words);
    for (index, word) in words.iter_mut().enumerate() {
        for part in &mut word.parts {
            let own = match part {
                Part::Text(text) if Some(index) == script => {
                    *text = for_shell(text);
                    continue;
                }
                Part::Reference(own) if !own.name.starts_with("FERRET_") => own,
                _ => continue,
            };
            let value = Template { parts: vec![Part::Reference(own.clone())] };
            let mut name = own.name.clone();
            let is_direct = value == reference(&name) && is_in_files(&name) && !env.contains_key(&name);
            if !is_direct || is_in_env_file(&name) {
                while env.get(&name).map_or_else(|| is_in_env_file(&name), |known| *known != value) {
                    name = variable_name(&format!("ARG_{name}"));
                }
                env.insert(name.clone(), value);
            }
            own.name = name;
            own.modifier = None;
        }
    }
}

/// Rewrites each `${NAME}` of a script to a form that the shell replaces, and Ferret does not.
fn for_shell(script: &str) -> String {
    let is_in_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let mut pieces = script.split("${");
    let mut result = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let is_name = |name: &str| name.starts_with(|c: char| !c.is_ascii_digit()) && name.chars().all(is_in_name);
        result += &match piece.split_once('}').filter(|(name, _)| is_name(name)) {
            Some((name, rest)) if rest.starts_with(|c: char| !is_in_name(c)) => format!("${name}{rest}"),
            Some((name, rest)) => format!("${{{name}-}}{rest}"),
            None => format!("${{{piece}"),
        };
    }
    result
}

/// The variables that all processes have in common. They go into `[application]`.
#[derive(Default)]
struct Shared {
    env: Env,
    env_files: Vec<PathBuf>,
}

impl Shared {
    fn take_from(processes: &mut [Process]) -> Self {
        let [first, others @ ..] = &*processes else { return Self::default() };
        // The checks and loads on the host would get an image's variables too, such as its `PATH`.
        if others.is_empty() || processes.iter().any(|process| process.image.is_some()) {
            return Self::default();
        }
        let mut shared = Self { env: first.env.clone(), env_files: first.env_files.clone() };
        shared.env.retain(|name, value| others.iter().all(|other| other.env.get(name) == Some(value)));
        if others.iter().any(|other| other.env_files != shared.env_files) {
            shared.env_files.clear();
        }
        for process in processes {
            process.env.retain(|name, _| !shared.env.contains_key(name));
            process.env_files.drain(..shared.env_files.len());
        }
        shared
    }
}

struct Writer<'a> {
    draft: &'a Draft,
    text: String,
}

impl Writer<'_> {
    fn line(&mut self, line: &str) {
        self.text.push_str(line);
        self.text.push('\n');
    }

    fn entry(&mut self, name: &str, value: impl Into<Option<String>>) {
        if let Some(value) = value.into() {
            self.line(&entry(name, value));
        }
    }

    fn paths(&self, paths: &[PathBuf]) -> Option<String> {
        list(paths.iter().map(|path| self.draft.path(path)))
    }

    fn header(&mut self, sources: &[String]) {
        self.line(&format!("# Written by `ferret init` from {}.", escape_line(&sources.join(", "))));
        if self.draft.processes.iter().all(|process| process.image.is_none()) {
            self.line(
                "# The processes run on this machine, without containers. `ferret doctor` shows what is missing.",
            );
        }
        if !self.draft.notes.is_empty() {
            self.line("#");
        }
        for note in &self.draft.notes {
            for (index, line) in note.lines(WIDTH - 4).iter().enumerate() {
                self.line(&format!("# {} {line}", if index == 0 { '-' } else { ' ' }));
            }
        }
        self.line("\nversion = 1");
        self.entry("name", string(&self.draft.name));
        self.line("run = { duration = \"5s\" }  # of the load");
    }

    fn cluster(&mut self) {
        let cluster = &self.draft.cluster;
        self.line("\n[cluster]");
        match cluster.nodes {
            0 | 1 => self.line("nodes = 1  # with 3, a client can also fail over to another node"),
            nodes => self.entry("nodes", nodes.to_string()),
        }
        if let Some(image) = &cluster.image {
            self.line(&format!("image = {}  # for --broker rabbitmq", string(image)));
        }
        self.entry("user", cluster.user.as_ref().map(value));
        self.entry("password", cluster.password.as_ref().map(value));
        self.entry("vhost", cluster.vhost.as_deref().map(string));
        self.entry("definitions", cluster.definitions.as_ref().map(|file| string(&self.draft.path(file))));
        self.entry("rabbitmq-conf-file", cluster.conf_file.as_ref().map(|file| string(&self.draft.path(file))));
        self.entry("enabled-plugins-file", cluster.plugins_file.as_ref().map(|file| string(&self.draft.path(file))));
        if cluster.has_management && cluster.plugins_file.is_none() {
            self.line("plugins = [\"rabbitmq_management\"]  # for --broker rabbitmq");
        }
        if !self.draft.hosts.is_empty() {
            self.line("\n[hosts]  # further host names; one with an empty list refuses connections");
        }
        for (host, targets) in &self.draft.hosts {
            self.entry(host, list(targets.iter().cloned()).unwrap_or_else(|| "[]".to_owned()));
        }
    }

    fn servers(&mut self) {
        let mut long = String::new();
        if !self.draft.servers.is_empty() {
            self.line("\n[services]  # started from the installed programs, before the processes");
        }
        for server in &self.draft.servers {
            let fields = [
                ("kind", Some(string(server.kind.name()))),
                ("port", server.port.map(|port| port.to_string())),
                ("user", server.user.as_deref().map(string)),
                ("password", server.password.as_ref().map(value)),
                ("root-password", server.root_password.as_ref().map(value)),
                ("database", server.database.as_deref().map(string)),
                ("init", self.paths(&server.init)),
                ("args", command(&server.args)),
                ("env", (!server.env.is_empty()).then(|| inline(&env_entries(&server.env)))),
            ];
            let entries: Vec<String> =
                fields.into_iter().filter_map(|(name, value)| Some(format!("{name} = {}", value?))).collect();
            let line = entry(&server.name, inline(&entries));
            if line.len() <= WIDTH {
                self.line(&line);
            } else {
                long += &format!("\n[services.{}]\n{}\n", key(&server.name), entries.join("\n"));
            }
        }
        self.text += &long;
    }

    fn application(&mut self, variables: &[String], shared: &Shared) {
        self.line("\n[application]");
        self.line("outside = []  # the real servers that a run may reach, such as \"localhost:5432\"");
        let files = list(variables.iter().cloned()).unwrap_or_else(|| "[]".to_owned());
        self.line(&format!("variables = {files}  # files with values for ${{NAME}}; the environment wins"));
        if self.draft.cluster.nodes > 0 && self.draft.has_application() {
            self.line("amqp-variables = false  # your services keep their own addresses, and get no AMQP_URL");
        }
        if self.draft.processes.iter().any(|process| process.runs_celery()) {
            self.line("ignore-data = [  # the results and the schedules of Celery, which differ after a retry");
            for pattern in ferret_scenario::catalog::celery::IGNORED_DATA {
                self.line(&format!("  {},", string(pattern)));
            }
            self.line("]");
        }
        self.entry("env-file", self.paths(&shared.env_files));
        self.env("application", &shared.env);
    }

    /// A long table gets a header, so this comes last in its table.
    fn env(&mut self, table: &str, env: &Env) {
        let entries = env_entries(env);
        let line = format!("env = {}", inline(&entries));
        if line.len() > WIDTH {
            self.line(&format!("[{table}.env]\n{}", entries.join("\n")));
        } else if !entries.is_empty() {
            self.line(&line);
        }
    }

    fn process(&mut self, process: &Process) {
        self.line("\n[[processes]]");
        self.entry("name", string(&process.name));
        if let Some(image) = &process.image {
            self.image(image, &process.command);
        } else {
            let folder = (process.folder != self.draft.folder).then(|| self.draft.path(&process.folder));
            self.entry("folder", folder.as_deref().map(string));
            self.entry("command", command(&process.command));
        }
        self.entry("setup", command(&process.setup));
        self.entry("count", (process.count > 1).then(|| process.count.to_string()));
        self.entry("port", process.port.filter(|port| *port > 0 && process.count == 1).map(|port| port.to_string()));

        if process.is_helper {
            self.line("role = \"helper\"");
        }
        if process.is_job && process.image.is_some() && process.restart == Some(Restart::OnFailure) {
            self.line("restart = \"on-failure\"");
        }
        self.line(match process.restart {
            _ if process.is_job => "role = \"job\"  # its dependents start when it has succeeded",
            None => "restart = \"on-failure\"  # added: an exploration crashes only processes that restart",
            Some(Restart::Never) => "restart = \"never\"  # so an exploration does not crash it",
            Some(Restart::OnFailure) => "restart = \"on-failure\"",
            Some(Restart::Always) => "restart = \"always\"",
        });
        self.entry("depends-on", list(process.depends_on.iter().cloned()));
        self.entry("ready", ready(process));

        self.entry("env-file", self.paths(&process.env_files));
        self.env("processes", &process.env);
        if !process.files.is_empty() {
            self.line(&format!("[processes.files]\n{}", env_entries(&process.files).join("\n")));
        }
    }

    fn image(&mut self, image: &ImageSettings, words: &[Template]) {
        self.entry("image", string(&image.name));
        let (entrypoint, arguments) = words.split_at(image.entrypoint_length.unwrap_or(0));
        if image.entrypoint_length.is_some() {
            self.entry("entrypoint", command(entrypoint).unwrap_or_else(|| "[]".to_owned()));
        }
        self.entry("command", command(arguments));
        self.entry("user", image.user.as_deref().map(string));
        self.entry("folder", image.folder.as_ref().map(|folder| string(&folder.to_string_lossy())));

        let volumes = list(image.volumes.iter().cloned());
        if volumes.as_ref().is_none_or(|line| "volumes = ".len() + line.len() <= WIDTH) {
            return self.entry("volumes", volumes);
        }
        self.line("volumes = [");
        for volume in &image.volumes {
            self.line(&format!("  {},", string(volume)));
        }
        self.line("]");
    }

    /// Writes the pass criteria, and as comments the tables that only the user can complete.
    fn examples(&mut self) {
        if !self.draft.has_application() {
            self.line(
                "\n# Your application: one table for each of its programs.\n# [[processes]]\n# name = \"worker\"",
            );
            self.line("# command = [\"python3\", \"worker.py\"]\n# restart = \"on-failure\"");
        }
        self.line(
            "\n# Fails a run in which a message's write is repeated or missing. `ferret live` cannot check this.",
        );
        self.line("[expect]\nfindings = { app-effects = \"fail\" }");
        self.line("\n# The load: a few requests or messages that make the application work.\n# [[load]]");
        let published = self.draft.processes.iter().filter(|process| process.is_published && !process.is_job);
        match published.filter_map(|process| Some((&process.name, process.port?))).next() {
            Some((name, port)) => self.line(&format!("# http = \"POST http://{name}:{port}/orders\"")),
            None => self.line("# publish = { queue = \"orders\", id = \"order-{n}\" }  # the id that your data has"),
        }
        self.line("# json = '{\"id\": \"order-{n}\"}'\n# count = 4");
        self.line("\n# A check of the application's data, after each run.\n# [[checks]]\n# name = \"all-done\"");
        let ready_made = self.draft.servers.iter().filter(|server| server.kind.has_sql()).map(|server| &server.name);
        let of_images = self.draft.processes.iter().filter(|it| it.image.as_ref().is_some_and(|image| image.has_sql));
        match ready_made.chain(of_images.map(|process| &process.name)).next() {
            Some(database) => {
                self.line("# sql = \"select id from orders where not is_done\"  # must return no rows");
                self.line(&format!("# service = {}", string(database)));
            }
            None => {
                self.line("# command = [\"python3\", \"check.py\"]  # must exit with status 0");
                let mut processes = self.draft.processes.iter();
                if let Some(process) = processes.find(|it| it.image.is_some() && !it.is_job && !it.is_helper) {
                    self.line(&format!("# process = {}  # runs it in this container", string(&process.name)));
                }
            }
        }
    }
}

fn ready(process: &Process) -> Option<String> {
    if process.is_job {
        return None;
    }
    Some(match process.image.as_ref().map(|image| image.ready).unwrap_or_default() {
        ImageReady::HealthCheck => match command(&process.ready) {
            Some(check) if process.must_be_healthy => format!("{{ command = {check} }}"),
            Some(check) => format!("{{ command = {check}, required = false }}"),
            None if process.must_be_healthy || process.image.is_none() => return None,
            None => "{ required = false }  # no service waits for a health check of this image".to_owned(),
        },
        ImageReady::Unchecked => return None,
        ImageReady::Port(port) => format!("{{ port = {port} }}"),
        ImageReady::Started => "{ started = true }".to_owned(),
    })
}

fn value(template: &Template) -> String {
    string(&template.to_string())
}

/// Returns `None` for an empty list.
fn list(items: impl Iterator<Item = String>) -> Option<String> {
    let items: Vec<String> = items.map(|item| string(&item)).collect();
    (!items.is_empty()).then(|| array(items))
}

/// A command has no escape for `$`.
fn command(words: &[Template]) -> Option<String> {
    let text = |part: &Part| match part {
        Part::Text(text) => text.clone(),
        Part::Reference(reference) => reference.to_string(),
    };
    list(words.iter().map(|word| word.parts.iter().map(text).collect()))
}

fn env_entries(env: &Env) -> Vec<String> {
    env.iter().map(|(name, template)| entry(name, value(template))).collect()
}

fn env_file(secrets: &IndexMap<String, String>) -> String {
    let mut text = "# The secrets that `ferret init` found. Keep this file out of version control.\n".to_owned();
    for (name, value) in secrets {
        let escaped = value.replace('\\', "\\\\").replace('"', "\\\"").replace('$', "\\$");
        let _ = writeln!(text, "{name}=\"{}\"", escaped.replace('\n', "\\n").replace('\r', "\\r"));
    }
    text
}
