//! Finds a regression in a part of the seeds. It moves the ranks too little for the rank-sum test.
//!
//! A seed is *bad* if its value is several times as bad as a reference value of the baseline. Fisher's exact test
//! compares the shares of bad seeds.

use super::baseline::BaselineMetric;
use crate::fisher::{Share, fisher_p_value};

/// A smaller increase never makes a seed bad. Short times and small counts vary by large factors.
const FLOOR_NS: f64 = 20_000_000.0;
const FLOOR_MESSAGES: f64 = 50.0;
/// One fault can make a whole prefetch repeat or expire, which is several percent of a short run.
const FLOOR_SHARE: f64 = super::shares::WHOLE as f64 / 10.0;

/// The seeds whose value is worse than `limit`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Tail {
    pub(super) limit: f64,
    pub(super) was: Share,
    pub(super) now: Share,
}

impl Tail {
    /// Returns the tail beyond the baseline's worst value, and the tail beyond its typical value.
    pub(super) fn both(metric: BaselineMetric, was: &[f64], now: &[f64], tolerance: f64) -> [Self; 2] {
        let mut sorted = was.to_vec();
        sorted.sort_by(|one, other| metric.badness(*one).total_cmp(&metric.badness(*other)));

        // The fewer seeds a baseline has, the less of the true range it has seen.
        let factor = match was.len() {
            ..3 => 8.0,
            3..10 => 5.0,
            10.. => 3.0,
        };
        let factor = factor * (1.0 + tolerance);

        // The best quarter is typical even if half of the baseline's seeds are bad.
        [sorted[sorted.len() - 1], sorted[sorted.len() / 4]].map(|reference| {
            let limit = if metric.more_is_better {
                reference / factor - metric.slack()
            } else {
                reference * factor + floor(metric)
            };
            let share = |values: &[f64]| Share {
                bad: values.iter().filter(|value| metric.badness(**value) > metric.badness(limit)).count(),
                all: values.len(),
            };
            Self { limit, was: share(was), now: share(now) }
        })
    }

    /// Returns the probability of at least this many bad seeds now, if both sides have the same distribution.
    pub(super) fn p_value(self) -> f64 {
        let Self { was, now, .. } = self;
        fisher_p_value(was, now)
    }

    /// Returns the tail that this many seeds would have, with the same share of bad ones.
    pub(super) fn with_seeds(self, seeds: usize) -> Self {
        Self { now: Share { bad: self.now.bad * seeds / self.now.all, all: seeds }, ..self }
    }
}

/// Returns the difference below which the size of a change says little.
pub(super) fn floor(metric: BaselineMetric) -> f64 {
    if metric.is_time {
        FLOOR_NS
    } else if metric.is_share() {
        FLOOR_SHARE
    } else {
        FLOOR_MESSAGES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_p_value_is_that_of_fishers_exact_test() {
        let p_value =
            |was, now, all| Tail { limit: 0.0, was: Share { bad: was, all }, now: Share { bad: now, all } }.p_value();
        // Fisher's tea tasting: one and 17 of the 70 ways to choose four cups of eight.
        assert!((p_value(0, 4, 4) - 1.0 / 70.0).abs() < 1e-12);
        assert!((p_value(1, 3, 4) - 17.0 / 70.0).abs() < 1e-12);
        assert!((p_value(4, 0, 4) - 1.0).abs() < 1e-12);
    }
}
