//! Decides whether the runs of a hunt have detected a bug.

use std::time::Duration;

use ferret_record::{RunResult, Verdict};
use ferret_scenario::findings::is_finding;

use crate::hunt::{DETERMINISM, Detection, HuntResult, Limits};

/// The record and CPU time of one run in a hunt.
pub struct Run {
    pub record: RunResult,
    pub cpu: Duration,
}

/// Calls `run` with seeds 1, 2, … until `bug` is detected or a limit is reached. Stops early if `run` returns `None`.
pub fn hunt(bug: &'static str, limits: Limits, mut run: impl FnMut(u64) -> Option<Run>) -> HuntResult {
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
        if self.catch.is_none() && run.record.verdict() != Verdict::Pass {
            let reason = run.record.first_reason().unwrap_or_default();
            self.unfinished.push(format!("{} seed {}: {reason}", run.record.scenario.name, run.record.seed));
        }
    }
}

/// Returns the broker failure that a run detected, if any: an invariant violation or nondeterminism.
pub fn catch(record: &RunResult) -> Option<Detection> {
    let violated: Vec<_> = record.violated().filter(|result| !is_finding(&result.name)).collect();
    let replay = record.replay.clone();
    let reason = || record.first_reason().unwrap_or_default();
    if record.verdict() == Verdict::NotDeterministic {
        return Some(Detection { by: vec![DETERMINISM.to_owned()], why: reason(), replay });
    }
    if let Some(first) = violated.first() {
        let by = violated.iter().map(|result| result.name.clone()).collect();
        return Some(Detection { by, why: first.explanation.clone().unwrap_or_default(), replay });
    }
    None
}
