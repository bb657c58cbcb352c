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

use crate::{
    Supervisor,
    call::{PathAt, StatLayout, Unit},
    clock::{Nanos, SECOND},
    files::reach_argument,
    tracee::{Caller, FileId},
    x86_64::{STAT_MODE, STAT_TIMES},
};

/// Later real times are moved into this period before the start.
const WINDOW: Nanos = 60 * SECOND;
/// With this divisor, the window holds 63 years.
const COMPRESSION: u64 = 1 << 25;
const CACHED_SOURCES: [&str; 7] = ["py", "rb", "php", "js", "mjs", "cjs", "ts"];

pub(crate) struct FileTimes {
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
pub(crate) enum Shown {
    /// The time is from before the run.
    #[default]
    Earlier,
    Virtual(Nanos),
    /// A program has set the real time to a value of its choice.
    Real,
}

/// The parts of a `stat` or `statx` result that decide its times.
struct Status {
    file: FileId,
    is_regular: bool,
    /// The addresses of the `timespec` fields.
    accessed: u64,
    modified: u64,
    changed: u64,
    born: Option<u64>,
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
        self.note_set_times(file, [None, Some(Shown::Virtual(now))], now);
    }

    /// Sets the access time and the modification time. `None` leaves a time as it is.
    pub fn note_set_times(&mut self, file: FileId, [accessed, modified]: [Option<Shown>; 2], now: Nanos) {
        let times = self.changed.entry(file).or_default();
        times.accessed = accessed.unwrap_or(times.accessed);
        times.modified = modified.unwrap_or(times.modified);
        times.changed = Shown::Virtual(now);
    }
}

impl Supervisor {
    /// Replaces the times in the result of a successful `stat` of `at`, and returns the file.
    pub(crate) fn patch_times(&self, caller: &Caller, at: PathAt, layout: StatLayout) -> io::Result<FileId> {
        let status = Status::read(caller, layout)?;
        let times = self.file_times.changed.get(&status.file).copied().unwrap_or_default();
        let window_start = self.file_times.start.saturating_sub(WINDOW);
        let real = |address| caller.read_time(address, Unit::Nanos).unwrap_or(0);
        let modified = real(status.modified);
        let is_moved = modified > window_start && matches!(times.modified, Shown::Earlier);
        if is_moved && status.is_regular && is_cached_source(caller, at) {
            return Ok(status.file);
        }
        // Reads change the access time, so all three times derive from the modification time.
        let offset = if status.is_regular { modified.saturating_sub(window_start) / COMPRESSION } else { 0 };
        let moved = self.file_times.start.min(window_start + offset);
        let born = status.born.map(|address| (address, times.accessed));
        let fields =
            [(status.accessed, times.accessed), (status.modified, times.modified), (status.changed, times.changed)];
        for (address, shown) in fields.into_iter().chain(born) {
            match shown {
                Shown::Virtual(time) => caller.write_time(address, time, Unit::Nanos)?,
                Shown::Real if Some(address) != status.born => {}
                _ if real(address) > window_start => caller.write_time(address, moved, Unit::Nanos)?,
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
                let [device, inode] = caller.read_words(output)?;
                Self {
                    file: (device, inode),
                    is_regular: is_regular(caller.read_int(output + STAT_MODE)?),
                    accessed: output + STAT_TIMES,
                    modified: output + STAT_TIMES + 16,
                    changed: output + STAT_TIMES + 32,
                    born: None,
                }
            }
            StatLayout::Statx(output) => {
                let [_, _, _, group_and_mode, inode, .., device] = caller.read_words::<18>(output)?;
                Self {
                    file: (libc::makedev(device as u32, (device >> 32) as u32), inode),
                    is_regular: is_regular((group_and_mode >> 32) as u32),
                    accessed: output + 64,
                    born: Some(output + 80),
                    changed: output + 96,
                    modified: output + 112,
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
