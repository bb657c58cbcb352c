//! The failure that a shrunk scenario must reproduce.

use ferret_check::Invariant;
use ferret_record::RunResult;
use ferret_scenario::PANIC;

/// The failure to preserve while a scenario is shrunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// This invariant is violated. Other invariants may be violated too.
    Violates(Invariant),
    /// The broker panics on an internal assertion.
    Panics,
}

impl Goal {
    pub fn name(self) -> &'static str {
        match self {
            Self::Violates(invariant) => invariant.name(),
            Self::Panics => PANIC,
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        if name == PANIC { Some(Self::Panics) } else { Invariant::from_name(name).map(Self::Violates) }
    }
}

/// Returns all failures of a run, in the order of [`RunResult::violated`].
pub fn goals_of(record: &RunResult) -> Vec<Goal> {
    record.violated().filter_map(|result| Goal::from_name(&result.name)).collect()
}

/// Returns a one-sentence explanation of the failure `goal` in `record`.
pub fn explain_goal(goal: Goal, record: &RunResult) -> String {
    let of_invariant = |invariant: Invariant| {
        let result = record.invariants.iter().find(|result| result.name == invariant.name());
        result.and_then(|result| result.explanation.clone())
    };
    match goal {
        Goal::Violates(invariant) => of_invariant(invariant).unwrap_or_else(|| invariant.describe().to_owned()),
        Goal::Panics => {
            let panicked = record.violated().find(|result| result.name == PANIC);
            panicked.and_then(|result| result.explanation.clone()).unwrap_or_default()
        }
    }
}
