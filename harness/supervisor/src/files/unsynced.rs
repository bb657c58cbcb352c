//! Records the programs' changes of the data folder and of the layer in a [`Journal`].
//!
//! Each call is inspected before it runs, while the bytes that it destroys can still be copied, and is recorded once it
//! has succeeded. A change that the journal cannot express makes the earlier changes durable, which a real file system
//! may do at any time.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata},
    io,
    ops::Range,
    os::unix::fs::{FileExt, MetadataExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use rand::SeedableRng;
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    absolute,
    machines::Machines,
    mappings::Mappings,
    read_path,
    rollback::Rollback,
    times::FileTimes,
    volume::{Resolved, Volume},
};
use crate::{
    clock::Nanos,
    disk::{COMMIT_INTERVAL, Change, Disk, Extent, Inode, Journal, Machine, Origin, PowerLoss, Removed, Scope, Write},
    guest::{
        Caller, FileId,
        call::{FileCall, NewSize, PathAt},
        decode::{decode_new_size, decode_rename},
        file_id,
    },
    kernel::Restored,
};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Unsynced {
    journal: Journal,
    /// The files of the data folder that the journal may mention.
    inodes: BTreeMap<FileId, Inode>,
    last_inode: Inode,
    /// The times at which files were truncated to zero. ext4 and XFS write such a file back when it is closed.
    emptied: BTreeMap<Inode, Nanos>,
    /// `None` if all commands are on one machine.
    machines: Option<Machines>,
    pub(super) mappings: Mappings,
}

/// The record of a call, if it succeeds.
pub(super) enum Planned {
    Create(PathBuf),
    Link(PathBuf),
    Remove(PathBuf, Unlinked),
    Rename {
        file: Inode,
        from: PathBuf,
        to: PathBuf,
        replaced: Option<Unlinked>,
    },
    Resize {
        file: Inode,
        old_size: u64,
        old_tail: Arc<[u8]>,
    },
    /// The journal cannot express the change.
    SyncAll,
}

/// A file that is about to lose a name.
pub(super) struct Unlinked {
    removed: Removed,
    /// The real file, if it has no other name. Its id may then be used again.
    freed: Option<FileId>,
}

/// A sync that has begun.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct BegunSync {
    machine: Machine,
    scope: Scope,
    /// The end of the journal at its beginning.
    end: u64,
}

/// The files and their times, for inspecting a call.
#[derive(Clone, Copy)]
pub(super) struct View<'a> {
    pub volume: &'a Volume,
    pub times: &'a FileTimes,
}

impl Unsynced {
    /// Returns an empty state in which each command name has its own machine.
    pub fn with_machines(seed: u64) -> Self {
        Self { machines: Some(Machines::new(seed)), ..Self::default() }
    }

    /// Adds the entries of `disk` to the data folder, and continues its journal.
    pub fn import(disk: &Disk, volume: &Volume, times: &mut FileTimes, now: Nanos) -> io::Result<Self> {
        let mut unsynced = Self { journal: disk.journal.clone(), last_inode: disk.last_inode, ..Self::default() };
        let mut first_names: BTreeMap<Inode, &Path> = BTreeMap::new();
        for (entry, inode) in &disk.entries {
            if let Some(first) = first_names.get(inode) {
                volume.link(first, entry)?;
                continue;
            }
            unsynced.inodes.insert(volume.store(entry, &disk.nodes[inode], times, now)?, *inode);
            first_names.insert(*inode, entry);
        }
        // A folder's mode may forbid access to its entries.
        for (entry, inode) in disk.entries.iter().rev() {
            volume.set_permissions(entry, &disk.nodes[inode])?;
        }
        Ok(unsynced)
    }

    pub fn export(&self, View { volume, times }: View) -> io::Result<Disk> {
        let mut disk = Disk { journal: self.journal.clone(), last_inode: self.last_inode, ..Disk::default() };
        let mut inodes = self.inodes.clone();
        for (entry, metadata) in volume.list()? {
            let Some(node) = volume.load(&entry, &metadata, times)? else { continue };
            let inode = *inodes.entry(file_id(&metadata)).or_insert_with(|| disk.last_inode.advance());
            disk.nodes.insert(inode, node);
            disk.entries.insert(entry, inode);
        }
        Ok(disk)
    }

    /// Returns the state for the copy of a snapshot.
    pub fn restore(&self, restored: &Restored) -> Self {
        Self { inodes: restored.files(&self.inodes), ..self.clone() }
    }

    /// Returns whether each command has its own machine. The nodes of a broker map no data.
    pub fn has_machines(&self) -> bool {
        self.machines.is_some()
    }

    pub fn machine(&mut self, command: &str) -> Machine {
        self.machines.as_mut().map(|machines| machines.of(command)).unwrap_or_default()
    }

    /// Undoes unsynced changes of the commands with these names, in the real data folder.
    pub fn lose_power(
        &mut self,
        names: &[String],
        volume: &Volume,
        times: &mut FileTimes,
        now: Nanos,
    ) -> io::Result<PowerLoss> {
        let Some(machines) = &mut self.machines else { return Ok(PowerLoss::default()) };
        let victims = names.iter().map(|name| machines.of(name)).collect::<BTreeSet<_>>();
        self.journal.expire(now);
        let mut journal = self.journal.split_off(&victims, |file| machines.is_private(file, &victims));
        let shared_with = machines.sharers(self.journal.written_files(), &victims);
        // A single run must not miss a mistake by chance, and the default seed is 1.
        let extent = if machines.seed % 2 == 1 { Extent::Everything } else { Extent::Part };
        let mut random = Pcg64Mcg::seed_from_u64(xxh3_64_with_seed(&now.to_le_bytes(), machines.seed));
        let loss = journal.lose_power(extent, &mut random, now);
        Rollback { volume, times, inodes: &mut self.inodes, now }.apply(loss.steps)?;
        self.refresh_mappings(volume);

        let mapped = names.iter().filter_map(|name| self.mappings.unknown.remove(name)).min();
        Ok(PowerLoss { bytes: loss.bytes, changes: loss.changes, shared_with, outside: BTreeMap::new(), mapped })
    }

    /// Notes that a machine is about to open a file, for reading or for writing.
    pub fn note_open(&mut self, volume: &Volume, caller: &Caller, at: PathAt, machine: Machine) {
        if self.machines.is_some()
            && let Some(file) = follow(caller, at)
        {
            self.note_descriptor(volume, &file.path(), machine);
        }
    }

    /// Notes that a machine has the descriptor at `link`.
    pub fn note_descriptor(&mut self, volume: &Volume, link: &Path, machine: Machine) {
        let Some(entry) = volume.entry_of_descriptor(link).filter(|entry| !volume.is_unchanged(entry)) else { return };
        let Some(file) = fs::metadata(link).ok().and_then(|it| self.inode_of_descriptor(volume, link, &it)) else {
            return;
        };
        self.note_use(file, machine);
        self.journal.keep_entry(&entry, Some(machine));
    }

    /// Inspects a call that has not run yet. Returns `None` if it does not change the data folder.
    pub fn plan(&mut self, view: View, caller: &Caller, call: FileCall) -> Option<Planned> {
        let volume = view.volume;
        let planned = match call {
            FileCall::Open(at, flags) => return self.plan_open(volume, caller, at, flags),
            FileCall::Create(at) => Ok(Planned::Create(volume.entry(caller, at)?)),
            FileCall::Remove(at) => {
                let entry = volume.entry(caller, at)?;
                self.unlinked(view, &entry).transpose()?.map(|unlinked| Planned::Remove(entry, unlinked))
            }
            FileCall::ChangeEntry(at) => match decode_rename(caller) {
                Some(rename) => match (volume.entry(caller, rename.from), volume.entry(caller, at)) {
                    (None, None) => return None,
                    (Some(from), Some(to)) if !rename.exchanges => self.plan_rename(view, from, to).transpose()?,
                    // The contents of a file from outside count as written back.
                    (None, Some(to)) if !rename.exchanges => self.unlinked(view, &to).map(|replaced| match replaced {
                        Some(replaced) => Planned::Remove(to, replaced),
                        None => Planned::Link(to),
                    }),
                    _ => Ok(Planned::SyncAll),
                },
                None => Ok(Planned::Link(volume.entry(caller, at)?)),
            },
            FileCall::Resize(at) if at.path.is_null() => {
                return self.plan_resize(volume, caller.fd_path(at.base as u64).as_ref(), decode_new_size(caller));
            }
            FileCall::Resize(at) => {
                return self.plan_resize(volume, &follow(caller, at)?.path(), decode_new_size(caller));
            }
            FileCall::SetTimes { .. }
            | FileCall::SetAttributes { .. }
            | FileCall::Access(_)
            | FileCall::Enter(_)
            | FileCall::Stat(..)
            | FileCall::List => return None,
        };
        Some(planned.unwrap_or(Planned::SyncAll))
    }

    /// Records a call that has succeeded.
    pub fn record(&mut self, volume: &Volume, planned: Planned, origin: Origin) {
        let change = match planned {
            Planned::Create(entry) => {
                let Some(metadata) = volume.metadata(&entry) else { return };
                let file = self.last_inode.advance();
                self.inodes.insert(file_id(&metadata), file);
                self.note_use(file, origin.machine);
                Change::Create(entry)
            }
            Planned::Link(entry) => Change::Create(entry),
            Planned::Remove(entry, unlinked) => Change::Remove(entry, self.release(unlinked)),
            Planned::Rename { file, from, to, replaced } => {
                Change::Rename { file, from, to, replaced: replaced.map(|unlinked| self.release(unlinked)) }
            }
            Planned::Resize { file, old_size, old_tail } => {
                if old_size > 0 && old_tail.len() as u64 == old_size {
                    self.emptied.insert(file, origin.time);
                }
                Change::Resize { file, old_size, old_tail }
            }
            Planned::SyncAll => return self.journal.sync(origin.machine, &Scope::All, self.journal.end()),
        };
        change.files().for_each(|file| self.note_use(file, origin.machine));
        self.journal.push_change(change, origin);
    }

    /// Returns the number of the regular file that is open at `link`, if it is in the data folder.
    pub fn inode_of_descriptor(&mut self, volume: &Volume, link: &Path, metadata: &Metadata) -> Option<Inode> {
        let is_known = self.inodes.contains_key(&file_id(metadata));
        let is_covered = metadata.nlink() > 0 && (is_known || volume.entry_of_descriptor(link).is_some());
        (metadata.is_file() && is_covered).then(|| self.inode(metadata))
    }

    pub fn record_write(&mut self, file: Inode, write: Write, origin: Origin) {
        self.note_use(file, origin.machine);
        self.journal.push_write(file, write, origin);
        // `close` is not recorded, so each write soon after the truncation counts as the last one before it.
        self.emptied.retain(|_, emptied_at| origin.time < *emptied_at + COMMIT_INTERVAL);
        if self.emptied.contains_key(&file) {
            self.journal.push_change(Change::Flush(file), origin);
        }
    }

    /// Begins a sync of `files`, or of all files.
    pub fn begin_sync(&mut self, machine: Machine, files: Option<&[FileId]>) -> BegunSync {
        let scope = files.map_or(Scope::All, |files| {
            let files: Vec<_> = files.iter().filter_map(|file| self.inodes.get(file).copied()).collect();
            self.emptied.retain(|file, _| !files.contains(file));
            Scope::Files(files)
        });
        BegunSync { machine, scope, end: self.journal.end() }
    }

    pub fn finish_sync(&mut self, sync: &BegunSync) {
        self.journal.sync(sync.machine, &sync.scope, sync.end);
    }

    pub fn write_back(&mut self) {
        self.journal.clear();
    }

    fn note_use(&mut self, file: Inode, machine: Machine) {
        self.machines.iter_mut().for_each(|machines| machines.note_use(file, machine));
    }

    fn plan_open(&mut self, volume: &Volume, caller: &Caller, at: PathAt, flags: i32) -> Option<Planned> {
        if flags & libc::O_CREAT != 0
            && let Some(entry) = volume.entry(caller, at)
            && volume.metadata(&entry).is_none()
        {
            return Some(Planned::Create(entry));
        }
        if flags & libc::O_TRUNC == 0 {
            return None;
        }
        self.plan_resize(volume, &follow(caller, at)?.path(), NewSize::Exactly(0))
    }

    fn plan_rename(&mut self, view: View, from: PathBuf, to: PathBuf) -> io::Result<Option<Planned>> {
        let Some(metadata) = view.volume.metadata(&from) else { return Ok(None) };
        let file = self.inode(&metadata);
        let replaced = self.unlinked(view, &to)?;
        // A rename between two names of one file does nothing.
        let has_effect = replaced.as_ref().is_none_or(|replaced| replaced.removed.inode != file);
        Ok(has_effect.then_some(Planned::Rename { file, from, to, replaced }))
    }

    fn plan_resize(&mut self, volume: &Volume, link: &Path, new_size: NewSize) -> Option<Planned> {
        let metadata = fs::metadata(link).ok()?;
        let file = self.inode_of_descriptor(volume, link, &metadata)?;
        let old_size = metadata.len();
        let size = match new_size {
            NewSize::Exactly(size) => size,
            NewSize::AtLeast(size) => size.max(old_size),
            NewSize::Rearranged => return Some(Planned::SyncAll),
        };
        if size == old_size {
            return None;
        }
        Some(read_range(link, size..old_size).map_or(Planned::SyncAll, |old_tail| Planned::Resize {
            file,
            old_size,
            old_tail,
        }))
    }

    /// Copies the node at `entry`, if there is one.
    fn unlinked(&mut self, View { volume, times }: View, entry: &Path) -> io::Result<Option<Unlinked>> {
        let Some(metadata) = volume.metadata(entry) else { return Ok(None) };
        let Some(node) = volume.load(entry, &metadata, times)? else { return Ok(None) };
        let freed = (metadata.is_dir() || metadata.nlink() == 1).then(|| file_id(&metadata));
        Ok(Some(Unlinked { removed: Removed { inode: self.inode(&metadata), node }, freed }))
    }

    fn release(&mut self, unlinked: Unlinked) -> Removed {
        if let Some(file) = unlinked.freed {
            self.inodes.remove(&file);
        }
        unlinked.removed
    }

    fn inode(&mut self, metadata: &Metadata) -> Inode {
        *self.inodes.entry(file_id(metadata)).or_insert_with(|| self.last_inode.advance())
    }
}

/// Reads a part of a file. It does not open the file for an empty range.
pub(super) fn read_range(path: &Path, range: Range<u64>) -> io::Result<Arc<[u8]>> {
    let mut bytes = vec![0; range.end.saturating_sub(range.start) as usize];
    if !bytes.is_empty() {
        File::open(path)?.read_exact_at(&mut bytes, range.start)?;
    }
    Ok(bytes.into())
}

fn follow(caller: &Caller, at: PathAt) -> Option<Resolved> {
    Resolved::find(caller, &absolute(caller, at.base, &read_path(caller, at).ok()?))
}
