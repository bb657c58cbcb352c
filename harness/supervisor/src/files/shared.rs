//! Detects that a run sees the files of another run. That can happen only for files outside the [layer](crate::layer).

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use serde::{Deserialize, Serialize};

/// Like the files themselves, this is common to all runs of the process.
static CHANGES: Mutex<BTreeMap<PathBuf, Change>> = Mutex::new(BTreeMap::new());
static RUNS: AtomicU64 = AtomicU64::new(0);

struct Change {
    /// The runs on which the present state of the file depends.
    runs: BTreeSet<u64>,
    /// Whether the file did not exist before the first run.
    is_new: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Edit {
    Create,
    /// The file is truncated to zero.
    Empty,
    Modify,
    Remove,
}

/// The information that a program gets about a file.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Look {
    Existence,
    Contents,
}

pub(super) struct SharedFiles {
    run: u64,
    /// By the name of a command, the first shared file that it has changed.
    pub changed: BTreeMap<String, PathBuf>,
    /// The files that this run has seen after another run had changed them.
    pub seen: BTreeMap<PathBuf, Look>,
}

impl SharedFiles {
    pub fn new() -> Self {
        Self { run: RUNS.fetch_add(1, Relaxed), changed: BTreeMap::new(), seen: BTreeMap::new() }
    }

    pub fn note_change(&mut self, path: &Path, command: &str, edit: Edit) {
        self.changed.entry(command.to_owned()).or_insert_with(|| path.to_owned());

        let mut changes = changes();
        let first = Change { runs: BTreeSet::new(), is_new: edit == Edit::Create };
        let change = changes.entry(path.to_owned()).or_insert(first);
        if edit != Edit::Modify {
            change.runs.clear();
            // A start-up may look for an old file only to remove it.
            self.seen.retain(|seen, look| seen != path || *look == Look::Contents);
        }
        change.runs.insert(self.run);
        if edit == Edit::Remove && change.is_new {
            changes.remove(path);
        }
    }

    pub fn note_look(&mut self, path: &Path, look: Look) {
        let is_of_other_run = changes().get(path).is_some_and(|change| change.runs.iter().any(|run| *run != self.run));
        // The entries of a folder count by themselves.
        if is_of_other_run && !path.is_dir() {
            let deepest = self.seen.entry(path.to_owned()).or_insert(look);
            *deepest = look.max(*deepest);
        }
    }
}

fn changes() -> MutexGuard<'static, BTreeMap<PathBuf, Change>> {
    CHANGES.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns whether a run that looks at another run's file, and then replaces and reads it, has seen that file.
    fn sees_other_run(path: &str, look: Look) -> bool {
        let path = Path::new(path);
        SharedFiles::new().note_change(path, "worker", Edit::Create);

        let mut second = SharedFiles::new();
        second.note_look(path, look);
        second.note_change(path, "worker", Edit::Remove);
        second.note_change(path, "worker", Edit::Create);
        second.note_look(path, Look::Contents);
        !second.seen.is_empty()
    }

    #[test]
    fn a_run_may_remove_the_file_of_another_but_not_read_it() {
        assert!(sees_other_run("/app/read.db", Look::Contents));
        assert!(!sees_other_run("/app/reset.db", Look::Existence));
    }
}
