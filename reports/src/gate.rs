//! The result of a gate: the overall verdict, and the result of each check in its policy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Verdict;

/// The format version of [`GateRecord`]. It increases when a field changes its meaning or is removed.
pub const GATE_VERSION: u32 = 1;

/// The result of one invocation of `ferret gate`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct GateRecord {
    /// [`GATE_VERSION`].
    pub version: u32,
    /// The policy's name.
    pub name: String,
    /// The policy file, as given on the command line.
    pub policy: String,
    /// Identifies the executable; see [`crate::SweepRecord::build`].
    pub build: String,
    /// The worst verdict of all checks.
    pub verdict: Verdict,
    pub checks: Vec<GateCheck>,
    /// The metrics that differ from the baseline, the worst first. Empty if there is no baseline.
    pub moves: Vec<MetricMove>,
    /// See [`crate::SweepRecord::results_hash`].
    pub results_hash: String,
    /// How the configuration, the cells and the causes of explorations differ from the baseline, the worst first.
    #[serde(default)]
    pub changes: Vec<GateChange>,
    /// What the user can do about a failure, one sentence each.
    #[serde(default)]
    pub next_steps: Vec<String>,
    /// The runs for which a threshold or a cell fails the gate. Such a run can pass by itself.
    #[serde(default)]
    pub failures: Vec<GateFailure>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GateChange {
    /// A sentence without a full stop, such as "`audit` is no longer bound".
    pub text: String,
    pub is_regression: bool,
}

/// Why one run fails the gate.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GateFailure {
    pub scenario: String,
    pub seed: u64,
    /// The name of the failed check.
    pub check: String,
    /// The first queue of the row, if a cell has failed.
    pub queue: Option<String>,
    pub text: String,
}

impl GateFailure {
    pub fn is_of(&self, run: &ferret_record::RunResult) -> bool {
        self.seed == run.seed && self.scenario == run.scenario.name
    }
}

impl GateRecord {
    /// Returns the changes that are unlikely to be chance. Any code change moves the metrics of single seeds.
    ///
    /// The largest change is always included. So are suspected regressions, if the comparison did not pass.
    pub fn significant_moves(&self) -> Vec<MetricMove> {
        const SURE_PERCENT_MIN: f64 = 99.9;
        let undecided = self.checks.iter().any(|it| it.name == "baseline" && it.verdict != Verdict::Pass);
        let largest = self.moves.iter().position(|it| it.worst_seed.is_some()).unwrap_or(0);
        let is_shown = |(index, it): &(usize, &MetricMove)| {
            let is_sure = it.regression || it.sure_percent >= SURE_PERCENT_MIN;
            *index == largest || is_sure || (undecided && it.worst_seed.is_some())
        };
        self.moves.iter().enumerate().filter(is_shown).map(|(_, it)| it.clone()).collect()
    }
}

/// The result of one requirement of the policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GateCheck {
    /// A short name for the requirement.
    pub name: String,
    pub verdict: Verdict,
    /// The result, in one sentence.
    pub finding: String,
    /// The 1-based line of the requirement in the policy file.
    pub line: u32,
    /// The command that reproduces the result, if a single run does.
    pub replay: Option<String>,
}

/// How a metric of one scenario differs from the baseline, over all seeds of both.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MetricMove {
    pub scenario: String,
    /// A metric's name, such as `confirm.p99`.
    pub metric: String,
    /// The number of seeds that measured the metric in this sweep.
    pub seeds: u64,
    /// The number of seeds that measured the metric in the baseline.
    #[serde(default)]
    pub baseline_seeds: u64,
    /// The baseline's mean over its seeds, in nanoseconds or messages.
    pub was: f64,
    pub now: f64,
    /// `was`, formatted with its unit. For a change in a part of the seeds, the texts also describe the worst seeds.
    pub was_text: String,
    pub now_text: String,
    /// The change as a percentage of `was`; `None` if `was` is 0.
    pub change_percent: Option<f64>,
    /// Whether the metric is worse by more than the tolerance, with statistical significance.
    pub regression: bool,
    /// The confidence that the change is not random. If the metric appears worse by more than the tolerance, the
    /// confidence that it exceeds the tolerance.
    #[serde(default)]
    pub sure_percent: f64,
    /// The worst seed of this sweep, if the metric got worse overall.
    pub worst_seed: Option<u64>,
}
