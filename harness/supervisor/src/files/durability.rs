//! The part of [`Files`] that follows writes and syncs, and converts the data folder to and from a [`Disk`].

use std::{
    collections::BTreeMap,
    fs::Metadata,
    io,
    path::{Path, PathBuf},
};

use serde::{Deserialize, Serialize};

use super::{
    Files,
    mappings::Look,
    unsynced::{BegunSync, Unsynced, View, read_range},
    writers::FileWriters,
};
use crate::{
    ProcessId,
    clock::{Clock, Nanos},
    disk::{Disk, Origin, PowerLoss, Write},
    guest::{
        Caller, FileId, Sysno, Tracee,
        call::{FileCall, PathAt, Placement, Position},
        file_id,
        tracee::proc_field,
    },
    programs::Context,
};

/// A sync that has not ended.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct PendingSync {
    end: SyncEnd,
    sync: BegunSync,
}

/// What ends a sync.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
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

    /// Begins to record unsynced changes, with a machine for each command name. `processes` are those that exist.
    pub fn track_machines<'a>(
        &mut self,
        seed: u64,
        clock: &Clock,
        processes: impl Iterator<Item = (&'a str, &'a Tracee)>,
    ) {
        let unsynced = self.unsynced.insert(Unsynced::with_machines(seed));
        self.pending_syncs.clear();
        for (command, process) in processes {
            let machine = unsynced.machine(command);
            for fd in process.descriptors().unwrap_or_default() {
                unsynced.note_descriptor(&self.volume, process.fd_path(fd).as_ref(), machine);
            }
            unsynced.note_mappings(&self.volume, process, Look::Start, Origin { machine, time: clock.wall() });
        }
    }

    /// Records what a process has written through its mappings. They end with it.
    pub fn note_kill(&mut self, command: &str, process: &Tracee, clock: &Clock) {
        let Some(unsynced) = self.unsynced.as_mut().filter(|unsynced| unsynced.has_machines()) else { return };
        let origin = Origin { machine: unsynced.machine(command), time: clock.wall() };
        unsynced.note_mappings(&self.volume, process, Look::Kill(command), origin);
    }

    pub fn lose_power(&mut self, names: &[String], clock: &Clock) -> io::Result<PowerLoss> {
        let Some(unsynced) = &mut self.unsynced else { return Ok(PowerLoss::default()) };
        let loss = unsynced.lose_power(names, &self.volume, &mut self.times, clock.wall())?;
        let outside = self.shared.changed.clone().into_iter().filter(|(command, _)| names.contains(command));
        Ok(PowerLoss { outside: outside.collect::<BTreeMap<_, _>>(), ..loss })
    }

    pub fn writers(&self) -> FileWriters {
        self.writers.sets.clone()
    }

    pub fn end_start_up(&mut self, clock: &Clock) {
        self.start_up_end = Some(clock.wall());
        self.writers.end_start_up();
    }

    /// Notes that a command writes the regular file `fd`, or has opened it for that.
    pub fn note_writer(&mut self, context: &Context, fd: u64, file: FileId) {
        let command = context.command.name();
        if !self.writers.knows(file, command) {
            let Some(path) = self.volume.entry_of_descriptor(Path::new(&context.caller.fd_path(fd))) else { return };
            self.writers.note(file, &path, command);
        }
        self.writers.note_time(command, context.clock.elapsed());
    }

    /// Returns the times of the simulation at which a command has written files of the run.
    pub fn write_times(&self, command: &str) -> &[Nanos] {
        self.writers.times(command)
    }

    pub(super) fn note_open(&mut self, context: &Context, at: PathAt) {
        let Some(unsynced) = &mut self.unsynced else { return };
        let machine = unsynced.machine(context.command.name());
        unsynced.note_open(&self.volume, context.caller, at, machine);
    }

    /// Runs a call that may change the data folder, records the change, and returns the call's result.
    pub(super) fn execute(&mut self, context: &Context, call: FileCall) -> io::Result<i64> {
        let caller = context.caller;
        let Some(unsynced) = &mut self.unsynced else { return caller.execute() };
        let planned = unsynced.plan(View { volume: &self.volume, times: &self.times }, caller, call);
        let result = caller.execute()?;
        if let Some(planned) = planned.filter(|_| result >= 0) {
            let origin = Origin { machine: unsynced.machine(context.command.name()), time: context.clock.wall() };
            unsynced.record(&self.volume, planned, origin);
        }
        Ok(result)
    }

    /// Runs and records a write to the data folder. A write to any other file is left to the kernel.
    pub fn track_write(
        &mut self,
        context: &Context,
        placement: Placement,
        metadata: &Metadata,
    ) -> io::Result<WriteMode> {
        let caller = context.caller;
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
                let origin = Origin { machine: unsynced.machine(context.command.name()), time: context.clock.wall() };
                unsynced.record_write(file, Write { offset, length, old_size, old_bytes }, origin);
            }
            // The file's mode forbids reading, so the write cannot be undone.
            Err(_) => self.sync_at_once(context, metadata),
        }
        // `O_SYNC` includes this bit.
        Ok(if flags & libc::O_DSYNC == 0 { WriteMode::Buffered } else { WriteMode::Synchronous })
    }

    pub fn sync_at_once(&mut self, context: &Context, metadata: &Metadata) {
        let Some(unsynced) = &mut self.unsynced else { return };
        let machine = unsynced.machine(context.command.name());
        let sync = unsynced.begin_sync(machine, Some(&[file_id(metadata)]));
        unsynced.finish_sync(&sync);
    }

    /// Notes the changes that the caller's sync covers. `fd` is its descriptor, unless it is a `sync` or an `msync`.
    pub fn begin_sync(&mut self, context: &Context, fd: Option<u64>, end: SyncEnd) {
        let Some(unsynced) = &mut self.unsynced else { return };
        let caller = context.caller;
        let machine = unsynced.machine(context.command.name());
        let files = match fd {
            Some(fd) => Some(Vec::from_iter(caller.fd_id(fd))),
            None => (caller.registers.number() == Sysno::msync as u64).then(|| mapped_files(caller)),
        };
        if unsynced.has_machines() {
            let origin = Origin { machine, time: context.clock.wall() };
            unsynced.note_mappings(&self.volume, caller, Look::Sync(files.as_deref()), origin);
            unsynced.note_synced_mappings(&self.volume, files.as_deref(), origin);
        }
        self.pending_syncs.push(PendingSync { end, sync: unsynced.begin_sync(machine, files.as_deref()) });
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
        let mut fields = line.splitn(6, ' ');
        let (start, end) = fields.next()?.split_once('-')?;
        if hexadecimal(start)? >= synced.end || synced.start >= hexadecimal(end)? {
            return None;
        }

        // For a file of an overlay, the line has another device than `stat` shows.
        let path = fields.nth(4)?.trim_start();
        caller.reach_in_run(path.as_ref()).metadata().ok().as_ref().map(file_id)
    });
    files.collect()
}
