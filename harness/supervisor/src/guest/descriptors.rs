//! Remembers what the programs' descriptors refer to, so that a call on a socket or a pipe needs no lookup in `/proc`.
//!
//! `close` stops, and removes its number for every process. So it does not matter which processes share a table. Every
//! other way to replace a descriptor clears the whole cache. The cache changes only the cost of a run.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    fs::{self, Metadata},
    io::{self, PipeReader},
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    rc::Rc,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    fs::{OFlags, fcntl_getfl},
    io::{fcntl_dupfd_cloexec, retry_on_intr},
};

use super::{FileId, Pid, Tracee, effort, file_id};

/// `close` does not stop for a descriptor from this number on. Some daemons close a million numbers at their start.
pub(crate) const WATCHED_END: u32 = 4096;
/// Each entry can hold a descriptor of Ferret's.
const ENTRIES_MAX: usize = 512;
/// A child that has not executed its program after this time is not waited for.
const FORK_TIMEOUT: Timespec = Timespec { tv_sec: 5, tv_nsec: 0 };

/// The cache of one supervisor.
#[derive(Default)]
pub(crate) struct Descriptors {
    /// By number, and then by process.
    entries: RefCell<BTreeMap<(u32, Pid), Rc<Description>>>,
    has_closed: Cell<bool>,
    /// See [`Self::release`].
    marker: RefCell<Option<Marker>>,
    /// Whether a program has used a descriptor whose `close` does not stop.
    pub has_unwatched: Cell<bool>,
}

/// A pipe that every fork with a copy has too.
struct Marker {
    reader: PipeReader,
    writer: OwnedFd,
}

/// The open file behind a descriptor.
pub(crate) struct Description {
    /// That of a regular file is never from the cache.
    pub metadata: Metadata,
    fd: u64,
    copy: OnceCell<Option<OwnedFd>>,
    is_blocking: Cell<Option<bool>>,
}

impl Descriptors {
    /// Call this before the kernel executes `close`, because a copy would keep the file open.
    pub(super) fn note_close(&self, fd: u32) {
        self.release(self.entries.borrow_mut().extract_if((fd, Pid::MIN)..=(fd, Pid::MAX), |_, _| true));
        self.has_closed.set(true);
    }

    /// Records that any descriptor may have been closed or replaced.
    pub fn clear(&self) {
        self.release(self.entries.take().into_iter());
        self.has_closed.set(true);
    }

    fn insert(&self, key: (u32, Pid), description: &Rc<Description>) {
        if self.entries.borrow().len() >= ENTRIES_MAX {
            self.release(self.entries.take().into_iter());
        }
        if self.marker.borrow().is_none() {
            self.marker.replace(Marker::new());
        }
        self.entries.borrow_mut().insert(key, Rc::clone(description));
    }

    /// Closes the copies of removed entries, in every process.
    ///
    /// Another thread of Ferret may be starting a program. Until its `execve`, that child has all of Ferret's
    /// descriptors, and would keep a closed socket open for a time that varies. It also has the marker, so this waits
    /// until no process has it open.
    fn release(&self, removed: impl Iterator<Item = ((u32, Pid), Rc<Description>)>) {
        let copies = removed.filter(|(_, description)| description.copy.get().is_some()).count();
        if copies == 0 {
            return;
        }

        if let Some(Marker { reader, writer }) = self.marker.replace(Marker::new()) {
            drop(writer);
            let _ = retry_on_intr(|| poll(&mut [PollFd::new(&reader, PollFlags::IN)], Some(&FORK_TIMEOUT)));
        }
    }

    /// Records that `O_NONBLOCK` may have changed for any descriptor.
    pub fn clear_flags(&self) {
        self.entries.borrow().values().for_each(|description| description.is_blocking.set(None));
    }

    /// Returns whether a program may have closed a descriptor since [`Self::forget_closes`].
    pub fn may_have_closed(&self) -> bool {
        self.has_closed.get() || self.has_unwatched.get()
    }

    pub fn forget_closes(&self) {
        self.has_closed.set(false);
    }

    /// Visits the known descriptors of one process.
    pub fn for_each_of(&self, process: Pid, mut visit: impl FnMut(u32, &Description)) {
        for (&(fd, pid), description) in &*self.entries.borrow() {
            if pid == process {
                visit(fd, description);
            }
        }
    }
}

impl Marker {
    fn new() -> Option<Self> {
        /// `execve` closes descriptors in ascending order, and should close the marker last.
        const NUMBER_MIN: i32 = 900;

        let (reader, writer) = io::pipe().ok()?;
        Some(Self { reader, writer: fcntl_dupfd_cloexec(&writer, NUMBER_MIN).unwrap_or_else(|_| writer.into()) })
    }
}

impl Tracee {
    /// Returns `None` if the descriptor is not open.
    pub fn describe(&self, fd: u64) -> Option<Rc<Description>> {
        let cache = &self.tracer.descriptors;
        let key = (fd as u32, self.pid);
        if let Some(known) = cache.entries.borrow().get(&key) {
            return Some(Rc::clone(known));
        }

        effort::note_own_call();
        let metadata = fs::metadata(self.fd_path(fd)).ok()?;
        let description = Rc::new(Description { metadata, fd, copy: OnceCell::new(), is_blocking: Cell::new(None) });
        if fd as u32 >= WATCHED_END {
            cache.has_unwatched.set(true);
        } else if !description.metadata.is_file() && !description.metadata.is_dir() {
            cache.insert(key, &description);
        }
        Some(description)
    }

    pub fn fd_id(&self, fd: u64) -> Option<FileId> {
        self.describe(fd).map(|description| description.file())
    }

    pub fn is_blocking(&self, fd: u64) -> bool {
        self.describe(fd).is_none_or(|description| description.is_blocking(self))
    }
}

impl Description {
    pub fn file(&self) -> FileId {
        file_id(&self.metadata)
    }

    /// Returns a descriptor of Ferret's for the same open file. Some containers refuse that.
    pub fn copy(&self, owner: &Tracee) -> Option<BorrowedFd<'_>> {
        self.copy.get_or_init(|| owner.duplicate(self.fd).ok()).as_ref().map(AsFd::as_fd)
    }

    pub fn is_known_nonblocking(&self) -> bool {
        self.is_blocking.get() == Some(false)
    }

    pub fn is_blocking(&self, owner: &Tracee) -> bool {
        if let Some(known) = self.is_blocking.get() {
            return known;
        }

        effort::note_own_call();
        // Closing a copy of a regular file would be visible to inotify and to FUSE.
        let copy = if self.metadata.is_file() { None } else { self.copy(owner) };
        let is_blocking = match copy.and_then(|copy| fcntl_getfl(copy).ok()) {
            Some(flags) => !flags.contains(OFlags::NONBLOCK),
            None => owner.fd_flags(self.fd) & libc::O_NONBLOCK == 0,
        };
        self.is_blocking.set(Some(is_blocking));
        is_blocking
    }
}
