//! Stops a sweep early, at a deadline or after a number of failures.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use ferret_record::RunResult;
use ferret_reports::{Stopped, Verdict};
use ferret_scenario::Threshold;
use ferret_search::crosses_threshold;

/// The limits that stop a sweep early. Runs in progress still finish, unless a `Cutoff` interrupts them.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    /// No run starts after this time.
    pub(crate) deadline: Option<Instant>,
    /// No run starts after this many failures.
    failures_max: Option<usize>,
    /// A run that crosses one of these counts as a failure.
    thresholds: Vec<Threshold>,
    pub(crate) stop_reason: OnceLock<Stopped>,
}

impl Limits {
    pub(crate) fn new(budget: Option<Duration>, failures: Option<usize>) -> Self {
        #[expect(clippy::disallowed_methods, reason = "the budget is wall time; no simulation sees it")]
        let deadline = budget.and_then(|budget| Instant::now().checked_add(budget));
        Self { deadline, failures_max: failures, ..Self::default() }
    }

    /// Also counts the runs that cross one of a policy's `thresholds`.
    pub(crate) fn with_thresholds(self, thresholds: Vec<Threshold>) -> Self {
        Self { thresholds, ..self }
    }

    /// Returns whether `run` counts towards the failure limit.
    pub(crate) fn is_failure(&self, run: &RunResult) -> bool {
        run.verdict() != Verdict::Pass || self.thresholds.iter().any(|threshold| crosses_threshold(threshold, run))
    }

    /// Returns whether the time budget is spent.
    pub(crate) fn is_past_deadline(&self) -> bool {
        #[expect(clippy::disallowed_methods, reason = "the budget is wall time; no simulation sees it")]
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Returns whether the deadline or the failure limit has been reached, given `failed` failures so far.
    pub(crate) fn reached(&self, failed: usize) -> bool {
        if self.stop_reason.get().is_none() {
            // Record only the first limit that is reached.
            if self.failures_max.is_some_and(|most| failed >= most) {
                let _ = self.stop_reason.set(Stopped::Failures);
            } else if self.is_past_deadline() {
                let _ = self.stop_reason.set(Stopped::Budget);
            }
        }
        self.stop_reason.get().is_some()
    }
}
