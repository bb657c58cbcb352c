//! Takes a snapshot of a supervisor, and continues from one.

use std::{io, path::PathBuf, sync::atomic::Ordering::Relaxed};

use serde::{Deserialize, Serialize};

use super::{Setup, Supervisor};
use crate::{
    ProcessId,
    clock::{Clock, SavedTimers, Timers},
    files::SavedFiles,
    kernel::{IdleWatchers, KernelState, LiveProcess, Names, Obstacle, PageStore, Saver, SystemVUse},
    layer::read_mount_table,
    programs::{Programs, SavedPrograms},
    report::Report,
    scheduler::{SavedScheduler, Thread},
    sockets::SavedSockets,
};

/// A supervisor and its programs between two calls of its methods. Any thread can make any number of copies.
#[derive(Clone, Serialize, Deserialize)]
pub struct Snapshot {
    kernel: KernelState,
    clock: Clock,
    timers: SavedTimers,
    scheduler: SavedScheduler,
    programs: SavedPrograms,
    sockets: SavedSockets,
    has_unwatched_descriptors: bool,
    files: SavedFiles,
    system_v: SystemVUse,
    report: Report,
    mount_table: Option<Vec<u8>>,
}

/// Why programs cannot be saved or copied. It displays as a clause for the user.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct SnapshotError(Obstacle);

impl<E: Into<Obstacle>> From<E> for SnapshotError {
    fn from(error: E) -> Self {
        Self(error.into())
    }
}

impl Supervisor {
    /// Checks what rules out a snapshot now and at every later time.
    pub(crate) fn check_self_contained(&self) -> Result<(), Obstacle> {
        if !self.init.has_namespaces {
            return Err(Obstacle::NoNamespaces);
        }
        if !self.init.has_fixed_addresses {
            return Err(Obstacle::NoFixedAddresses);
        }
        if let Some(path) = self.files.shared_change() {
            return Err(Obstacle::OutsideChange(path.to_owned()));
        }
        match self.sockets.outside().contacts().first() {
            Some(contact) => Err(Obstacle::OutsideContact(contact.to_string())),
            None => Ok(()),
        }
    }

    /// Fails if this is a copy, and its programs have needed something that the snapshot lacks.
    pub(crate) fn check_complete(&self) -> Result<(), Obstacle> {
        if self.sockets.outside().has_noticed_move() { Err(Obstacle::MovedPort) } else { Ok(()) }
    }

    /// Saves the supervisor and its programs. They continue as if nothing had happened.
    ///
    /// # Errors
    /// If the programs hold something that cannot be saved. That may be over after the next step.
    pub fn snapshot(&self, store: &PageStore) -> Result<Snapshot, SnapshotError> {
        self.check_self_contained()?;
        if self.failure.is_some() || self.setup.stop.load(Relaxed) {
            return Err(Obstacle::Transition.into());
        }
        self.sockets.check_savable()?;
        let name_of = |thread: &Thread| self.programs.command(thread.command()).name();
        // This comes first, because a pending signal makes it unsafe to poll a program's descriptors.
        let save_thread = |thread: &Thread| thread.save().map_err(|obstacle| obstacle.in_command(name_of(thread)));
        let threads = self.scheduler.threads().map(save_thread).collect::<Result<_, _>>()?;

        let is_watcher = |thread: &&Thread| {
            thread.tracee().is_main_thread() && self.programs.command(thread.command()).watches_files()
        };
        let _watchers = IdleWatchers::of(self.scheduler.threads().filter(is_watcher).map(Thread::tracee))?;
        let names = Names { sockets: &self.sockets.names(), watched: self.files.watched() };
        let mut saver = Saver::new(&self.init, store, names, self.system_v)?;
        for main in self.scheduler.threads().filter(|thread| thread.tracee().is_main_thread()) {
            let pid = main.tracee().pid;
            let threads = self.scheduler.threads().map(Thread::tracee).filter(|tracee| tracee.pid == pid).collect();
            let process = LiveProcess { threads, scratch: self.programs.scratch(pid) };
            saver.add_process(&process).map_err(|obstacle| obstacle.in_command(name_of(main)))?;
        }
        Ok(Snapshot {
            clock: self.clock.clone(),
            timers: self.timers.save(&mut saver)?,
            scheduler: self.scheduler.save(threads),
            programs: self.programs.save(&mut saver)?,
            sockets: self.sockets.save(&mut saver)?,
            has_unwatched_descriptors: self.descriptors().has_unwatched.get(),
            files: self.files.save(),
            system_v: self.system_v,
            report: self.report.clone(),
            mount_table: self.init.layer().map(|layer| layer.mount_table.clone()),
            kernel: saver.finish()?,
        })
    }

    /// Creates a copy, in new namespaces. `setup` must have the seed and the epoch of the original.
    ///
    /// # Errors
    /// If the system refuses a step, or a file that the programs have mapped or open has changed.
    pub fn from_snapshot(setup: &Setup, snapshot: &Snapshot) -> Result<Self, SnapshotError> {
        let mut copy = Self::open(setup, None, Some(&snapshot.kernel)).map_err(io::Error::other)?;
        copy.check_self_contained()?;
        let restored = snapshot.kernel.restore(&copy.init, copy.sockets.name_prefix())?;
        copy.programs = Programs::restore(&snapshot.programs, &restored)?;
        copy.scheduler.restore(&snapshot.scheduler, &restored);
        copy.timers = Timers::restore(&snapshot.timers, &restored)?;
        copy.sockets.restore(&snapshot.sockets, &restored, &copy.init)?;
        copy.files.adopt(&snapshot.files, &restored);
        copy.descriptors().clear();
        copy.descriptors().has_unwatched.set(snapshot.has_unwatched_descriptors);
        copy.clock = snapshot.clock.clone();
        copy.system_v = snapshot.system_v;
        copy.report = snapshot.report.clone();
        Ok(copy)
    }

    /// Adds the one command of a snapshot that was taken in its prelude. The prelude then continues.
    pub(super) fn adopt(&mut self, snapshot: &Snapshot) -> io::Result<ProcessId> {
        let restored = snapshot.kernel.restore(&self.init, self.sockets.name_prefix())?;
        let command = self.programs.adopt(&snapshot.programs, &restored)?;
        self.scheduler.adopt(&snapshot.scheduler, &restored);
        self.sockets.skip_closed(&snapshot.sockets, command);
        self.files.adopt(&snapshot.files, &restored);
        self.descriptors().clear();
        self.descriptors().has_unwatched.update(|own| own || snapshot.has_unwatched_descriptors);
        self.clock = snapshot.clock.clone();
        self.report.adopt(&snapshot.report, command);
        Ok(command)
    }
}

impl Snapshot {
    /// Returns whether the machine's mounts have changed since, as they do when a container engine starts a container.
    pub(crate) fn has_other_mounts(&self) -> bool {
        self.mount_table.is_some() && self.mount_table != read_mount_table().ok()
    }
}

/// The interface for [images](crate::image).
impl Snapshot {
    pub(crate) fn kernel(&self) -> &KernelState {
        &self.kernel
    }

    pub(crate) fn kernel_mut(&mut self) -> &mut KernelState {
        &mut self.kernel
    }

    /// Returns the entries of `TMPDIR` that the prelude has created, also those that it has removed again.
    pub(crate) fn temporary_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.programs.temporary_files()
    }

    pub(crate) fn keep_temporary_files(&mut self) {
        self.kernel.keep_temporary_files();
    }
}
