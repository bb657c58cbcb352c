//! Identifies the version of an application's code, so that results are not reused after it has changed.
//!
//! Two checkouts of one commit must have the same version, on any machine and at any path. So interpreters and
//! installed libraries are not covered, and a compiled program counts only where it exists.
//!
//! Sources, lock files, settings and the project's text files that a simulated run has opened are always compared, so
//! an added or missing one is a change. Files of variables, and hidden, binary, built or large files, are compared only
//! if both machines have them. Keys and the files that a run writes are never compared.

mod checkout;
#[cfg(test)]
mod input_tests;
mod inputs;
mod references;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs::{self, File},
    io::{self, Read},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use ferret_scenario::{
    Scenario,
    application::{Application, relative_path},
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::{Xxh3, xxh3_64};

pub(crate) use self::inputs::UsedFiles;
use ferret_scenario::environment::{
    Environment,
    passwords::{mask_settings, public_settings},
};

use self::{checkout::Checkout, inputs::Inputs};

const SOURCE_EXTENSIONS: [&str; 39] = [
    "bash",
    "c",
    "cc",
    "cfg",
    "cjs",
    "clj",
    "conf",
    "cpp",
    "cs",
    "erl",
    "ex",
    "exs",
    "fs",
    "go",
    "h",
    "hpp",
    "hs",
    "ini",
    "java",
    "js",
    "jsx",
    "kt",
    "lua",
    "mjs",
    "mts",
    "php",
    "pl",
    "properties",
    "py",
    "rb",
    "rs",
    "scala",
    "sh",
    "sql",
    "swift",
    "ts",
    "tsx",
    "yaml",
    "yml",
];
/// Other JSON, TOML and text files may be results, policies or baselines. See also [`has_settings_name`].
const SOURCE_NAMES: [&str; 14] = [
    "Cargo.lock",
    "Cargo.toml",
    "Gemfile",
    "Makefile",
    "appsettings.json",
    "composer.json",
    "config.json",
    "config.toml",
    "go.mod",
    "package.json",
    "pom.xml",
    "pyproject.toml",
    "requirements.txt",
    "settings.json",
];
/// No run opens these sources, so they are searched for variables beforehand.
const COMPILED_EXTENSIONS: [&str; 14] =
    ["c", "cc", "clj", "cpp", "cs", "erl", "ex", "fs", "go", "java", "kt", "properties", "rs", "scala"];
const DEPENDENCY_EXTENSIONS: [&str; 6] = ["csproj", "gradle", "kts", "lockb", "lockfile", "sum"];
/// Other files that end in `.lock` may be the locks of running programs.
const DEPENDENCY_NAMES: &str = "Gemfile.lock Pipfile Pipfile.lock bun.lock composer.lock deno.lock flake.lock \
                                libs.versions.toml mix.lock npm-shrinkwrap.json package-lock.json packages.lock.json \
                                paket.lock pdm.lock pixi.lock poetry.lock pylock.toml rebar.lock requirements.lock \
                                uv.lock yarn.lock";
/// The first words of the names of files and folders with settings.
const SETTINGS_WORDS: [&str; 7] =
    ["appsettings", "conf", "config", "configs", "constraints", "requirements", "settings"];
const NAMED_EXTENSIONS: [&str; 7] = ["class", "dll", "env", "jar", "json", "toml", "xml"];
const LIBRARY_FOLDERS: [&str; 4] = ["__pycache__", "node_modules", "site-packages", "vendor"];
const BUILD_FOLDERS: [&str; 6] = ["_build", "build", "dist", "obj", "out", "target"];
/// Limits the search if a scenario is in a large folder, such as a home directory. The nearest folders come first.
const FOLDERS_MAX: usize = 2_000;

/// The hashes of an application's files.
#[derive(Clone, Serialize, Deserialize, JsonSchema)]
pub struct CodeVersion {
    /// A hash of the source files in and below the folders of the commands, and of the broker's definitions.
    sources: String,
    /// A hash of each compiled or generated file that a command names, by its path from the working directory.
    programs: BTreeMap<String, String>,
    /// Absent in the results of an older Ferret.
    #[serde(skip_serializing_if = "Option::is_none")]
    inputs: Option<Inputs>,
    /// `None` in a version that was read from a file.
    #[serde(skip)]
    checkout: Option<Arc<Checkout>>,
}

/// The first input in which two versions differ.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Difference {
    #[error("the source code")]
    Sources,
    #[error("the program {0}")]
    Program(String),
    #[error("the file {0}")]
    File(String),
    #[error("the variable {0}")]
    Variable(String),
}

impl CodeVersion {
    /// Reads the code of the scenario's commands, and of `attached`, which runs in the current folder. Returns `None`
    /// if there is no command.
    pub fn of(scenario: &Scenario, attached: &[String]) -> Option<Self> {
        Self::with_environment(scenario, attached, Environment::of_checked(&scenario.application))
    }

    fn with_environment(scenario: &Scenario, attached: &[String], environment: Environment) -> Option<Self> {
        let application = &scenario.application;
        let trees = trees(scenario, attached);
        if trees.is_empty() {
            return None;
        }

        let mut sources = Xxh3::new();
        let mut programs = BTreeMap::new();
        for tree in &trees {
            for (name, hash) in tree.hashes(&tree.sources) {
                sources.update(format!("{name}\0{hash}").as_bytes());
            }
            programs.extend(tree.hashes(&tree.programs));
        }
        // Like a program, a file of variables need not exist in every checkout.
        for (name, settings) in public_settings(application) {
            programs
                .insert(format!("settings in {}", name.display()), format!("{:016x}", xxh3_64(settings.as_bytes())));
        }
        for (name, image) in crate::image_loader::present_images(scenario) {
            programs.insert(format!("in the image {name}"), image.id.clone());
        }
        if let Ok(Some((definitions, _))) = scenario.definitions_file() {
            sources.update(definitions.to_string().as_bytes());
        }

        let folders = trees.iter().flat_map(|tree| tree.folders.iter().cloned()).collect::<BTreeSet<_>>();
        let checkout = Checkout::new(application, environment, trees[0].root.clone(), folders);
        let inputs = inputs_before_runs(&checkout, &trees, &text_with_references(application, attached));
        Some(Self {
            sources: format!("{:016x}", sources.digest()),
            programs,
            inputs: Some(inputs),
            checkout: Some(Arc::new(checkout)),
        })
    }

    /// Adds the files of a run that has just ended.
    pub fn add_run(&mut self, used: &UsedFiles) {
        if let (Some(inputs), Some(checkout)) = (&mut self.inputs, &self.checkout) {
            inputs.add_run(checkout, used);
        }
    }

    /// Compares this machine's version with a stored one, including the files that the stored runs have read.
    pub fn change_since(&self, stored: &Self) -> Option<Difference> {
        let mut current = self.clone();
        if let (Some(inputs), Some(checkout), Some(earlier)) = (&mut current.inputs, &self.checkout, &stored.inputs) {
            inputs.read_again(checkout, earlier);
        }
        stored.difference(&current)
    }

    /// Compares what both versions have recorded.
    pub fn difference(&self, other: &Self) -> Option<Difference> {
        if self.sources != other.sources {
            return Some(Difference::Sources);
        }
        for (name, hash) in &self.programs {
            if other.programs.get(name).is_some_and(|other| other != hash) {
                return Some(Difference::Program(name.clone()));
            }
        }
        self.inputs.as_ref()?.difference(other.inputs.as_ref()?)
    }

    /// Adds the programs and files that only `other` has.
    pub fn complete_with(&mut self, other: &Self) {
        self.programs.extend(other.programs.clone());
        if let (Some(ours), Some(theirs)) = (&mut self.inputs, &other.inputs) {
            ours.complete_with(theirs);
        }
    }
}

/// Returns the folders that have the code and the settings of the scenario's commands, and of `attached`.
pub(crate) fn source_folders(scenario: &Scenario, attached: &[String]) -> BTreeSet<PathBuf> {
    trees(scenario, attached).into_iter().flat_map(|tree| tree.folders).collect::<BTreeSet<_>>()
}

fn trees(scenario: &Scenario, attached: &[String]) -> Vec<Tree> {
    let application = &scenario.application;
    let mut trees = Vec::new();
    if application.commands().next().is_some() {
        let root = scenario.working_directory();
        let mounted = Vec::from_iter(application.mounted_paths().map(|path| path.display().to_string()));
        let mut by_folder = BTreeMap::from_iter([(root.clone(), Vec::from_iter(&mounted))]);
        for command in application.commands().filter(|command| command.container.is_none()) {
            let words = by_folder.entry(command.working_directory(&root)).or_default();
            words.extend(command.words.iter().chain(command.env.values()));
        }

        let mut tree = Tree::search(&root, by_folder.remove(&root).unwrap_or_default());
        for (folder, words) in by_folder {
            tree.extend(Tree::search(&folder, words));
        }
        trees.push(tree);
    }

    if !attached.is_empty() {
        trees.push(Tree::search(Path::new("."), attached));
    }
    trees
}

/// Returns the inputs that are known without a run. `commands` is the text of the scenario's commands.
fn inputs_before_runs(checkout: &Checkout, trees: &[Tree], commands: &str) -> Inputs {
    let mut variables = checkout.variables_in(&mask_settings(commands));
    for tree in trees {
        let compiled = tree.sources.iter().filter(|file| has_extension(file, &COMPILED_EXTENSIONS));
        for name in compiled.chain(&tree.scripts).filter_map(|file| checkout.input_name(file)) {
            variables.extend(checkout.version_of(&name).variables);
        }
    }

    let files = trees.iter().flat_map(|tree| &tree.settings).chain(&checkout.env_files);
    let names = files.filter_map(|file| checkout.input_name(file)).filter(|name| checkout.may_record(name));
    Inputs::new(variables, names.map(|name| (name.clone(), checkout.version_of(&name))).collect::<BTreeMap<_, _>>())
}

/// Joins the parts of a scenario that can refer to variables. A value follows its name, which may mark it as secret.
fn text_with_references(application: &Application, attached: &[String]) -> String {
    let mut lines = Vec::from_iter(application.credentials.iter().map(|login| login.user.clone()));
    for command in application.commands() {
        lines.push(command.words.join(" "));
        lines.extend(command.env.iter().map(|(name, value)| format!("{name}={value}")));
    }
    lines.push(attached.join(" "));
    lines.join("\n")
}

/// The files of the commands that share a working directory.
#[derive(Default)]
struct Tree {
    root: PathBuf,
    sources: BTreeSet<PathBuf>,
    programs: BTreeSet<PathBuf>,
    /// The sources that a command names.
    scripts: BTreeSet<PathBuf>,
    settings: BTreeSet<PathBuf>,
    /// The folders that were searched.
    folders: BTreeSet<PathBuf>,
}

impl Tree {
    /// Searches `root`, and the files and folders that `words` name.
    fn search<'a>(root: &Path, words: impl IntoIterator<Item = &'a String>) -> Self {
        let root = root.canonicalize().unwrap_or_else(|_| root.to_owned());
        let mut tree = Self { root: root.clone(), ..Self::default() };
        let mut folders = VecDeque::from([root]);
        for word in words {
            // A word can be a shell script, an option with its value, or a search path.
            let parts = word.split(|c: char| c.is_whitespace() || "\"';:=&|()".contains(c));
            folders.extend(parts.chain([word.as_str()]).filter_map(|name| tree.add_named(name)));
        }

        while tree.folders.len() < FOLDERS_MAX
            && let Some(folder) = folders.pop_front()
        {
            if tree.folders.insert(folder.clone()) {
                folders.extend(tree.add_sources_in(&folder));
            }
        }
        tree
    }

    fn extend(&mut self, other: Self) {
        self.sources.extend(other.sources);
        self.programs.extend(other.programs);
        self.scripts.extend(other.scripts);
        self.settings.extend(other.settings);
        self.folders.extend(other.folders);
    }

    /// Adds the file that a command names. Returns a folder in which there may be more of its code.
    fn add_named(&mut self, name: &str) -> Option<PathBuf> {
        let path = self.root.join(name).canonicalize().ok().filter(|_| !name.is_empty())?;
        // A path that leaves the working directory from the root, such as /usr/bin/python3, belongs to the machine.
        let from_root = relative_path(&self.root, &path);
        let is_absolute_elsewhere = Path::new(name).is_absolute() && !path.starts_with(&self.root);
        let is_outside = from_root.is_absolute() || is_absolute_elsewhere;
        let is_in = |is_kind: fn(&Path) -> bool| {
            from_root.ancestors().filter(|it| it.file_name().is_some()).any(|it| is_kind(&self.root.join(it)))
        };
        let is_system_file = is_outside && !has_source_name(&path);
        if is_in(is_library_folder) || is_system_file {
            return None;
        }
        let is_built = is_in(is_build_folder);
        if path.is_dir() {
            return (!is_built).then_some(path);
        }
        let is_code = has_source_name(&path) || is_script(&path);
        if is_code && !is_built {
            self.sources.insert(path.clone());
            self.scripts.insert(path.clone());
            return path.parent().map(Path::to_owned);
        }
        let is_program = is_code || is_executable(&path) || has_extension(&path, &NAMED_EXTENSIONS);
        if is_program {
            self.programs.insert(path);
        }
        None
    }

    /// Adds the source files of `folder`, and returns its subfolders that may have more.
    fn add_sources_in(&mut self, folder: &Path) -> Vec<PathBuf> {
        let entries = fs::read_dir(folder).into_iter().flatten().flatten();
        let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).filter(|path| !is_hidden(path)).collect();
        paths.sort();
        let (mut subfolders, files): (Vec<_>, Vec<_>) = paths.into_iter().partition(|path| path.is_dir());
        self.settings.extend(files.iter().filter(|file| has_settings_name(file, &self.root)).cloned());
        self.settings.extend(Some(folder.join(".env")).filter(|file| file.is_file()));
        self.sources.extend(files.into_iter().filter(|file| has_source_name(file) || is_script(file)));
        let is_generated = |it: &Path| is_library_folder(it) || is_build_folder(it) || is_result_folder(it);
        subfolders.retain(|it| !is_generated(it));
        subfolders.iter().filter_map(|it| it.canonicalize().ok()).collect()
    }

    /// Returns the hash of each of `files` that can be read, by its path from the root.
    fn hashes(&self, files: &BTreeSet<PathBuf>) -> BTreeMap<String, String> {
        let name = |file| relative_path(&self.root, file).to_string_lossy().into_owned();
        // Opening a named pipe would block.
        files
            .iter()
            .filter(|file| file.is_file())
            .filter_map(|file| Some((name(file), hash_of(file).ok()?)))
            .collect::<BTreeMap<_, _>>()
    }
}

fn hash_of(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let mut hasher = Xxh3::new();
    let mut buffer = vec![0; 64 << 10];
    loop {
        match file.read(&mut buffer)? {
            0 => return Ok(format!("{:016x}", hasher.digest())),
            count => hasher.update(&buffer[..count]),
        }
    }
}

fn has_source_name(file: &Path) -> bool {
    has_extension(file, &SOURCE_EXTENSIONS) || has_name(file, &SOURCE_NAMES)
}

/// Recognizes lock files, and settings such as `config/default.json`, that are not among the sources.
fn has_settings_name(file: &Path, root: &Path) -> bool {
    // A policy, a baseline and results may change without new runs.
    if has_source_name(file)
        || has_first_word(file, &["gate", "baseline"])
        || has_name(file, &["run.json", "drawn.toml"])
    {
        return false;
    }
    if has_extension(file, &DEPENDENCY_EXTENSIONS) || DEPENDENCY_NAMES.split(' ').any(|name| file.ends_with(name)) {
        return true;
    }

    let mut names = file.ancestors().take_while(|path| !root.starts_with(path));
    has_extension(file, &["json", "toml", "txt", "xml"]) && names.any(|path| has_first_word(path, &SETTINGS_WORDS))
}

fn has_first_word(path: &Path, words: &[&str]) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    name.split(['.', '-', '_']).next().is_some_and(|first| words.contains(&first))
}

fn is_script(file: &Path) -> bool {
    let mut start = [0; 2];
    let may_be_script = file.extension().is_none() && file.is_file();
    let has_shebang = |mut file: File| file.read_exact(&mut start).is_ok() && start == *b"#!";
    may_be_script && File::open(file).is_ok_and(has_shebang)
}

fn is_executable(file: &Path) -> bool {
    file.metadata().is_ok_and(|it| it.permissions().mode() & 0o111 != 0)
}

fn is_library_folder(folder: &Path) -> bool {
    has_name(folder, &LIBRARY_FOLDERS) || folder.join("pyvenv.cfg").exists() || folder.join("conda-meta").exists()
}

fn is_build_folder(folder: &Path) -> bool {
    has_name(folder, &BUILD_FOLDERS)
}

fn is_result_folder(folder: &Path) -> bool {
    folder.join("sweep.json").exists() && folder.join("junit.xml").exists()
}

fn is_hidden(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"."))
}

fn has_name(path: &Path, names: &[&str]) -> bool {
    path.file_name().is_some_and(|name| names.iter().any(|it| name == *it))
}

fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    file.extension().is_some_and(|extension| extensions.iter().any(|it| extension == *it))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 9] = [
        "shop/app.py",
        "shop/billing/tax.py",
        "shop/build/app.jar",
        "shop/build/generated.py",
        "shop/node_modules/lib/index.js",
        "shop/gate.toml",
        "shop/state.db",
        "tools/check.sh",
        "tools/lib.sh",
    ];

    /// Returns the version of a new checkout, in which `edit` has run.
    fn version(edit: impl FnOnce(&Path)) -> CodeVersion {
        let checkout = tempfile::tempdir().unwrap();
        for file in FILES.map(|name| checkout.path().join(name)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "old").unwrap();
        }
        edit(checkout.path());
        let text = "version = 1\nname = 's'\nrun.duration = '1s'\ncluster.nodes = 1\n\
                    processes = [{ name = 'p', command = ['java', '-jar', 'build/app.jar', '--db=state.db'] }]\n\
                    checks = [{ name = 'c', command = ['sh', '-c', 'sh ../tools/check.sh; true'] }]";
        let path = checkout.path().join("shop/s.toml");
        CodeVersion::of(&Scenario::parse(&path.to_string_lossy(), text).unwrap(), &[]).unwrap()
    }

    #[test]
    fn only_sources_and_named_programs_change_the_version() {
        let old = version(|_| {});
        let counts = |file: &&str| version(|at| fs::write(at.join(file), "new").unwrap()).difference(&old).is_some();
        assert_eq!(
            FILES.into_iter().filter(counts).collect::<Vec<_>>(),
            ["shop/app.py", "shop/billing/tax.py", "shop/build/app.jar", "tools/check.sh", "tools/lib.sh"]
        );
    }

    #[test]
    fn a_missing_source_file_is_a_change_and_a_missing_program_is_not() {
        let without = |file| version(|at| fs::remove_file(at.join(file)).unwrap()).difference(&version(|_| {}));
        assert_eq!(without("shop/billing/tax.py"), Some(Difference::Sources));
        assert_eq!(without("shop/build/app.jar"), None);
    }
}
