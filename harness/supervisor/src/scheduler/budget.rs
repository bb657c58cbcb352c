//! Limits the number of calls that a command makes without virtual time passing.

use serde::{Deserialize, Serialize};

use crate::clock::Nanos;

/// The virtual duration of one call, once a burst is used up.
const CALL_COST: Nanos = 50_000;
/// The number of calls that take no time after an idle period.
const BURST: u64 = 2_000;
/// The burst of quiet calls, such as file accesses. It covers the start of a large program.
const BURST_QUIET: u64 = 50_000;

/// A command's two token buckets, each stored as the time at which it is full again.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Budget {
    counted: Nanos,
    quiet: Nanos,
    /// The command makes no call before this time, whatever is in the buckets.
    held_until: Nanos,
}

impl Budget {
    /// Returns the time from which the command may make another call.
    pub fn available_at(&self) -> Nanos {
        let counted = self.counted.saturating_sub(BURST * CALL_COST);
        let quiet = self.quiet.saturating_sub(BURST_QUIET * CALL_COST);
        counted.max(quiet).max(self.held_until)
    }

    /// Returns the number of further calls after which the command can still make one at `now`.
    pub fn calls_left(&self, now: Nanos) -> u64 {
        (now + BURST * CALL_COST).saturating_sub(self.counted.max(now)) / CALL_COST
    }

    pub fn hold_until(&mut self, time: Nanos) {
        self.held_until = time;
    }

    /// Returns the number of calls, if all of them were charged at `now`.
    pub fn calls_at(&self, now: Nanos) -> u64 {
        (self.counted.saturating_sub(now) + self.quiet.saturating_sub(now)) / CALL_COST
    }

    /// Returns the cost of the calls.
    pub fn charge(&mut self, calls: u64, now: Nanos) -> Nanos {
        let cost = calls * CALL_COST;
        self.counted = self.counted.max(now) + cost;
        cost
    }

    pub fn charge_quiet(&mut self, now: Nanos) {
        self.quiet = self.quiet.max(now) + CALL_COST;
    }
}
