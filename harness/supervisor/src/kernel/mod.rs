//! Saves the state that the kernel keeps for stopped programs, and rebuilds it in other namespaces.
//!
//! Saving has no effect that a program can observe. If the programs hold anything that is not saved here, the result is
//! an [`Obstacle`], and never an incomplete copy.
//!
//! | Module | State |
//! |---|---|
//! | [`process`] | the tree of processes, their signal handlers, limits and descriptor tables |
//! | [`thread`] | registers, signal masks and credentials |
//! | [`memory`] | mappings |
//! | [`files`] | the private file system, the layer, and files without a name |
//! | [`tree`] | one folder of those |
//! | [`settings`] | priorities and other numbers of a thread |
//! | [`descriptions`] | open files, pipes, and descriptors for events |
//! | [`unix_sockets`] | Unix sockets, including those that stand for TCP |
//! | [`real_sockets`] | UDP and netlink sockets |
//! | [`watches`] | inotify |
//! | [`system_v`] | System V shared memory and semaphores |
//! | [`pages`] | the contents of memory and files |
//! | [`page_files`] | the contents of memory that copies map |
//!
//! This state prevents a snapshot:
//!
//! - Processes: zombies, pending signals and further namespaces.
//! - Threads: the effect of a call that `settings` lists, and on arm64 the registers of SVE or SME while in use.
//! - Memory: mappings of devices, and shared mappings of a removed file of the layer.
//! - Files: seals, and open terminals, named pipes or files of `/proc`.
//! - Sockets: UDP after a datagram between two processes, connections that are not yet accepted, unread datagrams or
//!   descriptors, and a socket whose file was moved.
//! - Events: an unread inotify event, the watch of a moved file, `pidfd`, and an `epoll` with edge-triggered entries
//!   and a pending event of another mode.
//! - System V: message queues and `SEM_UNDO`.
//!
//! Hints that affect only speed, such as `mlock` and NUMA policies, are dropped. A copy gets its ids from a write to
//! `ns_last_pid` before each `clone`. Only init keeps the capability for that.

mod descriptions;
mod files;
mod memory;
mod obstacle;
mod page_files;
mod pages;
mod process;
mod real_sockets;
mod settings;
mod system_v;
mod table;
mod thread;
mod tree;
mod unix_sockets;
mod watches;

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs, io,
    os::fd::{AsFd, OwnedFd},
    path::PathBuf,
    sync::Arc,
};

pub use self::pages::PageStore;
pub(crate) use self::{
    descriptions::Handle,
    files::PrivateDevices,
    obstacle::Obstacle,
    page_files::{PageFile, index_in},
    pages::Page,
    settings::changes_unsaved_state,
    system_v::SystemVUse,
    tree::Tree,
    unix_sockets::SocketNames,
    watches::IdleWatchers,
};
use serde::{Deserialize, Serialize};

use self::{
    descriptions::{Descriptions, Opened},
    files::Files,
    process::Process,
    system_v::SystemVObjects,
};
use crate::{
    guest::{FileId, GuestPtr, Pid, Tracee, launch::Init},
    layer::Layer,
};

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct KernelState {
    /// Parents come before their children.
    processes: Vec<Process>,
    files: Files,
    descriptions: Descriptions,
    system_v: SystemVObjects,
    next_id: Pid,
}

/// Builds a [`KernelState`].
pub(crate) struct Saver<'a> {
    init: &'a Init,
    store: &'a PageStore,
    names: Names<'a>,
    state: KernelState,
}

/// The names that the supervisor knows, and the kernel does not show.
pub(crate) struct Names<'a> {
    pub sockets: &'a SocketNames,
    /// The paths that programs have given to inotify.
    pub watched: &'a BTreeSet<PathBuf>,
}

/// A process to save.
pub(crate) struct LiveProcess<'a> {
    /// The main thread comes first.
    pub threads: Vec<&'a Tracee>,
    /// A page whose contents do not matter.
    pub scratch: Option<GuestPtr<u8>>,
}

/// Maps the threads, files and descriptors of a saved state to those of its copy.
pub(crate) struct Restored {
    threads: BTreeMap<Pid, Tracee>,
    files: BTreeMap<FileId, FileId>,
    opened: Opened,
}

impl<'a> Saver<'a> {
    /// Saves the files and the System V objects.
    pub fn new(init: &'a Init, store: &'a PageStore, names: Names<'a>, system_v: SystemVUse) -> Result<Self, Obstacle> {
        let state = KernelState {
            next_id: init.next_id().map_err(Obstacle::NoIds)?,
            processes: Vec::new(),
            files: Files::save(init, store)?,
            descriptions: Descriptions::default(),
            system_v: SystemVObjects::save(init, store, system_v)?,
        };
        Ok(Self { init, store, names, state })
    }

    /// Saves a process, after its parent.
    pub fn add_process(&mut self, process: &LiveProcess) -> Result<(), Obstacle> {
        let saved = Process::save(self, process)?;
        self.state.processes.push(saved);
        Ok(())
    }

    /// Saves one of the supervisor's own pipes or sockets.
    pub fn keep(&mut self, descriptor: impl AsFd) -> Result<Handle, Obstacle> {
        self.save_own_description(descriptor.as_fd())
    }

    /// Like [`Self::keep`], for a socket whose `writes` had these sizes, newest first.
    pub fn keep_stream(&mut self, stream: impl AsFd, writes: &VecDeque<usize>) -> Result<Handle, Obstacle> {
        let handle = self.keep(stream)?;
        self.state.descriptions.note_writes(handle, writes.iter().copied().collect());
        Ok(handle)
    }

    pub fn finish(self) -> Result<KernelState, Obstacle> {
        let names = fs::read_dir(self.init.reach("/proc"))?.flatten().map(|entry| entry.file_name());
        let processes = names.filter(|name| name.to_string_lossy().parse::<Pid>().is_ok()).count();
        // The supervisor forgets a process when it ends, and does not count init.
        if processes != self.state.processes.len() + 1 {
            return Err(Obstacle::Zombie);
        }
        self.state.descriptions.check_complete()?;
        Ok(self.state)
    }
}

impl KernelState {
    /// Rebuilds the state below `init`. The names of emulated sockets get `socket_prefix`.
    ///
    /// After an error, the processes that were created so far stay stopped until `init` ends.
    pub fn restore(&self, init: &Init, socket_prefix: &str) -> io::Result<Restored> {
        self.files.check_layer(init)?;
        self.files.restore_contents(init)?;
        self.system_v.restore(init)?;
        let opened = self.descriptions.open(init, socket_prefix)?;
        let threads = process::restore_all(init, self, &opened)?;
        self.system_v.restore_removals(init)?;
        init.replace_next_id(self.next_id)?;
        let mut files = self.files.restore_attributes(init)?;
        self.descriptions.restore_watches(init, &opened)?;
        files.extend(self.descriptions.new_ids(&opened)?);
        Ok(Restored { threads, files, opened })
    }

    /// Writes the saved changes into a layer that is not mounted yet.
    pub fn fill(&self, layer: &Layer) -> io::Result<()> {
        self.files.fill(layer)
    }

    /// Drops all files but those in `TMPDIR`, so that the processes can be added to other programs.
    pub fn keep_temporary_files(&mut self) {
        self.files.keep_temporary_files();
    }

    /// Returns the files of pages of each process. Serde leaves them out, because snapshots share them.
    pub fn page_files(&mut self) -> impl Iterator<Item = &mut Vec<Arc<PageFile>>> {
        self.processes.iter_mut().map(|process| &mut process.memory.files)
    }

    pub fn has_sockets(&self) -> bool {
        self.descriptions.has_sockets()
    }

    pub fn next_id(&self) -> Pid {
        self.next_id
    }
}

impl Restored {
    /// Returns the copy of a thread that was saved.
    pub fn thread(&self, original: Pid) -> &Tracee {
        &self.threads[&original]
    }

    /// Returns the id of a thread's copy, or `None` if the thread had ended.
    pub fn id(&self, original: Pid) -> Option<Pid> {
        self.threads.get(&original).map(|tracee| tracee.tid)
    }

    /// Returns the copy of a file, or `None` if the file had ceased to exist or is the machine's.
    pub fn file(&self, original: FileId) -> Option<FileId> {
        self.files.get(&original).copied()
    }

    /// Returns a map with the keys of `original` replaced, and without the files that had ceased to exist.
    pub fn files<T: Clone>(&self, original: &BTreeMap<FileId, T>) -> BTreeMap<FileId, T> {
        original.iter().filter_map(|(file, value)| Some((self.file(*file)?, value.clone()))).collect::<BTreeMap<_, _>>()
    }

    /// Returns a descriptor that the supervisor has kept.
    pub fn descriptor<T: From<OwnedFd>>(&self, handle: &Handle) -> io::Result<T> {
        self.opened.get(*handle).try_clone_to_owned().map(T::from)
    }
}
