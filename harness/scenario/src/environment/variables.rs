//! Computes the variables of the scenario's commands from `env`, `env-file`, `variables` and Ferret's environment.
//!
//! A scenario holds only the names of the files and the references to variables. So no record or reproducer has their
//! values. Each file is read once in the life of the program, so that all runs of a command see the same values.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs, io,
    path::{self, Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use crate::{
    application::{Application, Command},
    text::variables::{EnvFile, EnvFileError, EnvFileErrorKind, Lookup, Template, TemplateError, interpolate},
};

/// Environment variables by name.
pub type Variables = BTreeMap<String, String>;

const FILE_BYTES_MAX: u64 = 4 << 20;
/// The variables that only a run can supply, beside those that begin with `FERRET_`.
const OF_RUN: [&str; 9] = [
    "AMQP_URL",
    "AMQP_URLS",
    "AMQP_HOST",
    "AMQP_PORT",
    "AMQPS_URL",
    "AMQPS_URLS",
    "AMQPS_CA",
    "ANTITHESIS_SDK_LOCAL_OUTPUT",
    "ANTITHESIS_OUTPUT_DIR",
];

/// The files that have been read, by their absolute paths.
static FILES: Mutex<BTreeMap<PathBuf, Arc<EnvFile>>> = Mutex::new(BTreeMap::new());

/// Why a variable has no value. No message quotes a value.
#[derive(Debug, thiserror::Error)]
pub enum EnvironmentError {
    #[error("cannot read {}: {source}. Create the file, or remove it from `{key}`", path.display())]
    Unreadable { path: PathBuf, key: &'static str, source: io::Error },
    #[error("{}, {source}{}", path.display(), remedy_for_file(source))]
    File { path: PathBuf, source: EnvFileError },
    /// `setting` is a key of `env` or of `[cluster]`.
    #[error("cannot set `{setting}`: {source}{}", remedy(source))]
    Value { setting: String, source: TemplateError },
    #[error("`{key}` of `[cluster]` is empty or has an unset variable{SET_IT}")]
    NoCredential { key: &'static str },
}

const SET_IT: &str = ". Set it in the environment, or in a file of `variables` under `[application]`";

fn remedy(error: &TemplateError) -> &'static str {
    if matches!(error, TemplateError::Missing { .. }) { SET_IT } else { "" }
}

fn remedy_for_file(error: &EnvFileError) -> &'static str {
    match &error.kind {
        EnvFileErrorKind::Template(error) => remedy(error),
        _ => "",
    }
}

/// The sources of an application's variables.
#[derive(Default)]
pub struct Environment {
    /// The application's folder.
    folder: PathBuf,
    pub inherited: Variables,
    /// The values of the files of `variables`. `None` if the scenario lacks that key.
    pub of_files: Option<Variables>,
}

impl Environment {
    /// # Errors
    /// If a file of `variables` is missing or not valid.
    pub fn of(application: &Application) -> Result<Self, EnvironmentError> {
        Self::with_inherited(application, inherited())
    }

    /// Like [`Self::of`], for code that runs after `check_programs`. It ignores the files if one is not valid.
    pub fn of_checked(application: &Application) -> Self {
        Self::of(application).unwrap_or_else(|_| Self { inherited: inherited(), ..Self::default() })
    }

    pub fn with_inherited(application: &Application, inherited: Variables) -> Result<Self, EnvironmentError> {
        let mut environment = Self { folder: application.working_directory(), inherited, of_files: None };
        if let Some(files) = &application.variable_files {
            let lookup = |name: &str| environment.inherited.get(name).cloned();
            environment.of_files = Some(environment.resolve_files(files, "variables", &lookup)?);
        }
        Ok(environment)
    }

    /// Returns the variables that `command` sets. `of_run` has Ferret's own variables, which references prefer.
    pub fn exported(&self, command: &Command, of_run: &Variables) -> Variables {
        let with = |unknown: Lookup<'_>| {
            let lookup = |name: &str| of_run.get(name).cloned().or_else(|| self.value(name)).or_else(|| unknown(name));
            self.resolve(command, &lookup)
        };
        // A preview cannot know which of Ferret's variables a run has. One that is required and missing stays visible.
        with(&|_| None).or_else(|_| with(&reference_to_run)).unwrap_or_default()
    }

    /// Like [`Self::exported`], before a run. References to Ferret's own variables remain.
    pub fn preview(&self, command: &Command) -> Result<Variables, EnvironmentError> {
        self.resolve(command, &|name| self.value(name).or_else(|| reference_to_run(name)))
    }

    /// Replaces the references in a word of a command. Others than those to `variables` and to the files of
    /// `variables` are left for a shell that the command may start.
    pub fn expand_word(&self, word: &str, variables: &Variables) -> String {
        let is_in_files = |name: &str| self.of_files.as_ref().is_some_and(|values| values.contains_key(name));
        expand(word, |name| variables.get(name).cloned().or_else(|| self.value(name).filter(|_| is_in_files(name))))
    }

    /// Returns the value of `user` or `password` of `[cluster]`, which is written as `text`.
    pub(crate) fn credential(&self, key: &'static str, text: &str) -> Result<String, EnvironmentError> {
        let value = self.interpolate(key, text, &|name| self.value(name))?;
        let has_unset_variable = self.of_files.is_none() && value.contains("${") && text.contains("${");
        match value.is_empty() || has_unset_variable {
            true => Err(EnvironmentError::NoCredential { key }),
            false => Ok(value),
        }
    }

    /// Returns each file that the application names and that can be read.
    pub fn files<'a>(&self, application: &'a Application) -> BTreeMap<&'a Path, Arc<EnvFile>> {
        let of_commands = application.commands().flat_map(|command| &command.env_files);
        let names = application.variable_files.iter().flatten().chain(of_commands);
        names
            .filter_map(|name| Some((name.as_path(), read_once(&self.folder.join(name), "env-file").ok()?)))
            .collect::<BTreeMap<_, _>>()
    }

    /// Returns a note if `env` or a key such as `password` refers to an unset variable, and gives no default for it.
    pub fn unset_note(&self, application: &Application) -> Option<String> {
        self.of_files.as_ref()?;
        let mut unset = BTreeSet::new();
        for text in application.commands().flat_map(|command| command.env.values()) {
            let template = Template::parse(text).unwrap_or_default();
            let (optional, plain): (Vec<_>, Vec<_>) =
                template.references().into_iter().partition(|reference| reference.modifier.is_some());
            let is_nested = |name: &str| {
                let mut words = optional.iter().filter_map(|reference| Some(&reference.modifier.as_ref()?.word));
                words.any(|word| word.references().iter().any(|inner| inner.name == name))
            };
            let is_unset = |name: &String| self.value(name).is_none() && reference_to_run(name).is_none();
            unset.extend(plain.into_iter().map(|it| it.name.clone()).filter(|name| is_unset(name) && !is_nested(name)));
        }
        let names = Vec::from_iter(unset).join(", ");
        (!names.is_empty()).then(|| format!("These variables are not set, so they are empty: {names}"))
    }

    fn value(&self, name: &str) -> Option<String> {
        self.inherited.get(name).or_else(|| self.of_files.as_ref()?.get(name)).cloned()
    }

    fn resolve(&self, command: &Command, lookup: Lookup<'_>) -> Result<Variables, EnvironmentError> {
        let mut variables = self.resolve_files(&command.env_files, "env-file", lookup)?;
        for (name, text) in &command.env {
            variables.insert(name.clone(), self.interpolate(name, text, lookup)?);
        }
        Ok(variables)
    }

    fn resolve_files(
        &self,
        names: &[PathBuf],
        key: &'static str,
        lookup: Lookup<'_>,
    ) -> Result<Variables, EnvironmentError> {
        let mut variables = Variables::new();
        for path in names.iter().map(|name| self.folder.join(name)) {
            let resolved = read_once(&path, key)?.resolve_into(&mut variables, lookup);
            resolved.map_err(|source| EnvironmentError::File { path, source })?;
        }
        Ok(variables)
    }

    fn interpolate(&self, setting: &str, text: &str, lookup: Lookup<'_>) -> Result<String, EnvironmentError> {
        if self.of_files.is_none() {
            return Ok(expand(text, lookup));
        }
        interpolate(text, lookup).map_err(|source| EnvironmentError::Value { setting: setting.to_owned(), source })
    }
}

fn inherited() -> Variables {
    env::vars_os()
        .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()))
        .collect::<BTreeMap<_, _>>()
}

/// Returns whether Ferret sets this variable in a run.
pub fn is_of_run(name: &str) -> bool {
    name.starts_with("FERRET_") || OF_RUN.contains(&name)
}

fn reference_to_run(name: &str) -> Option<String> {
    is_of_run(name).then(|| format!("${{{name}}}"))
}

/// Returns whether a value of [`Environment::preview`] refers to one of Ferret's own variables.
pub(crate) fn refers_to_run(value: &str) -> bool {
    let mut references = value.split("${").skip(1).filter_map(|rest| rest.split_once('}'));
    references.any(|(name, _)| reference_to_run(name).is_some())
}

/// `key` is the key of the scenario that names the file.
fn read_once(path: &Path, key: &'static str) -> Result<Arc<EnvFile>, EnvironmentError> {
    let absolute = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let mut files = FILES.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(file) = files.get(&absolute) {
        return Ok(Arc::clone(file));
    }
    let text = read_text(path).map_err(|source| EnvironmentError::Unreadable { path: path.to_owned(), key, source })?;
    let file = EnvFile::parse(&text).map_err(|source| EnvironmentError::File { path: path.to_owned(), source })?;
    Ok(Arc::clone(files.entry(absolute).or_insert(Arc::new(file))))
}

pub(crate) fn read_text(path: &Path) -> io::Result<String> {
    let metadata = fs::metadata(path)?;
    // Opening a named pipe would block.
    if !metadata.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if metadata.len() > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it is larger than {} MiB", FILE_BYTES_MAX >> 20)));
    }
    warren_protocol::text::decode(&fs::read(path)?).map_err(|error| io::Error::other(error.to_string()))
}

/// Replaces each `${NAME}` that has a value.
fn expand(text: &str, value_of: impl Fn(&str) -> Option<String>) -> String {
    let mut parts = text.split("${");
    let first = parts.next().map(str::to_owned);
    let rest = parts.map(|part| {
        let expanded = part.split_once('}').and_then(|(name, rest)| Some(value_of(name)? + rest));
        expanded.unwrap_or_else(|| format!("${{{part}"))
    });
    first.into_iter().chain(rest).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use tempfile::TempDir;

    use super::*;
    use crate::Scenario;

    /// Returns the application of a scenario with one process, in a folder with `files`. `rest` follows the process.
    pub(crate) fn application_with(files: &[(&str, &str)], rest: &str) -> (TempDir, Application) {
        let folder = tempfile::tempdir().unwrap();
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        let text = format!(
            "version = 1\nname = 's'\nrun.duration = '1s'\n[[processes]]\nname = 'p'\ncommand = ['true']\n{rest}"
        );
        let text = if text.contains("[cluster]") { text } else { text + "\n[cluster]\nnodes = 1" };
        let scenario = Scenario::parse(&folder.path().join("s.toml").to_string_lossy(), &text).unwrap();
        (folder, scenario.application)
    }

    fn variables(pairs: &[(&str, &str)]) -> Variables {
        pairs.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    #[test]
    fn only_known_variables_are_expanded() {
        let value_of = |name: &str| (name == "A").then(|| "${B}".to_owned());
        assert_eq!(expand("x${A}/${B} $A ${A", value_of), "x${B}/${B} $A ${A");
    }

    #[test]
    fn the_environment_wins_over_files_and_env_over_env_files() {
        let files = [
            ("one", "A=one\nB=one\nC=one"),
            ("two", "\u{feff}B=two\r\nC=two\r\n"),
            ("shared", "D=shared\nE=shared\nF=shared"),
            ("own", "E=own $D\nF=own\nURL=${AMQP_URL:?}"),
        ];
        let rest = "env-file = ['own']\nenv = { F = '$A ${B} ${C} ${D:-default}${UNSET} $$A' }\n\
                    [application]\nvariables = ['one', 'two']\nenv-file = ['shared']";
        let (_folder, application) = application_with(&files, rest);
        let environment = Environment::with_inherited(&application, variables(&[("C", "env"), ("X", "env")])).unwrap();
        assert!(environment.preview(&application.processes[0].command).is_ok());
        let exported = environment.exported(&application.processes[0].command, &variables(&[("AMQP_URL", "url")]));
        let expected = [("D", "shared"), ("E", "own shared"), ("F", "one two env default $A"), ("URL", "url")];
        assert_eq!(exported, variables(&expected));
        assert_eq!(environment.expand_word("${A} ${C} ${D} ${X} $A", &exported), "one env shared ${X} $A");
    }

    #[test]
    fn without_the_key_variables_other_references_stay() {
        let (_folder, application) = application_with(&[], "env = { A = '${X} $X ${UNSET} ${X:-d} $$' }");
        let environment = Environment::with_inherited(&application, variables(&[("X", "x")])).unwrap();
        let exported = environment.exported(&application.processes[0].command, &Variables::new());
        assert_eq!(exported["A"], "x $X ${UNSET} ${X:-d} $$");
        assert!(environment.credential("password", "${UNSET}").is_err());
    }

    #[test]
    fn a_note_names_the_unset_variables_without_a_default() {
        let note = |value: &str| {
            let (_folder, application) =
                application_with(&[], &format!("env.A = '{value}'\n[application]\nvariables = []"));
            Environment::with_inherited(&application, variables(&[("X", "x")])).unwrap().unset_note(&application)
        };
        assert!(note("${X} ${TYPO} $B").unwrap().ends_with("empty: B, TYPO"));
        assert_eq!(note("${X} ${Y:-} ${X:-$Z} $$Z ${AMQP_URL} ${FERRET_DATA}"), None);
    }

    #[test]
    fn a_file_is_read_once() {
        let (folder, application) = application_with(&[("a", "A=old")], "env-file = ['a']");
        let value = || Environment::of(&application).unwrap().preview(&application.processes[0].command).unwrap();
        assert_eq!(value()["A"], "old");
        fs::write(folder.path().join("a"), "A=new").unwrap();
        assert_eq!(value()["A"], "old");
    }

    #[test]
    fn an_error_names_the_file_or_the_variable() {
        for (rest, expected) in [
            ("env-file = ['none']", "Create the file, or remove it from `env-file`"),
            ("[application]\nvariables = ['.']", "it is not a regular file"),
            ("[application]\nvariables = ['bad']", "bad, line 2: the value has no closing quote"),
            (
                "env.A = '${B:?ask Ann}'\n[application]\nvariables = []",
                "`A`: the variable `B` needs a value: ask Ann. Set",
            ),
        ] {
            let (_folder, application) = application_with(&[("bad", "\nA='hunter2")], rest);
            let environment = Environment::with_inherited(&application, Variables::new());
            let error =
                environment.and_then(|it| it.preview(&application.processes[0].command)).unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
