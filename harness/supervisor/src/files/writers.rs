//! Notes which commands write files. Unlike the tracking of unsynced changes, this is always on.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use serde::{Deserialize, Serialize};

use crate::{clock::Nanos, guest::FileId, kernel::Restored};

/// The writes within this time count as one, such as those of a transaction and its journal.
const BURST: Nanos = 20_000_000;
/// A snapshot copies the times, so a command has at most this many. The last one is always that of its last burst.
const BURSTS_MAX: usize = 1_000;
/// A process has few databases, but it can write one file for each message.
const NAMES_MAX: usize = 64;

/// For each file of the run that was written after the start-up, the names of the commands that have ever
/// opened it. Each such set has the names of its first files, without their folders.
pub type FileWriters = BTreeMap<BTreeSet<String>, BTreeSet<String>>;

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Writers {
    files: BTreeMap<FileId, FileUse>,
    /// This is kept apart from `files`, because a snapshot drops the ids of deleted files.
    pub sets: FileWriters,
    /// For each command, when it has begun each burst of writes.
    bursts: BTreeMap<String, Vec<Nanos>>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct FileUse {
    name: String,
    commands: BTreeSet<String>,
    /// Whether `sets` has `commands`.
    is_listed: bool,
}

impl FileUse {
    fn list_in(&self, sets: &mut FileWriters) {
        let names = sets.entry(self.commands.clone()).or_default();
        if names.len() < NAMES_MAX {
            names.insert(self.name.clone());
        }
    }
}

impl Writers {
    /// Returns whether [`Self::note`] would change nothing.
    pub fn knows(&self, file: FileId, command: &str) -> bool {
        self.files.get(&file).is_some_and(|known| known.is_listed && known.commands.contains(command))
    }

    /// Notes that a command writes a file of the run, or opens it for that.
    pub fn note(&mut self, file: FileId, path: &Path, command: &str) {
        let known = self.files.entry(file).or_default();
        known.name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        known.commands.insert(command.to_owned());
        known.is_listed = true;
        known.list_in(&mut self.sets);
    }

    pub fn note_time(&mut self, command: &str, now: Nanos) {
        if self.times(command).last().is_some_and(|last| now < last + BURST) {
            return;
        }

        let times = self.bursts.entry(command.to_owned()).or_default();
        times.truncate(BURSTS_MAX - 1);
        times.push(now);
    }

    pub fn times(&self, command: &str) -> &[Nanos] {
        self.bursts.get(command).map_or(&[], Vec::as_slice)
    }

    /// Notes that a command opens a file of the run for reading.
    pub fn note_reader(&mut self, file: FileId, command: &str) {
        let known = self.files.entry(file).or_default();
        if known.commands.insert(command.to_owned()) && known.is_listed {
            known.list_in(&mut self.sets);
        }
    }

    /// Forgets an earlier file that had the same id.
    pub fn note_creation(&mut self, file: FileId) {
        self.files.remove(&file);
    }

    pub fn end_start_up(&mut self) {
        self.sets.clear();
        self.files.values_mut().for_each(|known| known.is_listed = false);
    }

    pub fn adopt(&mut self, saved: &Self, restored: &Restored) {
        self.files.extend(restored.files(&saved.files));
        for (commands, names) in &saved.sets {
            self.sets.entry(commands.clone()).or_default().extend(names.iter().cloned());
        }
        for (command, saved_times) in &saved.bursts {
            let times = self.bursts.entry(command.clone()).or_default();
            times.extend(saved_times);
            times.sort();
            times.dedup();
        }
    }
}
