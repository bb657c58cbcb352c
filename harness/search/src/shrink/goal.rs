//! The failure that a shrunk scenario must reproduce.

use ferret_check::Invariant;
use ferret_model::PANIC;
use ferret_reports::RunRecord;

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

    /// Returns all failures of a run, in the order of [`RunRecord::violated`].
    pub fn all_of(record: &RunRecord) -> Vec<Self> {
        record.violated().filter_map(|result| Self::from_name(&result.name)).collect()
    }

    pub fn is_shown_by(self, record: &RunRecord) -> bool {
        Self::all_of(record).contains(&self)
    }

    /// Returns a one-sentence explanation of this failure in `record`.
    pub fn explanation(self, record: &RunRecord) -> String {
        let of_invariant = |invariant: Invariant| {
            let result = record.invariants.iter().find(|result| result.name == invariant.name());
            result.and_then(|result| result.explanation.clone())
        };
        match self {
            Self::Violates(invariant) => of_invariant(invariant).unwrap_or_else(|| invariant.describe().to_owned()),
            Self::Panics => {
                let panicked = record.violated().find(|result| result.name == PANIC);
                panicked.and_then(|result| result.explanation.clone()).unwrap_or_default()
            }
        }
    }
}
