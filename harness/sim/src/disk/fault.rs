//! Disk faults, and counters of their effects.

use std::{ops::Range, rc::Rc, time::Duration};

use super::DiskState;

/// A disk fault. It stays active until it is replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    #[default]
    None,
    /// Each fsync is delayed by a random duration from this range.
    Slow(Range<Duration>),
    /// Fsyncs block until the fault is cleared, then take their usual time.
    StallSync,
    /// Every operation blocks until the fault is cleared.
    StallAll,
    /// Fsyncs fail with `EIO`, and their dirty pages are never persisted.
    FailSync,
    /// Reads fail with `EIO`.
    ReadError,
    /// Writes and creations fail with `ENOSPC`.
    NoSpace,
}

/// How a power loss treats unsynced data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PowerLoss {
    /// All unsynced data is lost.
    LoseUnsynced,
    /// Each unsynced sector survives with probability 1/2, and a prefix of the directory changes survives. A sector
    /// that is being written may be corrupted.
    #[default]
    Torn,
}

/// Counters of a disk's operations and of the effects of faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    pub syncs: u64,
    /// The number of delayed fsyncs. `slowed_for` is their total delay.
    pub syncs_slowed: u64,
    pub slowed_for: Duration,
    /// The number of operations that a stall has blocked so far. Their waiting time is added to `held_for` when they
    /// resume or are dropped.
    pub operations_held: u64,
    pub syncs_held: u64,
    /// The number of operations that a stall is blocking now.
    pub operations_held_now: u64,
    pub syncs_held_now: u64,
    pub held_for: Duration,
    pub syncs_failed: u64,
    /// Bits flipped in synced data.
    pub bits_rotted: u64,
    /// Sectors that an fsync wrote to the wrong location.
    pub sectors_misdirected: u64,
    /// Bytes returned by reads that were corrupted by bit rot or misdirected writes.
    pub corrupt_bytes_read: u64,
    /// How often the disk was replaced by an empty one.
    pub wipes: u64,
    pub reads_failed: u64,
    pub writes_failed: u64,
    pub power_losses: u64,
    /// Unsynced bytes discarded by the latest power loss.
    pub bytes_lost_last: u64,
    /// File creations, renames and removals undone by the latest power loss.
    pub names_lost_last: u64,
    /// Unsynced bytes discarded by all power losses.
    pub bytes_lost: u64,
}

/// A handle for injecting faults into a simulated disk and reading its counters.
#[derive(Clone)]
pub struct SimDiskControl(pub(super) Rc<DiskState>);

impl SimDiskControl {
    pub(crate) fn new(disk: Rc<DiskState>) -> Self {
        Self(disk)
    }

    /// Replaces the active fault. Operations blocked by the previous fault resume.
    pub fn set_fault(&self, fault: DiskFault) {
        self.0.set_faults(vec![fault]);
    }

    /// Like [`Self::set_fault`], with faults that apply together. An operation waits for a stall before it can fail.
    pub fn set_faults(&self, faults: Vec<DiskFault>) {
        self.0.set_faults(faults);
    }

    pub fn counters(&self) -> DiskCounters {
        self.0.counters.get()
    }

    /// Returns how often a file was created, renamed, truncated or removed.
    pub fn file_changes(&self) -> u64 {
        self.0.file_changes.get()
    }

    /// Flips up to `count` random bits in synced data. Reads return the corrupted bytes until they are overwritten.
    /// Returns the number of flipped bits, which is 0 if the disk has no synced data.
    pub fn rot(&self, count: u64) -> u64 {
        self.0.rot(count)
    }

    /// Makes each of the next `count` fsyncs write one random sector over another synced sector of the same file. An
    /// fsync of a file without another synced sector does not count. 0 ends the fault.
    pub fn set_misdirections(&self, count: u64) {
        self.0.set_misdirections(count);
    }

    /// Replaces the disk with an empty one. Returns the number of bytes discarded.
    ///
    /// # Panics
    /// If the machine's process is running, because it may have open files.
    pub fn wipe(&self) -> u64 {
        self.0.wipe()
    }

    /// Returns the total size of all files, in bytes.
    pub fn stored_bytes(&self) -> u64 {
        self.0.stored_bytes()
    }

    /// Returns the total size in bytes of the files whose names begin with `prefix`.
    pub fn stored_bytes_in(&self, prefix: &str) -> u64 {
        let names = self.0.names.borrow();
        names.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, inode)| inode.contents.borrow().len()).sum()
    }

    /// Returns the number of unsynced bytes, which a power loss could discard.
    pub fn unsynced_bytes(&self) -> u64 {
        self.0.unsynced_bytes()
    }
}
