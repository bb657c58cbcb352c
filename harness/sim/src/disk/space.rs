//! The capacity and free space of a simulated disk. Removed files that are still open take no space.

use std::io;

use super::{DiskState, Inode};

pub(super) struct Space {
    /// The capacity in bytes. `u64::MAX` is unlimited.
    size: u64,
}

impl Space {
    pub(super) fn new(size: u64) -> Self {
        Self { size }
    }
}

impl DiskState {
    pub(super) fn stored_bytes(&self) -> u64 {
        self.names.borrow().values().map(|inode| inode.contents.borrow().len()).sum()
    }

    /// Fails with `ENOSPC` if growing the file to `len` bytes would exceed the disk's capacity.
    pub(super) fn check_free_space(&self, inode: &Inode, len: u64) -> io::Result<()> {
        let growth = len.saturating_sub(inode.contents.borrow().len());
        if self.space.size == u64::MAX || growth == 0 || self.stored_bytes() + growth <= self.space.size {
            return Ok(());
        }
        self.count(|counters| counters.writes_failed += 1);
        Err(io::Error::from_raw_os_error(libc::ENOSPC))
    }

    /// Returns the free space in bytes, or `None` if the disk is unlimited.
    pub(super) fn free_bytes(&self) -> Option<u64> {
        (self.space.size != u64::MAX).then(|| self.space.size.saturating_sub(self.stored_bytes()))
    }
}
