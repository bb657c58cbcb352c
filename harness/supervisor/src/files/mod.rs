//! The calls that change files, and the detection of files that can make two runs differ. File contents are real.
//!
//! - [`times`] and [`inodes`] decide the times and numbers that `stat` shows.
//! - [`disk`] recognises the calls that wait for a stalled disk.
//! - [`durability`], [`unsynced`] and [`volume`] record the changes that a power loss can undo.
//! - [`machines`] and [`rollback`] undo those of some commands, and [`writers`] notes which commands write files.
//! - [`fixed`] replaces files of `/proc`.
//! - [`listing`] and [`importer`] hide folder entries that a program does not use.
//! - [`named_pipe`] opens named pipes without sleeping in the kernel.
//! - [`symlinks`] follows the symbolic links in a path.
//! - [`usage`] records the paths that the programs depend on.

mod disk;
mod durability;
mod fixed;
mod importer;
mod inodes;
mod listing;
mod machines;
mod named_pipe;
mod resolver;
mod rollback;
mod symlinks;
mod times;
mod unsynced;
mod usage;
mod volume;
mod writers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
    fs, io,
    os::unix::{
        ffi::{OsStrExt, OsStringExt},
        fs::{FileTypeExt, MetadataExt, PermissionsExt},
    },
    path::{Path, PathBuf},
};

pub(crate) use self::{
    disk::changes_disk,
    durability::{SyncEnd, WriteMode},
    named_pipe::PipeOpen,
};
use self::{
    durability::PendingSync,
    fixed::FixedFiles,
    importer::Importer,
    inodes::Inodes,
    times::{FileTimes, NewTimes, Shown, Status, is_cached_source},
    unsynced::Unsynced,
    volume::Volume,
    writers::Writers,
};
pub use self::{usage::FileUsage, writers::FileWriters};
use crate::{
    clock::{Clock, Nanos},
    dotnet,
    guest::{
        Caller, FileId, GuestPtr, Pid, Tracee,
        abi::{Statx, Time},
        call::{FileCall, PathAt, StatLayout, Unit},
        failure, file_id,
        launch::{Init, PRIVATE},
        x86_64::Stat,
    },
    hosts::{HOSTS_FILE, Hosts},
    kernel::{PrivateDevices, Restored},
    programs::Context,
    terminal::Terminal,
    wait::{Outcome, Wait},
};

/// Files whose contents differ between runs.
const VOLATILE: [&str; 2] = ["/proc/sys/kernel/random/uuid", "/proc/uptime"];
/// The JVM keeps a file here for each process id, which runs in different pid namespaces would share. It works without.
const JVM_COUNTERS: &str = "/tmp/hsperfdata_";

/// The supervisor's knowledge of the programs' files.
pub(crate) struct Files {
    /// The folders that are empty at the start of each run.
    fresh_folders: Vec<PathBuf>,
    /// Their devices.
    fresh_devices: [u64; 2],
    fixed: FixedFiles,
    times: FileTimes,
    inodes: Inodes,
    /// The named pipes that programs have created or written. Any command may have them open.
    named_pipes: BTreeSet<FileId>,
    /// Whether any named pipe has ever existed.
    has_named_pipes: bool,
    /// By process.
    importers: BTreeMap<Pid, Importer>,
    /// The first file outside the fresh folders that a program has changed.
    outside_change: Option<PathBuf>,
    volume: Volume,
    /// `None` unless the caller has asked for tracking.
    unsynced: Option<Unsynced>,
    pending_syncs: Vec<PendingSync>,
    writers: Writers,
    usage: FileUsage,
}

#[derive(Clone)]
pub(crate) struct SavedFiles {
    times: FileTimes,
    inodes: BTreeMap<FileId, u64>,
    named_pipes: BTreeSet<FileId>,
    has_named_pipes: bool,
    importers: BTreeMap<Pid, Importer>,
    unsynced: Option<Unsynced>,
    pending_syncs: Vec<PendingSync>,
    writers: Writers,
    usage: FileUsage,
}

impl Files {
    /// `data` is the data folder, as the programs see it.
    pub fn new(init: &Init, data: &Path, clock: &Clock) -> io::Result<Self> {
        let mut times = FileTimes::new(clock.wall());
        times.note_creation(file_id(&init.reach(data).metadata()?), clock.wall());
        let fresh_folder = if init.has_namespaces { Path::new(PRIVATE) } else { data };
        Ok(Self {
            fresh_folders: vec![fresh_folder.to_owned()],
            fresh_devices: [init.reach(fresh_folder).metadata()?.dev(), init.reach(data).metadata()?.dev()],
            fixed: FixedFiles::new(&init.exports, clock)?,
            times,
            inodes: Inodes::new(PrivateDevices::of(init)?),
            named_pipes: BTreeSet::new(),
            has_named_pipes: false,
            importers: BTreeMap::new(),
            outside_change: None,
            volume: Volume { shown: data.to_owned(), reached: init.reach(data) },
            unsynced: None,
            pending_syncs: Vec::new(),
            writers: Writers::default(),
            usage: FileUsage::default(),
        })
    }

    /// Counts another path of the data folder as fresh.
    pub fn add_fresh_folder(&mut self, folder: PathBuf) {
        self.fresh_folders.push(folder);
    }

    /// Creates a file that every program can read, outside the data folder if possible. Returns its path for them.
    pub fn add_file(&mut self, init: &Init, name: &str, contents: &[u8], clock: &Clock) -> io::Result<PathBuf> {
        let path = self.fresh_folders[0].join(name);
        let reached = init.reach(&path);
        fs::write(&reached, contents)?;
        fs::set_permissions(&reached, fs::Permissions::from_mode(0o444))?;
        self.times.note_creation(file_id(&reached.metadata()?), clock.wall());
        Ok(path)
    }

    pub fn outside_change(&self) -> Option<&Path> {
        self.outside_change.as_deref()
    }

    pub fn usage(&self) -> FileUsage {
        self.usage.clone()
    }

    pub fn save(&self) -> SavedFiles {
        SavedFiles {
            times: self.times.clone(),
            inodes: self.inodes.numbers.clone(),
            named_pipes: self.named_pipes.clone(),
            has_named_pipes: self.has_named_pipes,
            importers: self.importers.clone(),
            unsynced: self.unsynced.clone(),
            pending_syncs: self.pending_syncs.clone(),
            writers: self.writers.clone(),
            usage: self.usage.clone(),
        }
    }

    /// Adds the knowledge of saved programs.
    pub fn adopt(&mut self, saved: &SavedFiles, restored: &Restored) {
        self.times.adopt(&saved.times, restored);
        self.inodes.adopt(&saved.inodes, restored);
        self.named_pipes.extend(saved.named_pipes.iter().filter_map(|file| restored.file(*file)));
        self.has_named_pipes |= saved.has_named_pipes;
        self.writers.adopt(&saved.writers, restored);
        self.usage.adopt(&saved.usage);
        // An image tracks nothing.
        if let Some(unsynced) = &saved.unsynced {
            self.unsynced = Some(unsynced.restore(restored));
            self.pending_syncs.clone_from(&saved.pending_syncs);
        }
        for (pid, importer) in &saved.importers {
            self.importers.insert(restored.thread(*pid).pid, importer.restore(restored));
        }
    }

    /// Returns whether reading the path `at` shows nothing that another process of the run can have changed.
    pub fn is_constant(&self, caller: &Caller, at: PathAt, socket_paths: &BTreeSet<PathBuf>) -> bool {
        let path = if at.path.is_null() { Ok(PathBuf::new()) } else { read_path(caller, at) };
        let Ok(path) = path else { return false };
        // The call is about a descriptor, which has passed this check when it was opened.
        if path.as_os_str().is_empty() {
            return true;
        }
        let path = absolute(caller, at.base, &path);
        let is_process = |name: &OsStr| name.as_bytes().iter().all(u8::is_ascii_digit);
        let shows_processes = path.strip_prefix("/proc").is_ok_and(|rest| rest.iter().next().is_none_or(is_process));
        let is_shared =
            |path: &Path| self.is_fresh(path) || socket_paths.contains(path) || path == Path::new(HOSTS_FILE);
        // The links in `/proc` lead elsewhere for the supervisor.
        let leads_to_shared = !path.starts_with("/proc") && symlinks::lead_to(&path, is_shared);
        !shows_processes && !is_shared(&path) && !leads_to_shared
    }

    /// The program resolves the names of `hosts`.
    pub fn handle(&mut self, context: &mut Context, call: FileCall, hosts: &mut Hosts) -> io::Result<Outcome> {
        let caller = context.caller;
        let now = context.clock.wall();
        let is_socket = |at| reach_argument(caller, at)?.symlink_metadata().map(|it| it.file_type().is_socket());
        let removes_socket = matches!(call, FileCall::Remove(at) if is_socket(at).unwrap_or(false));
        match call {
            FileCall::Open(at, flags) => return self.open(context, at, flags, hosts),
            FileCall::List => listing::list_folder(context, &self.importers[&caller.pid], &mut self.inodes)?,
            FileCall::Create(at) if self.names_hidden_cache(context, at) => caller.answer(failure(libc::EACCES))?,
            FileCall::Stat(at, _) if self.names_hidden_cache(context, at) => caller.answer(failure(libc::ENOENT))?,
            _ if self.execute(context, call)? != 0 => {
                // The program may behave differently once this file exists.
                if let FileCall::Stat(at, _) = call
                    && let Ok(path) = read_path(caller, at)
                {
                    self.note_read(&absolute(caller, at.base, &path));
                }
            }
            FileCall::Create(at) => {
                if let Ok(metadata) = reach_argument(caller, at)?.symlink_metadata() {
                    self.times.note_creation(file_id(&metadata), now);
                    self.note_pipe(&metadata);
                }
                self.note_change(context, at.base, &read_path(caller, at)?, true);
            }
            // A socket's file has no contents, and its server replaces it at each start.
            FileCall::Remove(at) if removes_socket => self.note_entry(context, at.base, &read_path(caller, at)?),
            FileCall::Remove(at) | FileCall::ChangeEntry(at) => {
                self.note_change(context, at.base, &read_path(caller, at)?, true)
            }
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
                if follows_links && !at.path.is_null() {
                    self.note_change(context, at.base, &read_path(caller, at)?, false);
                }
            }
            FileCall::Stat(at, layout) => {
                let file = self.patch_status(context, at, layout)?;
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
        self.has_named_pipes
    }

    /// Records a new thread or process.
    pub fn after_clone(&mut self, parent: &Tracee, child: &Tracee) {
        let importer = self.importer(parent).clone();
        self.importers.insert(child.pid, importer);
    }

    pub fn after_exec(&mut self, tracee: &Tracee) {
        self.importers.insert(tracee.pid, Importer::of(tracee));
        if let Ok(program) = fs::read_link(format!("/proc/{}/exe", tracee.pid)) {
            self.note_read(&program);
        }
    }

    pub fn after_exit(&mut self, pid: Pid) {
        self.importers.remove(&pid);
    }

    fn importer(&mut self, tracee: &Tracee) -> &mut Importer {
        self.importers.get_mut(&tracee.pid).expect("every process has executed a program or was cloned")
    }

    /// Replaces the times and numbers in the result of a successful `stat` of `at`, and returns the real file.
    fn patch_status(&mut self, context: &mut Context, at: PathAt, layout: StatLayout) -> io::Result<FileId> {
        let caller = context.caller;
        let is_cached_source = || is_cached_source(caller, at, &self.importers[&caller.pid]);
        match layout {
            StatLayout::Stat(output) => {
                let mut stat = caller.read(output)?;
                let file = (stat.device, stat.inode);
                let Stat { mode, ref mut accessed, ref mut modified, ref mut changed, .. } = stat;
                self.times.patch(Status { file, mode, accessed, modified, changed, born: None }, is_cached_source);
                (stat.device, stat.inode) = self.inodes.shown(file, context.command);
                caller.write(output, stat).map(|()| file)
            }
            StatLayout::Statx(output) => {
                let mut stat = caller.read(output)?;
                let file = (libc::makedev(stat.device_major, stat.device_minor), stat.inode);
                let Statx { mode, ref mut accessed, ref mut modified, ref mut changed, ref mut born, .. } = stat;
                let status = Status { file, mode: mode.into(), accessed, modified, changed, born: Some(born) };
                self.times.patch(status, is_cached_source);
                let (device, inode) = self.inodes.shown(file, context.command);
                let stat =
                    Statx { inode, device_major: libc::major(device), device_minor: libc::minor(device), ..stat };
                caller.write(output, stat).map(|()| file)
            }
        }
    }

    fn names_hidden_cache(&mut self, context: &Context, at: PathAt) -> bool {
        let importer = self.importer(context.caller);
        importer.skips_caches()
            && read_path(context.caller, at)
                .is_ok_and(|path| listing::is_hidden_cache(context, importer, at.base, &path))
    }

    fn open(&mut self, context: &mut Context, at: PathAt, flags: i32, hosts: &mut Hosts) -> io::Result<Outcome> {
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
        if let Some(outcome) = self.fixed.open(context, &path, flags)? {
            return Ok(outcome);
        }
        if let Some(outcome) = self.open_resolver_file(context, &path, flags, hosts)? {
            return Ok(outcome);
        }
        if VOLATILE.contains(&&*text) {
            context.add_caveat(&format!("read {text}"));
        }
        if let Some(wait) = named_pipe::begin_open(&self.named_pipes, caller, at, &path, flags) {
            let wait = if dotnet::is_debugger_pipe(&path) { Wait::endless(caller) } else { wait };
            return Ok(Outcome::Waits(wait));
        }
        self.note_open(context, at);
        let full_path = absolute(caller, at.base, &path);
        self.note_read(&full_path);
        if flags & (libc::O_ACCMODE | libc::O_CREAT) != 0 {
            self.open_for_writing(context, at, &path, flags)?;
        } else if self.is_fresh(&full_path)
            && let Ok(metadata) = reach(caller, at.base, &path).metadata()
            && metadata.is_file()
        {
            self.writers.note_reader(file_id(&metadata), context.command.name());
        }
        Ok(Outcome::Done)
    }

    fn open_for_writing(&mut self, context: &mut Context, at: PathAt, path: &Path, flags: i32) -> io::Result<()> {
        let caller = context.caller;
        let is_new = !reach(caller, at.base, path).exists();
        let result = self.execute(context, FileCall::Open(at, flags))?;
        let Ok(fd) = u64::try_from(result) else { return Ok(()) };
        let metadata = fs::metadata(caller.fd_path(fd))?;
        if metadata.is_file() {
            if is_new || flags & libc::O_TMPFILE == libc::O_TMPFILE {
                self.times.note_creation(file_id(&metadata), context.clock.wall());
                self.writers.note_creation(file_id(&metadata));
            } else if flags & libc::O_TRUNC != 0 {
                self.times.note_write(file_id(&metadata), context.clock.wall());
            }
            self.note_writer(context, fd, file_id(&metadata));
            self.note_change(context, at.base, path, is_new);
        }
        self.note_pipe(&metadata);
        if Terminal::of(&metadata).is_some() {
            context.add_caveat("used a pseudo-terminal");
            context.command.note_kernel_signals();
        }
        Ok(())
    }

    fn note_read(&mut self, path: &Path) {
        if !self.is_fresh(path) {
            self.usage.note_read(path);
        }
    }

    fn note_pipe(&mut self, metadata: &fs::Metadata) {
        if metadata.file_type().is_fifo() {
            self.named_pipes.insert(file_id(metadata));
            self.has_named_pipes = true;
        }
    }

    /// Records that a program can change `path`. With `entry`, it has created, replaced or removed it.
    fn note_change(&mut self, context: &mut Context, base: i32, path: &Path, entry: bool) {
        if entry {
            self.note_entry(context, base, path);
        }
        // A symbolic link or `..` can lead out of a fresh folder.
        let reached = reach(context.caller, base, path);
        let changed = if entry { reached.parent().unwrap_or(&reached) } else { &reached };
        let is_elsewhere = changed.metadata().is_ok_and(|metadata| !self.fresh_devices.contains(&metadata.dev()));
        let path = absolute(context.caller, base, path);
        let is_outside = is_elsewhere || !self.is_fresh(&path);
        if is_outside && !path.starts_with("/proc") {
            let folder = path.parent().unwrap_or(&path).display();
            context.add_caveat(&format!("changed files outside the data folder, in {folder}"));
            self.writers.note_outside(&path, context.command.name());
            self.usage.note_change(&path);
            self.outside_change.get_or_insert(path);
        }
    }

    /// Records the change of the folder that has the entry `path`.
    fn note_entry(&mut self, context: &Context, base: i32, path: &Path) {
        if let Some(Ok(folder)) = reach(context.caller, base, path).parent().map(fs::metadata) {
            self.times.note_write(file_id(&folder), context.clock.wall());
        }
    }

    fn is_fresh(&self, path: &Path) -> bool {
        self.fresh_folders.iter().any(|folder| path.starts_with(folder))
    }
}

/// Returns a program's path, relative to its descriptor `base`, as an absolute path of that program.
fn absolute(caller: &Tracee, base: i32, path: &Path) -> PathBuf {
    if path.is_absolute() {
        path.to_owned()
    } else {
        fs::read_link(base_link(caller, base)).unwrap_or_default().join(path)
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
