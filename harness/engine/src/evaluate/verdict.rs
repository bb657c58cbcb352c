//! Combines invariant results, fault effects and metrics into the reasons for a verdict, according to the scenario's
//! expectations.

use std::{collections::BTreeSet, time::Duration};

use ferret_check::{LivenessCheck, internal::violated_check};
use ferret_model::{
    Comparison, Expect, Invariant, Limit, Metric, Quantile, Scenario, Sometimes, findings::STANDSTILL_MAX,
};
use ferret_record::{
    Growth, InvariantResult, InvariantVerdict, Latency, Quantiles, Reason, RunRecord, SometimesResult, Standstill,
    ThresholdResult, grouped, size, violated,
};

use crate::measure::RunMetrics;

/// Returns the reasons why a complete run does not pass. `sometimes` conditions are judged across all seeds, not here.
pub(super) fn shortcomings(expect: &Expect, record: &RunRecord) -> Vec<Reason> {
    let mut reasons = violations(expect, record);

    for result in &record.invariants {
        let invariant = result.name.clone();
        match result.verdict {
            InvariantVerdict::Violated => {}
            _ if is_expected(expect, result) => reasons.push(Reason::NotViolated { invariant }),
            InvariantVerdict::Undecided if result.required => reasons.push(Reason::Undecided { invariant }),
            InvariantVerdict::Vacuous if result.required => reasons.push(Reason::NothingToCheck { invariant }),
            _ => {}
        }
    }

    let missed = record.faults.iter().enumerate().filter(|(_, fault)| !fault.bit && !fault.may_miss);
    reasons.extend(missed.map(|(fault, _)| Reason::NoEffect { fault }));
    for (index, fault) in record.faults.iter().enumerate() {
        if fault.bit && fault.unfinished.is_some() && !fault.may_miss {
            reasons.push(Reason::Unfinished { fault: index });
        }
    }
    let effective = record.faults.iter().filter(|fault| fault.bit).count();
    if (effective as u64) < expect.effective_faults {
        reasons.push(Reason::TooFewEffects { required: expect.effective_faults });
    }

    let crossed = record.thresholds.iter().filter(|threshold| !threshold.held);
    reasons.extend(crossed.map(|threshold| Reason::Threshold { metric: threshold.name.clone() }));
    reasons
}

/// Returns a reason for each violation that the scenario does not expect.
pub(super) fn violations(expect: &Expect, record: &RunRecord) -> Vec<Reason> {
    let unexpected = record.violated().filter(|result| !is_expected(expect, result));
    unexpected.map(|result| Reason::Violated { invariant: result.name.clone() }).collect()
}

fn is_expected(expect: &Expect, result: &InvariantResult) -> bool {
    expect.violated.iter().any(|invariant| invariant.name() == result.name)
}

/// Returns how often each `sometimes` condition occurred, and whether the scenario requires it.
pub(super) fn sometimes(figures: &RunMetrics, required: &BTreeSet<Sometimes>) -> Vec<SometimesResult> {
    let result = |what: &Sometimes| SometimesResult {
        name: what.name().into(),
        required: required.contains(what),
        count: figures.sometimes.get(what).copied().unwrap_or(0),
    };
    Sometimes::ALL.iter().map(result).collect()
}

/// Compares each of the scenario's thresholds with the measured value.
pub(super) fn thresholds(expect: &Expect, record: &RunRecord, figures: &RunMetrics) -> Vec<ThresholdResult> {
    let unwatched = &figures.unwatched;
    let judge = |threshold: &ferret_model::Threshold| {
        let (measured, held) = match (threshold.metric, threshold.limit) {
            (Metric::ThroughputMin, Limit::PerSecond(limit)) => {
                let measured = figures.throughput_min;
                let held = measured.is_some_and(|measured| threshold.comparison.holds(f64::from(measured), limit));
                (measured.map(|measured| format!("{measured}/s")), held)
            }
            (Metric::UnavailableMax | Metric::RecoveryMax, _) if unwatched.is_some() => {
                let queue = unwatched.as_deref().unwrap_or_default();
                (Some(format!("unknown for queue {queue}, where no client waits for a confirm or a get reply")), false)
            }
            (metric, limit) => {
                let measured = measured(metric, record);
                let held = measured.as_ref().is_some_and(|measured| measured.keeps_to(threshold.comparison, limit));
                (measured.map(|measured| measured.text), held)
            }
        };
        ThresholdResult { name: threshold.metric.name().into(), limit: threshold.text.clone(), measured, held }
    };
    expect.thresholds.iter().map(judge).collect()
}

/// The threshold `standstill.max`, if the scenario sets it. `standstills` is `None` if they were not measured.
pub(super) fn standstill(scenario: &Scenario, standstills: Option<&[Standstill]>) -> Option<ThresholdResult> {
    let ferret_model::StandstillLimit { text, comparison, limit } = scenario.expect.standstill.clone()?;
    let worst = standstills.and_then(|all| all.iter().max_by_key(|one| (!one.went_on, one.lasted_ns())));
    let amount = worst.map_or(0, Standstill::lasted_ns);
    let length = Duration::from_nanos(amount);
    let measured = standstills.map(|_| match worst {
        None => "0s".to_owned(),
        Some(Standstill { client, went_on: true, .. }) => format!("{length:.1?} (client {client})"),
        Some(Standstill { client, .. }) => format!("unbounded (client {client} had not resumed after {length:.1?})"),
    });
    let is_within = measured.clone().is_some_and(|text| Measured { amount, text }.keeps_to(comparison, limit));
    let held = is_within && worst.is_none_or(|worst| worst.went_on);
    Some(ThresholdResult { name: STANDSTILL_MAX.to_owned(), limit: text, measured, held })
}

/// A measured value to compare with a threshold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Measured {
    /// The value in nanoseconds, bytes or messages. An outage without a recovery is `u64::MAX`, which exceeds every
    /// limit.
    pub amount: u64,
    /// The formatted value, with the queue or node at which it was measured, if any.
    pub text: String,
}

impl Measured {
    pub fn keeps_to(&self, comparison: Comparison, limit: Limit) -> bool {
        match limit {
            Limit::Time(limit) => comparison.holds(u128::from(self.amount), limit.as_nanos()),
            Limit::Bytes(limit) | Limit::Messages(limit) => comparison.holds(self.amount, limit),
            Limit::PerSecond(limit) => comparison.holds(self.amount as f64, limit),
        }
    }
}

/// Returns a metric's value from a run's record, or `None` if there was nothing to measure.
pub fn measured(metric: Metric, record: &RunRecord) -> Option<Measured> {
    let latency = &record.latency;
    let growth = record.growth.as_ref();
    let value = |amount: u64, text: String| Some(Measured { amount, text });
    match metric {
        Metric::DiskMax => {
            let Growth { disk_max_bytes: bytes, disk_max_node: node, .. } = growth?;
            return value(*bytes, format!("{} (node {node})", size(*bytes)));
        }
        Metric::MemoryMax => {
            let growth = growth?;
            let bytes = growth.memory_max_bytes?;
            return value(bytes, format!("{} (node {})", size(bytes), growth.memory_max_node));
        }
        Metric::QueueDepthMax => {
            let Growth { queue_depth_max: depth, queue_depth_max_queue: queue, .. } = growth?;
            let messages = if *depth == 1 { "message" } else { "messages" };
            return value(*depth, format!("{} {messages} (queue {queue})", grouped(*depth)));
        }
        _ => {}
    }
    if metric == Metric::UnavailableMax
        && let Some(length) = latency.unended_ns
    {
        let queue = latency.unended_queue.as_deref().unwrap_or("?");
        let length = Duration::from_nanos(length);
        return value(
            u64::MAX,
            format!("unknown, as there had been no service for {length:.1?} when the load ended (queue {queue})"),
        );
    }
    let nanos = time(metric, latency)?;
    let length = Duration::from_nanos(nanos);
    let queue = match metric {
        Metric::UnavailableMax => latency.unavailable_max_queue.as_ref(),
        Metric::RecoveryMax => latency.recovery_max_queue.as_ref(),
        _ => None,
    };
    let queue = queue.map(|queue| format!(" (queue {queue})")).unwrap_or_default();
    if metric == Metric::RecoveryMax && latency.not_recovered {
        value(u64::MAX, format!("not recovered when the load ended, after {length:.1?}{queue}"))
    } else {
        value(nanos, format!("{length:.1?}{queue}"))
    }
}

/// Returns the value of a time metric in nanoseconds, or `None` if there was nothing to measure.
pub fn time(metric: Metric, latency: &Latency) -> Option<u64> {
    let quantile = |of: Option<Quantiles>, quantile: Quantile| {
        of.map(|of| match quantile {
            Quantile::P50 => of.p50_ns,
            Quantile::P90 => of.p90_ns,
            Quantile::P99 => of.p99_ns,
            Quantile::Max => of.max_ns,
        })
    };
    match metric {
        Metric::Confirm(of) => quantile(latency.confirm, of),
        Metric::EndToEnd(of) => quantile(latency.end_to_end, of),
        Metric::UnavailableMax => {
            Some(latency.unavailable_max_ns).filter(|length| latency.confirm.is_some() || *length > 0)
        }
        Metric::RecoveryMax => latency.confirm.filter(|_| latency.recovery_measured).map(|_| latency.recovery_max_ns),
        Metric::ThroughputMin | Metric::DiskMax | Metric::MemoryMax | Metric::QueueDepthMax => None,
    }
}

/// Returns whether the scenario requires this invariant, either to hold or to be violated. Other invariants are still
/// checked.
pub fn required(expect: &Expect, name: &str) -> bool {
    Invariant::from_name(name)
        .is_some_and(|invariant| expect.invariants.contains(&invariant) || expect.violated.contains(&invariant))
}

/// Returns the result of `liveness` if the scenario expects certain checks to fail, and another one failed.
pub(super) fn unexpected_liveness_check<'a>(
    expected: &[LivenessCheck],
    invariants: &'a [InvariantResult],
) -> Option<&'a InvariantResult> {
    let is_unexpected = |check| !expected.is_empty() && !expected.contains(&check);
    violated(invariants).find(|result| violated_check(result).is_some_and(is_unexpected))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expected_liveness_check_does_not_excuse_another() {
        let mut results =
            ferret_check::internal::check(&Default::default(), &Default::default(), &[Invariant::Liveness]);
        results[0].verdict = InvariantVerdict::Violated;
        results[0].finding.kind = LivenessCheck::Leaderless.name().to_owned();
        assert!(unexpected_liveness_check(&[LivenessCheck::UnsentDelivery], &results).is_some());
        assert!(unexpected_liveness_check(&[LivenessCheck::Leaderless], &results).is_none());
        assert!(unexpected_liveness_check(&[], &results).is_none());
    }
}
