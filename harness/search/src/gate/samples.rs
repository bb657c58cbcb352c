//! Compares the values of one metric in one scenario with those of the baseline.

use std::collections::BTreeMap;

use ferret_reports::MetricMove;

use super::{
    baseline::{BaselineMetric, BaselineRun},
    rank_sum::{min_p_value, p_value_greater},
    tail::{Tail, floor},
};

/// The highest p-value at which a change counts as significant.
const SIGNIFICANT_P_MAX: f64 = 0.001;
/// The highest p-value at which a possible regression leaves the comparison undecided.
const SUSPICIOUS_P_MAX: f64 = 0.01;
/// The maximum number of seeds requested for one scenario. More would cost too much time.
const SEEDS_MAX: usize = 48;

/// The values of one metric, by seed.
pub(super) struct Samples {
    metric: BaselineMetric,
    was: BTreeMap<u64, f64>,
    now: BTreeMap<u64, f64>,
}

pub(super) struct Change {
    pub(super) moved: MetricMove,
    pub(super) finding: Finding,
    /// The factor between the two means, reduced for small values.
    pub(super) size: f64,
}

/// In ascending order of severity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Finding {
    NotWorse,
    /// `seeds` would decide it. It is `None` if the baseline has too few seeds for any number to do so.
    Undecided {
        seeds: Option<usize>,
    },
    Regression,
}

/// The result of one test.
#[derive(Clone, Copy)]
struct Test {
    finding: Finding,
    p_value: f64,
    tail: Option<Tail>,
}

impl Samples {
    pub(super) fn new(metric: BaselineMetric, was: &[&BaselineRun], now: &[&BaselineRun]) -> Self {
        let values = |runs: &[&BaselineRun]| {
            runs.iter()
                .filter_map(|run| Some((run.seed, *run.metrics.get(metric.name)? as f64)))
                .collect::<BTreeMap<_, _>>()
        };
        Self { metric, was: values(was), now: values(now) }
    }

    /// Returns `None` if the metric is unchanged.
    pub(super) fn compare(&self, scenario: &str, tolerance: f64) -> Option<Change> {
        let metric = self.metric;
        let was: Vec<f64> = self.was.values().copied().collect();
        let now: Vec<f64> = self.now.values().copied().collect();
        let has_same_values = self.now.iter().all(|(seed, value)| self.was.get(seed) == Some(value));
        if was.is_empty() || has_same_values || was.iter().chain(&now).all(|value| *value == was[0]) {
            return None;
        }

        // The test of all seeds wins a tie.
        let mut test = self.test_ranks(&was, &now, tolerance);
        let [beyond_worst, beyond_typical] = Tail::both(metric, &was, &now, tolerance);
        for of_tail in [test_tail(beyond_worst, beyond_worst.now.bad > 0), test_tail(beyond_typical, false)] {
            if of_tail.finding > test.finding {
                test = of_tail;
            }
        }

        let mean_was = mean(&was);
        let mean_now = mean(&now);
        let mut was_text = metric.format_value(mean_was);
        let mut now_text = metric.format_value(mean_now);
        if let Some(Tail { limit, was: before, now: after }) = test.tail {
            let side = if metric.more_is_better { "below" } else { "above" };
            let limit = metric.format_value(limit);
            was_text += &format!(" (worst {})", metric.format_value(worst(metric, &self.was).1));
            now_text += &format!(" (worst {}; ", metric.format_value(worst(metric, &self.now).1));
            now_text += &format!("seeds {side} {limit}: {} of {}, was {})", after.bad, after.all, before.bad);
        }

        let is_worse = test.tail.is_some() || metric.badness(mean_now) > metric.badness(mean_was);
        let moved = MetricMove {
            scenario: scenario.to_owned(),
            metric: metric.name.to_owned(),
            seeds: now.len() as u64,
            baseline_seeds: was.len() as u64,
            was: mean_was,
            now: mean_now,
            was_text,
            now_text,
            change_percent: (mean_was > 0.0).then(|| (mean_now - mean_was) / mean_was * 100.0),
            regression: test.finding == Finding::Regression,
            sure_percent: (1.0 - test.p_value) * 100.0,
            worst_seed: is_worse.then(|| worst(metric, &self.now).0),
        };
        let size = (mean_was.max(mean_now) + floor(metric)) / (mean_was.min(mean_now) + floor(metric));
        Some(Change { moved, finding: test.finding, size })
    }

    /// Tests whether the seeds as a whole are worse by more than the tolerance.
    fn test_ranks(&self, was: &[f64], now: &[f64], tolerance: f64) -> Test {
        let metric = self.metric;
        let badness = |values: &[f64]| values.iter().map(|value| metric.badness(*value)).collect::<Vec<_>>();
        let tolerated = |value: f64| metric.badness(value) + value * tolerance + metric.slack();
        if metric.badness(mean(now)) <= tolerated(mean(was)) {
            let was = badness(was);
            let now = badness(now);
            let two_sided = 2.0 * p_value_greater(&was, &now).min(p_value_greater(&now, &was));
            return Test { finding: Finding::NotWorse, p_value: two_sided.min(1.0), tail: None };
        }

        let limits: Vec<f64> = was.iter().map(|value| tolerated(*value)).collect();
        let p_value = p_value_greater(&limits, &badness(now));
        let p_min = min_p_value(was.len(), now.len());
        let finding = if p_value <= SIGNIFICANT_P_MAX {
            Finding::Regression
        } else if p_value > p_min.max(SUSPICIOUS_P_MAX) * (1.0 + 1e-9) {
            Finding::NotWorse
        } else if p_min > SIGNIFICANT_P_MAX {
            let is_enough = |seeds: &usize| min_p_value(was.len(), *seeds) <= SIGNIFICANT_P_MAX;
            Finding::Undecided { seeds: (now.len() + 1..=SEEDS_MAX).find(is_enough) }
        } else {
            Finding::Undecided { seeds: (now.len() < SEEDS_MAX).then(|| SEEDS_MAX.min(2 * now.len())) }
        };
        Test { finding, p_value, tail: None }
    }
}

/// Tests whether more seeds are bad. With `is_new`, even an insignificant share of them cannot pass.
fn test_tail(tail: Tail, is_new: bool) -> Test {
    let p_value = tail.p_value();
    let finding = if p_value <= SIGNIFICANT_P_MAX {
        Finding::Regression
    } else if is_new || p_value <= SUSPICIOUS_P_MAX {
        let is_enough = |seeds: &usize| tail.with_seeds(*seeds).p_value() <= SIGNIFICANT_P_MAX;
        Finding::Undecided { seeds: (tail.now.all + 1..=SEEDS_MAX).find(is_enough) }
    } else {
        Finding::NotWorse
    };
    Test { finding, p_value, tail: Some(tail) }
}

fn mean(values: &[f64]) -> f64 {
    values.iter().sum::<f64>() / values.len() as f64
}

/// Returns the worst seed with its value.
fn worst(metric: BaselineMetric, values: &BTreeMap<u64, f64>) -> (u64, f64) {
    let worst = values.iter().max_by(|one, other| metric.badness(*one.1).total_cmp(&metric.badness(*other.1)));
    worst.map(|(seed, value)| (*seed, *value)).expect("a compared metric has values")
}
