//! Tracks the runs that need stacks. Each cause is stated with one example, which changes as more points fail.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use ferret_app::Observations;
use ferret_engine::FinishedRun;
use ferret_record::RunResult;
use ferret_reports::FailureCause;

/// Most runs are replayed to their fault, and to their end.
const REPLAYS: u32 = 2;

#[derive(Default)]
pub(super) struct Examples {
    /// The examples that lack stacks, by the index of their point. A run that becomes an example only later was not
    /// kept, and must be repeated.
    waiting: BTreeMap<usize, Option<FinishedRun<Option<Observations>>>>,
    taken: BTreeSet<usize>,
    longest_run: Duration,
}

impl Examples {
    pub(super) fn add_duration(&mut self, run: &RunResult) {
        self.longest_run = self.longest_run.max(Duration::try_from_secs_f64(run.wall_seconds).unwrap_or_default());
    }

    /// `causes` includes the failure of the point `index`, whose run is `run`.
    pub(super) fn update(&mut self, causes: &[FailureCause], index: usize, run: FinishedRun<Option<Observations>>) {
        self.waiting.insert(index, Some(run));
        let examples = causes.iter().map(|cause| cause.points[0]).filter(|point| !self.taken.contains(point));
        self.waiting = examples.map(|point| (point, self.waiting.remove(&point).flatten())).collect::<BTreeMap<_, _>>();
    }

    /// Estimates the wall time for one more point, and then for the missing stacks.
    pub(super) fn time_for_stacks(&self) -> Duration {
        self.longest_run * (1 + REPLAYS * self.waiting.len() as u32)
    }

    pub(super) fn take_for_stacks(&mut self) -> Option<(usize, Option<FinishedRun<Option<Observations>>>)> {
        let (index, run) = self.waiting.pop_first()?;
        self.taken.insert(index);
        Some((index, run))
    }
}
