//! A periodic timer that a loop polls, so that periodic work happens even when the loop is busy.

use std::time::{Duration, Instant};

/// A polled timer that fires at a fixed wall-clock interval.
pub(crate) struct Ticker {
    every: Duration,
    next: Instant,
}

impl Ticker {
    /// Creates a ticker that first fires one interval from now.
    pub(crate) fn every(every: Duration) -> Self {
        Self { every, next: now() + every }
    }

    /// Returns the time until the next tick.
    pub(crate) fn remaining(&self) -> Duration {
        self.next.saturating_duration_since(now())
    }

    /// Returns whether a tick is due. If so, schedules the next tick one interval from now.
    pub(crate) fn poll_tick(&mut self) -> bool {
        let now = now();
        let due = self.remaining().is_zero();
        if due {
            self.next = now + self.every;
        }
        due
    }
}

#[expect(clippy::disallowed_methods, reason = "progress uses wall time; no simulation sees it")]
pub(crate) fn now() -> Instant {
    Instant::now()
}
