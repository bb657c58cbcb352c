//! The file times that programs see.
//!
//! A file that a program has changed shows the virtual time of that change. Any other file was last changed in real
//! time, which is later than the start of the virtual clock. Such times are moved into the minute before the start, in
//! their real order, so that `make` still works. Folders show a fixed time, which a new entry does not change.
//!
//! Source files keep their real times. Interpreters store the time in their compiled caches, so they would compile each
//! library again or miss an edit. A script on the command line has no such cache.

use std::{
    collections::BTreeMap,
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use super::reach_argument;
use crate::{
    clock::{Nanos, SECOND},
    guest::{
        Caller, FileId, GuestPtr,
        abi::{Statx, Time},
        call::{PathAt, StatLayout, Unit},
        memory::field,
        x86_64::Stat,
    },
};

/// Later real times are moved into this period before the start.
const WINDOW: Nanos = 60 * SECOND;
/// With this divisor, the window holds 63 years.
const COMPRESSION: u64 = 1 << 25;
const CACHED_SOURCES: [&str; 7] = ["py", "rb", "php", "js", "mjs", "cjs", "ts"];

pub(super) struct FileTimes {
    /// The wall clock at virtual time zero.
    start: Nanos,
    changed: BTreeMap<FileId, Times>,
}

#[derive(Clone, Copy, Default)]
struct Times {
    accessed: Shown,
    modified: Shown,
    changed: Shown,
}

/// The source of one time in a `stat` result.
#[derive(Clone, Copy, Default)]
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
struct Status {
    file: FileId,
    is_regular: bool,
    accessed: GuestPtr<Time>,
    modified: GuestPtr<Time>,
    changed: GuestPtr<Time>,
    born: Option<GuestPtr<Time>>,
}

impl FileTimes {
    pub fn new(start: Nanos) -> Self {
        Self { start, changed: BTreeMap::new() }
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

    /// Replaces the times in the result of a successful `stat` of `at`, and returns the file.
    pub fn patch(&self, caller: &Caller, at: PathAt, layout: StatLayout) -> io::Result<FileId> {
        let status = Status::read(caller, layout)?;
        let times = self.changed.get(&status.file).copied().unwrap_or_default();
        let window_start = self.start.saturating_sub(WINDOW);
        let real = |pointer| caller.read_time(pointer, Unit::Nanos).unwrap_or(0);
        let modified = real(status.modified);
        let is_moved = modified > window_start && matches!(times.modified, Shown::Earlier);
        let keeps_real_times = is_moved && status.is_regular && is_cached_source(caller, at);
        if keeps_real_times {
            return Ok(status.file);
        }
        // Reads change the access time, so all three times derive from the modification time.
        let offset = if status.is_regular { modified.saturating_sub(window_start) / COMPRESSION } else { 0 };
        let moved = self.start.min(window_start + offset);
        let born = status.born.map(|pointer| (pointer, times.accessed));
        let fields =
            [(status.accessed, times.accessed), (status.modified, times.modified), (status.changed, times.changed)];
        for (pointer, shown) in fields.into_iter().chain(born) {
            match shown {
                Shown::Virtual(time) => caller.write_time(pointer, time, Unit::Nanos)?,
                Shown::Real if Some(pointer) != status.born => {}
                _ if real(pointer) > window_start => caller.write_time(pointer, moved, Unit::Nanos)?,
                _ => {}
            }
        }
        Ok(status.file)
    }
}

impl Status {
    fn read(caller: &Caller, layout: StatLayout) -> io::Result<Self> {
        let is_regular = |mode: u32| mode & libc::S_IFMT == libc::S_IFREG;
        Ok(match layout {
            StatLayout::Stat(output) => {
                let stat = caller.read(output)?;
                Self {
                    file: (stat.device, stat.inode),
                    is_regular: is_regular(stat.mode),
                    accessed: field!(output, Stat.accessed),
                    modified: field!(output, Stat.modified),
                    changed: field!(output, Stat.changed),
                    born: None,
                }
            }
            StatLayout::Statx(output) => {
                let stat = caller.read(output)?;
                Self {
                    file: (libc::makedev(stat.device_major, stat.device_minor), stat.inode),
                    is_regular: is_regular(stat.mode.into()),
                    accessed: field!(output, Statx.accessed),
                    modified: field!(output, Statx.modified),
                    changed: field!(output, Statx.changed),
                    born: Some(field!(output, Statx.born)),
                }
            }
        })
    }
}

/// Returns whether an interpreter may compare the file's time with that in a compiled cache.
fn is_cached_source(caller: &Caller, at: PathAt) -> bool {
    let Ok(path) = reach_argument(caller, at) else { return false };
    let path: PathBuf = if path.extension().is_some() { path } else { fs::read_link(&path).unwrap_or(path) };
    if !CACHED_SOURCES.iter().any(|extension| path.extension() == Some(extension.as_ref())) {
        return false;
    }
    let command_line = caller.proc_file("cmdline");
    let is_script = command_line.split('\0').any(|word| Path::new(word).file_name() == path.file_name());
    !is_script || has_python_cache(&path)
}

/// A script can also be imported as a module.
fn has_python_cache(source: &Path) -> bool {
    let prefix = [source.file_stem().map_or(&[][..], OsStr::as_bytes), b"."].concat();
    let mut caches = fs::read_dir(source.with_file_name("__pycache__")).into_iter().flatten().flatten();
    caches.any(|cache| cache.file_name().as_bytes().starts_with(&prefix))
}
