//! Runs scenarios side by side, on real processes or in the simulation, and writes each run's files.

use std::path::PathBuf;

use ferret_app::{LiveBaseline, Observations, compare_runs};
use ferret_engine::{FinishedRun, progress::Progress};
use ferret_live::{App, Broker, LiveError, LiveRun, Runner, supported_scenario};
use ferret_record::{Reason, RunResult};
use ferret_reports::summarize_stacks;
use ferret_scenario::Scenario;

use crate::{
    files::{
        artifacts::{self, Artifacts, Keep, RunFiles},
        node_logs,
    },
    runner::{
        cutoff::{Cutoff, mark_stopped},
        determinism::{Verify, simulate_and_verify},
        pool,
        run_thread::simulate_on_new_thread,
        simulate::{RunRequest, Simulate},
        stacks::add_stacks,
        workers::{Event, Queue, Workers},
    },
};

/// The stack size of a run's thread. Client futures are large, and the checkers recurse deeply.
const STACK_BYTES: usize = 32 << 20;
/// The threads of an exploration start before the number of its points is known.
const WORKERS_MAX: usize = 512;
/// A live run of an application mostly waits.
const LIVE_RUNS_PER_CORE: usize = 3;

#[derive(Clone, Copy)]
pub(crate) enum Backend<'a> {
    Live(&'a Broker),
    Simulation(&'a dyn Simulate),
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

pub(crate) struct Trial<'a, 'broker> {
    pub(crate) scenario: &'a Scenario,
    pub(crate) seed: u64,
    pub(crate) backend: Backend<'broker>,
    pub(crate) folder: PathBuf,
    /// The command that repeats the run.
    pub(crate) command: String,
    /// The flow without faults, for a live run. A simulation makes its own.
    pub(crate) reference: Option<&'a LiveBaseline>,
    /// The name of the exploration to which the run belongs.
    pub(crate) exploration: Option<&'a str>,
}

impl Trial<'_, '_> {
    fn request(&self) -> RunRequest<'_> {
        RunRequest { is_point: self.exploration.is_some(), ..RunRequest::new(self.scenario, self.seed) }
    }
}

pub(crate) struct Trials<'a> {
    pub(crate) app: Option<&'a App<'a>>,
    pub(crate) workers: usize,
    pub(crate) keep: Keep,
    pub(crate) artifacts: &'a Artifacts,
    pub(crate) cutoff: &'a Cutoff,
    /// No run starts once this returns true.
    pub(crate) is_spent: &'a (dyn Fn() -> bool + Sync),
}

pub(crate) struct Outcome {
    pub(crate) record: RunResult,
    /// Present if the run had an application.
    pub(crate) observations: Option<Observations>,
}

/// The live runner that a worker reuses for runs on the same broker.
#[derive(Default)]
pub(crate) struct KeptRunner<'a>(Option<(&'a Broker, Runner<'a>)>);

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
        trials: &[Trial<'_, '_>],
        mut finished: impl FnMut(usize, &mut Outcome),
    ) -> Result<Vec<Outcome>, LiveError> {
        let mut results = Vec::new();
        let mut has_failed = false;
        self.with_workers(
            trials.len(),
            |kept, trial| {
                let FinishedRun { record, observations, .. } = self.run_one(trial, kept, &Progress::default())?;
                Ok(Outcome { record, observations })
            },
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
        )?;

        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Like [`Workers::run`], for at most `jobs` jobs.
    pub(crate) fn with_workers<'broker, J: Send, R: Send>(
        &self,
        jobs: usize,
        work: impl Fn(&mut KeptRunner<'broker>, J) -> R + Sync,
        control: impl FnOnce(&mut Queue<J, R>),
    ) -> Result<(), LiveError> {
        let workers = Workers::new(self.workers.min(WORKERS_MAX), jobs).with_stack(STACK_BYTES);
        let result = workers.run_with_state(work, control);

        // A cluster that was kept for further runs has written to its logs until its worker ended.
        self.artifacts.take_back_from_nodes();
        result.map_err(|source| LiveError::Io { what: "start a thread".into(), source })
    }

    pub(crate) fn must_stop(&self) -> bool {
        (self.is_spent)() || self.cutoff.stop.asked() || self.artifacts.write_error().is_some()
    }

    /// Adds stacks to the files of a failed run, which is repeated unless it was `kept`. Returns their summary, or
    /// `None` if there was no time for them.
    pub(crate) fn add_stacks(
        &self,
        trial: &Trial<'_, '_>,
        record: &RunResult,
        kept: Option<FinishedRun<Option<Observations>>>,
    ) -> Option<Vec<String>> {
        let Backend::Simulation(simulator) = trial.backend else { return None };
        let Some(mut stored) = artifacts::read_observations(&trial.folder) else { return Some(Vec::new()) };
        if stored.application.replayable == Some(false) {
            return Some(vec!["no stack, because this run is not replayable".to_owned()]);
        }

        let stop = &self.cutoff.stop;
        let request = trial.request();
        let mut run = kept.unwrap_or_else(|| simulate_on_new_thread(simulator, request, stop));
        if run.record.trace_hash != record.trace_hash {
            return (!stop.asked()).then(|| vec!["no stack, because a replay differed".to_owned()]);
        }

        add_stacks(simulator, request, &mut run, stop);
        let FinishedRun { history, observations, log, machines, .. } = run;
        let node_logs = node_logs::of_run(record, &log, &machines);
        stored.application.stacks = observations.unwrap_or_default().application.stacks;
        if stop.asked() && stored.application.stacks.is_empty() {
            return None;
        }

        let files =
            RunFiles { record, observations: Some(&stored), history: &history, spool: None, node_logs: &node_logs };
        self.artifacts.write_run(&trial.folder, files, self.keep);
        Some(summarize_stacks(record, &stored.application.stacks))
    }

    /// Makes a run, and writes its files.
    pub(crate) fn run_one<'broker>(
        &self,
        trial: &Trial<'_, 'broker>,
        KeptRunner(kept): &mut KeptRunner<'broker>,
        progress: &Progress,
    ) -> Result<FinishedRun<Option<Observations>>, LiveError> {
        let stop = &self.cutoff.stop;
        let mut run = match trial.backend {
            Backend::Simulation(simulator) => {
                simulate_and_verify(simulator, trial.request(), Verify::Failures, stop, progress)
            }
            Backend::Live(broker) => {
                kept.take_if(|(other, _)| !std::ptr::eq(*other, broker)).into_iter().for_each(|(_, it)| it.clean_up());
                let (_, runner) = match kept {
                    Some(kept) => kept,
                    None => kept.insert((broker, Runner::new(broker)?)),
                };
                let scenario = supported_scenario(trial.scenario, broker, self.app.is_some());
                let nodes = self.artifacts.lend_for_nodes(&trial.folder);
                let nodes = nodes.map_err(|source| LiveError::Io { what: "start the nodes".into(), source })?;
                let run = LiveRun {
                    scenario: &scenario,
                    seed: trial.seed,
                    folder: &nodes,
                    app: self.app,
                    stop: stop.flag(),
                    progress,
                };
                let outcome = runner.execute_and_clean_up(run);
                self.artifacts.record_write(self.artifacts.output().take_back(&nodes));
                let mut run = outcome?;
                if let Some(observations) = &mut run.observations {
                    let baseline = trial.reference.map(LiveBaseline::as_baseline);
                    compare_runs(&mut run.record, observations, &scenario, baseline);
                }
                run
            }
        };

        // Ctrl-C is a normal end of `ferret live`, which then reports what it has seen.
        if stop.asked() && (trial.exploration.is_some() || self.cutoff.time_left().is_some_and(|it| it.is_zero())) {
            mark_stopped(&mut run.record, Reason::Stopped);
        }
        if let Some(name) = trial.exploration {
            self.artifacts.code().add_run(name, run.observations.as_ref());
        }

        run.record.replay.clone_from(&trial.command);
        let files = RunFiles {
            record: &run.record,
            observations: run.observations.as_ref(),
            history: &run.history,
            spool: None,
            node_logs: &node_logs::of_run(&run.record, &run.log, &run.machines),
        };
        self.artifacts.write_run(&trial.folder, files, self.keep);
        Ok(run)
    }
}
