//! Lists the files from which the processes of a scenario can get a secret, before they have opened any.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
};

use ferret_scenario::{
    Scenario,
    environment::{Environment, passwords::FileKind},
};

use crate::processes::code::source_folders;

/// A file without a known extension counts up to this size, which is more than that of a private key.
const BARE_SECRET_BYTES_MAX: u64 = 4 << 10;

/// The folders are listed once in the life of the program, so that the output of one run is no input of the next.
static LISTED: Mutex<BTreeMap<String, Arc<BTreeMap<PathBuf, FileKind>>>> = Mutex::new(BTreeMap::new());

/// Returns the files of the wanted kinds.
pub(super) fn of(scenario: &Scenario, attached: &[String], is_wanted: fn(FileKind) -> bool) -> BTreeSet<PathBuf> {
    let commands = Vec::from_iter(scenario.application.commands());
    let key = format!("{:?} {commands:?} {attached:?}", scenario.working_directory());

    let mut listed = LISTED.lock().unwrap_or_else(PoisonError::into_inner);
    let files = listed.entry(key).or_insert_with(|| Arc::new(list(scenario, attached)));
    files.iter().filter(|(_, kind)| is_wanted(**kind)).map(|(path, _)| path.clone()).collect()
}

fn list(scenario: &Scenario, attached: &[String]) -> BTreeMap<PathBuf, FileKind> {
    let mut paths = named_files(scenario, attached);
    for folder in source_folders(scenario, attached) {
        paths.extend(fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()));
    }

    let mut files = BTreeMap::new();
    for path in paths {
        let Some(metadata) = path.metadata().ok().filter(fs::Metadata::is_file) else { continue };
        let kind = match FileKind::of(&path) {
            FileKind::Unknown | FileKind::Records if metadata.len() <= BARE_SECRET_BYTES_MAX && is_one_word(&path) => {
                FileKind::Settings
            }
            kind => kind,
        };
        files.insert(path, kind);
    }
    files
}

fn is_one_word(path: &Path) -> bool {
    fs::read_to_string(path).is_ok_and(|text| text.split_whitespace().count() == 1)
}

/// Returns the paths in the variables and the arguments, as in `KEY_FILE=/etc/shop/key.json`. They need not exist.
fn named_files(scenario: &Scenario, attached: &[String]) -> Vec<PathBuf> {
    let application = &scenario.application;
    let environment = Environment::of_checked(application);
    let folder = application.working_directory();

    let mut paths = Vec::from_iter(environment.inherited.values().chain(attached).map(PathBuf::from));
    for command in application.commands().filter(|command| command.container.is_none()) {
        let variables = environment.preview(command).unwrap_or_default();
        let arguments = command.words.iter().map(|word| word.rsplit('=').next().unwrap_or_default());
        let folder = command.working_directory(&folder);
        paths.extend(variables.values().map(String::as_str).chain(arguments).map(|name| folder.join(name)));
    }
    paths.extend(application.mounted_paths().map(|path| folder.join(path)));
    paths
}
