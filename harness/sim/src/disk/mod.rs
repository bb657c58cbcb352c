//! The simulated disk of one machine: a flat folder of files, with torn writes on power loss.
//!
//! It models a page cache in front of stable storage. Writes are visible immediately and are durable only after an
//! fsync. An fsync takes time and covers the writes made before it began ([`contents`]). Killing the process loses no
//! data.
//!
//! Directory changes (creations, renames and removals) are journalled. A directory fsync makes them durable in order,
//! and a power loss keeps a prefix of the unsynced changes. An fsync of a file does not make its name durable.
//!
//! A power loss may corrupt one partly written sector per file, including synced data that shares the sector. Other
//! faults are set at run time ([`fault`]). Bit rot and misdirected writes are visible to the next read, as if the page
//! cache had been evicted.
//!
//! Not modelled: read and write latency, background write-back (unsynced data survives a power loss at random instead),
//! contention between operations, the order of sector writes, and an fsync that continues after its process is killed.

mod contents;
mod fault;
mod folder;
mod space;
mod unsynced;

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    future::poll_fn,
    io, mem,
    ops::Range,
    rc::Rc,
    task::{Poll, Waker},
    time::Duration,
};

pub(crate) use contents::SyncPlan;
pub use contents::{Contents, Loss, SECTOR_BYTES};
pub(crate) use fault::SimDiskControl;
pub use fault::{DiskCounters, DiskFault, PowerLoss};
use ferret_events::broker_steps::StepKind;
pub use folder::FolderCopy;
use warren_platform::{Disk, File, OpenMode};

use super::{MachineId, TraceKind, WorldConfig, rng::SimRng, world::Shared};

/// A file's identity and contents, independent of its name.
struct Inode {
    number: u64,
    contents: RefCell<Contents>,
}

type Names = BTreeMap<String, Rc<Inode>>;

/// A directory change. A power loss may undo it until the directory is fsynced.
enum NameChange {
    Create(String, Rc<Inode>),
    Rename(String, String),
    Remove(String),
}

impl NameChange {
    fn apply(self, names: &mut Names) {
        match self {
            Self::Create(name, inode) => {
                names.insert(name, inode);
            }
            Self::Rename(from, to) => {
                if let Some(inode) = names.remove(&from) {
                    names.insert(to, inode);
                }
            }
            Self::Remove(name) => {
                names.remove(&name);
            }
        }
    }
}

pub(super) struct DiskState {
    machine: MachineId,
    world: Rc<Shared>,
    pub(super) rng: RefCell<SimRng>,
    sync: Range<Duration>,
    /// The physical sector size in bytes. A write torn by a power loss corrupts a whole sector.
    sector: usize,
    space: space::Space,
    names: RefCell<Names>,
    durable_names: RefCell<Names>,
    /// Directory changes since the last directory fsync, oldest first.
    name_changes: RefCell<Vec<NameChange>>,
    /// The total number of directory changes made durable. An fsync in progress uses it to find the changes that it
    /// covers.
    name_changes_synced: Cell<u64>,
    inodes: Cell<u64>,
    /// See [`SimDiskControl::file_changes`].
    file_changes: Cell<u64>,
    faults: RefCell<Vec<DiskFault>>,
    waiting: RefCell<Vec<Waker>>,
    counters: Cell<DiskCounters>,
    policy: Cell<PowerLoss>,
    /// The number of upcoming fsyncs that will each write one sector to the wrong location.
    misdirections: Cell<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Read,
    Write,
    Name,
    Sync,
}

/// Tracks an operation blocked by a disk stall. Records the blocked time on drop, even if the task is cancelled.
struct StallGuard<'a> {
    disk: &'a DiskState,
    is_sync: bool,
    since: u64,
}

impl Drop for StallGuard<'_> {
    fn drop(&mut self) {
        let held = Duration::from_nanos(self.disk.world.now() - self.since);
        self.disk.count(|counters| {
            counters.held_for += held;
            counters.operations_held_now -= 1;
            counters.syncs_held_now -= u64::from(self.is_sync);
        });
    }
}

impl DiskState {
    /// Creates an empty disk with the fsync latency, sector size and capacity of `config`.
    pub(super) fn new(machine: MachineId, world: Rc<Shared>, rng: SimRng, config: &WorldConfig) -> Self {
        Self {
            machine,
            world,
            rng: RefCell::new(rng),
            sync: config.disk_sync.clone(),
            sector: config.disk_sector,
            space: space::Space::new(config.disk_size),
            names: RefCell::default(),
            durable_names: RefCell::default(),
            name_changes: RefCell::default(),
            name_changes_synced: Cell::new(0),
            inodes: Cell::new(0),
            file_changes: Cell::new(0),
            faults: RefCell::default(),
            waiting: RefCell::default(),
            counters: Cell::default(),
            policy: Cell::default(),
            misdirections: Cell::default(),
        }
    }

    fn count(&self, change: impl FnOnce(&mut DiskCounters)) {
        let mut counters = self.counters.get();
        change(&mut counters);
        self.counters.set(counters);
    }

    fn trace(&self, kind: TraceKind, a: u64, b: u64) {
        self.world.trace(Some(self.machine), kind, a, b);
    }

    /// Records a [step](crate::steps). If a fault aims at it, the caller continues only after that has begun.
    async fn step(&self, kind: StepKind, verb: &str, file: &str) {
        if !self.world.steps.follows_platform() {
            return;
        }

        let mut is_held = self.world.machine(self.machine).report_file_step(kind, verb, file);
        poll_fn(|context| {
            if !mem::take(&mut is_held) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    fn has_fault(&self, fault: &DiskFault) -> bool {
        self.faults.borrow().contains(fault)
    }

    fn set_faults(&self, faults: Vec<DiskFault>) {
        *self.faults.borrow_mut() = faults;
        let waiting = self.waiting.take();
        for waker in waiting {
            waker.wake();
        }
    }

    pub(super) fn set_policy(&self, policy: PowerLoss) {
        self.policy.set(policy);
    }

    fn is_stalled(&self, operation: Operation) -> bool {
        self.has_fault(&DiskFault::StallAll) || operation == Operation::Sync && self.has_fault(&DiskFault::StallSync)
    }

    /// Waits while the disk is stalled, then returns an error if the active fault makes `operation` fail.
    async fn apply_fault(&self, operation: Operation) -> io::Result<()> {
        if self.is_stalled(operation) {
            let is_sync = operation == Operation::Sync;
            self.count(|counters| {
                counters.operations_held += 1;
                counters.syncs_held += u64::from(is_sync);
                counters.operations_held_now += 1;
                counters.syncs_held_now += u64::from(is_sync);
            });
            let _hold = StallGuard { disk: self, is_sync, since: self.world.now() };
            poll_fn(|context| {
                if !self.is_stalled(operation) {
                    return Poll::Ready(());
                }
                self.waiting.borrow_mut().push(context.waker().clone());
                Poll::Pending
            })
            .await;
        }
        match operation {
            Operation::Read if self.has_fault(&DiskFault::ReadError) => {
                self.count(|counters| counters.reads_failed += 1);
                Err(io::Error::from_raw_os_error(libc::EIO))
            }
            Operation::Write | Operation::Name if self.has_fault(&DiskFault::NoSpace) => {
                self.count(|counters| counters.writes_failed += 1);
                Err(io::Error::from_raw_os_error(libc::ENOSPC))
            }
            _ => Ok(()),
        }
    }

    /// Waits for the duration of an fsync. Returns `EIO` if the active fault makes fsyncs fail.
    async fn sync_latency(&self) -> io::Result<()> {
        self.apply_fault(Operation::Sync).await?;
        let mut latency = self.rng.borrow_mut().duration(&self.sync);
        for fault in self.faults.borrow().iter() {
            let DiskFault::Slow(extra) = fault else { continue };
            let extra = self.rng.borrow_mut().duration(extra);
            latency += extra;
            self.count(|counters| {
                counters.syncs_slowed += 1;
                counters.slowed_for += extra;
            });
        }
        if !latency.is_zero() {
            self.world.sleep(latency).await;
        }
        // The disk may have stalled during the sleep. The fsync cannot complete until the stall ends.
        self.apply_fault(Operation::Sync).await?;
        self.count(|counters| counters.syncs += 1);
        if self.has_fault(&DiskFault::FailSync) {
            self.count(|counters| counters.syncs_failed += 1);
            return Err(io::Error::from_raw_os_error(libc::EIO));
        }
        Ok(())
    }

    fn rot(&self, count: u64) -> u64 {
        // Iterate in name order, which is deterministic, unlike the order of memory addresses.
        let inodes: Vec<Rc<Inode>> = self.names.borrow().values().cloned().collect();
        let durable: Vec<u64> = inodes.iter().map(|inode| inode.contents.borrow().durable_bytes()).collect();
        let total: u64 = durable.iter().sum();
        let mut flipped = 0;
        for _ in 0..count.min(total) {
            let mut position = self.rng.borrow_mut().below(total);
            let bit = self.rng.borrow_mut().below(8) as u32;
            for (inode, bytes) in inodes.iter().zip(&durable) {
                if position < *bytes {
                    if let Some(offset) = inode.contents.borrow_mut().flip(position, bit) {
                        flipped += 1;
                        self.trace(TraceKind::DiskRotted, inode.number, offset);
                    }
                    break;
                }
                position -= bytes;
            }
        }
        self.count(|counters| counters.bits_rotted += flipped);
        flipped
    }

    fn set_misdirections(&self, count: u64) {
        self.misdirections.set(count);
    }

    /// Completes an fsync, and misdirects one of its sectors if that fault is active.
    fn end_sync(&self, inode: &Inode, plan: SyncPlan) {
        let mut contents = inode.contents.borrow_mut();
        let misdirections = self.misdirections.get();
        if misdirections == 0 {
            return contents.end_sync(plan);
        }
        let written = plan.sectors(&contents);
        contents.end_sync(plan);
        let source_draw = self.rng.borrow_mut().next();
        let target_draw = self.rng.borrow_mut().next();
        if let Some((sector, landed)) = contents.misdirect(&written, source_draw, target_draw) {
            self.misdirections.set(misdirections - 1);
            self.count(|counters| counters.sectors_misdirected += 1);
            self.trace(TraceKind::DiskMisdirected, inode.number, sector << 32 | landed);
        }
    }

    fn wipe(&self) -> u64 {
        assert!(!self.world.is_running(self.machine), "the disk of a running process cannot be replaced");
        let bytes = self.names.borrow().values().map(|inode| inode.contents.borrow().len()).sum();
        self.names.borrow_mut().clear();
        self.durable_names.borrow_mut().clear();
        self.name_changes.borrow_mut().clear();
        self.count(|counters| counters.wipes += 1);
        self.trace(TraceKind::DiskWiped, bytes, 0);
        bytes
    }

    fn change_names(&self, operation: u64, change: NameChange) {
        let (NameChange::Create(name, _) | NameChange::Rename(_, name) | NameChange::Remove(name)) = &change;
        self.trace(TraceKind::DiskName, operation, xxhash_rust::xxh3::xxh3_64(name.as_bytes()));
        let copy = match &change {
            NameChange::Create(name, inode) => NameChange::Create(name.clone(), Rc::clone(inode)),
            NameChange::Rename(from, to) => NameChange::Rename(from.clone(), to.clone()),
            NameChange::Remove(name) => NameChange::Remove(name.clone()),
        };
        copy.apply(&mut self.names.borrow_mut());
        self.file_changes.update(|count| count + 1);
        self.name_changes.borrow_mut().push(change);
    }

    fn unsynced_bytes(&self) -> u64 {
        self.names.borrow().values().map(|inode| inode.contents.borrow().unsynced_bytes()).sum()
    }

    /// Simulates a power loss. Only the data that reached stable storage remains.
    pub(super) fn lose_power(&self) {
        let torn = self.policy.get() == PowerLoss::Torn;
        let mut rng = self.rng.borrow_mut();
        let changes = self.name_changes.take();
        let total = changes.len() as u64;
        let kept = if torn { rng.below(total + 1) } else { 0 };
        let mut durable = self.durable_names.borrow_mut();
        for change in changes.into_iter().take(kept as usize) {
            change.apply(&mut durable);
        }
        self.name_changes_synced.set(self.name_changes_synced.get() + total);
        let mut names = self.names.borrow_mut();
        // A file without a durable directory entry is lost entirely.
        let mut loss = Loss::default();
        for (name, inode) in names.iter() {
            if !durable.values().any(|kept| kept.number == inode.number) {
                loss.lost += inode.contents.borrow().len();
                tracing::trace!(name, "a file without a durable name is lost");
            }
        }
        for inode in durable.values() {
            let mut contents = inode.contents.borrow_mut();
            let writing = contents.unsynced_sectors(self.sector);
            let of_file = contents.lose_power(|| torn && rng.chance(0.5));
            let ruins_a_sector = torn && !writing.is_empty() && rng.chance(0.5);
            if ruins_a_sector {
                let sector = writing[rng.below(writing.len() as u64) as usize];
                contents.ruin(self.sector, sector, rng.next());
            }
            loss.lost += of_file.lost;
            loss.survived += of_file.survived;
        }
        *names = durable.clone();
        self.waiting.take();
        self.count(|counters| {
            counters.power_losses += 1;
            counters.bytes_lost_last = loss.lost;
            counters.names_lost_last = total - kept;
            counters.bytes_lost += loss.lost;
        });
        self.trace(TraceKind::DiskPowerLoss, loss.lost, loss.survived);
    }
}

/// A process's view of its machine's disk.
#[derive(Clone)]
pub struct SimDisk(pub(super) Rc<DiskState>);

impl SimDisk {
    /// Returns whether a fault blocks every operation, and not only fsyncs.
    pub fn is_stalled(&self) -> bool {
        self.0.is_stalled(Operation::Write)
    }
}

impl Disk for SimDisk {
    type File = SimFile;

    async fn open(&self, name: &str, mode: OpenMode) -> io::Result<SimFile> {
        let disk = &self.0;
        let found = disk.names.borrow().get(name).cloned();
        let inode = match (found, mode) {
            (Some(_), OpenMode::New) => return Err(io::ErrorKind::AlreadyExists.into()),
            (None, OpenMode::Existing) => return Err(io::ErrorKind::NotFound.into()),
            (Some(inode), _) => {
                disk.apply_fault(Operation::Read).await?;
                inode
            }
            (None, _) => {
                disk.apply_fault(Operation::Name).await?;
                disk.inodes.set(disk.inodes.get() + 1);
                let inode = Rc::new(Inode { number: disk.inodes.get(), contents: RefCell::default() });
                disk.change_names(1, NameChange::Create(name.to_owned(), Rc::clone(&inode)));
                disk.step(StepKind::Names, "creates", name).await;
                inode
            }
        };
        Ok(SimFile { disk: Rc::clone(disk), inode, name: name.into() })
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.0.apply_fault(Operation::Name).await?;
        if !self.0.names.borrow().contains_key(from) {
            return Err(io::ErrorKind::NotFound.into());
        }
        if from != to {
            self.0.change_names(2, NameChange::Rename(from.to_owned(), to.to_owned()));
            self.0.step(StepKind::Names, "renames", from).await;
        }
        Ok(())
    }

    async fn remove(&self, name: &str) -> io::Result<()> {
        self.0.apply_fault(Operation::Read).await?;
        if !self.0.names.borrow().contains_key(name) {
            return Err(io::ErrorKind::NotFound.into());
        }
        self.0.change_names(3, NameChange::Remove(name.to_owned()));
        self.0.step(StepKind::Names, "removes", name).await;
        Ok(())
    }

    async fn list(&self) -> io::Result<Vec<String>> {
        self.0.apply_fault(Operation::Read).await?;
        Ok(self.0.names.borrow().keys().cloned().collect())
    }

    async fn sync_names(&self) -> io::Result<()> {
        let disk = &self.0;
        // Use absolute positions in the sequence of directory changes, because a concurrent fsync may finish first.
        let goal = disk.name_changes_synced.get() + disk.name_changes.borrow().len() as u64;
        disk.step(StepKind::Sync, "syncs", "the folder").await;
        if let Err(error) = disk.sync_latency().await {
            disk.trace(TraceKind::DiskFailed, 0, error.raw_os_error().unwrap_or(0) as u64);
            return Err(error);
        }
        let count = goal.saturating_sub(disk.name_changes_synced.get());
        let mut changes = disk.name_changes.borrow_mut();
        let rest = changes.split_off(count as usize);
        let mut durable = disk.durable_names.borrow_mut();
        for change in mem::replace(&mut *changes, rest) {
            change.apply(&mut durable);
        }
        disk.name_changes_synced.set(disk.name_changes_synced.get() + count);
        disk.trace(TraceKind::DiskSynced, 0, count);
        Ok(())
    }

    async fn free(&self) -> io::Result<Option<u64>> {
        Ok(self.0.free_bytes())
    }
}

/// An open file of a [`SimDisk`].
pub struct SimFile {
    disk: Rc<DiskState>,
    inode: Rc<Inode>,
    /// The name with which it was opened.
    name: Box<str>,
}

impl File for SimFile {
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        self.disk.apply_fault(Operation::Read).await?;
        let bytes = self.inode.contents.borrow().read(offset, len);
        let corrupt = self.inode.contents.borrow().corrupt_bytes(offset, bytes.len());
        self.disk.count(|counters| counters.corrupt_bytes_read += corrupt);
        self.disk.trace(TraceKind::DiskRead, self.inode.number, bytes.len() as u64);
        Ok(bytes)
    }

    async fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.disk.apply_fault(Operation::Write).await?;
        self.disk.check_free_space(&self.inode, offset + bytes.len() as u64)?;
        self.inode.contents.borrow_mut().write(offset, bytes);
        self.disk.trace(TraceKind::DiskWrite, self.inode.number, offset.rotate_left(32) ^ bytes.len() as u64);
        self.disk.step(StepKind::Write, "writes", &self.name).await;
        Ok(())
    }

    async fn sync(&self) -> io::Result<()> {
        // The fsync covers the file as of this call, even if a stall delays it.
        let plan = self.inode.contents.borrow().begin_sync();
        self.disk.step(StepKind::Sync, "syncs", &self.name).await;
        match self.disk.sync_latency().await {
            Ok(()) => {
                self.disk.trace(TraceKind::DiskSynced, self.inode.number, plan.bytes());
                self.disk.end_sync(&self.inode, plan);
                Ok(())
            }
            Err(error) => {
                let errno = error.raw_os_error().unwrap_or(0);
                self.disk.trace(TraceKind::DiskFailed, self.inode.number, errno as u64);
                self.inode.contents.borrow_mut().fail_sync(&plan);
                Err(error)
            }
        }
    }

    async fn size(&self) -> io::Result<u64> {
        Ok(self.inode.contents.borrow().len())
    }

    async fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.apply_fault(Operation::Write).await?;
        self.disk.check_free_space(&self.inode, len)?;
        let truncates = len < self.inode.contents.borrow().len();
        self.disk.file_changes.update(|count| count + u64::from(truncates));
        self.inode.contents.borrow_mut().set_len(len);
        self.disk.trace(TraceKind::DiskWrite, self.inode.number, len);
        self.disk.step(StepKind::Names, "resizes", &self.name).await;
        Ok(())
    }
}
