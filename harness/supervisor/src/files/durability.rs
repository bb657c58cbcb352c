//! The part of [`Files`] that follows writes and syncs, and converts the data folder to and from a [`Disk`].

use std::{fs::Metadata, io, path::PathBuf};

use super::{
    Files,
    unsynced::{BegunSync, Unsynced, View, read_range},
};
use crate::{
    ProcessId,
    clock::{Clock, Nanos},
    disk::{Disk, Write},
    guest::{
        Caller, FileId, Sysno,
        call::{FileCall, Placement, Position},
        file_id,
        tracee::proc_field,
    },
};

/// A sync that has not ended.
#[derive(Clone)]
pub(super) struct PendingSync {
    end: SyncEnd,
    sync: BegunSync,
}

/// What ends a sync.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum SyncEnd {
    At(Nanos),
    Ticket(ProcessId, u64),
}

/// How a write to a regular file relates to syncs.
#[derive(PartialEq)]
pub(crate) enum WriteMode {
    Buffered,
    /// The write has run, and its call must also sync the file.
    Synchronous,
}

impl Files {
    /// Adds the entries of `disk` to the data folder. From then on, unsynced changes are recorded.
    pub fn import_disk(&mut self, disk: &Disk, clock: &Clock) -> io::Result<()> {
        self.unsynced = Some(Unsynced::import(disk, &self.volume, &mut self.times, clock.wall())?);
        self.pending_syncs.clear();
        Ok(())
    }

    pub fn export_disk(&self) -> io::Result<Disk> {
        let view = View { volume: &self.volume, times: &self.times };
        self.unsynced.as_ref().unwrap_or(&Unsynced::default()).export(view)
    }

    pub fn write_back(&mut self) {
        self.unsynced.iter_mut().for_each(Unsynced::write_back);
    }

    pub fn tracks_unsynced(&self) -> bool {
        self.unsynced.is_some()
    }

    /// Runs a call that may change the data folder, records the change, and returns the call's result.
    pub(super) fn execute(&mut self, caller: &Caller, call: FileCall, now: Nanos) -> io::Result<i64> {
        let Some(unsynced) = &mut self.unsynced else { return caller.execute() };
        let planned = unsynced.plan(View { volume: &self.volume, times: &self.times }, caller, call);
        let result = caller.execute()?;
        if let Some(planned) = planned.filter(|_| result >= 0) {
            unsynced.record(&self.volume, planned, now);
        }
        Ok(result)
    }

    /// Runs and records a write to the data folder. A write to any other file is left to the kernel.
    pub fn track_write(
        &mut self,
        caller: &Caller,
        placement: Placement,
        metadata: &Metadata,
        clock: &Clock,
    ) -> io::Result<WriteMode> {
        let Some(unsynced) = &mut self.unsynced else { return Ok(WriteMode::Buffered) };
        let link = PathBuf::from(caller.fd_path(placement.fd));
        let Some(file) = unsynced.inode_of_descriptor(&self.volume, &link, metadata) else {
            return Ok(WriteMode::Buffered);
        };
        let description = caller.proc_file(&format!("fdinfo/{}", placement.fd as i32));
        let flags = proc_field(&description, "flags:", 8) as i32 | placement.flags;
        let old_size = metadata.len();
        let offset = match placement.position {
            _ if flags & libc::O_APPEND != 0 => old_size,
            Position::Current => proc_field(&description, "pos:", 10),
            Position::At(offset) => offset,
        };
        let old_bytes = read_range(&link, offset..offset.saturating_add(placement.length_max).min(old_size));
        let Ok(length @ 1..) = u64::try_from(caller.execute()?) else { return Ok(WriteMode::Buffered) };
        match old_bytes {
            Ok(old) => {
                let old_bytes =
                    old.get(..length as usize).filter(|it| it.len() < old.len()).map(Into::into).unwrap_or(old);
                unsynced.record_write(file, Write { offset, length, old_size, old_bytes }, clock.wall());
            }
            // The file's mode forbids reading, so the write cannot be undone.
            Err(_) => self.sync_at_once(metadata),
        }
        // `O_SYNC` includes this bit.
        Ok(if flags & libc::O_DSYNC == 0 { WriteMode::Buffered } else { WriteMode::Synchronous })
    }

    pub fn sync_at_once(&mut self, metadata: &Metadata) {
        let Some(unsynced) = &mut self.unsynced else { return };
        let sync = unsynced.begin_sync(Some(&[file_id(metadata)]));
        unsynced.finish_sync(&sync);
    }

    /// Notes the changes that the caller's sync covers. `fd` is its descriptor, unless it is a `sync` or an `msync`.
    pub fn begin_sync(&mut self, caller: &Caller, fd: Option<u64>, end: SyncEnd) {
        let Some(unsynced) = &mut self.unsynced else { return };
        let files = match fd {
            Some(fd) => Some(Vec::from_iter(caller.fd_id(fd))),
            None => (caller.registers.number() == Sysno::msync as u64).then(|| mapped_files(caller)),
        };
        self.pending_syncs.push(PendingSync { end, sync: unsynced.begin_sync(files.as_deref()) });
    }

    /// Ends the syncs that `select` accepts. With `is_durable`, their changes are on the disk.
    pub fn finish_syncs(&mut self, select: impl Fn(SyncEnd) -> bool, is_durable: bool) {
        for pending in self.pending_syncs.extract_if(.., |pending| select(pending.end)) {
            if let Some(unsynced) = self.unsynced.as_mut().filter(|_| is_durable) {
                unsynced.finish_sync(&pending.sync);
            }
        }
    }
}

/// Returns the files that are mapped in the range of an `msync`.
fn mapped_files(caller: &Caller) -> Vec<FileId> {
    let synced = caller.args[0]..caller.args[0].saturating_add(caller.args[1]);
    let hexadecimal = |text| u64::from_str_radix(text, 16).ok();
    let maps = caller.proc_file("maps");
    let files = maps.lines().filter_map(|line| {
        let mut fields = line.split_whitespace();
        let (start, end) = fields.next()?.split_once('-')?;
        let (major, minor) = fields.nth(2)?.split_once(':')?;
        let device = libc::makedev(hexadecimal(major)? as u32, hexadecimal(minor)? as u32);
        let overlaps = hexadecimal(start)? < synced.end && synced.start < hexadecimal(end)?;
        overlaps.then_some((device, fields.next()?.parse().ok()?))
    });
    files.collect()
}
