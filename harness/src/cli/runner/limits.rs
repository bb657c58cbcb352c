//! Stops a sweep early, at a deadline or after a number of failures.

use std::{
    sync::OnceLock,
    time::{Duration, Instant},
};

use ferret_reports::Stopped;

/// The limits that stop a sweep early. Runs already in progress still finish and count.
#[derive(Debug, Default)]
pub(crate) struct Limits {
    /// No run starts after this time.
    deadline: Option<Instant>,
    /// No run starts after this many failures.
    failures: Option<usize>,
    pub(crate) hit: OnceLock<Stopped>,
}

impl Limits {
    pub(crate) fn new(budget: Option<Duration>, failures: Option<usize>) -> Self {
        #[expect(clippy::disallowed_methods, reason = "the budget is wall time; no simulation sees it")]
        let deadline = budget.and_then(|budget| Instant::now().checked_add(budget));
        Self { deadline, failures, hit: OnceLock::new() }
    }

    /// Returns whether the time budget is spent.
    pub(crate) fn late(&self) -> bool {
        #[expect(clippy::disallowed_methods, reason = "the budget is wall time; no simulation sees it")]
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Returns whether the deadline or the failure limit has been reached, given `failed` failures so far.
    pub(crate) fn reached(&self, failed: usize) -> bool {
        if self.hit.get().is_none() {
            // Record only the first limit that is reached.
            if self.failures.is_some_and(|most| failed >= most) {
                let _ = self.hit.set(Stopped::Failures);
            } else if self.late() {
                let _ = self.hit.set(Stopped::Budget);
            }
        }
        self.hit.get().is_some()
    }
}
