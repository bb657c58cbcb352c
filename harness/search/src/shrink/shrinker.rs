//! Applies the shrink passes until none makes progress.

use std::time::Duration;

use ferret_events::{EventKind, History, Nanos};
use ferret_record::{InvariantResult, RunResult};
use ferret_scenario::Scenario;

use super::{Goal, Size, passes, simplify, topology};

/// A scenario that reproduces the goal, with the results of its run.
#[derive(Clone, Debug)]
pub struct Reproduction {
    /// The scenario. Its `ferret_scenario::Run::seeds` contains only the failing seed.
    pub scenario: Scenario,
    pub record: RunResult,
    pub sights: ShrinkHints,
}

/// Facts from a run's history that guide later shrink passes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShrinkHints {
    /// The time of the last witness event in the load phase, measured from the start of the load.
    pub told_until: Option<Duration>,
}

pub fn shrink_hints(goal: Goal, record: &RunResult, history: &History) -> ShrinkHints {
    let first =
        |wanted: fn(&EventKind) -> bool| history.events.iter().find(|event| wanted(&event.kind)).map(|event| event.at);
    let began = first(|kind| matches!(kind, EventKind::Publish { .. })).unwrap_or_default();
    let stopped = first(|kind| matches!(kind, EventKind::LoadStopped)).unwrap_or(Nanos(u64::MAX));
    let result = record.invariants.iter().find(|result| result.name == goal.name());
    let witness_events = result.into_iter().flat_map(InvariantResult::deeds);
    let last = witness_events.map(|event| event.at_ns).filter(|at| *at < stopped.0).max();
    ShrinkHints { told_until: last.map(|at| Duration::from_nanos(at.saturating_sub(began.0))) }
}

impl Reproduction {
    pub fn size(&self) -> Size {
        Size::of_run(&self.scenario, &self.record)
    }

    pub(super) fn seed(&self) -> u64 {
        self.scenario.run.seeds.from
    }
}

/// Runs the candidate scenarios that the shrinker proposes.
pub trait Trials {
    /// Returns the first of `proposals` whose run reproduces the goal and is smaller than `than`. Returns `None` if
    /// there is none or the time limit is reached.
    fn first(&mut self, proposals: Vec<Scenario>, than: &Size) -> Option<Reproduction>;

    /// Returns whether shrinking should stop and keep the best result so far.
    fn over(&self) -> bool;

    /// Reports a new best result, for progress output.
    fn better(&mut self, best: &Reproduction);
}

/// Shrinks `start` until no pass makes progress or the time limit is reached.
pub fn shrink(goal: Goal, start: Reproduction, trials: &mut impl Trials) -> Reproduction {
    let mut shrinker = Shrinker { goal, best: start, trials };
    shrinker.run_pass(passes::minimal_scenarios);
    shrinker.run_pass(passes::earlier_end);
    loop {
        let before = shrinker.best.size();
        for pass in [
            passes::fewer_faults as Pass,
            passes::earlier_end,
            topology::fewer_clients,
            passes::fewer_messages,
            topology::fewer_nodes,
            passes::shorter_faults,
            passes::earlier_end,
            passes::fewer_messages,
            simplify::restore_defaults,
            simplify::round_times,
        ] {
            shrinker.run_pass(pass);
        }
        if shrinker.trials.over() || shrinker.best.size() >= before {
            return shrinker.best;
        }
    }
}

/// A shrink pass. It proposes scenarios smaller than the current best, largest reduction first.
type Pass = fn(Goal, &Reproduction) -> Vec<Proposal>;

/// A smaller scenario, and the number of extra seeds to try in addition to the current seed.
pub(super) struct Proposal {
    pub(super) scenario: Scenario,
    pub(super) seeds: u64,
}

struct Shrinker<'a, T> {
    goal: Goal,
    best: Reproduction,
    trials: &'a mut T,
}

impl<T: Trials> Shrinker<'_, T> {
    /// Repeats `pass`, accepting each improvement, until it finds no smaller failing scenario.
    fn run_pass(&mut self, pass: Pass) {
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
