//! The calls that name files, and the detection of files that can make two runs differ. File contents are real.
//!
//! - [`changing`] handles the calls that change a file, and [`status`] those that look for one.
//! - [`times`] and [`inodes`] decide the times and numbers that `stat` shows. [`bytecode`] adapts Python's caches.
//! - [`results`] takes files out of the layer, and [`shared`] watches the files outside it.
//! - [`constant`] finds the files that a prelude may use.
//! - [`disk`] recognises the calls that wait for a stalled disk.
//! - [`durability`], [`unsynced`] and [`volume`] record the changes that a power loss can undo.
//! - [`machines`] and [`rollback`] undo those of some commands, and [`writers`] notes which commands write files.
//! - [`fixed`] replaces files of `/proc`, and [`counters`] hides the machine's activity.
//! - [`listing`] and [`importer`] hide folder entries that a program does not use.
//! - [`named_pipe`] opens named pipes without sleeping in the kernel.
//! - [`ownership`] and [`portable_listing`] give a container its owners, and the order of its folders.
//! - [`root`] follows the symbolic links in a path.
//! - [`usage`] records the paths that the programs depend on.

mod bytecode;
mod changing;
mod constant;
mod counters;
mod disk;
mod durability;
mod fixed;
mod importer;
mod inodes;
mod listing;
mod machines;
mod mappings;
mod named_pipe;
mod ownership;
mod portable_listing;
mod resolver;
mod results;
mod rollback;
mod root;
mod shared;
mod status;
mod times;
mod unsynced;
mod usage;
mod volume;
mod writers;

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    fs, io,
    os::unix::{
        ffi::OsStringExt,
        fs::{FileTypeExt, PermissionsExt},
    },
    path::{Path, PathBuf},
    rc::Rc,
};

pub(crate) use self::writers::FileWriters;
pub(crate) use self::{
    changing::ChangedPaths,
    constant::{FilesAtStart, Inquiry, is_null_device},
    counters::answer_statfs,
    disk::changes_disk,
    durability::{SyncEnd, WriteMode},
    fixed::describe_memory,
    named_pipe::PipeOpen,
    root::{LastLink, Root},
};
use serde::{Deserialize, Serialize};

use self::{
    durability::PendingSync,
    fixed::FixedFiles,
    importer::Importer,
    inodes::Inodes,
    ownership::Owners,
    results::Results,
    shared::{Look, SharedFiles},
    times::FileTimes,
    unsynced::Unsynced,
    volume::Volume,
    writers::Writers,
};
pub use self::{
    results::{ResultFile, WrittenFiles},
    usage::FileUsage,
};
use crate::{
    clock::{Clock, Nanos},
    dotnet,
    guest::{
        Caller, FileId, Pid, Tracee,
        call::{FileCall, PathAt},
        failure, file_id,
        launch::{Init, PRIVATE},
    },
    hosts::Hosts,
    kernel::{PrivateDevices, Restored},
    layer::Layer,
    programs::Context,
    wait::{Outcome, Wait},
};

/// Files whose contents differ between runs.
const VOLATILE: [&str; 2] = ["/proc/sys/kernel/random/uuid", "/proc/uptime"];
/// The JVM maps a file of counters here, which would end its prelude. It works without.
const JVM_COUNTERS: &str = "/tmp/hsperfdata_";

/// The supervisor's knowledge of the programs' files.
pub(crate) struct Files {
    /// The folders that are empty at the start of each run.
    fresh_folders: Vec<PathBuf>,
    root: Root,
    layer: Option<Rc<Layer>>,
    fixed: FixedFiles,
    times: FileTimes,
    inodes: Inodes,
    owners: Owners,
    /// The named pipes that programs have created or written. Any command may have them open.
    named_pipes: BTreeSet<FileId>,
    /// Whether any named pipe has ever existed.
    has_named_pipes: bool,
    /// By process.
    importers: BTreeMap<Pid, Importer>,
    changed: ChangedPaths,
    results: Results,
    shared: SharedFiles,
    /// The number of bytecode files that Python has written.
    pub compiled_modules: usize,
    /// When the caller last changed the host names.
    hosts_changed_at: Option<Nanos>,
    /// The wall clock at the end of the start-up.
    start_up_end: Option<Nanos>,
    volume: Volume,
    /// `None` unless the caller has asked for tracking.
    unsynced: Option<Unsynced>,
    pending_syncs: Vec<PendingSync>,
    writers: Writers,
    usage: FileUsage,
    /// The paths that programs have given to inotify.
    watched: BTreeSet<PathBuf>,
}

/// Where the changes of a path are stored.
#[derive(Clone, Copy, PartialEq)]
enum Place {
    /// A fresh folder, such as the data folder.
    Private,
    Layer,
    /// The machine's own files, which other runs see.
    Shared,
    /// Devices, shared memory and the files of `/proc`.
    Kernel,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SavedFiles {
    compiled_modules: usize,
    changed: ChangedPaths,
    results: Results,
    hosts_changed_at: Option<Nanos>,
    start_up_end: Option<Nanos>,
    times: FileTimes,
    inodes: BTreeMap<FileId, u64>,
    #[serde(with = "crate::stored::shared")]
    owners: Owners,
    named_pipes: BTreeSet<FileId>,
    has_named_pipes: bool,
    importers: BTreeMap<Pid, Importer>,
    unsynced: Option<Unsynced>,
    pending_syncs: Vec<PendingSync>,
    writers: Writers,
    usage: FileUsage,
    watched: BTreeSet<PathBuf>,
}

impl Files {
    /// `data` is the data folder, as the programs see it.
    pub fn new(init: &Init, data: &Path, clock: &Clock) -> io::Result<Self> {
        let mut times = FileTimes::new(clock.wall());
        times.note_creation(file_id(&init.reach(data).metadata()?), clock.wall());
        let fresh_folder = if init.has_namespaces { Path::new(PRIVATE) } else { data };
        Ok(Self {
            fresh_folders: vec![fresh_folder.to_owned()],
            root: Root::of(init.caller())?,
            layer: init.layer().cloned(),
            fixed: FixedFiles::new(&init.exports, clock)?,
            times,
            inodes: Inodes::new(PrivateDevices::of(init)?),
            owners: Owners::default(),
            named_pipes: BTreeSet::new(),
            has_named_pipes: false,
            importers: BTreeMap::new(),
            changed: ChangedPaths::default(),
            results: Results::default(),
            shared: SharedFiles::new(),
            compiled_modules: 0,
            hosts_changed_at: None,
            start_up_end: None,
            volume: Volume { shown: data.to_owned(), reached: init.reach(data), layer: init.layer().cloned() },
            unsynced: None,
            pending_syncs: Vec::new(),
            writers: Writers::default(),
            usage: FileUsage::default(),
            watched: BTreeSet::new(),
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

    /// Returns a file of the machine that a program has changed.
    pub fn shared_change(&self) -> Option<&Path> {
        self.shared.changed.values().next().map(PathBuf::as_path)
    }

    /// Returns a file that a program has seen after another run had changed it.
    pub fn file_of_other_run(&self) -> Option<&Path> {
        self.shared.seen.keys().next().map(PathBuf::as_path)
    }

    pub fn usage(&self) -> FileUsage {
        self.usage.clone()
    }

    pub fn watched(&self) -> &BTreeSet<PathBuf> {
        &self.watched
    }

    /// Records the path of the caller's `inotify_add_watch`.
    pub fn note_watch(&mut self, caller: &Caller) -> io::Result<()> {
        let at = PathAt { base: libc::AT_FDCWD, path: caller.pointer(1) };
        let last = if caller.args[2] as u32 & libc::IN_DONT_FOLLOW == 0 { LastLink::Follow } else { LastLink::Keep };
        self.watched.extend(self.root.locate(caller, at, last)?);
        Ok(())
    }

    pub fn save(&self) -> SavedFiles {
        SavedFiles {
            compiled_modules: self.compiled_modules,
            changed: self.changed.clone(),
            results: self.results.clone(),
            hosts_changed_at: self.hosts_changed_at,
            start_up_end: self.start_up_end,
            times: self.times.clone(),
            inodes: self.inodes.numbers.clone(),
            owners: self.owners.clone(),
            named_pipes: self.named_pipes.clone(),
            has_named_pipes: self.has_named_pipes,
            importers: self.importers.clone(),
            unsynced: self.unsynced.clone(),
            pending_syncs: self.pending_syncs.clone(),
            writers: self.writers.clone(),
            usage: self.usage.clone(),
            watched: self.watched.clone(),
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
        self.watched.extend(saved.watched.iter().cloned());
        self.results.adopt(&saved.results);
        self.compiled_modules += saved.compiled_modules;

        // An image has none of the following.
        if !saved.changed.entries.is_empty() {
            self.changed.clone_from(&saved.changed);
            self.owners.clone_from(&saved.owners);
        }
        self.start_up_end = self.start_up_end.or(saved.start_up_end);
        if let Some(time) = saved.hosts_changed_at {
            self.note_new_hosts(time);
        }
        if let Some(unsynced) = &saved.unsynced {
            self.unsynced = Some(unsynced.restore(restored));
            self.pending_syncs.clone_from(&saved.pending_syncs);
        }
        for (pid, importer) in &saved.importers {
            self.importers.insert(restored.thread(*pid).pid, importer.clone());
        }
    }

    /// The program resolves the names of `hosts`.
    pub fn handle(&mut self, context: &mut Context, call: FileCall, hosts: &mut Hosts) -> io::Result<Outcome> {
        let caller = context.caller;
        match call {
            FileCall::Open(at, flags) => return self.open(context, at, flags, hosts),
            FileCall::List => self.list_folder(context)?,
            FileCall::Create(at) if self.names_hidden_cache(context, at) => caller.answer(failure(libc::EACCES))?,
            FileCall::Stat(at, _) if self.names_hidden_cache(context, at) => caller.answer(failure(libc::ENOENT))?,
            FileCall::Stat(at, layout) => self.stat(context, at, layout)?,
            FileCall::Enter(at) => {
                self.root.locate(caller, at, LastLink::Follow)?.iter().for_each(|it| self.prepare_folder(it))
            }
            FileCall::Access(at) => self.access(context, at)?,
            FileCall::Create(at) => self.create(context, at)?,
            FileCall::Remove(at) => self.remove(context, at)?,
            FileCall::ChangeEntry(at) => self.change_entry(context, at)?,
            FileCall::Resize(at) => self.modify(context, call, at, LastLink::Follow)?,
            FileCall::SetTimes { at, follows_links, .. } | FileCall::SetAttributes { at, follows_links } => {
                self.modify(context, call, at, if follows_links { LastLink::Follow } else { LastLink::Keep })?;
            }
        }
        Ok(Outcome::Done)
    }

    /// Returns whether a regular file is in the private file system, or is anonymous.
    pub fn is_private(&self, file: FileId) -> bool {
        self.inodes.is_private(file)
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
            self.note_read(&tracee.path_of_run(tracee.inner_path(program)));
        }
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

        let full_path = absolute(caller, at.base, &path);
        let resolved = self.root.resolve_for(caller, &full_path, LastLink::Follow);
        if caller.view.is_some() && flags & libc::O_ACCMODE != libc::O_RDONLY && resolved.starts_with("/proc/sys") {
            // If Ferret runs as root, this would change the machine.
            return Outcome::answer(caller, failure(libc::EROFS));
        }
        if flags & libc::O_DIRECTORY != 0 {
            self.importer(caller).note_open(caller, &path, &resolved)?;
            if !importer::is_library(&resolved) {
                self.prepare_folder(&resolved);
            }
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
        if let Some(wait) = named_pipe::begin_open(&self.named_pipes, caller, at, &resolved, flags) {
            let wait = if dotnet::is_debugger_pipe(&path) { Wait::endless(caller) } else { wait };
            return Ok(Outcome::Waits(wait));
        }

        self.note_read(if caller.view.is_some() { &resolved } else { &full_path });
        if flags & libc::O_EXCL != 0 {
            self.note_look(&resolved, Look::Existence);
        } else if flags & libc::O_ACCMODE != libc::O_WRONLY && flags & (libc::O_TRUNC | libc::O_DIRECTORY) == 0 {
            self.note_look(&resolved, Look::Contents);
        }

        let is_of_run = self.is_fresh(&resolved) || self.changed.contain(&resolved);
        if is_of_run {
            self.note_open(context, at);
        }
        if flags & (libc::O_ACCMODE | libc::O_CREAT) != 0 {
            self.open_for_writing(context, at, &resolved, flags)?;
        } else if is_of_run
            && let Ok(metadata) = self.root.reach(&resolved).metadata()
            && metadata.is_file()
        {
            self.writers.note_reader(file_id(&metadata), context.command.name());
        }
        Ok(Outcome::Done)
    }

    fn note_read(&mut self, path: &Path) {
        if !self.is_fresh(path) {
            self.usage.note_read(path);
        }
    }

    fn note_look(&mut self, path: &Path, look: Look) {
        match self.place_of(path) {
            Place::Layer => self.results.note_look(path, look),
            Place::Shared => self.shared.note_look(path, look),
            Place::Private | Place::Kernel => {}
        }
    }

    /// `path` must be resolved.
    fn place_of(&self, path: &Path) -> Place {
        if self.layer_of(path).is_some() {
            Place::Layer
        } else if self.is_fresh(path) {
            Place::Private
        } else if path.starts_with("/proc") || path.starts_with("/dev") || path.is_relative() {
            Place::Kernel
        } else {
            Place::Shared
        }
    }

    fn layer_of(&self, path: &Path) -> Option<&Layer> {
        self.layer.as_deref().filter(|layer| layer.covers(path))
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
        caller.inner_path(fs::read_link(base_link(caller, base)).unwrap_or_default()).join(path)
    }
}

/// Returns false if the kernel refuses to sync the call's descriptor.
pub(crate) fn can_sync(caller: &Caller) -> bool {
    let metadata = fs::metadata(caller.fd_path(caller.args[0]));
    metadata.is_ok_and(|it| it.is_file() || it.is_dir() || it.file_type().is_block_device())
}

/// Returns a path of the program as a path of the run, without symbolic links.
pub(crate) fn resolve(caller: &Tracee, path: &Path) -> io::Result<PathBuf> {
    Ok(Root::of(caller)?.resolve_for(caller, &absolute(caller, libc::AT_FDCWD, path), LastLink::Follow))
}

/// The path is empty if the argument names a descriptor.
fn read_path(caller: &Caller, at: PathAt) -> io::Result<PathBuf> {
    if at.path.is_null() {
        return Ok(PathBuf::new());
    }
    Ok(OsString::from_vec(caller.read_string(at.path)?).into())
}

fn base_link(caller: &Tracee, base: i32) -> String {
    if base == libc::AT_FDCWD { format!("/proc/{}/cwd", caller.tid) } else { caller.fd_path(base as u64) }
}

/// Translates a path argument into a path for the supervisor.
fn reach_argument(caller: &Caller, at: PathAt) -> io::Result<PathBuf> {
    let path = read_path(caller, at)?;
    Ok(if path.as_os_str().is_empty() { base_link(caller, at.base).into() } else { reach(caller, at.base, &path) })
}

/// Translates a program's path, relative to its descriptor `base`, into a path for the supervisor.
fn reach(caller: &Tracee, base: i32, path: &Path) -> PathBuf {
    match path.strip_prefix("/") {
        Ok(rest) => Path::new(&format!("/proc/{}/root", caller.tid)).join(rest),
        Err(_) => Path::new(&base_link(caller, base)).join(path),
    }
}
