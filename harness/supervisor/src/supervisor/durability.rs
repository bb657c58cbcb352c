//! The interface for [disks](crate::disk), and the calls that sync files.

use std::{fs::Metadata, io};

use super::{Supervisor, transfer::buffers};
use crate::{
    Error, Event, ProcessId,
    clock::MILLISECOND,
    disk::{Disk, SyncOutcome},
    files::{SyncEnd, WriteMode},
    guest::{
        Caller,
        call::Transfer,
        failure,
        x86_64::{Registers, decode_placement},
    },
};

impl Supervisor {
    /// Adds the contents of `disk` to the data folder, and continues with its unsynced changes. From then on, the
    /// unsynced changes of all commands are recorded. Earlier ones count as synced.
    ///
    /// If a file cannot be created, the next step fails.
    #[doc(hidden)]
    pub fn import_disk(&mut self, disk: &Disk) {
        if let Err(error) = self.files.import_disk(disk, &self.clock) {
            self.failure.get_or_insert(Error::Unavailable(format!("cannot fill the data folder: {error}")));
        }
    }

    /// Returns the data folder with its unsynced changes. An fsync that has not ended has made nothing durable.
    ///
    /// Returns `None` if the supervisor has failed. If a file cannot be read, the next step fails too.
    #[doc(hidden)]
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
    #[doc(hidden)]
    pub fn write_back(&mut self) {
        self.files.write_back();
    }

    /// From now on, each sync of a command reports [`Event::Synced`], and waits for [`Self::finish_sync`]. The events
    /// have the tickets 0, 1, 2 and so on. After [`Self::import_disk`], a synchronous write also counts as a sync.
    #[doc(hidden)]
    pub fn hold_syncs(&mut self, command: ProcessId) {
        self.scheduler.hold_syncs(command);
    }

    /// Ends a held sync. Tickets may end in any order, and after the death of their thread.
    #[doc(hidden)]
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
        self.files.begin_sync(caller, fd, end);
        self.report.push(Event::Synced(command));
    }

    /// Records a write to a regular file, if unsynced changes are tracked.
    pub(super) fn track_write(&mut self, caller: &Caller, transfer: Transfer, metadata: &Metadata) -> io::Result<()> {
        if !self.files.tracks_unsynced() {
            return Ok(());
        }
        let lengths = buffers(caller, transfer.buffers)?.into_iter().map(|buffer| buffer.length);
        let placement = decode_placement(caller, transfer.fd, lengths.fold(0, u64::saturating_add))?;
        match self.files.track_write(caller, placement, metadata, &self.clock)? {
            WriteMode::Buffered => {}
            WriteMode::Synchronous if self.scheduler.holds_syncs() => self.sync(caller, Some(transfer.fd)),
            // The write takes no time, so that tracking does not change a run.
            WriteMode::Synchronous => self.files.sync_at_once(metadata),
        }
        Ok(())
    }
}
