//! Counts the work of the supervisors on this thread. Unlike times, these counts do not depend on the machine's load.

use std::{cell::Cell, ops};

thread_local! {
    static STOPS: Cell<u64> = const { Cell::new(0) };
    static OWN_CALLS: Cell<u64> = const { Cell::new(0) };
}

/// An amount of the supervisor's work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Effort {
    /// Each stop of a program takes two context switches.
    pub stops: u64,
    /// The supervisor's system calls on threads, memory, descriptors and sockets. Those on paths are not counted.
    pub own_calls: u64,
}

impl Effort {
    /// Returns the work of this thread so far.
    pub(crate) fn of_thread() -> Self {
        Self { stops: STOPS.get(), own_calls: OWN_CALLS.get() }
    }
}

impl ops::Sub for Effort {
    type Output = Self;

    fn sub(self, earlier: Self) -> Self {
        Self { stops: self.stops - earlier.stops, own_calls: self.own_calls - earlier.own_calls }
    }
}

impl ops::AddAssign for Effort {
    fn add_assign(&mut self, other: Self) {
        self.stops += other.stops;
        self.own_calls += other.own_calls;
    }
}

pub(crate) fn note_stop() {
    STOPS.set(STOPS.get() + 1);
}

pub(crate) fn note_own_call() {
    OWN_CALLS.set(OWN_CALLS.get() + 1);
}
