//! Takes files out of the layer at the end of a run.
//!
//! A single run leaves its *result files* on the machine, such as a JUnit report. It must not leave the application's
//! *state*, such as an SQLite database, because a later run would start from that and could pass wrongly.
//!
//! A file is a result if no process has tried to read it or checked whether it exists. Reports and coverage files are
//! also recognized by their names. Empty files, links, removals and files in folders of libraries are discarded.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs, io,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use super::{Files, bytecode::is_bytecode, importer::is_library, shared::Look, usage::is_installed};
use crate::container::{CONTAINERS, FILES};

const REPORT_EXTENSIONS: [&str; 5] = ["html", "log", "tap", "trx", "xml"];
/// Coverage tools read their own files, and may share one between processes.
const COVERAGE_NAMES: [&str; 4] = [".coverage", "htmlcov", ".nyc_output", "cover.out"];
const COVERAGE_EXTENSIONS: [&str; 5] = ["exec", "gcda", "lcov", "profraw", "coverprofile"];

/// The regular files that a run has written outside its data folder.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct WrittenFiles {
    pub results: Vec<ResultFile>,
    pub state: Vec<PathBuf>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct ResultFile {
    pub path: PathBuf,
    pub mode: u32,
    pub contents: Arc<[u8]>,
}

/// How the commands have used the paths of the layer.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Results {
    /// The most that a program has tried to learn about each path. Snapshots share the map.
    #[serde(with = "crate::stored::shared")]
    looks: Arc<BTreeMap<OsString, Look>>,
}

impl Results {
    pub fn note_look(&mut self, path: &Path, look: Look) {
        let is_known = self.looks.get(path.as_os_str()).is_some_and(|known| *known >= look);
        if !is_known && !is_library(path) && !is_installed(path) {
            Arc::make_mut(&mut self.looks).insert(path.into(), look);
        }
    }

    pub fn adopt(&mut self, saved: &Self) {
        if self.looks.is_empty() {
            return self.clone_from(saved);
        }
        saved.looks.iter().for_each(|(path, look)| self.note_look(path.as_ref(), *look));
    }

    fn is_result(&self, path: &Path) -> bool {
        match self.looks.get(path.as_os_str()) {
            _ if is_library(path) || is_installed(path) => false,
            _ if self.is_coverage(path) => true,
            None => true,
            // A test runner checks the path of its report. Another file may mean that some work is done.
            Some(Look::Existence) => has_extension(path, &REPORT_EXTENSIONS),
            Some(Look::Contents) => false,
        }
    }

    fn is_coverage(&self, path: &Path) -> bool {
        let last_names = Vec::from_iter(path.iter().rev().take(2).map(|name| name.to_string_lossy()));
        let is_of_tool = |name: &str| COVERAGE_NAMES.contains(&name) || name.starts_with(".coverage.");
        if has_extension(path, &COVERAGE_EXTENSIONS) || last_names.iter().any(|name| is_of_tool(name)) {
            return true;
        }

        // An application may also have data with this name. Unlike a report, that data is read.
        let is_read = self.looks.get(path.as_os_str()) == Some(&Look::Contents);
        !is_read && last_names.iter().any(|name| name == "coverage" || name.starts_with("coverage."))
    }
}

impl Files {
    pub fn written_files(&self) -> WrittenFiles {
        let mut files = WrittenFiles::default();
        for (path, metadata) in self.regular_files_of_layer() {
            if !self.times.is_written(&metadata) || is_bytecode(&path) || path.starts_with(CONTAINERS) {
                continue;
            }
            if metadata.len() > 0
                && self.results.is_result(&path)
                && let Ok(contents) = fs::read(self.root.reach(&path))
            {
                files.results.push(ResultFile { path, mode: metadata.mode(), contents: contents.into() });
            } else {
                files.state.push(path);
            }
        }
        files
    }

    /// Returns the paths of the results and of the state.
    pub fn written_paths(&self) -> Vec<PathBuf> {
        let written = self.regular_files_of_layer().filter(|(_, metadata)| self.times.is_written(metadata));
        let paths = written.map(|(path, _)| path).filter(|path| self.layer.iter().all(|it| it.may_hold_data(path)));
        paths.filter(|path| !is_bytecode(path)).collect()
    }

    /// Copies the layer's regular files into `folder`, with their whole paths. A container's begin with its name.
    pub fn copy_layer_to(&self, folder: &Path) -> io::Result<()> {
        for (path, _) in self.regular_files_of_layer() {
            let copy = folder.join(path.strip_prefix(FILES).or(path.strip_prefix("/")).unwrap_or(&path));
            fs::create_dir_all(copy.parent().unwrap_or(folder))?;
            fs::copy(self.root.reach(&path), copy)?;
        }
        Ok(())
    }

    fn regular_files_of_layer(&self) -> impl Iterator<Item = (PathBuf, fs::Metadata)> {
        self.volume.list_layer().into_iter().filter(|(_, metadata)| metadata.is_file())
    }
}

fn has_extension(path: &Path, extensions: &[&str]) -> bool {
    extensions.iter().any(|extension| path.extension() == Some(extension.as_ref()))
}
