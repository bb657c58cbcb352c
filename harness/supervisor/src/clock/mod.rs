//! The virtual clocks. [`calls`] reads them for the programs, and [`timers`] has the programs' timers.
//!
//! The caller's time moves in milliseconds. The time that programs see runs slightly ahead of it: each read adds a
//! microsecond, so timestamps are unique and no measured duration is zero.

mod calls;
mod timers;

use std::{io, time::Duration};

pub(crate) use self::timers::{Expiry, SavedTimers, Timers};
use serde::{Deserialize, Serialize};

use crate::guest::{GuestPtr, Tracee, abi::Time, call::Unit, invalid, vdso::ClockState};

/// A virtual duration, or a time since the start of the run.
pub(crate) type Nanos = u64;

pub(crate) const MILLISECOND: Nanos = 1_000_000;
pub(crate) const SECOND: Nanos = 1_000_000_000;
/// The unit of CPU times in `times` and `/proc`.
pub(crate) const TICK: Nanos = 10 * MILLISECOND;
const READ_COST: Nanos = 1_000;
/// The monotonic clock at the start.
const UPTIME: Nanos = 1_000_000 * SECOND;
/// Times are capped at about 146 years, so that sums of them do not overflow.
const TIME_MAX: Nanos = 1 << 62;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Clock {
    /// The time of the current step.
    now: Nanos,
    /// The time that programs see.
    visible: Nanos,
    epoch: Nanos,
}

/// The end of a timeout.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Deadline {
    /// The time that the program asked for.
    exact: Nanos,
    /// The time of the step in which it expires.
    due: Nanos,
}

impl Deadline {
    pub fn due(self) -> Nanos {
        self.due
    }
}

impl Clock {
    pub fn new(epoch: Duration) -> Self {
        Self { now: 0, visible: 0, epoch: capped(epoch) }
    }

    /// Returns the time of the current step.
    pub fn now(&self) -> Nanos {
        self.now
    }

    /// Begins a step. The clock never goes back.
    pub fn set(&mut self, now: Duration) {
        self.now = self.now.max(capped(now));
        self.visible = self.visible.max(self.now);
    }

    /// Reads one of the `CLOCK_` clocks for a program, which takes time.
    pub fn read(&mut self, clock: i32) -> Nanos {
        self.visible += READ_COST;
        self.origin(clock) + self.visible
    }

    /// Returns what the vDSO needs to read the clocks as [`Self::read`] does.
    pub fn state(&self) -> ClockState {
        ClockState { time: self.visible, epoch: self.epoch, uptime: UPTIME, read_cost: READ_COST }
    }

    /// Lets the time of reads through the vDSO pass.
    pub fn note_reads(&mut self, reads: u64) {
        self.visible += reads * READ_COST;
    }

    /// Returns the latest time that a program has seen.
    pub fn visible(&self) -> Nanos {
        self.visible
    }

    /// Returns the time at which a prelude begins that the caller starts at `time`. That may be before this step.
    pub fn prelude_start(&self, time: Duration) -> Nanos {
        let time = capped(time);
        if time < self.now { time } else { self.visible.max(time).next_multiple_of(MILLISECOND) }
    }

    /// Returns the private clock of a prelude.
    pub fn for_prelude(&self, start: Nanos) -> Self {
        Self { now: start, visible: start, epoch: self.epoch }
    }

    /// Returns the time since the Unix epoch, without advancing it.
    pub fn wall(&self) -> Nanos {
        self.epoch + self.visible
    }

    /// Returns the time of the simulation that the programs see, without advancing it.
    pub fn elapsed(&self) -> Nanos {
        self.visible
    }

    /// Returns the monotonic clock, without advancing it.
    pub fn monotonic(&self) -> Nanos {
        UPTIME + self.visible
    }

    fn origin(&self, clock: i32) -> Nanos {
        match clock {
            libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE | libc::CLOCK_REALTIME_ALARM | libc::CLOCK_TAI => {
                self.epoch
            }
            _ => UPTIME,
        }
    }

    pub fn after(&self, duration: Nanos) -> Deadline {
        self.deadline(self.visible + duration)
    }

    pub fn at(&self, clock: i32, time: Nanos) -> Deadline {
        self.deadline(time.saturating_sub(self.origin(clock)))
    }

    /// A future deadline expires in the step of its millisecond, but never in the current step.
    fn deadline(&self, exact: Nanos) -> Deadline {
        let due = if exact <= self.visible { self.now } else { (exact - exact % MILLISECOND).max(self.now + 1) };
        Deadline { exact, due }
    }

    /// Returns whether `deadline` has expired. If so, programs see no earlier time from now on.
    pub fn reach(&mut self, deadline: Deadline) -> bool {
        let expired = deadline.due <= self.now;
        if expired {
            self.visible = self.visible.max(deadline.exact);
        }
        expired
    }

    pub fn remaining(&self, deadline: Deadline) -> Nanos {
        deadline.exact.saturating_sub(self.visible)
    }
}

pub fn capped(time: Duration) -> Nanos {
    time.as_nanos().min(TIME_MAX.into()) as Nanos
}

fn is_cpu_clock(clock: i32) -> bool {
    matches!(clock, ..0 | libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID)
}

impl Tracee {
    /// Reads a `timespec` or `timeval`.
    pub fn read_time(&self, pointer: GuestPtr<Time>, unit: Unit) -> io::Result<Nanos> {
        let Time { seconds, fraction } = self.read(pointer)?;
        let is_negative = ((seconds | fraction) as i64) < 0;
        let fraction_overflows = unit == Unit::Nanos && fraction >= SECOND;
        if is_negative || fraction_overflows {
            return Err(invalid());
        }
        Ok(seconds.saturating_mul(SECOND).saturating_add(fraction.saturating_mul(unit as u64)).min(TIME_MAX))
    }

    pub fn write_time(&self, pointer: GuestPtr<Time>, time: Nanos, unit: Unit) -> io::Result<()> {
        self.write(pointer, Time { seconds: time / SECOND, fraction: time % SECOND / unit as u64 })
    }
}
