//! Runs candidate timelines, each at most once.

use std::{
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

use ferret_record::RunResult;
use ferret_scenario::{Scenario, Step, application::ProtocolEvent};

/// Runs scenarios for [`shrink_timeline`](super::shrink_timeline).
pub trait TimelineRunner {
    /// Returns how many scenarios are worth running at once.
    fn width(&self) -> usize;

    /// Returns the run of each scenario, or `None` if the search must end.
    fn run(&mut self, scenarios: &[Scenario]) -> Option<Vec<TimelineRun>>;
}

/// The parts of a run that guide the search.
pub struct TimelineRun {
    /// Set if the run violates the invariant that must stay violated.
    pub failure: Option<Failure>,
    /// In the order of [`Scenario::draw`].
    pub(in crate::shrink) faults: Vec<Fired>,
    pub(super) events: Vec<ProtocolEvent>,
    pub(super) load_began_ns: u64,
}

#[derive(Clone)]
pub struct Failure {
    pub reason: String,
    pub trace_hash: String,
}

pub(in crate::shrink) struct Fired {
    /// An index into the timeline.
    pub step: usize,
    /// `None` if the fault had no effect.
    pub began_ns: Option<u64>,
}

impl TimelineRun {
    pub fn new(goal: &str, record: &RunResult, events: Vec<ProtocolEvent>, load_began_ns: u64) -> Self {
        let violation = record.violated().find(|result| result.name == goal);
        let failure =
            violation.map(|it| Failure { reason: it.violation().to_string(), trace_hash: record.trace_hash.clone() });
        let faults = record.faults.iter().map(|fault| Fired {
            step: (fault.step as usize).saturating_sub(1),
            began_ns: fault.began_ns.filter(|_| fault.bit),
        });
        Self { failure, faults: faults.collect(), events, load_began_ns }
    }

    /// Returns when a step first had an effect.
    pub(super) fn began(&self, step: usize) -> Option<u64> {
        self.faults.iter().filter(|fault| fault.step == step).find_map(|fault| fault.began_ns)
    }

    pub(super) fn last_fault_began(&self) -> Option<u64> {
        self.faults.iter().filter_map(|fault| fault.began_ns).max()
    }
}

/// A timeline with its run.
pub(super) struct Tried {
    pub steps: Vec<Step>,
    pub run: Rc<TimelineRun>,
}

impl Tried {
    pub fn is_effective(&self) -> bool {
        (0..self.steps.len()).all(|index| self.run.began(index).is_some())
    }
}

pub(super) struct Runs<'a, R> {
    scenario: &'a Scenario,
    seed: u64,
    runner: &'a mut R,
    /// By the text of the steps. A timeline that is not valid has no run.
    known: BTreeMap<Vec<String>, Option<Rc<TimelineRun>>>,
}

impl<'a, R: TimelineRunner> Runs<'a, R> {
    pub fn new(scenario: &'a Scenario, seed: u64, runner: &'a mut R) -> Self {
        Self { scenario, seed, runner, known: BTreeMap::new() }
    }

    /// Returns the first candidate that fails, with its position.
    pub fn first_failing(&mut self, candidates: Vec<Vec<Step>>) -> Option<(usize, Tried)> {
        (0..candidates.len()).find_map(|position| {
            let run = self.run_first(&candidates[position..]).filter(|run| run.failure.is_some())?;
            Some((position, Tried { steps: candidates[position].clone(), run }))
        })
    }

    /// Returns the runs of the valid candidates.
    pub fn all(&mut self, candidates: Vec<Vec<Step>>) -> Vec<Tried> {
        let tried = |position: usize| {
            Some(Tried { run: self.run_first(&candidates[position..])?, steps: candidates[position].clone() })
        };
        (0..candidates.len()).filter_map(tried).collect()
    }

    pub fn distinct(&self, mut candidates: Vec<Vec<Step>>) -> Vec<Vec<Step>> {
        let mut seen = BTreeSet::new();
        candidates.retain(|steps| seen.insert(self.text(steps)));
        candidates
    }

    /// Returns the run of the first candidate. If that is new, the next new ones run with it.
    fn run_first(&mut self, candidates: &[Vec<Step>]) -> Option<Rc<TimelineRun>> {
        let first = self.text(&candidates[0]);
        let mut texts = Vec::new();
        let mut scenarios = Vec::new();
        for steps in candidates {
            if self.known.contains_key(&first) || scenarios.len() >= self.runner.width().max(1) {
                break;
            }
            let text = self.text(steps);
            if self.known.contains_key(&text) || texts.contains(&text) {
                continue;
            }
            match self.scenario.with_steps(&text, self.seed) {
                Ok(scenario) => {
                    scenarios.push(scenario);
                    texts.push(text);
                }
                Err(_) => _ = self.known.insert(text, None),
            }
        }
        if !scenarios.is_empty() {
            let runs = self.runner.run(&scenarios)?;
            self.known.extend(texts.into_iter().zip(runs.into_iter().map(|run| Some(Rc::new(run)))));
        }
        self.known.get(&first)?.clone()
    }

    fn text(&self, steps: &[Step]) -> Vec<String> {
        steps.iter().map(|step| self.scenario.step(&Step { may_miss: false, ..step.clone() })).collect()
    }
}
