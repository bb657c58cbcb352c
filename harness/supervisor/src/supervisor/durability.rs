//! The interface for [disks](crate::disk), and the calls that sync files.
//!
//! A sync never reaches the real disk. It takes 1 ms of virtual time, so a crash can fall between two commits. A held
//! sync instead waits for the caller. If it fails with `EIO`, the pages stay dirty, although Linux would mark them
//! clean.

use std::{fs::Metadata, io};

use super::{Supervisor, transfer::buffers};
use crate::{
    Error, Event, ProcessId,
    clock::MILLISECOND,
    disk::{Disk, PowerLoss, SyncOutcome},
    files::{FileUsage, FileWriters, SyncEnd, WriteMode},
    guest::{Caller, arch::Registers, call::Transfer, decode::decode_placement, failure, file_id},
};

impl Supervisor {
    /// Adds the contents of `disk` to the data folder, and continues with its unsynced changes. From then on, the
    /// unsynced changes of all commands are recorded. Earlier ones count as synced.
    ///
    /// If a file cannot be created, the next step fails.
    pub fn import_disk(&mut self, disk: &Disk) {
        if let Err(error) = self.files.import_disk(disk, &self.clock) {
            self.failure.get_or_insert(Error::Unavailable(format!("cannot fill the data folder: {error}")));
        }
    }

    /// Returns the data folder with its unsynced changes. An fsync that has not ended has made nothing durable.
    ///
    /// Returns `None` if the supervisor has failed. If a file cannot be read, the next step fails too.
    pub fn export_disk(&mut self) -> Option<Disk> {
        match self.files.export_disk() {
            Ok(disk) => self.failure.is_none().then_some(disk),
            Err(error) => {
                self.failure.get_or_insert(Error::Unavailable(format!("cannot read the data folder: {error}")));
                None
            }
        }
    }

    /// Makes all changes of the data folder durable.
    pub fn write_back(&mut self) {
        self.files.write_back();
    }

    /// From now on, records the unsynced changes for [`Self::lose_power`]. Earlier ones count as synced.
    ///
    /// With an odd `seed`, each loss undoes all that it can. With an even one, it undoes a random part.
    pub fn track_unsynced(&mut self, seed: u64) {
        let processes = self.scheduler.threads().filter(|thread| thread.tracee().is_main_thread());
        let named = processes.map(|thread| (self.programs.command(thread.command()).name(), thread.tracee()));
        self.files.track_machines(seed, &self.clock, named);
    }

    /// Undoes unsynced changes that the commands with these names have made in the data folder, as if they were one
    /// machine that loses power. Kill them first. A file that another command has opened loses nothing.
    ///
    /// If a file cannot be changed, the next step fails.
    pub fn lose_power(&mut self, names: &[String]) -> PowerLoss {
        self.files.lose_power(names, &self.clock).unwrap_or_else(|error| {
            self.failure.get_or_insert(Error::Unavailable(format!("cannot undo the unsynced writes: {error}")));
            PowerLoss::default()
        })
    }

    /// Returns the commands that have written each file of the data folder. [`Self::reseed`] ends the start-up.
    pub fn file_writers(&self) -> FileWriters {
        self.files.writers()
    }

    /// Returns the times of the simulation at which a command has begun each burst of writes to the run's files.
    pub(crate) fn write_times(&self, command: &str) -> Vec<std::time::Duration> {
        self.files.write_times(command).iter().copied().map(std::time::Duration::from_nanos).collect()
    }

    pub(crate) fn file_usage(&self) -> FileUsage {
        self.files.usage()
    }

    /// From now on, each sync of a command reports [`Event::Synced`], and waits for [`Self::finish_sync`]. The events
    /// have the tickets 0, 1, 2 and so on. After [`Self::import_disk`], a synchronous write also counts as a sync.
    pub fn hold_syncs(&mut self, command: ProcessId) {
        self.scheduler.hold_syncs(command);
    }

    /// Ends a held sync. Tickets may end in any order, and after the death of their thread.
    pub fn finish_sync(&mut self, command: ProcessId, ticket: u64, outcome: SyncOutcome) {
        self.files.finish_syncs(|end| end == SyncEnd::Ticket(command, ticket), outcome == SyncOutcome::Done);
        let Some(thread) = self.scheduler.release_sync(command, ticket) else { return };
        if outcome == SyncOutcome::Failed {
            let tid = thread.tid;
            // This fails only if the thread is dying.
            let _ = Registers::load(tid).and_then(|it| it.without_call().with_result(failure(libc::EIO)).store(tid));
        }
    }

    /// Suspends the current thread in a sync whose result is already set. Unless it is held, it takes a millisecond.
    pub(super) fn sync(&mut self, caller: &Caller, fd: Option<u64>) {
        let command = self.scheduler.current().command();
        let end = if self.scheduler.holds_syncs() {
            SyncEnd::Ticket(command, self.scheduler.wait_for_sync(&mut self.log))
        } else {
            let end = self.clock.now() + MILLISECOND;
            self.scheduler.delay(end, &mut self.log);
            SyncEnd::At(end)
        };
        self.files.begin_sync(&self.programs.context(caller, &self.clock, &mut self.report), fd, end);
        self.report.push(Event::Synced(command));
    }

    /// Notes the writer of a regular file. If unsynced changes are tracked, also runs and records the write.
    pub(super) fn track_write(&mut self, caller: &Caller, transfer: Transfer, metadata: &Metadata) -> io::Result<()> {
        let context = self.programs.context(caller, &self.clock, &mut self.report);
        self.files.note_writer(&context, transfer.fd, file_id(metadata));
        if !self.files.tracks_unsynced() {
            return Ok(());
        }
        let lengths = buffers(caller, transfer.buffers)?.into_iter().map(|buffer| buffer.length);
        let placement = decode_placement(caller, transfer.fd, lengths.fold(0, u64::saturating_add))?;
        match self.files.track_write(&context, placement, metadata)? {
            WriteMode::Buffered => {}
            WriteMode::Synchronous if self.scheduler.holds_syncs() => self.sync(caller, Some(transfer.fd)),
            // The write takes no time, so that tracking does not change a run.
            WriteMode::Synchronous => self.files.sync_at_once(&context, metadata),
        }
        Ok(())
    }
}
