//! A scenario before it is written. Its paths are absolute, and its texts may still have secrets.

use std::{collections::BTreeSet, path::PathBuf};

use ferret_scenario::text::variables::Template;
use indexmap::IndexMap;

use crate::compose::{
    files::relative,
    url::ServerKind,
    variables::{Values, Variables},
    yaml::Place,
};

/// The target of a host name that stands for all nodes.
pub(crate) const CLUSTER: &str = "cluster";
/// The limits of the scenario model.
pub(crate) const NODES_MAX: usize = 7;
pub(crate) const COUNT_MAX: u32 = 100;
const HOST_BYTES_MAX: usize = 253;
/// This leaves room for a suffix.
const NAME_BYTES_MAX: usize = 80;

pub(crate) type Env = IndexMap<String, Template>;

#[derive(Clone, Debug, Default)]
pub struct Draft {
    pub(crate) name: String,
    /// The folder of the scenario's file.
    pub(crate) folder: PathBuf,
    /// The files that the user would name as the source.
    pub(crate) sources: Vec<PathBuf>,
    pub(crate) variables: Variables,
    pub(crate) cluster: Cluster,
    /// Further host names, each with the processes or nodes that it stands for.
    pub(crate) hosts: IndexMap<String, Vec<String>>,
    pub(crate) servers: Vec<Server>,
    pub(crate) processes: Vec<Process>,
    pub(crate) notes: Vec<Note>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    /// Zero if the project has no broker.
    pub(crate) nodes: usize,
    pub(crate) image: Option<String>,
    pub(crate) user: Option<Template>,
    pub(crate) password: Option<Template>,
    pub(crate) vhost: Option<String>,
    pub(crate) definitions: Option<PathBuf>,
    pub(crate) conf_file: Option<PathBuf>,
    pub(crate) plugins_file: Option<PathBuf>,
    /// The image enables the management plugin, unless `plugins_file` replaces its list.
    pub(crate) has_management: bool,
}

/// An entry of `[services]`.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) name: String,
    pub(crate) kind: ServerKind,
    pub(crate) port: Option<u16>,
    pub(crate) user: Option<String>,
    pub(crate) password: Option<Template>,
    pub(crate) root_password: Option<Template>,
    pub(crate) database: Option<String>,
    pub(crate) init: Vec<PathBuf>,
    pub(crate) args: Vec<Template>,
    /// The variables of the init scripts.
    pub(crate) env: Env,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) image: Option<ImageSettings>,
    /// The contents of files in the image, by their paths.
    pub(crate) files: Env,
    /// The working directory of a process without an image.
    pub(crate) folder: PathBuf,
    /// The entrypoint and the command.
    pub(crate) command: Vec<Template>,
    pub(crate) setup: Vec<Template>,
    pub(crate) ready: Vec<Template>,
    pub(crate) env: Env,
    pub(crate) env_files: Vec<PathBuf>,
    /// The present values of the variables in `env_files`.
    pub(crate) file_values: Values,
    pub(crate) count: u32,
    pub(crate) is_job: bool,
    /// Whether another service waits for its health check.
    pub(crate) must_be_healthy: bool,
    pub(crate) is_helper: bool,
    /// `None` if the project has no policy.
    pub(crate) restart: Option<Restart>,
    pub(crate) depends_on: Vec<String>,
    pub(crate) port: Option<u16>,
    pub(crate) is_published: bool,
}

/// The keys that only a process with `image` has.
#[derive(Clone, Debug, Default)]
pub(crate) struct ImageSettings {
    pub(crate) name: String,
    /// The number of words of the process's command that replace the image's entrypoint.
    pub(crate) entrypoint_length: Option<usize>,
    pub(crate) user: Option<String>,
    pub(crate) folder: Option<PathBuf>,
    pub(crate) volumes: Vec<String>,
    pub(crate) ready: ImageReady,
    /// Whether a check with `sql` can query it.
    pub(crate) has_sql: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ImageReady {
    /// The `ready` command of the process decides, or else the check of the image.
    #[default]
    HealthCheck,
    /// The image is known to have no health check.
    Unchecked,
    Port(u16),
    Started,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restart {
    Never,
    OnFailure,
    Always,
}

/// Something that was not carried over, or that the user has to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    /// The services that the note is about, or none if it is about the project.
    pub subjects: Vec<String>,
    /// Lines after the first are TOML or commands to copy.
    pub text: String,
}

impl Draft {
    /// Adds a note. If other services have the same one, they share it.
    pub(crate) fn note(&mut self, subject: &str, text: impl Into<String>) {
        let text = text.into();
        let subjects = Vec::from_iter((!subject.is_empty()).then(|| subject.to_owned()));
        match self.notes.iter_mut().find(|note| note.text == text) {
            Some(note) if note.subjects.ends_with(&subjects) => {}
            Some(note) => note.subjects.extend(subjects),
            None => self.notes.push(Note { subjects, text }),
        }
    }

    /// Returns `path` as the scenario writes it.
    pub(crate) fn path(&self, path: &std::path::Path) -> String {
        relative(&self.folder, path)
    }

    /// Returns whether any process is not a server.
    pub(crate) fn has_application(&self) -> bool {
        self.processes.iter().any(|process| !process.is_helper)
    }

    pub(crate) fn place(&self, place: &Place) -> String {
        format!("{}:{}", self.path(&place.path), place.line)
    }

    /// Leaves out the file of a `key` of `[cluster]`, which the scenario model has refused for `reason`. Returns
    /// `false` if there is none.
    pub fn leave_out_file(&mut self, key: &str, reason: &str) -> bool {
        let named = match key {
            "definitions" => self.cluster.definitions.take(),
            "rabbitmq-conf-file" => self.cluster.conf_file.take(),
            "enabled-plugins-file" => self.cluster.plugins_file.take(),
            _ => None,
        };
        let Some(file) = named else { return false };
        let file = self.path(&file);
        self.note("", format!("{file} cannot be imported: {reason}. Correct it, and name it as `{key}` in [cluster]."));
        true
    }
}

impl Process {
    pub(crate) fn runs_celery(&self) -> bool {
        self.command.iter().any(|word| word.to_string().contains("celery"))
    }

    /// Returns the texts that come from the project.
    pub(crate) fn templates(&self) -> impl Iterator<Item = &Template> {
        self.env.values().chain(&self.command).chain(&self.ready).chain(self.files.values())
    }

    pub(crate) fn templates_mut(&mut self) -> impl Iterator<Item = &mut Template> {
        self.env.values_mut().chain(&mut self.command).chain(&mut self.ready).chain(self.files.values_mut())
    }

    /// Returns the present text of each variable, file and command, by the name that a note gives it.
    pub(crate) fn present_values(&self, variables: &Variables) -> Values {
        let mut values = self.file_values.clone();
        values.extend(self.env.iter().chain(&self.files).map(|(name, value)| (name.clone(), variables.expand(value))));
        for (key, words) in [("`command`", &self.command), ("`ready`", &self.ready)] {
            values.insert(key.to_owned(), Vec::from_iter(words.iter().map(|word| variables.expand(word))).join(" "));
        }
        values
    }
}

impl Server {
    pub(crate) fn new(name: &str, kind: ServerKind) -> Self {
        Self {
            name: name.to_owned(),
            kind,
            port: None,
            user: None,
            password: None,
            root_password: None,
            database: None,
            init: Vec::new(),
            args: Vec::new(),
            env: Env::new(),
        }
    }
}

/// Gives out the names of processes, so that each is valid and differs from all others.
#[derive(Default)]
pub(crate) struct Names {
    taken: BTreeSet<String>,
}

impl Names {
    pub(crate) fn claim(&mut self, wanted: &str, count: u32) -> String {
        let mut name = valid_name(wanted);
        let with_members = |name: &str| {
            let members = (1..=count).filter(|_| count > 1).map(|number| format!("{name}-{number}"));
            members.chain([name.to_owned()]).map(|name| name.to_lowercase()).collect::<Vec<_>>()
        };
        let base = name.clone();
        for number in 2.. {
            if !is_reserved(&name) && with_members(&name).iter().all(|name| !self.taken.contains(name)) {
                break;
            }
            name = format!("{base}_{number}");
        }
        self.taken.extend(with_members(&name));
        name
    }

    /// Returns whether a host name has a meaning without an entry of `[hosts]`.
    pub(crate) fn is_taken(&self, name: &str) -> bool {
        is_reserved(name) || self.taken.contains(&name.to_lowercase())
    }
}

fn is_reserved(name: &str) -> bool {
    let name = name.to_lowercase();
    is_node(&name) || [CLUSTER, "rabbitmq", "localhost"].contains(&name.as_str())
}

pub(crate) fn is_node(name: &str) -> bool {
    name.strip_prefix('n').is_some_and(|number| number.parse::<u64>().is_ok())
}

/// Returns whether `[hosts]` accepts the name. An address is not one.
pub(crate) fn is_host_name(name: &str) -> bool {
    name.len() <= HOST_BYTES_MAX
        && name.chars().all(is_in_name)
        && name.contains(|c: char| !c.is_ascii_digit() && c != '.')
}

pub(crate) fn is_in_name(character: char) -> bool {
    character.is_ascii_alphanumeric() || "-_.".contains(character)
}

pub(crate) fn valid_name(wanted: &str) -> String {
    let name: String = wanted.chars().map(|c| if is_in_name(c) { c } else { '-' }).take(NAME_BYTES_MAX).collect();
    let name = name.trim_start_matches(['.', '-']);
    if name.is_empty() { "app".to_owned() } else { name.to_owned() }
}
