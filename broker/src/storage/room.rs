//! What is known of the room on a node's disk between two looks at it.
//!
//! A look says what is left. From that, all that is written is taken off until the next look, and what the node has
//! accepted and not yet written is set aside. Space that comes back counts from the next look on, so the estimate errs
//! on the safe side.

use std::cell::Cell;

/// So many bytes are accepted between two ticks however little is left: elections and acks must go on.
const TRICKLE_BYTES: u64 = 32 << 10;

/// Shared by all that write to the disk.
#[derive(Debug, Default)]
pub(crate) struct DiskRoom {
    /// The disk is nearly full: the log gives back at once what it can.
    short: Cell<bool>,
    /// Bytes that may still be written; `None`: any.
    left: Cell<Option<u64>>,
    /// Bytes that are going to be written.
    reserved: Cell<u64>,
    /// Bytes that were accepted without room since the last tick.
    trickled: Cell<u64>,
    /// Bytes of snapshots from other nodes for which there was no room.
    wanted: Cell<u64>,
}

impl DiskRoom {
    /// The result of a look at the disk.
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

    /// So many bytes were written, or will be without anybody being asked.
    pub(crate) fn spend(&self, bytes: u64) {
        self.left.set(self.left.get().map(|left| left.saturating_sub(bytes)));
    }

    /// Sets `bytes` aside, if there is room for them or they are very few.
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

    /// Sets `bytes` aside, whether there is room or not.
    pub(crate) fn reserve(&self, bytes: u64) {
        self.reserved.set(self.reserved.get() + bytes);
    }

    /// So many of the bytes that were set aside will not come.
    pub(crate) fn release(&self, bytes: u64) {
        self.reserved.set(self.reserved.get().saturating_sub(bytes));
    }

    /// To be called at each tick, with what is going to be written and what had no room.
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
