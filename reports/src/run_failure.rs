//! Why a run failed, as the lists of `ferret serve` show it.

use ferret_record::{InvariantVerdict, RunResult};

#[derive(Clone, Debug, Default)]
pub struct RunFailure {
    /// The names of the violated invariants, starting with the one in the verdict's first reason.
    pub(crate) violated: Vec<String>,
    pub(crate) reason: Option<String>,
}

impl RunFailure {
    pub fn of(record: &RunResult) -> Self {
        let results = record.invariants.iter().filter(|result| result.verdict() == InvariantVerdict::Violated);
        let mut violated: Vec<String> = results.map(|result| result.name.clone()).collect();
        if let Some(first) = record.reasons().first() {
            violated.sort_by_key(|name| !first.reports_violation_of(name));
        }

        Self { violated, reason: record.first_reason() }
    }
}
