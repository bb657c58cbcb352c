//! Reads a scenario's expectations for the results of a run.

use std::collections::{BTreeMap, BTreeSet};

use ferret_record::{ByWord, InvariantResult, InvariantVerdict, SometimesResult};
use ferret_scenario::{Expect, Invariant, Scenario, Sometimes};

use crate::measure::RunMetrics;

/// Excuses a violation that the scenario tolerates.
pub(super) fn tolerate(expect: &Expect, result: &mut InvariantResult) {
    if expect.tolerated.iter().any(|invariant| invariant.name() == result.name) {
        result.excuse(ByWord::Tolerated.because("the scenario tolerates it"));
    }
}

/// Returns the invariants that must be violated, each with the kinds of violation that the scenario names.
pub(super) fn expected_violations(expect: &Expect) -> BTreeMap<String, Vec<String>> {
    let mut expected = expect.violated.iter().map(|it| (it.name().to_owned(), Vec::new())).collect::<BTreeMap<_, _>>();
    if let Some(kinds) = expected.get_mut(Invariant::Liveness.name()) {
        kinds.extend(expect.violated_liveness.iter().map(|check| check.name().to_owned()));
    }
    expected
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
pub(super) fn required(scenario: &Scenario, result: &InvariantResult) -> bool {
    // A point of the broker ends its load soon after the fault. The exploration's first run has had enough to check.
    let is_point = scenario.steps.iter().any(|step| step.is_last && step.may_miss);
    if is_point && result.verdict() == InvariantVerdict::Vacuous {
        return false;
    }

    let Expect { invariants, violated, .. } = &scenario.expect;
    Invariant::from_name(&result.name).is_some_and(|it| invariants.contains(&it) || violated.contains(&it))
}
