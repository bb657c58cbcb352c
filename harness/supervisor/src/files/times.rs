//! The file times that programs see.
//!
//! A file that a program has changed shows the virtual time of that change. Any other file was last changed in real
//! time, which is later than the start of the virtual clock. Such times are moved into the minute before the start, in
//! their real order, so that `make` still works. Folders show a fixed time, which a new entry does not change.
//!
//! Without a [layer](crate::layer), source files keep their real times. Interpreters store the time in their compiled
//! caches, which would outlive the run and could hide an edit. A script on the command line has no such cache.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs,
    os::unix::{ffi::OsStrExt, fs::MetadataExt},
    path::Path,
};

use serde::{Deserialize, Serialize};

use super::{bytecode::CACHE_FOLDER, importer::Importer};
use crate::{
    clock::{Nanos, SECOND},
    disk::NodeTimes,
    guest::{FileId, abi::Time, file_id},
    kernel::Restored,
};

/// Later real times are moved into this period before the start.
const WINDOW: Nanos = 60 * SECOND;
/// With this divisor, the window holds 63 years.
const COMPRESSION: u64 = 1 << 25;
const CACHED_SOURCES: [&str; 7] = ["py", "rb", "php", "js", "mjs", "cjs", "ts"];

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct FileTimes {
    /// The wall clock at virtual time zero.
    start: Nanos,
    changed: BTreeMap<FileId, Times>,
}

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Times {
    accessed: Shown,
    modified: Shown,
    changed: Shown,
}

/// The source of one time in a `stat` result.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Shown {
    /// The time is from before the run.
    #[default]
    Earlier,
    Virtual(Nanos),
    /// A program has set the real time to a value of its choice.
    Real,
}

/// The times that a call sets. `None` leaves a time as it is.
pub(super) struct NewTimes {
    pub accessed: Option<Shown>,
    pub modified: Option<Shown>,
}

/// The parts of a `stat` or `statx` result that decide its times.
pub(super) struct Status<'a> {
    pub file: FileId,
    pub mode: u32,
    pub accessed: &'a mut Time,
    pub modified: &'a mut Time,
    pub changed: &'a mut Time,
    pub born: Option<&'a mut Time>,
}

impl Times {
    /// Returns whether the file has last changed at or before `end`, and no program has chosen its times.
    pub fn are_before(self, end: Nanos) -> bool {
        [self.accessed, self.modified, self.changed].into_iter().all(|shown| match shown {
            Shown::Earlier => true,
            Shown::Virtual(time) => time <= end,
            Shown::Real => false,
        })
    }
}

impl FileTimes {
    pub fn new(start: Nanos) -> Self {
        Self { start, changed: BTreeMap::new() }
    }

    pub fn of(&self, file: FileId) -> Times {
        self.changed.get(&file).copied().unwrap_or_default()
    }

    pub fn set(&mut self, file: FileId, times: Times) {
        self.changed.insert(file, times);
    }

    pub fn note_creation(&mut self, file: FileId, now: Nanos) {
        let now = Shown::Virtual(now);
        self.changed.insert(file, Times { accessed: now, modified: now, changed: now });
    }

    pub fn note_write(&mut self, file: FileId, now: Nanos) {
        self.note_set_times(file, NewTimes { accessed: None, modified: Some(Shown::Virtual(now)) }, now);
    }

    pub fn note_set_times(&mut self, file: FileId, new: NewTimes, now: Nanos) {
        let times = self.changed.entry(file).or_default();
        times.accessed = new.accessed.unwrap_or(times.accessed);
        times.modified = new.modified.unwrap_or(times.modified);
        times.changed = Shown::Virtual(now);
    }

    /// Adds the times of saved files to those of their copies.
    pub fn adopt(&mut self, saved: &Self, restored: &Restored) {
        self.changed.extend(restored.files(&saved.changed));
    }

    /// Returns the times of a file for a [`Disk`](crate::disk::Disk). Times from before the run become its start.
    pub fn export(&self, metadata: &fs::Metadata) -> NodeTimes {
        let times = self.of(file_id(metadata));
        let modified = to_nanos(Time { seconds: metadata.mtime() as u64, fraction: metadata.mtime_nsec() as u64 });
        let time = |shown| match (shown, times.modified) {
            (Shown::Virtual(time), _) => time,
            // A read changes the real time of access, so only that of modification is the same in every run.
            (Shown::Real, Shown::Real) => modified,
            _ => self.start,
        };
        NodeTimes { accessed: time(times.accessed), modified: time(times.modified), changed: time(times.changed) }
    }

    pub fn import(&mut self, file: FileId, times: NodeTimes) {
        let [accessed, modified, changed] = [times.accessed, times.modified, times.changed].map(Shown::Virtual);
        self.changed.insert(file, Times { accessed, modified, changed });
    }

    /// Returns whether a program has written the file, or has set its time.
    pub fn is_written(&self, metadata: &fs::Metadata) -> bool {
        self.changed.get(&file_id(metadata)).is_some_and(|times| !matches!(times.modified, Shown::Earlier))
    }

    /// Returns the time that programs see for a regular file from before the run, if that is not its real time.
    pub fn moved_seconds(&self, metadata: &fs::Metadata) -> Option<u32> {
        let modified = to_nanos(Time { seconds: metadata.mtime() as u64, fraction: metadata.mtime_nsec() as u64 });
        let is_moved = modified > self.start.saturating_sub(WINDOW) && !self.is_written(metadata);
        is_moved.then(|| (self.moved(modified) / SECOND) as u32)
    }

    fn moved(&self, real: Nanos) -> Nanos {
        let window_start = self.start.saturating_sub(WINDOW);
        self.start.min(window_start + real.saturating_sub(window_start) / COMPRESSION)
    }

    /// Replaces the times in the result of a successful `stat`.
    pub fn patch(&self, status: Status, is_cached_source: impl FnOnce() -> bool) {
        let times = self.of(status.file);
        let window_start = self.start.saturating_sub(WINDOW);
        let is_regular = status.mode & libc::S_IFMT == libc::S_IFREG;
        let modified = to_nanos(*status.modified);
        let is_moved = modified > window_start && matches!(times.modified, Shown::Earlier);
        let keeps_real_times = is_moved && is_regular && is_cached_source();
        if keeps_real_times {
            return;
        }
        // Reads change the access time, so all three times derive from the modification time.
        let moved = if is_regular { self.moved(modified) } else { window_start };
        // No program can set the time of birth.
        let of_birth = if matches!(times.accessed, Shown::Real) { Shown::Earlier } else { times.accessed };
        let fields =
            [(status.accessed, times.accessed), (status.modified, times.modified), (status.changed, times.changed)];
        for (field, shown) in fields.into_iter().chain(status.born.map(|born| (born, of_birth))) {
            let time = match shown {
                Shown::Virtual(time) => time,
                Shown::Earlier if to_nanos(*field) > window_start => moved,
                Shown::Earlier | Shown::Real => continue,
            };
            *field = Time { seconds: time / SECOND, fraction: time % SECOND };
        }
    }
}

/// Returns 0 for a time before the Unix epoch. In `statx`, the upper half of the fraction is reserved.
fn to_nanos(time: Time) -> Nanos {
    let seconds = u64::try_from(time.seconds as i64).unwrap_or(0);
    seconds.saturating_mul(SECOND).saturating_add(u64::from(time.fraction as u32))
}

/// Returns whether an interpreter may compare the file's time with that in a compiled cache.
pub(super) fn is_cached_source(path: &Path, importer: &Importer) -> bool {
    if !CACHED_SOURCES.iter().any(|extension| path.extension() == Some(extension.as_ref())) {
        return false;
    }
    !importer.is_argument(path) || has_python_cache(path)
}

/// A script can also be imported as a module.
fn has_python_cache(source: &Path) -> bool {
    let prefix = [source.file_stem().map_or(&[][..], OsStr::as_bytes), b"."].concat();
    let mut caches = fs::read_dir(source.with_file_name(CACHE_FOLDER)).into_iter().flatten().flatten();
    caches.any(|cache| cache.file_name().as_bytes().starts_with(&prefix))
}
