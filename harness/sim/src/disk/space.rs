//! The capacity and free space of a simulated disk. Removed files that are still open take no space.

use std::{cell::Cell, io};

use super::{DiskState, Inode, SimDiskControl};

pub(super) struct Space {
    /// The capacity in bytes. `u64::MAX` is unlimited.
    size: u64,
    /// The bytes that another process occupies.
    filled: Cell<u64>,
    /// A reading of at least this much free space changes nothing for the process.
    plenty: Cell<u64>,
    fill_hits: Cell<u64>,
    /// The most bytes that were stored since [`SimDiskControl::take_stored_peak`].
    peak: Cell<u64>,
}

impl Space {
    pub(super) fn new(size: u64) -> Self {
        Self { size, filled: Cell::new(0), plenty: Cell::new(u64::MAX), fill_hits: Cell::new(0), peak: Cell::new(0) }
    }

    fn usable_bytes(&self) -> u64 {
        self.size.saturating_sub(self.filled.get())
    }

    fn count_fill_hit(&self) {
        self.fill_hits.set(self.fill_hits.get() + u64::from(self.filled.get() > 0));
    }
}

impl SimDiskControl {
    /// Lets another process occupy `bytes` bytes, or all free space if that is less. 0 ends the fault. An unlimited
    /// disk is not affected.
    pub fn set_filled(&self, bytes: u64) {
        self.0.space.filled.set(bytes);
    }

    /// Excludes the readings of at least `bytes` free bytes from [`Self::fill_hits`].
    pub fn set_plenty(&self, bytes: u64) {
        self.0.space.plenty.set(bytes);
    }

    /// Returns the highest value of [`Self::stored_bytes`] since the previous call.
    pub fn take_stored_peak(&self) -> u64 {
        let stored = self.0.stored_bytes();
        self.0.space.peak.replace(stored).max(stored)
    }

    /// Returns the number of free-space readings and refused writes while another process occupied space.
    pub fn fill_hits(&self) -> u64 {
        self.0.space.fill_hits.get()
    }
}

impl DiskState {
    pub(super) fn stored_bytes(&self) -> u64 {
        self.names.borrow().values().map(|inode| inode.contents.borrow().len()).sum()
    }

    /// Fails with `ENOSPC` if growing the file to `len` bytes would exceed the disk's capacity.
    pub(super) fn check_free_space(&self, inode: &Inode, len: u64) -> io::Result<()> {
        let growth = len.saturating_sub(inode.contents.borrow().len());
        if growth == 0 {
            return Ok(());
        }

        let stored = self.stored_bytes() + growth;
        if self.space.size == u64::MAX || stored <= self.space.usable_bytes() {
            self.space.peak.update(|peak| peak.max(stored));
            return Ok(());
        }
        self.space.count_fill_hit();
        self.count(|counters| counters.writes_failed += 1);
        Err(io::Error::from_raw_os_error(libc::ENOSPC))
    }

    /// Returns the free space in bytes, or `None` if the disk is unlimited.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        if self.space.size == u64::MAX {
            return None;
        }

        let free = self.space.usable_bytes().saturating_sub(self.stored_bytes());
        if free < self.space.plenty.get() {
            self.space.count_fill_hit();
        }
        Some(free)
    }
}
