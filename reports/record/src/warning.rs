//! The findings of runs that are reported and do not fail them.

use crate::{InvariantResult, RunResult};

impl RunResult {
    /// The findings that occurred and do not fail the run.
    pub fn warnings(&self) -> impl Iterator<Item = &InvariantResult> {
        self.invariants.iter().filter(|result| result.is_warning())
    }

    pub fn notes(&self) -> impl Iterator<Item = &InvariantResult> {
        self.invariants.iter().filter(|result| result.is_note())
    }
}

/// One warning of one scenario, over all its seeds.
#[derive(Clone, Copy, Debug)]
pub struct ScenarioWarning<'a> {
    /// The first run that has the warning.
    pub run: &'a RunResult,
    pub result: &'a InvariantResult,
    seeds: usize,
}

impl<'a> ScenarioWarning<'a> {
    /// The warnings of `runs`, once for each scenario, in order of first occurrence.
    pub fn all(runs: impl IntoIterator<Item = &'a RunResult>) -> Vec<Self> {
        // Several warnings share a name such as `not-checked`. So the key includes the promise.
        let key = |it: &Self| (&it.run.scenario.path, &it.run.scenario.name, &it.result.name, &it.result.promise);
        let mut all: Vec<Self> = Vec::new();
        for new in runs.into_iter().flat_map(|run| run.warnings().map(move |result| Self { run, result, seeds: 1 })) {
            match all.iter_mut().find(|known| key(known) == key(&new)) {
                Some(known) => known.seeds += 1,
                None => all.push(new),
            }
        }
        all
    }

    /// The name with the seeds: `app-poison (seed 1 and 2 more)`.
    pub fn title(&self) -> String {
        let more = if self.seeds > 1 { format!(" and {} more", self.seeds - 1) } else { String::new() };
        format!("{} (seed {}{more})", self.result.name, self.run.seed)
    }
}
