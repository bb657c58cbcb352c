//! A machine's monotonic and wall clocks, and their faults.
//!
//! The monotonic clock can run fast, run slow or freeze, and timers follow it. It never goes backwards: when a drift
//! ends, the accumulated offset remains. The wall clock advances with the monotonic clock, and can also jump or freeze
//! independently. Both clocks survive process restarts and power loss.
//!
//! Not modelled: leap seconds, time zones and NTP slewing. Kernel timers (stream retransmissions, disk latencies)
//! follow true time. Dependencies that read the time through the C library also get true time.

use std::{cell::Cell, time::Duration};

use super::entropy;

/// The rate of an accurate clock, in parts per million.
const NOMINAL_RATE_PPM: u32 = 1_000_000;

/// How often a sleeping task rechecks a frozen clock, in true time, unless it is woken earlier.
const FROZEN_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How fast a clock runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockRate {
    /// The clock does not advance.
    Frozen,
    /// The microseconds that the clock gains per second of true time. Negative for a slow clock. Must be greater than
    /// -1,000,000.
    Drift(i32),
}

impl ClockRate {
    fn parts_per_million(self) -> u32 {
        match self {
            Self::Frozen => 0,
            Self::Drift(gain) => NOMINAL_RATE_PPM.saturating_add_signed(gain).max(1),
        }
    }
}

/// Counts the clock reads and timers that clock faults have affected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockCounters {
    /// Readings of the monotonic clock while it did not run at its true rate.
    pub monotonic_skewed: u64,
    /// Readings of the wall clock while it did not show the true time.
    pub wall_skewed: u64,
    /// Timers that fired while the monotonic clock did not run at its true rate.
    pub timers_skewed: u64,
}

/// A machine's monotonic and wall clocks. Until the first clock fault, a read costs only one branch.
pub(super) struct Clock {
    /// Whether no fault has ever been applied to this clock.
    never_skewed: Cell<bool>,
    rate: Cell<u32>,
    wall_frozen: Cell<bool>,
    /// The true time of the last clock change. `monotonic` and `wall` are the readings at that time.
    since: Cell<u64>,
    monotonic: Cell<u64>,
    wall: Cell<u64>,
    /// The number of rate changes. Timers set before the latest change must be rescheduled.
    changes: Cell<u64>,
    counters: Cell<ClockCounters>,
}

impl Clock {
    pub(super) fn new() -> Self {
        Self {
            never_skewed: Cell::new(true),
            rate: Cell::new(NOMINAL_RATE_PPM),
            wall_frozen: Cell::new(false),
            since: Cell::new(0),
            monotonic: Cell::new(0),
            wall: Cell::new(entropy::EPOCH.as_nanos() as u64),
            changes: Cell::new(0),
            counters: Cell::default(),
        }
    }

    pub(super) fn counters(&self) -> ClockCounters {
        self.counters.get()
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.get()
    }

    fn count(&self, change: impl FnOnce(&mut ClockCounters)) {
        let mut counters = self.counters.get();
        change(&mut counters);
        self.counters.set(counters);
    }

    fn elapsed_since_change(&self, now: u64) -> u64 {
        let rate = u128::from(self.rate.get());
        (u128::from(now - self.since.get()) * rate / u128::from(NOMINAL_RATE_PPM)) as u64
    }

    /// Returns the monotonic time at true time `now`, in nanoseconds since the start of the simulation.
    pub(super) fn monotonic(&self, now: u64) -> u64 {
        if self.never_skewed.get() { now } else { self.monotonic.get() + self.elapsed_since_change(now) }
    }

    /// Reads the monotonic clock for the process, and counts the read if the clock is skewed.
    pub(super) fn read_monotonic(&self, now: u64) -> u64 {
        if self.rate.get() != NOMINAL_RATE_PPM {
            self.count(|counters| counters.monotonic_skewed += 1);
        }
        self.monotonic(now)
    }

    fn wall(&self, now: u64) -> u64 {
        self.wall.get() + if self.wall_frozen.get() { 0 } else { self.elapsed_since_change(now) }
    }

    /// Reads the wall clock for the process, in nanoseconds since the Unix epoch, and counts the read if the clock is
    /// skewed.
    pub(super) fn read_wall(&self, now: u64) -> u64 {
        let shown = self.wall(now);
        let right = entropy::EPOCH.as_nanos() as u64 + now;
        if shown != right {
            self.count(|counters| counters.wall_skewed += 1);
        }
        shown
    }

    /// Counts a fired timer if the clock is skewed.
    pub(super) fn timer_fired(&self) {
        if self.rate.get() != NOMINAL_RATE_PPM {
            self.count(|counters| counters.timers_skewed += 1);
        }
    }

    /// Returns the true time that the monotonic clock needs to advance by `nanos` at its current rate.
    pub(super) fn true_wait(&self, nanos: u64) -> Duration {
        match u128::from(self.rate.get()) {
            0 => FROZEN_POLL_INTERVAL,
            rate => {
                let wait = (u128::from(nanos) * u128::from(NOMINAL_RATE_PPM)).div_ceil(rate);
                Duration::from_nanos(u64::try_from(wait).unwrap_or(u64::MAX))
            }
        }
    }

    /// Stores the current readings of both clocks as the base from which they advance.
    fn checkpoint(&self, now: u64) {
        let monotonic = self.monotonic(now);
        let wall = self.wall(now);
        self.never_skewed.set(false);
        self.since.set(now);
        self.monotonic.set(monotonic);
        self.wall.set(wall);
    }

    /// Sets the rate of both clocks from `now` on.
    pub(super) fn set_rate(&self, now: u64, rate: ClockRate) {
        self.checkpoint(now);
        self.rate.set(rate.parts_per_million());
        self.changes.set(self.changes.get() + 1);
    }

    pub(super) fn freeze_wall(&self, now: u64, frozen: bool) {
        self.checkpoint(now);
        self.wall_frozen.set(frozen);
    }

    /// Moves the wall clock by `by` nanoseconds.
    pub(super) fn jump_wall(&self, now: u64, by: i64) {
        self.checkpoint(now);
        self.wall.set(self.wall.get().saturating_add_signed(by));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_time_never_decreases_under_drift_freeze_or_jump() {
        let clock = Clock::new();
        let epoch = entropy::EPOCH.as_nanos() as u64;
        assert_eq!((clock.monotonic(500), clock.read_wall(500)), (500, epoch + 500));
        clock.set_rate(1_000, ClockRate::Drift(100_000));
        assert_eq!((clock.monotonic(2_000), clock.read_wall(2_000)), (2_100, epoch + 2_100));
        clock.jump_wall(2_000, -1_000);
        assert_eq!((clock.monotonic(3_000), clock.read_wall(3_000)), (3_200, epoch + 2_200));
        clock.set_rate(3_000, ClockRate::Frozen);
        assert_eq!((clock.read_monotonic(9_000), clock.read_wall(9_000)), (3_200, epoch + 2_200));
        clock.set_rate(9_000, ClockRate::Drift(0));
        clock.jump_wall(9_000, 6_800);
        clock.freeze_wall(9_500, true);
        assert_eq!((clock.monotonic(9_600), clock.read_wall(9_600)), (3_800, epoch + 9_500));
        let counters = clock.counters();
        assert_eq!((counters.monotonic_skewed, counters.wall_skewed), (1, 4));
    }

    #[test]
    fn wait_duration_scales_with_clock_rate() {
        let clock = Clock::new();
        for gain in [-900_000, -3, 0, 7, 500_000] {
            clock.set_rate(0, ClockRate::Drift(gain));
            let wait = clock.true_wait(1_000_003).as_nanos() as u64;
            let before = clock.monotonic(0);
            let after = clock.monotonic(wait);
            assert!((1_000_003..1_000_005).contains(&(after - before)), "{gain}: {}", after - before);
        }
    }
}
