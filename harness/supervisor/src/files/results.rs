//! Takes files out of the layer at the end of a run.
//!
//! A single run leaves its *result files* on the machine, such as a JUnit report. It must not leave the application's
//! *state*, such as an SQLite database, because a later run would start from that and could pass wrongly.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{Files, bytecode::is_bytecode, importer::is_library, shared::Look, usage::is_installed};

/// Coverage tools read their own files, and may share one between processes.
const COVERAGE_NAMES: [&str; 4] = ["coverage", "htmlcov", ".nyc_output", "cover.out"];
const COVERAGE_EXTENSIONS: [&str; 5] = ["exec", "gcda", "lcov", "profraw", "coverprofile"];

/// The regular files that a run has written outside its data folder.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct WrittenFiles {
    pub results: Vec<ResultFile>,
    pub state: Vec<PathBuf>,
}

#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct ResultFile {
    pub path: PathBuf,
    pub mode: u32,
    pub contents: Arc<[u8]>,
}

/// How the commands have used the paths of the layer.
#[derive(Clone, Default)]
pub(super) struct Results {
    /// Snapshots share the map.
    uses: Arc<BTreeMap<OsString, Use>>,
    /// The commands that did not end by themselves.
    pub stopped: BTreeSet<String>,
}

#[derive(Clone, Default)]
struct Use {
    commands: BTreeSet<String>,
    /// The most that any of them has tried to learn.
    look: Option<Look>,
}

impl Results {
    pub fn note_use(&mut self, path: &Path, command: &str) {
        self.note(path, command, None);
    }

    pub fn note_look(&mut self, path: &Path, command: &str, look: Look) {
        self.note(path, command, Some(look));
    }

    pub fn adopt(&mut self, saved: &Self) {
        if self.uses.is_empty() {
            return self.clone_from(saved);
        }
        for (path, used) in saved.uses.iter() {
            used.commands.iter().for_each(|command| self.note(path.as_ref(), command, used.look));
        }
    }

    fn note(&mut self, path: &Path, command: &str, look: Option<Look>) {
        let is_known = |used: &Use| used.look >= look && used.commands.contains(command);
        if is_library(path) || self.uses.get(path.as_os_str()).is_some_and(is_known) || is_installed(path) {
            return;
        }
        let used = Arc::make_mut(&mut self.uses).entry(path.into()).or_default();
        used.commands.insert(command.to_owned());
        used.look = used.look.max(look);
    }

    fn is_result(&self, path: &Path) -> bool {
        let Some(Use { commands, look }) = self.uses.get(path.as_os_str()) else { return false };
        match look {
            _ if is_coverage(path) => true,
            None => true,
            // A test runner checks the path of its report. For a service, the file may mean that some work is done.
            Some(Look::Existence) => commands.len() == 1 && commands.is_disjoint(&self.stopped),
            Some(Look::Contents) => false,
        }
    }
}

impl Files {
    pub fn note_stop(&mut self, command: &str) {
        self.results.stopped.insert(command.to_owned());
    }

    pub fn written_files(&self) -> WrittenFiles {
        let mut files = WrittenFiles::default();
        for (path, metadata) in self.regular_files_of_layer() {
            if !self.times.is_written(&metadata) || is_bytecode(&path) {
                continue;
            }
            if self.results.is_result(&path)
                && let Ok(contents) = fs::read(self.root.reach(&path))
            {
                files.results.push(ResultFile { path, mode: metadata.mode(), contents: contents.into() });
            } else {
                files.state.push(path);
            }
        }
        files
    }

    /// Copies the layer's regular files into `folder`, with their whole paths.
    pub fn copy_layer_to(&self, folder: &Path) -> io::Result<()> {
        for (path, _) in self.regular_files_of_layer() {
            let copy = folder.join(path.strip_prefix("/").unwrap_or(&path));
            fs::create_dir_all(copy.parent().unwrap_or(folder))?;
            fs::copy(self.root.reach(&path), copy)?;
        }
        Ok(())
    }

    fn regular_files_of_layer(&self) -> impl Iterator<Item = (PathBuf, fs::Metadata)> {
        self.volume.list_layer().into_iter().filter(|(_, metadata)| metadata.is_file())
    }
}

fn is_coverage(path: &Path) -> bool {
    let mut last_names = path.iter().rev().take(2).map(|name| name.to_string_lossy());
    let is_named = |name: &str| COVERAGE_NAMES.contains(&name) || name.trim_start_matches('.').starts_with("coverage.");
    COVERAGE_EXTENSIONS.iter().any(|extension| path.extension() == Some(extension.as_ref()))
        || last_names.any(|name| name == ".coverage" || is_named(&name))
}
