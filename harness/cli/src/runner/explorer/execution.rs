//! Keeps the workers of an exploration busy, and shows its progress.
//!
//! A worker that ends a job gets the next one at once. The search alone decides the sequence of the points, so the
//! number of workers changes no result.

use std::{path::Path, sync::Arc, time::Instant};

use ferret_app::{LiveBaseline, Observations};
use ferret_engine::{
    FinishedRun,
    progress::{Progress, monitor::Stage},
};
use ferret_live::LiveError;
use ferret_record::{RunResult, Verdict};
use ferret_scenario::Scenario;
use ferret_search::plan::RUNS_MAX;

use super::{Explorer, examples::Examples, record::Evidence, save, search::Search};
use crate::{
    runner::{
        status::{Count, Slowness, StatusDisplay},
        ticker::now,
        trials::{Backend, KeptRunner},
        workers::Event,
    },
    terminal::streams::Streams,
};

/// Receives each finished run and its folder. The run without faults is the first.
pub(crate) type Report<'a> = dyn FnMut(&RunResult, &Path, &mut Streams<'_>) + 'a;

/// With several workers, the stacks are taken once each worker has fewer points than this left.
const LAST_POINTS: usize = 3;

struct Execution<'a> {
    explorer: &'a Explorer<'a>,
    search: Search<'a>,
    display: StatusDisplay,
    examples: Examples,
    /// The scenario of each point that has started.
    scenarios: Vec<Arc<Scenario>>,
    reference: Option<Arc<LiveBaseline>>,
    points_began: Instant,
    done: usize,
    failed: usize,
    error: Option<LiveError>,
}

struct Job {
    scenario: Arc<Scenario>,
    task: Task,
    progress: Progress,
}

enum Task {
    WithoutFaults,
    Point { index: usize, reference: Option<Arc<LiveBaseline>> },
    Stacks { index: usize, record: Box<RunResult>, kept: Option<Box<FinishedRun<Option<Observations>>>> },
}

enum Done {
    WithoutFaults(FinishedRun<Option<Observations>>),
    Point { index: usize, run: FinishedRun<Option<Observations>> },
    Stacks { index: usize, lines: Option<Vec<String>> },
}

pub(super) fn execute(
    explorer: &Explorer<'_>,
    streams: &mut Streams<'_>,
    report: &mut Report<'_>,
) -> Result<Evidence, LiveError> {
    let mut execution = Execution {
        explorer,
        search: Search::new(explorer.scenario, explorer.can_kill_nodes(), explorer.depth),
        display: StatusDisplay::new(explorer.shows_output),
        examples: Examples::default(),
        scenarios: Vec::new(),
        reference: None,
        points_began: now(),
        done: 0,
        failed: 0,
        error: None,
    };
    execution.search.evidence.plan.known_failures =
        explorer.known.map(|known| known.failed_cells()).unwrap_or_default();

    explorer.trials.with_workers(
        RUNS_MAX,
        |runner, job| work(explorer, runner, job),
        |queue| {
            while let Some(event) = queue.next(|number| execution.start(number)) {
                match event {
                    Event::Tick => execution.draw(streams),
                    Event::Finished { index, result } => execution.finish(index, result, streams, report),
                }
            }
        },
    )?;

    execution.display.clear(streams);
    match execution.error {
        Some(error) => Err(error),
        None => Ok(execution.search.finish()),
    }
}

fn work<'a>(explorer: &Explorer<'a>, runner: &mut KeptRunner<'a>, job: Job) -> Result<Done, LiveError> {
    let Job { scenario, task, progress } = job;
    let trials = explorer.trials;
    let (index, reference) = match task {
        Task::WithoutFaults => (None, None),
        Task::Point { index, reference } => (Some(index), reference),
        Task::Stacks { index, record, kept } => {
            let lines = trials.add_stacks(&explorer.trial(&scenario, None), &record, kept.map(|run| *run));
            return Ok(Done::Stacks { index, lines });
        }
    };

    let trial = explorer.trial(&scenario, reference.as_deref());
    let run = trials.run_one(&trial, runner, &progress)?;
    save(&scenario, &trial.folder, trials.artifacts);
    Ok(match index {
        Some(index) => Done::Point { index, run },
        None => Done::WithoutFaults(run),
    })
}

impl Execution<'_> {
    /// Returns the job for an idle worker. `number` counts the jobs.
    fn start(&mut self, number: usize) -> Option<Job> {
        if self.error.is_some() {
            return None;
        }
        let (scenario, task) = self.next_task(number).map_err(|error| self.error = Some(error)).ok()??;

        let label = match task {
            Task::WithoutFaults => format!("{} without faults", scenario.name),
            Task::Point { .. } | Task::Stacks { .. } => scenario.name.clone(),
        };
        if !scenario.has_processes() {
            self.display.hide_stage();
        }
        let monitor = self.display.watch(number, label);
        if let Task::Stacks { .. } = task {
            monitor.update(|status| status.stage = Stage::Stacks);
        }
        Some(Job { scenario, task, progress: Progress::with_monitor(monitor) })
    }

    fn next_task(&mut self, number: usize) -> Result<Option<(Arc<Scenario>, Task)>, LiveError> {
        let explorer = self.explorer;
        if explorer.trials.must_stop() {
            return Ok(self.next_stacks());
        }
        if number == 0 {
            return Ok(Some((Arc::new(explorer.derive(explorer.name.to_owned(), None, false)?), Task::WithoutFaults)));
        }
        if self.are_stacks_due()
            && let Some(stacks) = self.next_stacks()
        {
            return Ok(Some(stacks));
        }

        let index = self.scenarios.len();
        let has_shortcuts = self.search.evidence.plan.has_shortcuts;
        let Some(point) = self.search.next_point() else { return Ok(self.next_stacks()) };
        let scenario = Arc::new(explorer.derive(explorer.name_of(index, point), Some(point), has_shortcuts)?);
        self.scenarios.push(Arc::clone(&scenario));
        Ok(Some((scenario, Task::Point { index, reference: self.reference.clone() })))
    }

    /// A later point can be a better example of a cause, so the stacks are taken late. They must still fit into the
    /// budget, and one worker should not be left alone with them.
    fn are_stacks_due(&self) -> bool {
        let trials = self.explorer.trials;
        let is_near_end = trials.workers > 1 && self.search.waiting() < LAST_POINTS * trials.workers;
        is_near_end || trials.cutoff.time_left().is_some_and(|left| left < self.examples.time_for_stacks())
    }

    fn next_stacks(&mut self) -> Option<(Arc<Scenario>, Task)> {
        if self.explorer.trials.cutoff.stop.asked() {
            return None;
        }

        let (index, kept) = self.examples.take_for_stacks()?;
        let record = Box::new(self.search.evidence.points[index].run.clone()?);
        Some((Arc::clone(&self.scenarios[index]), Task::Stacks { index, record, kept: kept.map(Box::new) }))
    }

    fn finish(
        &mut self,
        job: usize,
        done: Result<Done, LiveError>,
        streams: &mut Streams<'_>,
        report: &mut Report<'_>,
    ) {
        if let Backend::Simulation(simulator) = self.explorer.backend {
            simulator.take_notes().iter().for_each(|note| self.display.note(note));
        }
        if job == 0 && self.explorer.trials.cutoff.stop.asked() {
            self.display.explain_stop(job);
        }
        self.display.finish(job, streams);

        if let Ok(Done::WithoutFaults(run) | Done::Point { run, .. }) = &done {
            self.display.clear(streams);
            let folder = self.explorer.trials.artifacts.run_folder(&run.record.scenario.name, self.explorer.seed);
            report(&run.record, &folder, streams);
            self.explain_cost(job, run);
        }

        match done {
            Ok(Done::WithoutFaults(run)) => self.add_baseline(run),
            Ok(Done::Point { index, run }) => self.add_point(index, run),
            Ok(Done::Stacks { index, lines }) => self.search.evidence.points[index].stacks = lines,
            Err(error) => _ = self.error.get_or_insert(error),
        }
    }

    fn explain_cost(&mut self, job: usize, run: &FinishedRun<Option<Observations>>) {
        let Some(observations) = &run.observations else { return };
        let is_first = job <= self.explorer.trials.workers;
        if let Some(slowness) = Slowness::of(self.explorer.scenario, &run.record, observations, is_first) {
            self.display.explain(&slowness);
        }
    }

    fn add_baseline(&mut self, run: FinishedRun<Option<Observations>>) {
        for problem in run.observations.iter().flat_map(|observations| &observations.unread_stores) {
            self.display.remark(&format!("problem: {problem}."));
        }

        let has_virtual_time = matches!(self.explorer.backend, Backend::Simulation(_));
        if self.explorer.scenario.has_processes() {
            self.search.add_baseline(&run.record, run.observations.unwrap_or_default(), has_virtual_time);
        } else {
            self.search.add_broker_baseline(&run.record, &run.inside.steps);
        }
        if let Some(slice) = self.explorer.slice {
            self.search.keep_part(|family| slice.holds(family));
        }

        self.search.evidence.without_faults = Some(run.record);
        self.reference = self.search.reference.clone().map(Arc::new);
        self.points_began = now();
    }

    fn add_point(&mut self, index: usize, mut run: FinishedRun<Option<Observations>>) {
        let verdict = run.record.verdict();
        let has_processes = self.explorer.scenario.has_processes();
        if has_processes {
            self.search.add_run(index, &run.record, run.observations.get_or_insert_default());
        } else {
            self.search.add_broker_run(index, &run.record, &run.inside.steps);
        }
        self.examples.add_duration(&run.record);
        if verdict == Verdict::Incomplete {
            return;
        }

        self.search.evidence.points[index].run = Some(run.record.clone());
        self.done += 1;
        if verdict == Verdict::Pass {
            return;
        }

        self.failed += 1;
        let causes = self.search.evidence.causes();
        if let Some(cause) = causes.iter().find(|cause| cause.points == [index]) {
            self.display.remark(&format!("found: {} Reproduce: {}", cause.sentence, cause.reproduce));
        }
        if has_processes && matches!(self.explorer.backend, Backend::Simulation(_)) {
            self.examples.update(&causes, index, run);
        }
    }

    fn draw(&mut self, streams: &mut Streams<'_>) {
        let count = Count {
            unit: "points",
            done: self.done,
            planned: Some(self.scenarios.len() + self.search.waiting()),
            failed: self.failed,
            spent: self.points_began.elapsed(),
            budget_left: self.explorer.trials.cutoff.time_left(),
        };
        self.display.draw((!self.scenarios.is_empty()).then_some(count), streams);
    }
}
