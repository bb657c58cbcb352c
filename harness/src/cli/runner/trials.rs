//! Runs scenarios side by side, on real processes or in the simulation, and writes each run's files.

use std::path::PathBuf;

use ferret_app::internal::{Baseline, Observations, compare_runs};
use ferret_engine::progress::Progress;
use ferret_events::History;
use ferret_flow::Flow;
use ferret_live::{
    App, Broker, LiveError, Runner,
    internal::{LiveOutcome, LiveRun, supported_scenario},
};
use ferret_model::Scenario;
use ferret_record::RunRecord;
use ferret_reports::{
    CauseStacks, ExplorationRecord,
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
        workers::{Event, Workers},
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
    /// The name of the exploration to which the run belongs.
    pub(crate) exploration: Option<&'a str>,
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

/// The live runner that a worker reuses for runs on the same broker.
#[derive(Default)]
struct KeptRunner<'a>(Option<(&'a Broker, Runner<'a>)>);

impl Drop for KeptRunner<'_> {
    fn drop(&mut self) {
        if let Some((_, runner)) = self.0.take() {
            runner.clean_up();
        }
    }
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
        let mut results = Vec::new();
        let mut has_failed = false;
        let workers = Workers::new(self.workers, trials.len()).with_stack(STACK_BYTES);
        let started = workers.run_with_state(
            |kept: &mut KeptRunner<'_>, trial| self.run_one(trial, &mut kept.0),
            |queue| {
                while let Some(event) = queue.next(|index| (!has_failed && !self.must_stop()).then(|| &trials[index])) {
                    let Event::Finished { index, mut result } = event else { continue };
                    match &mut result {
                        Ok(outcome) => finished(index, outcome),
                        Err(_) => has_failed = true,
                    }
                    results.push((index, result));
                }
            },
        );
        started.map_err(|source| LiveError::Io { what: "start a thread".to_owned(), source })?;

        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn must_stop(&self) -> bool {
        self.interrupt.asked() || self.artifacts.write_error().is_some() || (self.is_spent)()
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
                    let baseline = trial.reference.map(|flow| Baseline { flow, data: None });
                    compare_runs(&mut record, observations, &scenario, baseline);
                }
                FinishedRun { record, history, observations, node_logs: Vec::new() }
            }
        };
        if let Some(name) = trial.exploration {
            self.artifacts.code().add_run(name, observations.as_ref());
        }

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
