//! Runs the shrinker's candidate scenarios in parallel, until one reproduces the failure or the budget is spent.

use std::{
    collections::BTreeSet,
    panic, thread,
    time::{Duration, Instant},
};

use ferret_scenario::Scenario;
use ferret_search::{
    Reproduction, Trials, goals_of,
    shrink::{Goal, Size},
    shrink_hints,
};
use xxhash_rust::xxh3::xxh3_64;

use crate::{
    runner::{
        interrupt::Interrupt,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        ticker::now,
        workers::{Event, Workers},
    },
    terminal::{escape::CLEAR_LINE, streams::Streams},
};

/// The interval for checking the time budget and Ctrl-C.
const TICK: Duration = Duration::from_millis(50);

/// Runs the shrinker's candidate scenarios on worker threads.
pub(crate) struct TrialRunner<'a, 'b> {
    pub(crate) simulate: &'a dyn Simulate,
    pub(crate) interrupt: &'a Interrupt,
    pub(crate) streams: &'a mut Streams<'b>,
    pub(crate) goal: Goal,
    pub(crate) workers: usize,
    began: Instant,
    budget: Duration,
    /// Whether to reject candidates that also fail without the planted bug, because their failure has another cause.
    requires_planted_bug: bool,
    /// Hashes of the scenario texts already tried, so that no candidate runs twice.
    tried: BTreeSet<u64>,
    pub(crate) runs: u64,
    best: String,
    /// Each accepted scenario, the smallest last.
    improvements: Vec<Scenario>,
}

impl<'a, 'b> TrialRunner<'a, 'b> {
    pub(crate) fn new(
        simulate: &'a dyn Simulate,
        interrupt: &'a Interrupt,
        streams: &'a mut Streams<'b>,
        goal: Goal,
        workers: usize,
        budget: Duration,
    ) -> Self {
        Self {
            simulate,
            interrupt,
            streams,
            goal,
            workers,
            began: now(),
            budget,
            requires_planted_bug: false,
            tried: BTreeSet::new(),
            runs: 0,
            best: String::new(),
            improvements: Vec::new(),
        }
    }

    pub(crate) fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }

    /// Runs `scenario` with its seed. Returns `None` if it does not reproduce the failure, or was interrupted.
    pub(crate) fn try_one(&mut self, scenario: &Scenario) -> Option<Reproduction> {
        self.runs += 1;
        let found = run_trial(self.simulate, scenario, self.goal, self.interrupt);
        if found.is_some() && scenario.sabotage.is_some() {
            self.runs += 1;
            self.requires_planted_bug = !fails_without_its_bug(self.simulate, scenario, self.goal, self.interrupt);
        }
        found
    }

    /// Returns the smallest accepted scenario that still fails with this liveness bound. The search shortens the bound
    /// to save time, but a correct broker cannot meet so short a bound.
    pub(crate) fn smallest_with_liveness(&mut self, liveness: Duration) -> Option<Reproduction> {
        while let Some(mut scenario) = self.improvements.pop() {
            scenario.run.liveness = liveness;
            let Ok(scenario) = Scenario::parse(&scenario.path, &scenario.to_toml()) else { continue };

            // This run ignores Ctrl-C, which must keep the best result.
            self.runs += 1;
            let found = run_trial(self.simulate, &scenario, self.goal, &Interrupt::default());
            if found.is_some() || self.interrupt.asked() {
                return found;
            }
        }
        None
    }

    fn show_progress(&mut self) {
        if self.streams.progress {
            let spent = self.began.elapsed().as_secs();
            let line = format!(
                "shrinking: {}; {} runs, {spent} s of {} s (Ctrl-C keeps the best)",
                self.best,
                self.runs,
                self.budget.as_secs()
            );
            let line: String = line.chars().take(self.streams.err_style.width.saturating_sub(1)).collect();
            // A failure to write the progress line must not stop the search.
            let _ = write!(self.streams.err, "{CLEAR_LINE}{line}");
            let _ = self.streams.err.flush();
        }
    }

    /// Clears the progress line.
    pub(crate) fn clear_progress(&mut self) {
        if self.streams.progress {
            let _ = write!(self.streams.err, "{CLEAR_LINE}");
            let _ = self.streams.err.flush();
        }
    }
}

impl Trials for TrialRunner<'_, '_> {
    fn first(&mut self, proposals: Vec<Scenario>, than: &Size) -> Option<Reproduction> {
        // Round-trip each candidate through TOML, so that the run matches the reproducer file exactly.
        let fresh = proposals.into_iter().filter_map(|proposal| {
            let text = proposal.to_toml();
            self.tried.insert(xxh3_64(text.as_bytes())).then(|| Scenario::parse(&proposal.path, &text).ok())?
        });
        let proposals: Vec<Scenario> = fresh.collect();
        let stops: Vec<Interrupt> = proposals.iter().map(|_| Interrupt::default()).collect();

        let Self { simulate, goal, requires_planted_bug, .. } = *self;
        let work = |index: usize| {
            let smaller = run_trial(simulate, &proposals[index], goal, &stops[index]).filter(|it| it.size() < *than)?;
            if requires_planted_bug && fails_without_its_bug(simulate, &proposals[index], goal, &stops[index]) {
                return None;
            }
            Some(smaller)
        };

        let mut found: Option<(usize, Reproduction)> = None;
        Workers::new(self.workers, proposals.len()).with_tick(TICK).run(work, |queue| {
            while let Some(event) = queue.next(|index| (found.is_none() && !self.over()).then_some(index)) {
                match event {
                    Event::Finished { index, result } => {
                        self.runs += 1;
                        if let Some(smaller) = result
                            && found.as_ref().is_none_or(|(first, _)| index < *first)
                        {
                            found = Some((index, smaller));
                            // Cancel later candidates: the earliest successful candidate wins.
                            stops[index..].iter().for_each(Interrupt::ask);
                        }
                    }
                    Event::Tick if self.over() => stops.iter().for_each(Interrupt::ask),
                    Event::Tick => self.show_progress(),
                }
            }
        });
        found.map(|(_, found)| found)
    }

    fn over(&self) -> bool {
        self.interrupt.asked() || self.began.elapsed() >= self.budget
    }

    fn better(&mut self, best: &Reproduction) {
        let Size { faults, messages, .. } = best.size();
        self.best = format!("{faults} faults, {messages} messages");
        self.improvements.push(best.scenario.clone());
        self.show_progress();
    }
}

/// A guard that suppresses panic messages from simulation threads. A search causes many panics, and each run's record
/// already has the message.
pub(crate) struct PanicSilencer;

impl PanicSilencer {
    pub(crate) fn install() -> Self {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            let simulated = thread::current().name().is_some_and(|name| name.starts_with("simulation-"));
            if !simulated {
                previous_hook(info);
            }
        }));
        Self
    }
}

impl Drop for PanicSilencer {
    fn drop(&mut self) {
        // A hook cannot be changed by a thread that is panicking.
        if !thread::panicking() {
            let _ = panic::take_hook();
        }
    }
}

/// Returns whether `scenario` still reproduces `goal` with its planted bug removed.
fn fails_without_its_bug(simulate: &dyn Simulate, scenario: &Scenario, goal: Goal, stop: &Interrupt) -> bool {
    scenario.sabotage.is_some() && {
        let healthy = Scenario { sabotage: None, ..scenario.clone() };
        run_trial(simulate, &healthy, goal, stop).is_some()
    }
}

/// Runs `scenario` once. Returns `None` if it does not reproduce `goal`.
fn run_trial(simulate: &dyn Simulate, scenario: &Scenario, goal: Goal, stop: &Interrupt) -> Option<Reproduction> {
    let seed = scenario.run.seeds.from;
    let simulated = simulate_on_new_thread(simulate, RunRequest::new(scenario, seed), stop);
    // Discard an interrupted run: its history and trace are incomplete.
    if stop.asked() || !goals_of(&simulated.record).contains(&goal) {
        return None;
    }
    let sights = shrink_hints(goal, &simulated.record, &simulated.history);
    Some(Reproduction { scenario: scenario.clone(), record: simulated.record, sights })
}
