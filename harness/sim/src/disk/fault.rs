//! What a disk can be told to do wrong, and what that did.

use std::{ops::Range, rc::Rc, time::Duration};

use super::DiskState;

/// How a disk misbehaves, until it is told otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum DiskFault {
    #[default]
    None,
    /// Each sync takes a draw from this range longer.
    Slow(Range<Duration>),
    /// Syncs wait until the fault is gone, then take their usual time.
    StallSync,
    /// Every operation waits until the fault is gone.
    StallAll,
    /// Syncs fail with `EIO`, and drop what they should have written.
    FailSync,
    /// Reads fail with `EIO`.
    ReadError,
    /// Writes and creations fail with `ENOSPC`.
    NoSpace,
}

/// What survives a power loss of what was not synced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum PowerLoss {
    /// Nothing.
    LoseUnsynced,
    /// Each sector by the toss of a coin, and the first few changes of names; a sector may be ruined while it is
    /// written.
    #[default]
    Torn,
}

/// What a disk has done and suffered so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCounters {
    pub reads: u64,
    pub writes: u64,
    pub bytes_written: u64,
    pub syncs: u64,
    /// Syncs that were slowed down, and by how much in all.
    pub syncs_slowed: u64,
    pub slowed_for: Duration,
    /// Operations that a stall held or holds, and for how long in all (counted when they are let go or dropped).
    pub operations_held: u64,
    pub syncs_held: u64,
    /// Of these, the ones that a stall holds at this moment.
    pub operations_held_now: u64,
    pub syncs_held_now: u64,
    pub held_for: Duration,
    pub syncs_failed: u64,
    /// Bits flipped in synced data.
    pub bits_rotted: u64,
    /// Sectors of a sync that landed in the place of another one.
    pub sectors_misdirected: u64,
    /// Bytes that reads have yielded and that were not what was written there, by rot or misdirection.
    pub corrupt_bytes_read: u64,
    /// Times the disk was replaced by an empty one, and bytes that were on those before.
    pub wipes: u64,
    pub bytes_wiped: u64,
    pub reads_failed: u64,
    pub writes_failed: u64,
    pub power_losses: u64,
    /// At the last power loss: unsynced bytes gone, and unsynced bytes that survived.
    pub bytes_lost_last: u64,
    pub bytes_survived_last: u64,
    /// Over all power losses: sectors that were being written, and hold neither the old nor the new.
    pub sectors_ruined: u64,
    /// At the last power loss: creations, renames and removals undone.
    pub names_lost_last: u64,
    /// Over all power losses.
    pub bytes_lost: u64,
}

/// The handle with which the world breaks a disk and asks what came of it.
#[derive(Clone)]
pub struct SimDiskControl(pub(super) Rc<DiskState>);

impl SimDiskControl {
    pub(crate) fn new(disk: Rc<DiskState>) -> Self {
        Self(disk)
    }

    /// Replaces the fault; whatever an earlier one held goes on.
    pub fn set_fault(&self, fault: DiskFault) {
        self.0.set_fault(fault);
    }

    pub fn fault(&self) -> DiskFault {
        self.0.fault.borrow().clone()
    }

    pub fn counters(&self) -> DiskCounters {
        self.0.counters.get()
    }

    /// Flips up to `count` drawn bits in synced data, at once and for every read until the place is written again. How
    /// many were flipped: none on a disk without synced data.
    pub fn rot(&self, count: u64) -> u64 {
        self.0.rot(count)
    }

    /// Lets one drawn sector of each of the next `count` syncs that can land in the place of another synced sector of
    /// the same file; 0 ends it. A sync of a file without any other synced sector goes by.
    pub fn set_misdirections(&self, count: u64) {
        self.0.set_misdirections(count);
    }

    /// Replaces the disk by an empty one. The bytes that were on the old one.
    ///
    /// # Panics
    /// If the machine's process runs: its open files would be nowhere.
    pub fn wipe(&self) -> u64 {
        self.0.wipe()
    }

    /// How much the machine's process has on the disk.
    pub fn stored_bytes(&self) -> u64 {
        self.0.stored_bytes()
    }

    /// The same of the files whose names begin with `prefix`.
    pub fn stored_bytes_in(&self, prefix: &str) -> u64 {
        let names = self.0.names.borrow();
        names.iter().filter(|(name, _)| name.starts_with(prefix)).map(|(_, inode)| inode.contents.borrow().len()).sum()
    }

    /// Bytes that a power loss now could take.
    pub fn unsynced_bytes(&self) -> u64 {
        self.0.unsynced_bytes()
    }
}
