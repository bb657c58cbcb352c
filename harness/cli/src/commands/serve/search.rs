//! Finds the folders with results, at any depth.
//!
//! The search is breadth-first and bounded, so a huge tree can neither stall the server nor hide the results beside it.
//! It follows no symbolic link, so it cannot loop or leave the served folder.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs, io,
    path::{Path, PathBuf},
};

use crate::{
    files::layout::{RUN_FILE, SWEEP_FILE},
    terminal::escape::Shown,
};

/// The search opens no further folder after this many directory entries. The folders of runs do not count.
pub(super) const ENTRIES_MAX: usize = 300_000;
/// Large folders of other tools.
const SKIPPED: [&str; 5] = ["node_modules", ".git", ".venv", "site-packages", ".fingerprint"];

#[derive(Default)]
pub(super) struct Search {
    /// The folders that have a `sweep.json`.
    pub(super) sweeps: BTreeSet<PathBuf>,
    /// The folders of runs, by an output folder that has no `sweep.json`.
    pub(super) unfinished: BTreeMap<PathBuf, Vec<PathBuf>>,
    /// The folders that were not searched, each with the reason.
    pub(super) unsearched: Vec<String>,
    root: PathBuf,
    queue: VecDeque<PathBuf>,
    entries: usize,
}

impl Search {
    /// Searches `root`, which must be a canonical path.
    pub(super) fn run(root: &Path, entries_max: usize) -> Self {
        let mut search = Self { root: root.to_owned(), ..Self::default() };
        search.add_folder(root.to_owned());
        while let Some(folder) = search.queue.pop_front() {
            if search.entries >= entries_max {
                search.skip(&folder, "the search has reached its limit of files");
            } else if let Err(error) = search.read(&folder) {
                search.skip(&folder, &error.to_string());
            }
        }
        search
    }

    fn read(&mut self, folder: &Path) -> io::Result<()> {
        for entry in fs::read_dir(folder)? {
            let entry = entry?;
            let path = entry.path();
            let name = entry.file_name();
            let kind = entry.file_type()?;
            self.entries += usize::from(!is_seed_folder(&path));
            if kind.is_dir() {
                match name.to_str() {
                    None => self.skip(&path, "its name is not UTF-8"),
                    Some(name) if SKIPPED.contains(&name) => self.skip(&path, "it belongs to another tool"),
                    Some(_) => self.add_folder(path),
                }
            } else if name == SWEEP_FILE {
                self.sweeps.insert(folder.to_owned());
            } else if kind.is_symlink() && self.is_outside_folder(&path) {
                self.skip(&path, "it is a link that leaves the served folder");
            }
        }
        Ok(())
    }

    fn add_folder(&mut self, folder: PathBuf) {
        if !is_seed_folder(&folder) || !folder.join(RUN_FILE).exists() {
            self.queue.push_back(folder);
            return;
        }
        let output = folder.ancestors().nth(2).filter(|it| it.starts_with(&self.root)).unwrap_or(&self.root);
        if !output.join(SWEEP_FILE).exists() {
            self.unfinished.entry(output.to_owned()).or_default().push(folder);
        }
    }

    fn is_outside_folder(&self, link: &Path) -> bool {
        fs::canonicalize(link).is_ok_and(|target| target.is_dir() && !target.starts_with(&self.root))
    }

    fn skip(&mut self, folder: &Path, why: &str) {
        self.unsearched.push(format!("{}: {why}", relative(&self.root, folder).shown()));
    }
}

/// Returns the path of `folder` in `root`, or `.` for `root` itself.
pub(super) fn relative<'a>(root: &Path, folder: &'a Path) -> &'a Path {
    if folder == root { Path::new(".") } else { folder.strip_prefix(root).unwrap_or(folder) }
}

fn is_seed_folder(folder: &Path) -> bool {
    folder.file_name().and_then(|name| name.to_str()?.strip_prefix("seed-")?.parse::<u64>().ok()).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_keeps_shallow_results_and_names_the_rest() {
        let root = tempfile::tempdir().unwrap();
        for folder in ["a/b/c/d", "z"].map(|name| root.path().join(name)) {
            fs::create_dir_all(&folder).unwrap();
            fs::write(folder.join(SWEEP_FILE), "").unwrap();
        }
        let search = Search::run(root.path(), 5);
        assert_eq!(search.sweeps, BTreeSet::from([root.path().join("z")]));
        assert_eq!(search.unsearched, ["a/b/c: the search has reached its limit of files"]);
    }

    #[test]
    fn an_unreadable_folder_is_named() {
        let root = tempfile::tempdir().unwrap();
        let search = Search::run(&root.path().join("deleted"), ENTRIES_MAX);
        assert!(search.unsearched[0].starts_with(".: No such file"), "{:?}", search.unsearched);
    }
}
