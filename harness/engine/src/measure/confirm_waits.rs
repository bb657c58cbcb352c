//! Collects the lengths of waits for a confirm, some of which the end of the load may have cut short.

use ferret_record::{Quantiles, UnendedPercentiles};

use super::{distribution::Distribution, outages::HEAL_GRACE_NS};

/// Why the measurement of a wait has stopped.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WaitEnd {
    /// The publisher has got an answer, or no longer wants one.
    Complete,
    /// The publisher was still waiting, so the full length is unknown.
    EndOfLoad,
}

#[derive(Default)]
pub(super) struct ConfirmWaits {
    /// Every wait, with its length so far.
    all: Distribution,
    /// The complete waits. `None` while they are the same as `all`.
    complete: Option<Distribution>,
    longest_unended: u64,
}

impl ConfirmWaits {
    pub(super) fn record(&mut self, length: u64, end: WaitEnd) {
        if end == WaitEnd::EndOfLoad {
            self.complete.get_or_insert_with(|| self.all.clone());
            self.longest_unended = self.longest_unended.max(length);
        } else if let Some(complete) = &mut self.complete {
            complete.record(length);
        }
        self.all.record(length);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn quantiles(&self) -> Option<Quantiles> {
        self.all.quantiles()
    }

    /// Returns `None` if the waits at the end of the load were only normal latency.
    pub(super) fn unended_percentiles(&self) -> Option<UnendedPercentiles> {
        let complete = self.complete.as_ref().filter(|_| self.longest_unended > HEAL_GRACE_NS)?;
        let percentile = |percent| {
            let rank = self.all.rank(percent);
            (rank <= complete.count()).then(|| complete.at_rank(rank))
        };
        Some(UnendedPercentiles { p50_ns: percentile(50), p90_ns: percentile(90), p99_ns: percentile(99) })
    }
}
