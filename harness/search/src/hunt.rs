//! Runs a planted bug with successive seeds until an invariant detects it.

use std::time::Duration;

use ferret_model::findings::is_finding;
use ferret_reports::{RunRecord, Verdict};
use serde::Serialize;
use warren_platform::Sabotage;

pub use crate::compat::hunt::*;

/// The name of the check that runs a seed twice to detect nondeterminism.
pub const DETERMINISM: &str = "determinism";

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

/// The record and CPU time of one run in a hunt.
pub struct Run {
    pub record: RunRecord,
    pub cpu: Duration,
}

/// Calls `run` with seeds 1, 2, … until `bug` is detected or a limit is reached. Stops early if `run` returns `None`.
pub fn hunt(bug: Sabotage, limits: Limits, run: impl FnMut(u64) -> Option<Run>) -> HuntResult {
    hunt_named(bug.name(), limits, run)
}

/// Like [`hunt`], for a bug of any broker.
#[doc(hidden)]
pub fn hunt_named(bug: &'static str, limits: Limits, mut run: impl FnMut(u64) -> Option<Run>) -> HuntResult {
    let mut hunted = HuntResult::new(Some(bug));
    for seed in 1..=limits.seeds {
        let Some(run) = run(seed) else { break };
        hunted.add(&run);
        if hunted.catch.is_some() || hunted.cpu_seconds >= limits.cpu.as_secs_f64() {
            break;
        }
    }
    hunted
}

/// Evaluates one run without a planted bug. A detection in this run is a false alarm or a real bug.
pub fn control(run: &Run) -> HuntResult {
    let mut hunted = HuntResult::new(None);
    hunted.add(run);
    hunted
}

impl HuntResult {
    fn new(bug: Option<&'static str>) -> Self {
        Self { bug, catch: None, seeds: 0, cpu_seconds: 0.0, virtual_seconds: 0.0, unfinished: Vec::new() }
    }

    fn add(&mut self, run: &Run) {
        self.seeds += 1;
        self.cpu_seconds += run.cpu.as_secs_f64();
        self.virtual_seconds += run.record.virtual_seconds;
        self.catch = catch(&run.record);
        if self.catch.is_none() && run.record.verdict != Verdict::Pass {
            let reason = run.record.reasons.first().map_or("", String::as_str);
            self.unfinished.push(format!("{} seed {}: {reason}", run.record.scenario.name, run.record.seed));
        }
    }
}

/// Returns the broker failure that a run detected, if any: an invariant violation or nondeterminism.
pub fn catch(record: &RunRecord) -> Option<Detection> {
    let violated: Vec<_> = record.violated().filter(|result| !is_finding(&result.name)).collect();
    let replay = record.replay.clone();
    let reason = || record.reasons.first().cloned().unwrap_or_default();
    if record.verdict == Verdict::NotDeterministic {
        return Some(Detection { by: vec![DETERMINISM.to_owned()], why: reason(), replay });
    }
    if let Some(first) = violated.first() {
        let by = violated.iter().map(|result| result.name.clone()).collect();
        return Some(Detection { by, why: first.explanation.clone().unwrap_or_default(), replay });
    }
    None
}
