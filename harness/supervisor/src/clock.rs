//! The virtual clocks, and the calls that read them.
//!
//! The caller's time moves in milliseconds. The time that programs see runs slightly ahead of it: each read adds a
//! microsecond, so timestamps are unique and no measured duration is zero.

use std::{io, time::Duration};

use crate::{
    Supervisor,
    call::{ClockCall, Unit},
    dispatch::invalid,
    tracee::{Caller, Tracee},
};

/// A virtual duration, or a time since the start of the run.
pub(crate) type Nanos = u64;

pub(crate) const MILLISECOND: Nanos = 1_000_000;
pub(crate) const SECOND: Nanos = 1_000_000_000;
const READ_COST: Nanos = 1_000;
/// The unit of `times`.
const TICK: Nanos = 10 * MILLISECOND;
/// The monotonic clock at the start.
const UPTIME: Nanos = 1_000_000 * SECOND;
/// Times are capped at about 146 years, so that sums of them do not overflow.
const TIME_MAX: Nanos = 1 << 62;
/// The size of `struct rusage`.
pub(crate) const USAGE_BYTES: usize = 144;

pub(crate) struct Clock {
    /// The time of the current step.
    pub now: Nanos,
    /// The time that programs see.
    pub visible: Nanos,
    epoch: Nanos,
}

/// The end of a timeout.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    /// The time that the program asked for.
    pub exact: Nanos,
    /// The time of the step in which it expires.
    pub due: Nanos,
}

impl Clock {
    pub fn new(epoch: Duration) -> Self {
        Self { now: 0, visible: 0, epoch: capped(epoch) }
    }

    pub fn set(&mut self, now: Duration) {
        self.now = self.now.max(capped(now));
        self.visible = self.visible.max(self.now);
    }

    pub fn read(&mut self, clock: i32) -> Nanos {
        self.visible += READ_COST;
        self.origin(clock) + self.visible
    }

    pub fn wall(&self) -> Nanos {
        self.epoch + self.visible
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
    pub fn deadline(&self, exact: Nanos) -> Deadline {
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

fn capped(time: Duration) -> Nanos {
    time.as_nanos().min(TIME_MAX.into()) as Nanos
}

pub(crate) fn is_cpu_clock(clock: i32) -> bool {
    matches!(clock, ..0 | libc::CLOCK_PROCESS_CPUTIME_ID | libc::CLOCK_THREAD_CPUTIME_ID)
}

impl Tracee {
    /// Reads a `timespec` or `timeval`.
    pub fn read_time(&self, address: u64, unit: Unit) -> io::Result<Nanos> {
        let [seconds, fraction] = self.read_words(address)?;
        if ((seconds | fraction) as i64) < 0 || (matches!(unit, Unit::Nanos) && fraction >= SECOND) {
            return Err(invalid());
        }
        Ok(seconds.saturating_mul(SECOND).saturating_add(fraction.saturating_mul(unit as u64)).min(TIME_MAX))
    }

    pub fn write_time(&self, address: u64, time: Nanos, unit: Unit) -> io::Result<()> {
        self.write_words(address, [time / SECOND, time % SECOND / unit as u64])
    }
}

impl Supervisor {
    pub(crate) fn clock_call(&mut self, caller: &Caller, call: ClockCall) -> io::Result<i64> {
        let [first, second, ..] = caller.args;
        let cpu_time = self.process().virtual_cpu_time;
        match call {
            ClockCall::GetTime if is_cpu_clock(first as i32) => caller.write_time(second, cpu_time, Unit::Nanos)?,
            ClockCall::GetTime if first as i32 > libc::CLOCK_TAI => return Err(invalid()),
            ClockCall::GetTime => caller.write_time(second, self.clock.read(first as i32), Unit::Nanos)?,
            ClockCall::TimeOfDay => {
                caller.write_time(first, self.clock.read(libc::CLOCK_REALTIME), Unit::Micros)?;
                caller.write_words(second, [0])?;
            }
            ClockCall::Seconds => {
                let seconds = self.clock.wall() / SECOND;
                return caller.write_words(first, [seconds]).map(|()| seconds as i64);
            }
            ClockCall::Times => {
                caller.write_words(first, [cpu_time / TICK, 0, 0, 0])?;
                return Ok((self.clock.read(libc::CLOCK_MONOTONIC) / TICK) as i64);
            }
            ClockCall::Usage => {
                caller.write(second, &[0; USAGE_BYTES])?;
                if first as i32 != libc::RUSAGE_CHILDREN {
                    caller.write_time(second, cpu_time, Unit::Micros)?;
                }
            }
            ClockCall::SystemInfo => {
                // An idle machine with one process, no swap, and half of its memory free.
                caller.execute()?;
                let [_, _, _, _, memory] = caller.read_words(first)?;
                let uptime = (UPTIME + self.clock.visible) / SECOND;
                caller.write_words(first, [uptime, 0, 0, 0, memory, memory / 2, 0, 0, 0, 0, 1])?;
            }
        }
        Ok(0)
    }
}
