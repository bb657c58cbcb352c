//! Keeps files that a program does not use from changing its run.
//!
//! Each name in a folder listing takes memory, so one more name moves the program's later objects. Python hashes
//! objects by address, so the order of a set of tasks or callbacks then changes. Python lists the script's folder at
//! its first import, whether or not the application cares about that folder. Therefore:
//!
//! - That listing has only the entries that can be imported.
//! - No listing has Ferret's reproducers or its default output folder.
//! - Python finds no `__pycache__` in the application's own folders, because compiling and loading leave different
//!   heaps.
//!
//! Any other listing is complete, and every file except those caches can be opened.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use crate::{
    Supervisor,
    files::reach,
    tracee::{Caller, FileId, Tracee, file_id},
};

/// The offsets of `d_reclen` and `d_name` in `struct linux_dirent64`.
const ENTRY_LENGTH: usize = 16;
const ENTRY_NAME: usize = 19;
const PYTHON_CACHE: &str = "__pycache__";
/// Before it lists a folder, Python's importer calls `stat` on it in each of two path hooks and in the finder.
const IMPORTER_STATS: u32 = 3;

/// The state that tells the listings of Python's importer from the others. It is empty for other programs.
#[derive(Default)]
pub(crate) struct Importer {
    /// False for programs that were started to write the caches.
    pub skips_caches: bool,
    /// The working directory and the script's folder, until the importer has listed them.
    unlisted: BTreeSet<FileId>,
    last_stat: Option<FileId>,
    /// How often in a row `last_stat` was the subject of a `stat`.
    stats: u32,
    /// The folder that the importer is listing.
    listing: Option<FileId>,
}

impl Importer {
    /// Returns the state of a process that has just executed a program.
    pub fn of(tracee: &Tracee) -> Self {
        let program = fs::read_link(format!("/proc/{}/exe", tracee.tid)).unwrap_or_default();
        if !program.file_name().is_some_and(|name| name.as_bytes().starts_with(b"python")) {
            return Self::default();
        }
        let command_line = tracee.proc_file("cmdline");
        let mut arguments = command_line.split('\0').skip(1);
        let skips_caches = !arguments.clone().any(|word| matches!(word, "compileall" | "py_compile"));
        let locate = |path: &str| reach(tracee, libc::AT_FDCWD, Path::new(path));
        let script = arguments.find_map(|word| Some(locate(word)).filter(|path| path.is_file()));
        let folders = [Some(locate(".")), script.map(|script| script.with_file_name("."))];
        let unlisted = folders.into_iter().flatten().flat_map(fs::metadata).map(|it| file_id(&it)).collect();
        Self { skips_caches, unlisted, ..Self::default() }
    }

    pub fn note_stat(&mut self, file: FileId) {
        self.stats = if self.last_stat == Some(file) { self.stats.saturating_add(1) } else { 1 };
        self.last_stat = Some(file);
    }

    /// Notes that the process opens a folder.
    pub fn note_open(&mut self, path: &Path) {
        let examined = self.last_stat.take().filter(|_| self.stats >= IMPORTER_STATS && path.is_absolute());
        self.listing = examined.filter(|folder| self.unlisted.remove(folder));
    }
}

impl Supervisor {
    /// Handles `getdents64`.
    pub(crate) fn list_folder(&mut self, caller: &Caller) -> io::Result<()> {
        let [fd, buffer, ..] = caller.args;
        let folder = PathBuf::from(caller.fd_path(fd));
        let is_import = self.process().importer.listing.is_some_and(|listed| caller.fd_id(fd) == Some(listed));
        while let Ok(length @ 1..) = usize::try_from(caller.execute()?) {
            let entries = caller.read(buffer, length)?;
            let mut shown = Vec::new();
            let mut rest = &entries[..];
            while let Some(&[low, high]) = rest.get(ENTRY_LENGTH..ENTRY_LENGTH + 2) {
                let (entry, following) = rest.split_at(u16::from_ne_bytes([low, high]).into());
                let name = entry[ENTRY_NAME..].split(|byte| *byte == 0).next().unwrap_or_default();
                let name = Path::new(OsStr::from_bytes(name));
                let is_hidden = is_ferrets(&folder, name)
                    || is_import && !is_importable(&folder, name)
                    || name == Path::new(PYTHON_CACHE) && self.is_hidden_cache(caller, fd as i32, name);
                if !is_hidden {
                    shown.extend_from_slice(entry);
                }
                rest = following;
            }
            if !shown.is_empty() {
                caller.write(buffer, &shown)?;
                return caller.answer(shown.len() as i64);
            }
            // An empty result would end the listing.
            caller.reenter()?;
        }
        Ok(())
    }

    /// Returns whether the caller is Python, and `path` is in a `__pycache__` of the application's own code.
    pub(crate) fn is_hidden_cache(&mut self, caller: &Caller, base: i32, path: &Path) -> bool {
        let cache = path.ancestors().find(|folder| folder.ends_with(PYTHON_CACHE));
        let Some(sources) = cache.and_then(Path::parent) else { return false };
        if !self.process().importer.skips_caches || is_library(sources) {
            return false;
        }
        let sources = reach(caller, base, sources).canonicalize().unwrap_or_default();
        sources.starts_with(&self.command().folder) && !is_library(&sources)
    }
}

/// Returns whether `folder` belongs to a Python installation or a virtual environment.
fn is_library(folder: &Path) -> bool {
    let folder = folder.to_string_lossy();
    ["/lib/python", "/lib64/python", "/site-packages", "/dist-packages"].iter().any(|part| folder.contains(part))
}

/// Returns whether an entry is a reproducer, or a folder that exists only for Ferret's output.
fn is_ferrets(folder: &Path, name: &Path) -> bool {
    let has_only_output = || {
        let entries = fs::read_dir(folder.join(name)).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name()).eq(["ferret"])
    };
    name.as_os_str().as_bytes().ends_with(b".repro.toml") || name == Path::new("target") && has_only_output()
}

/// Returns whether an entry can be a Python module or package.
fn is_importable(folder: &Path, name: &Path) -> bool {
    match name.extension() {
        Some(extension) if ["py", "pyc", "so"].iter().any(|it| extension == *it) => true,
        _ => !name.as_os_str().as_bytes().contains(&b'.') && folder.join(name).is_dir(),
    }
}
