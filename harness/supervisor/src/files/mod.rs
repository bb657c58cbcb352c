//! The calls that change files, and the detection of files that can make two runs differ. File contents are real.
//!
//! - [`times`] decides the times that `stat` shows.
//! - [`listing`] and [`importer`] hide folder entries that a program does not use.
//! - [`named_pipe`] opens named pipes without sleeping in the kernel.

mod importer;
mod listing;
mod named_pipe;
mod times;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    os::unix::{ffi::OsStringExt, fs::FileTypeExt},
    path::{Path, PathBuf},
};

pub(crate) use self::named_pipe::PipeOpen;
use self::{
    importer::Importer,
    times::{FileTimes, NewTimes, Shown},
};
use crate::{
    clock::{Clock, Nanos},
    guest::{
        Caller, FileId, GuestPtr, Pid, Tracee,
        abi::Time,
        call::{FileCall, PathAt, Unit},
        failure, file_id,
        launch::PRIVATE,
    },
    programs::Context,
    terminal::Terminal,
    wait::Outcome,
};

/// Files whose contents differ between runs.
const VOLATILE: [&str; 5] =
    ["/proc/sys/kernel/random/uuid", "/proc/uptime", "/proc/loadavg", "/proc/stat", "/proc/self/stat"];
/// The JVM keeps a file here for each process id, which runs in different pid namespaces would share. It works without.
const JVM_COUNTERS: &str = "/tmp/hsperfdata_";

/// The supervisor's knowledge of the programs' files.
pub(crate) struct Files {
    /// The folders that are empty at the start of each run.
    fresh_folders: Vec<PathBuf>,
    times: FileTimes,
    /// The named pipes that programs have created or written. Any command may have them open.
    named_pipes: BTreeSet<FileId>,
    /// By process.
    importers: BTreeMap<Pid, Importer>,
}

impl Files {
    /// `data` is the data folder. With `has_namespaces`, the programs also have a private file system.
    pub fn new(data: &Path, has_namespaces: bool, clock: &Clock) -> io::Result<Self> {
        let mut times = FileTimes::new(clock.wall());
        times.note_creation(file_id(&data.metadata()?), clock.wall());
        let mut fresh_folders = vec![data.to_owned()];
        fresh_folders.extend(has_namespaces.then(|| PRIVATE.into()));
        Ok(Self { fresh_folders, times, named_pipes: BTreeSet::new(), importers: BTreeMap::new() })
    }

    pub fn handle(&mut self, context: &mut Context, call: FileCall) -> io::Result<Outcome> {
        let caller = context.caller;
        let now = context.clock.wall();
        match call {
            FileCall::Open(at, flags) => return self.open(context, at, flags),
            FileCall::List => listing::list_folder(context, self.importer(caller))?,
            FileCall::Create(at) if self.names_hidden_cache(context, at) => caller.answer(failure(libc::EACCES))?,
            FileCall::Stat(at, _) if self.names_hidden_cache(context, at) => caller.answer(failure(libc::ENOENT))?,
            _ if caller.execute()? != 0 => {}
            FileCall::Create(at) => {
                if let Ok(metadata) = reach_argument(caller, at)?.symlink_metadata() {
                    self.times.note_creation(file_id(&metadata), now);
                    self.note_pipe(&metadata);
                }
                self.note_change(context, at.base, &read_path(caller, at)?, true);
            }
            FileCall::ChangeEntry(at) => self.note_change(context, at.base, &read_path(caller, at)?, true),
            FileCall::Resize(at) => {
                if let Ok(metadata) = reach_argument(caller, at)?.metadata() {
                    self.times.note_write(file_id(&metadata), now);
                }
                if !at.path.is_null() {
                    self.note_change(context, at.base, &read_path(caller, at)?, false);
                }
            }
            FileCall::SetTimes { at, times, unit, follows_links } => {
                let new_times = read_new_times(caller, times, unit, now)?;
                let path = reach_argument(caller, at)?;
                if let Ok(metadata) = if follows_links { path.metadata() } else { path.symlink_metadata() } {
                    self.times.note_set_times(file_id(&metadata), new_times, now);
                }
            }
            FileCall::Stat(at, layout) => {
                let file = self.times.patch(caller, at, layout)?;
                self.importer(caller).note_stat(file);
            }
        }
        Ok(Outcome::Done)
    }

    /// Records that a program writes to a regular file.
    pub fn note_write(&mut self, file: FileId, clock: &Clock) {
        self.times.note_write(file, clock.wall());
    }

    /// Returns whether any command may be connected to any other by a named pipe.
    pub fn has_named_pipes(&self) -> bool {
        !self.named_pipes.is_empty()
    }

    /// Records a new thread or process.
    pub fn after_clone(&mut self, parent: &Tracee, child: &Tracee) {
        let importer = self.importer(parent).clone();
        self.importers.insert(child.pid, importer);
    }

    pub fn after_exec(&mut self, tracee: &Tracee) {
        self.importers.insert(tracee.pid, Importer::of(tracee));
    }

    pub fn after_exit(&mut self, pid: Pid) {
        self.importers.remove(&pid);
    }

    fn importer(&mut self, tracee: &Tracee) -> &mut Importer {
        self.importers.get_mut(&tracee.pid).expect("every process has executed a program or was cloned")
    }

    fn names_hidden_cache(&mut self, context: &Context, at: PathAt) -> bool {
        let importer = self.importer(context.caller);
        importer.skips_caches()
            && read_path(context.caller, at)
                .is_ok_and(|path| listing::is_hidden_cache(context, importer, at.base, &path))
    }

    fn open(&mut self, context: &mut Context, at: PathAt, flags: i32) -> io::Result<Outcome> {
        let caller = context.caller;
        let path = read_path(caller, at)?;
        let text = path.to_string_lossy();
        if text.starts_with(JVM_COUNTERS) {
            return Outcome::answer(caller, failure(libc::EACCES));
        }
        if listing::is_hidden_cache(context, self.importer(caller), at.base, &path) {
            return Outcome::answer(caller, failure(libc::ENOENT));
        }
        if flags & libc::O_DIRECTORY != 0 {
            self.importer(caller).note_open(caller, at, &path)?;
        }
        if VOLATILE.contains(&&*text) {
            context.add_caveat(&format!("read {text}"));
        }
        if let Some(wait) = named_pipe::begin_open(&self.named_pipes, caller, at, &path, flags) {
            return Ok(Outcome::Waits(wait));
        }
        if flags & (libc::O_ACCMODE | libc::O_CREAT) != 0 {
            self.open_for_writing(context, at.base, &path, flags)?;
        }
        Ok(Outcome::Done)
    }

    fn open_for_writing(&mut self, context: &mut Context, base: i32, path: &Path, flags: i32) -> io::Result<()> {
        let caller = context.caller;
        let is_new = !reach(caller, base, path).exists();
        let Ok(fd) = u64::try_from(caller.execute()?) else { return Ok(()) };
        let metadata = fs::metadata(caller.fd_path(fd))?;
        if metadata.is_file() {
            if is_new || flags & libc::O_TMPFILE == libc::O_TMPFILE {
                self.times.note_creation(file_id(&metadata), context.clock.wall());
            } else if flags & libc::O_TRUNC != 0 {
                self.times.note_write(file_id(&metadata), context.clock.wall());
            }
            self.note_change(context, base, path, is_new);
        }
        self.note_pipe(&metadata);
        if Terminal::of(&metadata).is_some() {
            context.add_caveat("used a pseudo-terminal");
            context.command.note_kernel_signals();
        }
        Ok(())
    }

    fn note_pipe(&mut self, metadata: &fs::Metadata) {
        if metadata.file_type().is_fifo() {
            self.named_pipes.insert(file_id(metadata));
        }
    }

    /// Records that a program can change `path`. With `entry`, it has created, replaced or removed it.
    fn note_change(&mut self, context: &mut Context, base: i32, path: &Path, entry: bool) {
        let caller = context.caller;
        if entry && let Some(Ok(folder)) = reach(caller, base, path).parent().map(fs::metadata) {
            self.times.note_write(file_id(&folder), context.clock.wall());
        }
        let path = fs::read_link(base_link(caller, base)).unwrap_or_default().join(path);
        let is_fresh = self.fresh_folders.iter().any(|folder| path.starts_with(folder));
        if !is_fresh && !path.starts_with("/proc") {
            let folder = path.parent().unwrap_or(&path).display();
            context.add_caveat(&format!("changed files outside the data folder, in {folder}"));
        }
    }
}

/// Returns false if the kernel refuses to sync the call's descriptor.
pub(crate) fn can_sync(caller: &Caller) -> bool {
    let metadata = fs::metadata(caller.fd_path(caller.args[0]));
    metadata.is_ok_and(|it| it.is_file() || it.is_dir() || it.file_type().is_block_device())
}

/// Interprets the argument of a call such as `utimensat`.
fn read_new_times(caller: &Caller, times: GuestPtr<[Time; 2]>, unit: Unit, now: Nanos) -> io::Result<NewTimes> {
    let both = |shown| NewTimes { accessed: Some(shown), modified: Some(shown) };
    if times.is_null() {
        return Ok(both(Shown::Virtual(now)));
    }
    if unit == Unit::Micros {
        return Ok(both(Shown::Real));
    }
    let [accessed, modified] = caller.read(times)?.map(|time| match time.fraction as _ {
        libc::UTIME_NOW => Some(Shown::Virtual(now)),
        libc::UTIME_OMIT => None,
        _ => Some(Shown::Real),
    });
    Ok(NewTimes { accessed, modified })
}

fn read_path(caller: &Caller, at: PathAt) -> io::Result<PathBuf> {
    Ok(OsString::from_vec(caller.read_string(at.path)?).into())
}

fn base_link(caller: &Tracee, base: i32) -> String {
    if base == libc::AT_FDCWD { format!("/proc/{}/cwd", caller.tid) } else { caller.fd_path(base as u64) }
}

/// Translates a path argument into a path for the supervisor.
fn reach_argument(caller: &Caller, at: PathAt) -> io::Result<PathBuf> {
    let path = if at.path.is_null() { PathBuf::new() } else { read_path(caller, at)? };
    Ok(if path.as_os_str().is_empty() { base_link(caller, at.base).into() } else { reach(caller, at.base, &path) })
}

/// Translates a program's path, relative to its descriptor `base`, into a path for the supervisor.
pub(crate) fn reach(caller: &Tracee, base: i32, path: &Path) -> PathBuf {
    match path.strip_prefix("/") {
        Ok(rest) => Path::new(&format!("/proc/{}/root", caller.tid)).join(rest),
        Err(_) => Path::new(&base_link(caller, base)).join(path),
    }
}
