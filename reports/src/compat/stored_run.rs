//! Reads why a run failed from the sentences of a [`StoredRun`], for callers that have no typed record.

use ferret_record::compat::{is_reason, parse_passage};
use warren_collections::SharedSort;

use crate::{InvariantVerdict, StoredRun, run_failure::RunFailure};

impl StoredRun {
    /// The names of the violated invariants, starting with the one in the verdict's first reason.
    pub fn violated(&self) -> impl Iterator<Item = &str> {
        let violated = self.invariants.iter().filter(|invariant| invariant.verdict == InvariantVerdict::Violated);
        let mut names: Vec<&str> = violated.map(|invariant| invariant.name.as_str()).collect();
        let reason = self.reasons.first().map_or("", String::as_str);
        names.shared_sort_by_key(|name| !is_reason(reason, name));
        names.into_iter()
    }

    pub(crate) fn failure_from_sentences(&self) -> RunFailure {
        RunFailure {
            violated: self.violated().map(str::to_owned).collect(),
            reason: self.reasons.first().map(|reason| parse_passage(reason).prose),
        }
    }
}
