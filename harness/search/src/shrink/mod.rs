//! Shrinks a failing run to a small scenario that violates the same invariant.
//!
//! The algorithm is greedy delta debugging over whole scenarios. Each pass (in [`passes`], [`topology`] and
//! [`simplify`]) proposes smaller scenarios, largest reduction first. The first proposal that reproduces the [`Goal`]
//! becomes the new best, and the pass repeats. Shrinking ends when a round of all passes makes no progress. Every
//! proposal is tested by running it, so the result is known to fail.
//!
//! Scenarios are compared by number of faults, then messages, then clients, queues and nodes, then duration. A changed
//! scenario makes different random choices, so the passes try it with several seeds.
//!
//! This module uses no threads, clocks or files. [`Trials`] runs the proposals in parallel and enforces the time limit.

mod crowd;
mod goal;
mod passes;
mod size;
#[cfg(test)]
mod tests;
mod weather;

use std::time::Duration;

use ferret_history::{EventKind, History, Nanos};
use ferret_reports::{InvariantResult, RunRecord};
use ferret_scenario::Scenario;

pub use self::{goal::Goal, size::Size};

/// A scenario that reproduces the goal, with the results of its run.
#[derive(Clone, Debug)]
pub struct Found {
    /// The scenario. Its [`crate::scenario::Run::seeds`] contains only the failing seed.
    pub scenario: Scenario,
    pub record: RunRecord,
    pub sights: Sights,
}

/// Facts from a run's history that guide later shrink passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sights {
    /// The time of the last witness event in the load phase, measured from the start of the load.
    pub told_until: Option<Duration>,
}

impl Sights {
    pub fn of(goal: Goal, record: &RunRecord, history: &History) -> Self {
        let first = |wanted: fn(&EventKind) -> bool| {
            history.events.iter().find(|event| wanted(&event.kind)).map(|event| event.at)
        };
        let began = first(|kind| matches!(kind, EventKind::Publish { .. })).unwrap_or_default();
        let stopped = first(|kind| matches!(kind, EventKind::LoadStopped)).unwrap_or(Nanos(u64::MAX));
        let result = record.invariants.iter().find(|result| result.name == goal.name());
        let deeds = result.into_iter().flat_map(InvariantResult::deeds);
        let last = deeds.map(|event| event.at_ns).filter(|at| *at < stopped.0).max();
        Self { told_until: last.map(|at| Duration::from_nanos(at.saturating_sub(began.0))) }
    }
}

impl Found {
    pub fn size(&self) -> Size {
        Size::of(&self.scenario, &self.record)
    }

    fn seed(&self) -> u64 {
        self.scenario.run.seeds.from
    }
}

/// Runs the candidate scenarios that the shrinker proposes.
pub trait Trials {
    /// Returns the first of `proposals` whose run reproduces the goal and is smaller than `than`. Returns `None` if
    /// there is none or the time limit is reached.
    fn first(&mut self, proposals: Vec<Scenario>, than: &Size) -> Option<Found>;

    /// Returns whether shrinking should stop and keep the best result so far.
    fn over(&self) -> bool;

    /// Reports a new best result, for progress output.
    fn better(&mut self, best: &Found);
}

/// Shrinks `start` until no pass makes progress or the time limit is reached.
pub fn shrink(goal: Goal, start: Found, trials: &mut impl Trials) -> Found {
    let mut shrinking = Shrinking { goal, best: start, trials };
    shrinking.settle(passes::opening);
    shrinking.settle(passes::end);
    loop {
        let before = shrinking.best.size();
        for pass in [
            passes::timeline as Pass,
            passes::end,
            crowd::crowd,
            passes::messages,
            crowd::nodes,
            passes::lengths,
            passes::end,
            passes::messages,
            weather::plain,
            weather::tidy,
        ] {
            shrinking.settle(pass);
        }
        if shrinking.trials.over() || shrinking.best.size() >= before {
            return shrinking.best;
        }
    }
}

/// A shrink pass. It proposes scenarios smaller than the current best, largest reduction first.
type Pass = fn(Goal, &Found) -> Vec<Proposal>;

/// A smaller scenario, and the number of extra seeds to try in addition to the current seed.
struct Proposal {
    scenario: Scenario,
    seeds: u64,
}

struct Shrinking<'a, T> {
    goal: Goal,
    best: Found,
    trials: &'a mut T,
}

impl<T: Trials> Shrinking<'_, T> {
    /// Repeats `pass`, accepting each improvement, until it finds no smaller failing scenario.
    fn settle(&mut self, pass: Pass) {
        while !self.trials.over() {
            let best = &self.best;
            let mut proposals = Vec::new();
            for Proposal { scenario, seeds } in pass(self.goal, best) {
                let others = (1..).filter(|seed| *seed != best.seed()).take(usize::try_from(seeds).unwrap_or(0));
                for seed in std::iter::once(best.seed()).chain(others) {
                    let mut scenario = scenario.clone();
                    scenario.run.seeds.from = seed;
                    // Skip proposals that are identical to the current best.
                    if scenario != best.scenario {
                        proposals.push(scenario);
                    }
                }
            }
            let Some(found) = self.trials.first(proposals, &self.best.size()) else { return };
            self.best = found;
            self.trials.better(&self.best);
        }
    }
}
