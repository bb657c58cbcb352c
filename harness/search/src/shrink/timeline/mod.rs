//! Shrinks the timeline of an application. Its load is its own, so nothing else can be reduced.
//!
//! Removing steps is not enough. A step often matters only because it shifts the moment of another: a lost confirm adds
//! a delivery, so that "delivery 7" comes earlier. The search therefore has three parts:
//!
//! 1. It removes steps, with their triggers as written, and then with the times at which they fired.
//! 2. It keeps few steps, and moves one more over the events that follow them ([`anchors`]).
//! 3. It simplifies each remaining step.
//!
//! Every choice is the first failing candidate of a list, and every limit counts candidates. So the result does not
//! depend on how many runs are made at once.
//!
//! Fixed times alone help only if the removed fault did not delay the application. No fault is replaced by a crash,
//! because a process without a restart policy would then fail any check.

mod anchors;
mod runs;
#[cfg(test)]
mod tests;

use std::{rc::Rc, time::Duration};

use ferret_scenario::{
    Action, DrawnStep, DrawnTarget, Scenario, Spread, Step, Target,
    application::{ProcessAction, ProcessFault},
};

#[cfg(test)]
pub(super) use self::runs::Fired;
pub use self::runs::{Failure, TimelineRun, TimelineRunner};
use self::runs::{Runs, Tried};
use super::size::is_recovery;

/// The number of candidates of one search for a moved step.
const MOVES_MAX: usize = 60;
/// The number of timelines after which such a search tries the moved step.
const PREFIXES_MAX: usize = 12;
/// In such a search, trying another fault is as unlikely to help as trying this many later moments.
const OTHER_FAULT_COST: usize = 4;
/// The shorter durations that are tried, in milliseconds.
const DURATIONS_MS: [u64; 6] = [100, 1_000, 3_000, 10_000, 30_000, 120_000];

/// The smallest failing timeline that was found.
pub struct ShrunkTimeline {
    /// Inline TOML tables.
    pub steps: Vec<String>,
    pub failure: Failure,
}

/// Shrinks the timeline of `scenario`. `first` is its run with `seed`. Returns `None` if that has not failed.
pub fn shrink_timeline(
    scenario: &Scenario,
    seed: u64,
    first: TimelineRun,
    runner: &mut impl TimelineRunner,
) -> Option<ShrunkTimeline> {
    first.failure.as_ref()?;
    let best = Tried { steps: scenario.steps.clone(), run: Rc::new(first) };
    let mut search = Search { scenario, runs: Runs::new(scenario, seed, runner), best };
    search.keep_effective_steps(seed);
    search.remove_steps();
    while search.remove_step_at_fixed_times() || search.move_step() {
        search.remove_steps();
    }
    search.simplify_steps();
    let Tried { steps, run } = search.best;
    let write = |(index, step): (usize, Step)| scenario.step(&Step { may_miss: run.began(index).is_none(), ..step });
    Some(ShrunkTimeline { steps: steps.into_iter().enumerate().map(write).collect(), failure: run.failure.clone()? })
}

struct Search<'a, R> {
    scenario: &'a Scenario,
    runs: Runs<'a, R>,
    best: Tried,
}

impl<R: TimelineRunner> Search<'_, R> {
    /// Makes the first failing candidate the best one, and returns its position.
    fn accept_first(&mut self, candidates: Vec<Vec<Step>>) -> Option<usize> {
        let (position, tried) = self.runs.first_failing(candidates)?;
        self.best = tried;
        Some(position)
    }

    /// Keeps the faults that had an effect, in the order in which they began. Their random choices become fixed,
    /// because those depend on a step's position.
    fn keep_effective_steps(&mut self, seed: u64) {
        let Tried { steps, run } = &self.best;
        let faults = self.scenario.draw(seed).into_iter().zip(&run.faults);
        let mut effective: Vec<_> = faults.filter_map(|(drawn, fault)| Some((fault.began_ns?, drawn))).collect();
        effective.sort_by_key(|(began, _)| *began);
        let fixed = effective.iter().map(|(_, drawn)| fixed_step(&steps[drawn.step], drawn)).collect();
        let as_written = (0..steps.len()).filter(|index| run.began(*index).is_some()).map(|index| steps[index].clone());
        self.accept_first(vec![Vec::new(), fixed, as_written.collect()]);
    }

    /// Removes halves, then quarters, and so on, until no single step can be removed.
    fn remove_steps(&mut self) {
        let mut size = self.best.steps.len().div_ceil(2).max(1);
        let mut from = 0;
        loop {
            let steps = &self.best.steps;
            // The search continues where it last succeeded, because the earlier steps are probably still needed.
            let mut starts: Vec<usize> = (0..steps.len()).step_by(size).collect();
            starts.sort_by_key(|start| *start < from);
            let candidates = starts.iter().map(|start| without(steps, *start, size)).collect();
            match self.accept_first(candidates) {
                Some(position) => from = starts[position],
                None if size == 1 => return,
                None => {
                    size = size.div_ceil(2);
                    from = 0;
                }
            }
        }
    }

    /// Removes one step, while the later ones keep the times at which they fired.
    ///
    /// A step cannot have a time after the end of the load. It keeps its trigger, and in a second attempt it gets the
    /// event that the run without faults has at that time.
    fn remove_step_at_fixed_times(&mut self) -> bool {
        let Some(without_faults) = self.runs.all(vec![Vec::new()]).pop() else { return false };
        let Tried { steps, run } = &self.best;
        let mut candidates = Vec::new();
        for moves_late_steps in [false, true] {
            let at_event = |index: usize| {
                let began = run.began(index).filter(|_| moves_late_steps)?;
                anchors::at_time(&steps[index], began, &without_faults.run)
            };
            let fixed = |index: usize| self.timed_step(index).or(at_event(index)).unwrap_or(steps[index].clone());
            let remove = |index: usize| steps[..index].iter().cloned().chain((index + 1..steps.len()).map(fixed));
            candidates.extend((0..steps.len()).map(|index| remove(index).collect::<Vec<_>>()));
        }
        self.accept_first(candidates).is_some()
    }

    /// Returns a step of the best timeline at the time at which it fired, if that lies within the load.
    fn timed_step(&self, index: usize) -> Option<Step> {
        let Tried { steps, run } = &self.best;
        let at = Duration::from_millis(run.began(index)?.checked_sub(run.load_began_ns)? / 1_000_000);
        let step = Step { trigger: None, at: Spread::exactly(at), ..steps[index].clone() };
        (at < self.scenario.run.duration).then_some(step)
    }

    /// Looks for a shorter timeline whose last step is at a new moment. Pairs come first, because a pair is also found
    /// if one of its steps is enough.
    fn move_step(&mut self) -> bool {
        let steps = self.best.steps.clone();
        let Some((_, earlier)) = steps.split_last() else { return false };
        let one_fewer = || (0..earlier.len()).map(|index| without(earlier, index, 1)).collect();
        (steps.len() > 2 && self.append_moved_step(self.first_steps()))
            || (steps.len() > 1 && self.append_moved_step(vec![Vec::new()]))
            || (steps.len() > 2 && self.move_both_steps())
            || (steps.len() > 3 && self.append_moved_step(one_fewer()))
    }

    /// Returns the candidates for the first step of a pair: each step but the last, also as a cut and at its time.
    fn first_steps(&self) -> Vec<Vec<Step>> {
        let steps = &self.best.steps;
        let earlier = (0..steps.len() - 1).rev();
        let as_written = earlier.clone().map(|index| steps[index].clone());
        let timed = earlier.filter_map(|index| self.timed_step(index));
        let with_cuts = |step: Step| self.cuts(&step).into_iter().chain([step]);
        as_written.chain(timed).flat_map(with_cuts).map(|step| vec![step]).collect()
    }

    /// Moves the first step of a pair over the run without faults, and the second over the run of the first.
    fn move_both_steps(&mut self) -> bool {
        let Some(without_faults) = self.runs.all(vec![Vec::new()]).pop() else { return false };
        let earlier = &self.best.steps[..self.best.steps.len() - 1];
        let mut firsts = Vec::new();
        for step in self.distinct_faults(earlier) {
            firsts.extend(anchors::at_pauses(&step, &without_faults.run).into_iter().enumerate());
        }
        firsts.sort_by_key(|(moment, _)| *moment);
        self.append_moved_step(firsts.into_iter().map(|(_, step)| vec![step]).collect())
    }

    /// Runs each prefix, and then tries the best timeline's faults at the moments that follow its last fault. The
    /// earliest moments of all prefixes come first.
    fn append_moved_step(&mut self, prefixes: Vec<Vec<Step>>) -> bool {
        let prefixes = self.runs.distinct(prefixes).into_iter().take(PREFIXES_MAX).collect::<Vec<_>>();
        if self.accept_first(prefixes.clone()).is_some() {
            return true;
        }
        let faults = self.distinct_faults(&self.best.steps);
        let mut candidates = Vec::new();
        for Tried { steps, run } in self.runs.all(prefixes).into_iter().filter(Tried::is_effective) {
            for (rank, fault) in faults.iter().enumerate() {
                for (moment, step) in anchors::moved(fault, &run).into_iter().enumerate() {
                    candidates.push((moment + rank * OTHER_FAULT_COST, [&steps[..], &[step]].concat()));
                }
            }
        }
        candidates.sort_by_key(|(cost, _)| *cost);
        // One step has few moments, and the search for it runs even if a timeline is already a pair.
        let limit = if candidates.iter().all(|(_, steps)| steps.len() == 1) { MOVES_MAX / 3 } else { MOVES_MAX };
        self.accept_first(candidates.into_iter().map(|(_, steps)| steps).take(limit).collect()).is_some()
    }

    /// Returns one step for each fault, the latest first.
    fn distinct_faults(&self, steps: &[Step]) -> Vec<Step> {
        let mut distinct = Vec::<Step>::new();
        for step in steps.iter().rev().filter(|step| !is_recovery(&step.action)) {
            if distinct.iter().all(|known| known.action != step.action) {
                distinct.push(step.clone());
            }
        }
        distinct
    }

    fn simplify_steps(&mut self) {
        for index in 0..self.best.steps.len() {
            self.replace_step(index, self.cuts(&self.best.steps[index]));
            self.replace_step(index, shorter(&self.best.steps[index]));
            let Tried { steps, run } = &self.best;
            self.replace_step(index, anchors::without_delay(&steps[index], run.began(index), run));
        }
    }

    /// Returns a `reset` in place of `step`, because many faults matter only in that they break a connection. If the
    /// step names no process, there is one for each.
    ///
    /// No fault is replaced by a crash. A process without a restart policy would then fail any check.
    fn cuts(&self, step: &Step) -> Vec<Step> {
        let of_process = step.action.of_process();
        let is_replaceable = match of_process.map(|action| action.fault) {
            Some(ProcessFault::Reset | ProcessFault::Restart | ProcessFault::Link(_)) => false,
            _ => !is_recovery(&step.action),
        };
        let cut = |name: &String| Step {
            action: Action::Process(ProcessAction::new(ProcessFault::Reset, name)),
            lasts: None,
            ..step.clone()
        };
        let processes = self.scenario.application.processes.iter().filter(|process| process.role.is_under_test());
        match of_process.and_then(|action| action.process.as_ref()) {
            _ if !is_replaceable => Vec::new(),
            Some(name) => vec![cut(name)],
            None => processes.map(|process| cut(&process.name)).collect(),
        }
    }

    fn replace_step(&mut self, index: usize, replacements: Vec<Step>) {
        let steps = &self.best.steps;
        let replace = |step| [&steps[..index], &[step], &steps[index + 1..]].concat();
        self.accept_first(replacements.into_iter().map(replace).collect());
    }
}

fn without(steps: &[Step], start: usize, count: usize) -> Vec<Step> {
    [&steps[..start], &steps[steps.len().min(start + count)..]].concat()
}

/// Returns `step` with the choices of one of its draws.
fn fixed_step(step: &Step, drawn: &DrawnStep) -> Step {
    let mut has_random_nodes = false;
    let is_random = |target: &Target| matches!(target, Target::Any | Target::Majority | Target::Minority);
    let _ = step.action.map(|targets| has_random_nodes |= targets.iter().any(is_random));
    let target = |drawn: &DrawnTarget| match *drawn {
        DrawnTarget::Node(node) => Target::Node(node),
        DrawnTarget::Leader(queue) => Target::Leader(queue),
        DrawnTarget::Followers(queue) => Target::Followers(queue),
        DrawnTarget::OneFollower { queue, .. } => Target::OneFollower(queue),
        DrawnTarget::OneLearner { queue, .. } => Target::OneLearner(queue),
    };
    let action = match has_random_nodes {
        true => drawn.action.map(|targets| targets.iter().map(target).collect()),
        false => step.action.clone(),
    };
    Step {
        at: Spread::exactly(drawn.at),
        lasts: drawn.lasts.map(Spread::exactly),
        repeat: None,
        action,
        ..step.clone()
    }
}

/// Returns `step` with shorter, round durations, the shortest first.
fn shorter(step: &Step) -> Vec<Step> {
    let durations = DURATIONS_MS.into_iter().map(Duration::from_millis);
    let durations = durations.filter(|duration| step.lasts.is_some_and(|lasts| *duration < lasts.max));
    durations.map(|duration| Step { lasts: Some(Spread::exactly(duration)), ..step.clone() }).collect()
}
