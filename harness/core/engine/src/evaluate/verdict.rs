//! Combines invariant results, fault effects and metrics into the reasons for a verdict, according to the scenario's
//! expectations.

use std::collections::BTreeSet;

use ferret_check::{LivenessCheck, internal::violated_check};
use ferret_model::{Expect, Invariant, Sometimes};
use ferret_record::{InvariantResult, InvariantVerdict, Reason, RunRecord, Severity, SometimesResult, violated};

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

/// Turns each violation that the scenario tolerates into a warning.
pub(super) fn tolerate(expect: &Expect, results: &mut [InvariantResult]) {
    for result in results.iter_mut().filter(|result| result.verdict == InvariantVerdict::Violated) {
        if expect.tolerated.iter().any(|invariant| invariant.name() == result.name) {
            result.set_severity(Severity::Warn);
        }
    }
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
