//! Estimates free disk space between measurements.
//!
//! Writes are subtracted from the last measurement, and space is reserved for data that is accepted but not yet
//! written. Freed space counts only from the next measurement, so the estimate is conservative.

use std::cell::Cell;

/// The bytes accepted per tick even without free space, so that elections and acks can proceed.
const TRICKLE_BYTES: u64 = 32 << 10;

/// The free-space estimate, shared by all writers to the disk.
#[derive(Debug, Default)]
pub(crate) struct FreeSpace {
    /// Whether the disk is nearly full, in which case the log frees space immediately.
    short: Cell<bool>,
    /// The bytes that may still be written, or `None` if unlimited.
    left: Cell<Option<u64>>,
    /// The bytes reserved for upcoming writes.
    reserved: Cell<u64>,
    /// The bytes accepted beyond the limit since the last tick.
    trickled: Cell<u64>,
    /// The size of the incoming snapshots that were declined for lack of space.
    declined: Cell<u64>,
}

impl FreeSpace {
    /// Resets the estimate from a new measurement.
    pub(crate) fn record_measurement(&self, left: Option<u64>, short: bool) {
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
    pub(crate) fn recount(&self, reserved: u64, declined: u64) {
        self.reserved.set(reserved);
        self.declined.set(declined);
        self.trickled.set(0);
    }

    pub(crate) fn reserved_bytes(&self) -> u64 {
        self.reserved.get()
    }

    pub(crate) fn declined_bytes(&self) -> u64 {
        self.declined.get()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn written_or_reserved_space_cannot_be_reserved_again() {
        let space = FreeSpace::default();
        space.record_measurement(Some(4 * MIB), false);
        space.spend(MIB);
        assert!(space.try_reserve(2 * MIB) && !space.try_reserve(2 * MIB));
        space.release(MIB);
        assert!(space.try_reserve(2 * MIB) && !space.try_reserve(MIB));
        space.record_measurement(Some(4 * MIB), false);
        assert!(space.try_reserve(MIB) && !space.try_reserve(MIB));
    }

    #[test]
    fn a_full_disk_accepts_a_small_allowance_per_tick() {
        let space = FreeSpace::default();
        space.record_measurement(Some(0), true);
        assert!(space.try_reserve(TRICKLE_BYTES) && !space.try_reserve(1) && space.try_reserve(0));
        space.recount(MIB, 0);
        assert!(!space.try_reserve(TRICKLE_BYTES + 1) && space.try_reserve(TRICKLE_BYTES));
    }
}
