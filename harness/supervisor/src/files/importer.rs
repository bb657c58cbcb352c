//! Recognises the folder listings that Python makes to find modules and installed distributions.
//!
//! An application must see all files in its own listings. So a listing counts as Python's only on strong evidence:
//!
//! - The importer lists each folder once, by its absolute path, right after three `stat` calls on it.
//! - `importlib.metadata` opens a folder as a zip file if it cannot list it. A copy of the process is given that error,
//!   and is killed at its next system call.

use std::{
    collections::BTreeSet,
    fs, io,
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{reach, resolve};
use crate::guest::{
    Caller, Sysno, Tracee,
    call::{Call, FileCall},
    decode::decode,
    failure,
    sys::Request,
    tracee::Stop,
};

/// The importer calls `stat` in each of two path hooks, and in the finder.
const IMPORTER_STATS: u32 = 3;
/// Limits the cost for an application that lists its own folder again and again.
const PROBES_MAX: u32 = 8;

/// The purpose for which Python lists a folder.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(super) enum Search {
    Modules,
    Distributions,
}

/// The observations of one process.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Importer {
    /// The program's arguments, each followed by a zero byte.
    command_line: String,
    is_python: bool,
    skips_caches: bool,
    /// The application's likely part of `sys.path`: the working directory, the script's folder and `PYTHONPATH`.
    roots: BTreeSet<PathBuf>,
    /// The folders that the importer has listed.
    imported_from: BTreeSet<PathBuf>,
    last_stat: Option<PathBuf>,
    /// How often in a row `last_stat` was the subject of a `stat`.
    stats: u32,
    probes: u32,
    /// The folder that the process has opened last, if Python searches it.
    search: Option<(PathBuf, Search)>,
}

impl Importer {
    /// Returns the state of a process that has just executed a program.
    pub fn of(tracee: &Tracee) -> Self {
        let command_line = tracee.proc_file("cmdline");
        let program = fs::read_link(format!("/proc/{}/exe", tracee.tid)).unwrap_or_default();
        if !program.file_name().is_some_and(|name| name.as_bytes().starts_with(b"python")) {
            return Self { command_line, ..Self::default() };
        }
        let arguments = command_line.split('\0').skip(1);
        let skips_caches = !arguments.clone().any(|word| matches!(word, "compileall" | "py_compile"));
        let script = arguments.map(Path::new).find(|path| reach(tracee, libc::AT_FDCWD, path).is_file());
        let environment = tracee.proc_file("environ");
        let python_path = environment.split('\0').find_map(|variable| variable.strip_prefix("PYTHONPATH="));

        let mut roots = vec![PathBuf::from(".")];
        roots.extend(script.map(|script| script.with_file_name(".")));
        roots.extend(python_path.unwrap_or_default().split(':').map(PathBuf::from));
        let roots = roots.iter().flat_map(|root| resolve(tracee, root)).collect::<BTreeSet<_>>();
        Self { command_line, is_python: true, skips_caches, roots, ..Self::default() }
    }

    /// Returns whether the program was started with a file of this name among its arguments.
    pub fn is_argument(&self, path: &Path) -> bool {
        self.command_line.split('\0').any(|word| Path::new(word).file_name() == path.file_name())
    }

    /// Returns false for other programs, and for a Python that was started to write the caches.
    pub fn skips_caches(&self) -> bool {
        self.skips_caches
    }

    pub fn note_stat(&mut self, path: Option<PathBuf>) {
        self.stats = if self.last_stat == path { self.stats.saturating_add(1) } else { 1 };
        self.last_stat = path;
    }

    /// Classifies the listing of a folder that the caller is about to open.
    pub fn note_open(&mut self, caller: &Caller, path: &Path, resolved: &Path) -> io::Result<()> {
        self.search = None;
        let Some(folder) = self.last_stat.take().filter(|_| self.is_python && !is_library(path)) else { return Ok(()) };
        if folder != resolved {
            return Ok(());
        }
        let is_root = self.roots.contains(&folder);
        let has_modules = is_root || caller.reach_in_run(resolved).join("__init__.py").exists();
        let looks_like_import = has_modules && self.stats >= IMPORTER_STATS && path.is_absolute();
        if looks_like_import && self.imported_from.insert(folder.clone()) {
            self.search = Some((folder, Search::Modules));
        } else if is_root && self.probes < PROBES_MAX {
            self.probes += 1;
            self.search = falls_back_to_zip(caller, path)?.then_some((folder, Search::Distributions));
        }
        Ok(())
    }

    /// Returns the search that lists `folder`, if any.
    pub fn search_in(&self, folder: &Path) -> Option<Search> {
        self.search.as_ref().filter(|(searched, _)| searched == folder).map(|(_, search)| *search)
    }
}

/// Returns whether `folder` belongs to a Python installation or a virtual environment.
pub(super) fn is_library(folder: &Path) -> bool {
    let folder = folder.to_string_lossy();
    ["/lib/python", "/lib64/python", "/site-packages", "/dist-packages"].iter().any(|part| folder.contains(part))
}

/// Returns whether the caller would next open `path` as a file if its current call failed.
fn falls_back_to_zip(caller: &Caller, path: &Path) -> io::Result<bool> {
    let mask = caller.block_signals(u64::MAX)?;
    // Without flags, this is a fork whose child sends no `SIGCHLD`.
    caller.registers.with_call(Sysno::clone, &[]).store(caller.tid)?;
    let mut opens_file = false;
    if caller.resume(Request::UntilCallExit, 0)? == Stop::CallExit {
        caller.reenter()?;
    } else {
        let copy = Caller { tracee: caller.child()?, ..caller.clone() };
        opens_file = next_opened_file(&copy).is_ok_and(|file| file.as_deref() == Some(path.as_os_str().as_bytes()));
        copy.destroy();
        let inner_id = caller.execute()?;
        caller.reenter()?;
        caller.inject(Sysno::wait4, &[inner_id as u64, 0, libc::__WALL as u64])?;
    }
    caller.block_signals(mask).map(|_| opens_file)
}

/// Fails the current call of `copy`. If its next call opens a file, returns the path.
fn next_opened_file(copy: &Caller) -> io::Result<Option<Vec<u8>>> {
    copy.answer(failure(libc::ENOTDIR))?;
    if copy.resume(Request::Continue, 0)? != Stop::CallEntry {
        return Ok(None);
    }
    let next = Caller::new(copy.tracee.clone())?;
    match decode(next.registers.number(), &next.args) {
        Call::File(FileCall::Open(at, flags)) if flags & libc::O_DIRECTORY == 0 => next.read_string(at.path).map(Some),
        _ => Ok(None),
    }
}
