//! Hashes the files and variables of this machine, so that another checkout of the same commit gives the same hashes.
//!
//! Secrets are removed first, because a hash would let a reader test guesses.

use std::{
    collections::BTreeSet,
    env, fs,
    path::{Component, Path, PathBuf},
};

use ferret_scenario::{
    application::{Application, relative_path},
    environment::{
        Environment, Variables,
        passwords::{Secrets, mask_settings},
    },
    text::secret_names::{is_secret_variable, takes_secret},
};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    has_extension, has_name, hash_of,
    inputs::{FileVersion, VariableHashes},
    is_build_folder, is_hidden, is_library_folder,
    references::referenced_variables,
};

/// A larger file is data or generated code, and is hashed as it is.
const TEXT_BYTES_MAX: u64 = 1 << 20;
/// Outside the project, only these files are the application's. Others belong to the machine.
const OUTSIDE_EXTENSIONS: [&str; 6] = ["env", "ini", "json", "toml", "yaml", "yml"];
const INSTALLATION_FOLDERS: [&str; 3] = ["/nix", "/opt", "/usr"];
/// Package managers install into these folders when CI keeps its cache inside the project.
const TOOL_FOLDERS: [&str; 10] =
    [".bundle", ".cache", ".cargo", ".dotnet", ".git", ".gradle", ".local", ".m2", ".npm", ".nuget"];
const KEY_EXTENSIONS: [&str; 5] = ["jks", "key", "p12", "pem", "pfx"];

/// An application's folder and environment on this machine.
pub(super) struct Checkout {
    /// The working directory, without symbolic links.
    root: PathBuf,
    /// The top of the repository, or else `root`.
    project: PathBuf,
    /// The folders that were searched for sources. A command can name some outside `project`.
    source_folders: BTreeSet<PathBuf>,
    /// The files of `variables` and `env-file`.
    pub env_files: BTreeSet<PathBuf>,
    inherited: Variables,
    /// The variables that the scenario sets for every command, so that no process sees the inherited value.
    overridden: BTreeSet<String>,
    secrets: Secrets,
    /// The secrets that are the same in every CI job. Only these may affect the hash of a file.
    written_secrets: Secrets,
}

impl Checkout {
    pub fn new(
        application: &Application,
        environment: Environment,
        root: PathBuf,
        source_folders: BTreeSet<PathBuf>,
    ) -> Self {
        // Loads and ready-made services do not run the application's code.
        let commands: Vec<_> = application.commands().filter(|command| command.internal_verb().is_none()).collect();
        let mut overridden: BTreeSet<String> = commands.iter().flat_map(|it| it.env.keys().cloned()).collect();
        overridden.retain(|name| commands.iter().all(|command| command.env.contains_key(name)));

        Self {
            project: root.ancestors().find(|folder| folder.join(".git").exists()).unwrap_or(&root).to_owned(),
            env_files: environment
                .files(application)
                .keys()
                .map(|name| normalize(&root.join(name)))
                .collect::<BTreeSet<_>>(),
            secrets: Secrets::with_environment(application, &[], &environment).for_hashes(),
            written_secrets: Secrets::with_environment(application, &[], &Environment::default()).for_hashes(),
            inherited: environment.inherited,
            root,
            source_folders,
            overridden,
        }
    }

    /// Returns the name under which `path` is stored, unless it belongs to the machine or to a library.
    pub fn input_name(&self, path: &Path) -> Option<String> {
        let is_reached_from_root = path.starts_with(&self.root);
        let path = normalize(path);
        let is_own = is_reached_from_root || self.contains(&path);
        let is_installed = INSTALLATION_FOLDERS.iter().any(|folder| path.starts_with(folder));
        if !is_own && (is_installed || !has_extension(&path, &OUTSIDE_EXTENSIONS)) {
            return None;
        }

        if self.folders_of(&path).any(|it| has_name(it, &TOOL_FOLDERS) || is_library_folder(it)) {
            return None;
        }

        // A symbolic link keeps its own name, so that a new target is a change.
        let name = path.strip_prefix(&self.root).map_or_else(|_| relative_path(&self.root, &path), Path::to_owned);
        let name = name.into_os_string().into_string().ok()?;
        (self.secrets.mask(&name) == name).then_some(name)
    }

    /// Returns whether a path that a run has read is an input whose hash may be stored.
    pub fn may_record(&self, name: &str) -> bool {
        let path = normalize(&self.root.join(name));
        if !path.exists() {
            return self.contains(&path) && !self.is_built(&path);
        }

        let is_ferret = env::current_exe().is_ok_and(|ferret| ferret == path);
        path.is_file() && !is_ferret && !self.is_bare_secret(&path)
    }

    pub fn version_of(&self, name: &str) -> FileVersion {
        let path = normalize(&self.root.join(name));
        // Opening a named pipe would block.
        if !path.is_file() {
            return FileVersion::default();
        }
        let Some(text) = read_text(&path) else {
            return FileVersion { hash: hash_of(&path).ok(), optional: true, ..FileVersion::default() };
        };
        let text = self.written_secrets.mask_values(&mask_settings(&text));

        // `CodeVersion::programs` has the entries of such a file, without those that the scenario uses as passwords.
        if self.env_files.contains(&path) {
            return FileVersion { hash: Some(hash("")), optional: true, variables: self.variables_in(&text) };
        }

        let mut variables = self.variables_in(&text);
        variables.retain(|name, _| !self.overridden.contains(name));
        let is_local = is_hidden(&path) || self.folders_of(&path).any(is_hidden) || !self.contains(&path);
        let optional = is_local || self.is_built(&path);
        let text = if optional { self.portable(&text) } else { text };
        FileVersion { hash: Some(hash(&text)), optional, variables }
    }

    /// Hashes the variables that `text` refers to. Its secrets must be masked, which removes the references in them.
    pub fn variables_in(&self, text: &str) -> VariableHashes {
        let mut hashes = VariableHashes::new();
        for name in referenced_variables(text) {
            let Some(value) = self.inherited.get(name) else { continue };
            if !is_secret_variable(name, value) {
                hashes.insert(name.to_owned(), hash(&self.secrets.mask_values(&mask_settings(&self.portable(value)))));
            }
        }
        hashes
    }

    /// Removes the path of the checkout from a variable or a generated file.
    fn portable(&self, text: &str) -> String {
        text.replace(&*self.project.to_string_lossy(), "PROJECT")
    }

    /// Recognizes a key, or a file that has a password without a name before it.
    fn is_bare_secret(&self, path: &Path) -> bool {
        if has_extension(path, &KEY_EXTENSIONS) || has_name(path, &[".netrc", ".pgpass"]) {
            return true;
        }

        let Some(text) = read_text(path) else { return false };
        let is_plain = path.extension().is_none_or(|extension| extension == "txt");
        let has_secret_name = path.file_stem().is_some_and(|stem| takes_secret(&stem.to_string_lossy()))
            || self.folders_of(path).any(|folder| has_name(folder, &["secrets", ".secrets"]));
        let is_known_secret = text.trim().lines().count() == 1 && self.secrets.mask_values(&text) != text;
        is_plain && (has_secret_name || is_known_secret)
    }

    fn contains(&self, path: &Path) -> bool {
        path.starts_with(&self.project) || path.parent().is_some_and(|folder| self.source_folders.contains(folder))
    }

    fn is_built(&self, path: &Path) -> bool {
        self.folders_of(path)
            .any(|it| is_build_folder(it) || has_name(it, &["bin"]) || has_extension(it, &["egg-info"]))
    }

    /// Returns the folders above `path`, except those that also contain the working directory.
    fn folders_of<'a>(&self, path: &'a Path) -> impl Iterator<Item = &'a Path> {
        path.ancestors().skip(1).take_while(|folder| !self.root.starts_with(folder))
    }
}

fn hash(text: &str) -> String {
    format!("{:016x}", xxh3_64(text.as_bytes()))
}

fn read_text(path: &Path) -> Option<String> {
    if path.metadata().ok()?.len() > TEXT_BYTES_MAX {
        return None;
    }

    // Latin-1 keeps every byte, so a file in another encoding still has its passwords removed.
    let text = match String::from_utf8(fs::read(path).ok()?) {
        Ok(text) => text,
        Err(error) => error.into_bytes().into_iter().map(char::from).collect(),
    };
    (!text.contains('\0')).then_some(text)
}

/// Removes each `..` from an absolute path, which need not exist.
fn normalize(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        if component == Component::ParentDir {
            normal = normal.canonicalize().unwrap_or(normal);
            normal.pop();
        } else {
            normal.push(component);
        }
    }
    normal
}
