//! Runs a planted bug with successive seeds until an invariant detects it.

use std::time::Duration;

use serde::Serialize;
use warren_platform::Sabotage;

/// The name of the check that runs a seed twice to detect nondeterminism.
pub(crate) const DETERMINISM: &str = "determinism";

/// Returns whether detecting the bug requires running the same seed twice.
pub fn needs_two_runs(bug: Sabotage) -> bool {
    bug.caught_by().contains(&DETERMINISM)
}

/// Returns whether the bug appears only in a cluster that starts on an older Warren version.
pub fn needs_an_upgrade(bug: Sabotage) -> bool {
    bug == Sabotage::NewTooSoon
}

/// The budget for detecting one planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of runs. Each run uses a different seed.
    pub seeds: u64,
    /// Maximum CPU time. The run that exceeds the limit still counts.
    pub cpu: Duration,
}

/// How a bug was detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Detection {
    /// The invariants that were violated, [`PANIC`], or [`DETERMINISM`].
    pub by: Vec<String>,
    /// A one-sentence explanation of the first violation.
    pub why: String,
    /// The command that reproduces the failure.
    pub replay: String,
}

/// The result of the hunt for one bug.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct HuntResult {
    /// The name of the planted bug, or `None` for a control run without a planted bug.
    pub bug: Option<&'static str>,
    pub catch: Option<Detection>,
    /// The number of seeds tried. If the bug was detected, the last seed detected it.
    pub seeds: u64,
    pub cpu_seconds: f64,
    pub virtual_seconds: f64,
    /// Descriptions of the runs that neither passed nor found a violation. If there are many, the hunt tested less than
    /// `seeds` suggests.
    pub unfinished: Vec<String>,
}

impl HuntResult {
    /// Returns whether the bug was detected only by checks that are not in its `caught_by` list.
    pub fn is_surprising(&self) -> bool {
        let expected = self.bug.and_then(Sabotage::from_name).map_or(&[][..], Sabotage::caught_by);
        self.catch.as_ref().is_some_and(|catch| catch.by.iter().all(|name| !expected.contains(&name.as_str())))
    }
}

/// Totals over the control runs, which have no planted bug.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ControlSummary {
    pub runs: usize,
    /// The number of control runs that reported a violation.
    pub alarms: usize,
    pub cpu_seconds: f64,
    pub virtual_seconds: f64,
}

impl ControlSummary {
    pub fn of(control: &[HuntResult]) -> Self {
        Self {
            runs: control.len(),
            alarms: control.iter().filter(|one| one.catch.is_some()).count(),
            cpu_seconds: control.iter().fold(0.0, |sum, one| sum + one.cpu_seconds),
            virtual_seconds: control.iter().fold(0.0, |sum, one| sum + one.virtual_seconds),
        }
    }
}
