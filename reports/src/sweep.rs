//! The record of a sweep: the planned runs, the executed runs, and the build that ran them.
//!
//! `ferret merge` reads it. The record of a slice contains the whole plan and identifies the slice.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Verdict;

/// The format version of [`SweepRecord`]. It increases when a field changes its meaning or is removed.
pub const SWEEP_VERSION: u32 = 1;

/// The result of one invocation of `ferret run`, `ferret gate` or `ferret merge`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SweepRecord {
    /// [`SWEEP_VERSION`].
    pub version: u32,
    /// The version of Ferret and a hash of its executable. Equal builds give equal runs.
    pub build: String,
    /// The command-line options other than files and seeds. May be empty.
    pub request: String,
    pub scenarios: Vec<SweptScenario>,
    /// All planned runs in order, including those of other slices. Empty if [`Self::open`].
    pub plan: Vec<PlannedRun>,
    /// Whether the seed range is unbounded (`--seeds 1..`). Such a sweep has no plan.
    pub open: bool,
    /// The slice of the plan that this record covers; `None` for the whole plan.
    pub slice: Option<Slice>,
    /// The reason why the sweep stopped early, if it did.
    pub stopped: Option<Stopped>,
    /// The executed runs, in plan order.
    pub runs: Vec<SweptRun>,
    /// A hash of all results in canonical order, excluding wall time and paths. Equal hashes mean equal results.
    pub results_hash: String,
    /// The overall verdict, which is the worst one.
    pub verdict: Verdict,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SweptScenario {
    pub name: String,
    /// As given on the command line.
    pub path: String,
    /// A hash of the file's contents.
    pub text_hash: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct PlannedRun {
    /// Index into [`SweepRecord::scenarios`].
    pub scenario: u32,
    pub seed: u64,
}

/// A shard of a plan: every `of`th run, starting at run number `part`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct Slice {
    /// 1 to `of`.
    pub part: u32,
    pub of: u32,
}

impl Slice {
    /// Whether the slice contains the run at this 0-based index of the plan.
    pub fn holds(self, index: usize) -> bool {
        index % self.of as usize == self.part as usize - 1
    }
}

impl std::fmt::Display for Slice {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "slice:{}/{}", self.part, self.of)
    }
}

/// The reason why a sweep stopped early.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Stopped {
    /// The time budget ran out.
    Budget,
    /// The failure limit was reached.
    Failures,
    /// The user interrupted the sweep.
    Interrupt,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SweptRun {
    /// Index into [`SweepRecord::scenarios`].
    pub scenario: u32,
    pub seed: u64,
    /// The run's output folder, relative to the sweep's folder.
    pub folder: String,
    pub verdict: Verdict,
    pub trace_hash: String,
}

/// The planned runs that were skipped because the sweep stopped early.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SkippedRuns {
    /// The reason, for display.
    pub why: String,
    /// In the order of the plan.
    pub runs: Vec<SkippedRun>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SkippedRun {
    /// The scenario's name.
    pub scenario: String,
    /// As given on the command line.
    pub path: String,
    pub seed: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_run_belongs_to_exactly_one_slice() {
        let slices = [1, 2, 3].map(|part| Slice { part, of: 3 });
        for index in 0..10 {
            assert_eq!(slices.iter().filter(|slice| slice.holds(index)).count(), 1, "{index}");
        }
        assert!(slices[0].holds(0) && slices[2].holds(5));
    }
}
