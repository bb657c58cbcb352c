//! Runs scenarios side by side, on real processes or in the simulation, and writes each run's files.

use std::{
    path::PathBuf,
    sync::{
        atomic::{AtomicBool, AtomicUsize, Ordering},
        mpsc,
    },
    thread,
};

use ferret_app::internal::{Observations, compare_runs};
use ferret_engine::progress::Progress;
use ferret_events::History;
use ferret_flow::Flow;
use ferret_live::{
    App, Broker, LiveError, Runner,
    internal::{LiveOutcome, LiveRun, supported_scenario},
};
use ferret_model::Scenario;
use ferret_reports::{
    CauseStacks, ExplorationRecord, RunRecord,
    internal::{NodeLine, summarize_stacks},
};

use crate::cli::{
    files::{
        artifacts,
        artifacts::{Artifacts, Keep, RunFiles},
        node_logs,
    },
    runner::{
        determinism::{Verify, simulate_and_verify},
        interrupt::Interrupt,
        pool,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate, Simulated},
        stacks::add_stacks,
    },
};

/// The stack size of a run's thread. Client futures are large, and the checkers recurse deeply.
const STACK_BYTES: usize = 32 << 20;
/// A live run of an application mostly waits.
const LIVE_RUNS_PER_CORE: usize = 3;

/// Simulates a scenario with a seed.
pub(crate) type SimulateFn<'a> = dyn Fn(&Scenario, u64, Purpose) -> FinishedRun + Sync + 'a;

#[derive(Clone, Copy)]
pub(crate) enum Purpose {
    Verdict,
    /// The run has failed before, and is repeated for its stacks.
    Stacks,
}

/// A live or simulated run, before its files are written.
pub(crate) struct FinishedRun {
    record: RunRecord,
    history: History,
    observations: Option<Observations>,
    node_logs: Vec<NodeLine>,
}

/// Returns the function for [`Backend::Simulation`].
pub(crate) fn simulator<'a, S: Simulate>(simulate: &'a S, interrupt: &'a Interrupt) -> Box<SimulateFn<'a>> {
    Box::new(move |scenario, seed, purpose| {
        let request = RunRequest::new(scenario, seed);
        let Simulated { record, history, observations, log, machines, .. } = match purpose {
            Purpose::Verdict => {
                simulate_and_verify(simulate, request, Verify::Failures, interrupt, &Progress::default())
            }
            Purpose::Stacks => {
                let mut simulated = simulate_on_new_thread(simulate, request, interrupt);
                add_stacks(simulate, request, &mut simulated, interrupt);
                simulated
            }
        };
        let node_logs = node_logs::of_run(&record, &log, &machines);
        FinishedRun { record, history, observations, node_logs }
    })
}

#[derive(Clone, Copy)]
pub(crate) enum Backend<'a> {
    Live(&'a Broker),
    Simulation(&'a SimulateFn<'a>),
}

impl Backend<'_> {
    /// Returns how many runs of an application can share the machine. Runs on an existing cluster would share queues.
    pub(crate) fn workers(self, requested: Option<std::num::NonZeroUsize>) -> usize {
        match (self, requested) {
            (Self::Live(Broker::Existing(..)), _) => 1,
            (Self::Live(Broker::Warren(_)), None) => LIVE_RUNS_PER_CORE * pool::workers(None).min(8),
            (Self::Live(Broker::RabbitMq(_)), None) => pool::workers(None).min(4),
            _ => pool::workers(requested),
        }
    }
}

pub(crate) struct Trial<'a> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) seed: u64,
    pub(crate) backend: Backend<'a>,
    pub(crate) folder: PathBuf,
    /// The command that repeats the run.
    pub(crate) command: String,
    /// The flow without faults, for a live run. A simulation makes its own.
    pub(crate) reference: Option<&'a Flow>,
}

pub(crate) struct Trials<'a> {
    pub(crate) app: Option<&'a App<'a>>,
    pub(crate) workers: usize,
    pub(crate) keep: Keep,
    pub(crate) artifacts: &'a Artifacts,
    pub(crate) interrupt: &'a Interrupt,
    /// No run starts once this returns true.
    pub(crate) is_spent: &'a (dyn Fn() -> bool + Sync),
}

pub(crate) struct Outcome {
    pub(crate) record: RunRecord,
    /// Present if the run had an application.
    pub(crate) observations: Option<Observations>,
}

impl Trials<'_> {
    /// Runs a prefix of `trials`, and calls `finished` with the index and the outcome of each run as it ends. Returns
    /// the outcomes in order.
    ///
    /// # Errors
    /// The first error of a live run. No run starts after it.
    pub(crate) fn run(
        &self,
        trials: &[Trial<'_>],
        mut finished: impl FnMut(usize, &mut Outcome),
    ) -> Result<Vec<Outcome>, LiveError> {
        let next = AtomicUsize::new(0);
        let has_failed = AtomicBool::new(false);
        let (sender, receiver) = mpsc::channel();
        let take = || {
            let must_stop = self.interrupt.asked() || self.artifacts.write_error().is_some() || (self.is_spent)();
            let may_start = !must_stop && !has_failed.load(Ordering::Relaxed);
            may_start.then(|| next.fetch_add(1, Ordering::Relaxed)).filter(|index| *index < trials.len())
        };
        let mut results = thread::scope(|scope| {
            for sender in vec![sender; self.workers.min(trials.len())] {
                let has_failed = &has_failed;
                let work = move || {
                    let mut runner = None;
                    while let Some(index) = take() {
                        let result = self.run_one(&trials[index], &mut runner);
                        has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
                        // The receiver is gone only if another worker could not start.
                        let _ = sender.send((index, result));
                    }
                    runner.into_iter().for_each(|(_, runner)| runner.clean_up());
                };
                let started =
                    thread::Builder::new().name("trial".to_owned()).stack_size(STACK_BYTES).spawn_scoped(scope, work);
                started.map_err(|source| LiveError::Io { what: "start a thread".to_owned(), source })?;
            }
            let report = |(index, mut result): (usize, Result<Outcome, LiveError>)| {
                result.iter_mut().for_each(|outcome| finished(index, outcome));
                (index, result)
            };
            Ok::<Vec<_>, LiveError>(receiver.into_iter().map(report).collect())
        })?;
        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Adds stacks to the files of the first run of each cause, and their summary to `exploration`. `runs` has the run
    /// without faults, and then the run of each point.
    pub(crate) fn add_stacks(
        &self,
        backend: Backend<'_>,
        exploration: &mut ExplorationRecord,
        runs: &[RunRecord],
        scenarios: &[Scenario],
    ) {
        let Backend::Simulation(simulate) = backend else { return };
        for point in exploration.causes.iter().filter_map(|cause| cause.points.first().copied()) {
            let run = &runs[point + 1];
            let scenario = scenarios.iter().find(|scenario| scenario.name == run.scenario.name);
            let mut stacks = CauseStacks::default();
            stacks.point = point;
            stacks.lines = scenario.and_then(|it| self.add_stacks_to_run(simulate, it, run)).unwrap_or_default();
            exploration.stacks.push(stacks);
        }
    }

    /// Returns the summary of the stacks.
    fn add_stacks_to_run(
        &self,
        simulate: &SimulateFn<'_>,
        scenario: &Scenario,
        run: &RunRecord,
    ) -> Option<Vec<String>> {
        let folder = self.artifacts.run_folder(&scenario.name, run.seed);
        let mut stored = artifacts::read_observations(&folder).filter(|_| !self.interrupt.asked())?;
        if stored.application.replayable == Some(false) {
            return Some(vec!["no stack, because this run is not replayable".to_owned()]);
        }
        let FinishedRun { record, history, observations, node_logs } = simulate(scenario, run.seed, Purpose::Stacks);
        if record.trace_hash != run.trace_hash {
            return (!self.interrupt.asked()).then(|| vec!["no stack, because a replay differed".to_owned()]);
        }
        stored.application.stacks = observations?.application.stacks;
        let files = RunFiles {
            record: run,
            observations: Some(&stored),
            history: &history,
            spool: None,
            node_logs: &node_logs,
        };
        self.artifacts.record_write(artifacts::write_run(&folder, files, self.keep));
        Some(summarize_stacks(run, &stored.application.stacks))
    }

    fn run_one<'a>(
        &self,
        trial: &Trial<'a>,
        kept: &mut Option<(&'a Broker, Runner<'a>)>,
    ) -> Result<Outcome, LiveError> {
        let FinishedRun { mut record, history, observations, node_logs } = match trial.backend {
            Backend::Simulation(simulate) => simulate(trial.scenario, trial.seed, Purpose::Verdict),
            Backend::Live(broker) => {
                kept.take_if(|(other, _)| !std::ptr::eq(*other, broker)).into_iter().for_each(|(_, it)| it.clean_up());
                let (_, runner) = match kept {
                    Some(kept) => kept,
                    None => kept.insert((broker, Runner::new(broker)?)),
                };
                let scenario = supported_scenario(trial.scenario, broker, self.app.is_some());
                let nodes = trial.folder.join("nodes");
                let run = LiveRun {
                    scenario: &scenario,
                    seed: trial.seed,
                    folder: &nodes,
                    app: self.app,
                    stop: self.interrupt.flag(),
                };
                let LiveOutcome { mut record, history, mut observations, .. } = runner.execute_and_clean_up(run)?;
                if let Some(observations) = &mut observations {
                    compare_runs(&mut record, observations, &scenario, trial.reference);
                }
                FinishedRun { record, history, observations, node_logs: Vec::new() }
            }
        };
        record.replay.clone_from(&trial.command);
        let run = RunFiles {
            record: &record,
            observations: observations.as_ref(),
            history: &history,
            spool: None,
            node_logs: &node_logs,
        };
        self.artifacts.record_write(artifacts::write_run(&trial.folder, run, self.keep));
        Ok(Outcome { record, observations })
    }
}
