//! Estimates free disk space between measurements.
//!
//! Writes are subtracted from the last measurement, and space is reserved for data that is accepted but not yet
//! written. Freed space counts only from the next measurement, so the estimate is conservative.

use std::cell::Cell;

/// The bytes accepted per tick even without free space, so that elections and acks can proceed.
const TRICKLE_BYTES: u64 = 32 << 10;

/// The free-space estimate, shared by all writers to the disk.
#[derive(Debug, Default)]
pub(crate) struct DiskRoom {
    /// Whether the disk is nearly full, in which case the log frees space immediately.
    short: Cell<bool>,
    /// The bytes that may still be written, or `None` if unlimited.
    left: Cell<Option<u64>>,
    /// The bytes reserved for upcoming writes.
    reserved: Cell<u64>,
    /// The bytes accepted beyond the limit since the last tick.
    trickled: Cell<u64>,
    /// The size of the incoming snapshots that were declined for lack of space.
    wanted: Cell<u64>,
}

impl DiskRoom {
    /// Resets the estimate from a new measurement.
    pub(crate) fn measured(&self, left: Option<u64>, short: bool) {
        self.left.set(left);
        self.short.set(short);
    }

    pub(crate) fn is_short(&self) -> bool {
        self.short.get()
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.left.get().is_some()
    }

    /// Subtracts bytes that were written, or will be written unconditionally.
    pub(crate) fn spend(&self, bytes: u64) {
        self.left.set(self.left.get().map(|left| left.saturating_sub(bytes)));
    }

    /// Reserves `bytes` if they fit in the free space or in this tick's [`TRICKLE_BYTES`]. Returns whether they did.
    pub(crate) fn try_reserve(&self, bytes: u64) -> bool {
        if self.left.get().is_some_and(|left| self.reserved.get() + bytes > left) {
            if self.trickled.get() + bytes > TRICKLE_BYTES {
                return false;
            }
            self.trickled.set(self.trickled.get() + bytes);
        }
        self.reserve(bytes);
        true
    }

    /// Reserves `bytes` regardless of free space.
    pub(crate) fn reserve(&self, bytes: u64) {
        self.reserved.set(self.reserved.get() + bytes);
    }

    /// Cancels a reservation of `bytes`.
    pub(crate) fn release(&self, bytes: u64) {
        self.reserved.set(self.reserved.get().saturating_sub(bytes));
    }

    /// Sets the reserved and declined totals, and resets the per-tick allowance. Called on every tick.
    pub(crate) fn recount(&self, reserved: u64, wanted: u64) {
        self.reserved.set(reserved);
        self.wanted.set(wanted);
        self.trickled.set(0);
    }

    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved.get()
    }

    pub(crate) fn wanted_bytes(&self) -> u64 {
        self.wanted.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn what_is_written_or_reserved_is_not_given_away_again() {
        let room = DiskRoom::default();
        room.measured(Some(4 * MIB), false);
        room.spend(MIB);
        assert!(room.try_reserve(2 * MIB) && !room.try_reserve(2 * MIB));
        room.release(MIB);
        assert!(room.try_reserve(2 * MIB) && !room.try_reserve(MIB));
        room.measured(Some(4 * MIB), false);
        assert!(room.try_reserve(MIB) && !room.try_reserve(MIB));
    }

    #[test]
    fn a_full_disk_takes_a_little_at_each_tick() {
        let room = DiskRoom::default();
        room.measured(Some(0), true);
        assert!(room.try_reserve(TRICKLE_BYTES) && !room.try_reserve(1) && room.try_reserve(0));
        room.recount(MIB, 0);
        assert!(!room.try_reserve(TRICKLE_BYTES + 1) && room.try_reserve(TRICKLE_BYTES));
    }
}
