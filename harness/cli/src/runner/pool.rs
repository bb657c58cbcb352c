//! Runs simulations in parallel and returns their results in job order.
//!
//! Each simulation gets a new thread, because the entropy and time overrides that make it deterministic are
//! thread-local. The number of workers does not affect any result.

use std::{collections::BTreeMap, io, num::NonZeroUsize, path::PathBuf, sync::Arc, thread};

use ferret_engine::{
    RunOptions,
    progress::{Progress, monitor::Stage},
};
use ferret_record::{Reason, RunResult};
use ferret_reports::{Stopped, Verdict};
use ferret_scenario::Scenario;
use ferret_search::slim;
use warren::platform::Sabotage;

use crate::{
    files::{
        artifacts::{Artifacts, Keep, RunFiles},
        layout::DRAWN_FILE,
        node_logs,
    },
    runner::{
        cutoff::{Cutoff, mark_stopped},
        detection::ExpectedDetection,
        determinism::{Verify, simulate_and_verify},
        interrupt::Interrupt,
        limits::Limits,
        simulate::{RunRequest, Simulate},
        sometimes,
        stacks::add_stacks,
        status::{Count, Slowness, StatusDisplay},
        ticker::now,
        workers::{Event, Workers},
    },
    terminal::streams::Streams,
};

/// One scenario with one seed.
pub(crate) struct Job<'a> {
    pub(crate) scenario: &'a Scenario,
    /// The index of the scenario, shared by all its jobs.
    pub(crate) group: usize,
    /// Whether this is the last job of its scenario.
    pub(crate) last: bool,
    pub(crate) seed: u64,
    /// The planted bug to switch on instead of the scenario's.
    pub(crate) sabotage: Option<Sabotage>,
    /// The name of the folder for all runs of the scenario.
    pub(crate) scenario_folder: &'a str,
    /// The folder for the run's result files.
    pub(crate) folder: PathBuf,
    pub(crate) verify: Verify,
}

/// The settings shared by all jobs of a sweep.
pub(crate) struct Pool<'a> {
    pub(crate) simulate: &'a dyn Simulate,
    pub(crate) request: RunOptions,
    /// Whether to check the `sometimes` conditions over the seeds of each scenario.
    pub(crate) sometimes: bool,
    /// Which runs must detect the planted bug. "At least one" is checked after the last job.
    pub(crate) expected_detection: ExpectedDetection,
    /// Whether the jobs are the complete sweep, not one partition of it.
    pub(crate) is_complete_sweep: bool,
    /// The number of jobs that run in parallel.
    pub(crate) workers: usize,
    pub(crate) interrupt: &'a Interrupt,
    /// Stops the runs of applications.
    pub(crate) cutoff: Cutoff,
    pub(crate) limits: &'a Limits,
    /// Whether the range of seeds has no end. The budget is then the normal end, and leaves no incomplete run.
    pub(crate) is_open: bool,
    pub(crate) shows_output: bool,
    pub(crate) keep: Keep,
    /// Whether to list every invariant, including invariants that hold.
    pub(crate) verbose: bool,
    /// The output folder.
    pub(crate) artifacts: &'a Artifacts,
    /// Whether to drop chart data from the returned records of passing runs, to save memory.
    pub(crate) slim: bool,
    /// Whether a run leaves the result files of its application.
    pub(crate) leaves_results: bool,
}

/// A job in progress.
pub(crate) struct Running {
    pub(crate) job: usize,
    pub(crate) progress: Arc<Progress>,
}

/// The runs that were made, in the order of their jobs.
#[derive(Default)]
pub(crate) struct Finished<'a> {
    /// The job of each record.
    pub(crate) jobs: Vec<&'a Job<'a>>,
    pub(crate) records: Vec<RunResult>,
}

struct JobResult {
    record: RunResult,
    slowness: Option<Slowness>,
}

impl Pool<'_> {
    /// Runs the jobs and returns their records.
    ///
    /// Calls `report` for each job, in job order, with all runs so far. Unless an application is running, calls `tick`
    /// periodically with the number of finished jobs and the running jobs. No job starts after an interrupt, a reached
    /// limit or a write error.
    ///
    /// # Errors
    /// Returns the first error from `report`.
    pub(crate) fn run<'a>(
        &self,
        jobs: &'a [Job<'a>],
        streams: &mut Streams<'_>,
        mut report: impl FnMut(&Finished<'_>, &mut Streams<'_>) -> io::Result<()>,
        mut tick: impl FnMut(usize, &[Running], &mut Streams<'_>),
    ) -> io::Result<Finished<'a>> {
        let began = now();
        let mut display = StatusDisplay::new(self.shows_output);
        let mut running: Vec<Running> = Vec::new();
        let mut out_of_order = BTreeMap::new();
        let mut finished = Finished::default();
        let mut next = 0;
        let mut failed = 0;

        let work = |Running { job, progress }| self.run_job(&jobs[job], &progress);
        Workers::new(self.workers, jobs.len()).run(work, |queue| {
            while let Some(event) =
                queue.next(|job| (!self.must_stop(failed)).then(|| start(jobs, job, &mut running, &mut display)))
            {
                let Event::Finished { index, result } = event else {
                    let done = next + out_of_order.len();
                    if display.is_watching() {
                        let planned = (!self.is_open).then_some(jobs.len());
                        let budget_left = self.cutoff.time_left();
                        let count = Count { unit: "runs", done, planned, failed, spent: began.elapsed(), budget_left };
                        display.draw((jobs.len() > 1).then_some(count), streams);
                    } else {
                        tick(done, &running, streams);
                    }
                    continue;
                };

                if let Some(JobResult { record, slowness }) = &result {
                    failed += usize::from(self.limits.is_failure(record));
                    slowness.iter().for_each(|slowness| display.explain(slowness));
                }
                self.simulate.take_notes().iter().for_each(|note| display.note(note));
                if index == 0 && self.cutoff.stop.asked() {
                    display.explain_stop(index);
                }
                display.finish(index, streams);
                display.clear(streams);
                running.retain(|one| one.job != index);
                out_of_order.insert(index, result);

                while let Some(result) = out_of_order.remove(&next) {
                    next += 1;
                    let Some(JobResult { record, .. }) = result else { continue };
                    let is_counted = self.limits.is_failure(&record);
                    finished.jobs.push(&jobs[next - 1]);
                    finished.records.push(record);
                    // A scenario's last seed also fails if a `sometimes` condition never occurred.
                    failed += usize::from(self.judge_seeds(&mut finished, jobs.len()) != Verdict::Pass && !is_counted);

                    report(&finished, streams).inspect_err(|_| self.interrupt.ask())?;
                    if self.slim
                        && let Some(last) = finished.records.pop_if(|record| record.verdict() == Verdict::Pass)
                    {
                        finished.records.push(slim(last));
                    }
                }
            }
            Ok(finished)
        })
    }

    /// Returns whether no further job may start, given `failed` failures so far.
    fn must_stop(&self, failed: usize) -> bool {
        self.interrupt.asked() || self.limits.reached(failed) || self.artifacts.write_error().is_some()
    }

    /// Applies the checks that span several runs: `sometimes` conditions after a scenario's last seed, and planted-bug
    /// detection after the last job. Returns the verdict of the latest run.
    fn judge_seeds(&self, Finished { jobs, records }: &mut Finished<'_>, planned: usize) -> Verdict {
        let last = records.len() - 1;
        let mut changed = false;
        if self.sometimes && jobs[last].last {
            let same = jobs.iter().zip(records.iter_mut()).filter(|(job, _)| job.group == jobs[last].group);
            let mut seeds: Vec<&mut RunResult> = same.map(|(_, record)| record).collect();
            changed = sometimes::judge(&mut seeds);
        }
        if self.is_complete_sweep && records.len() == planned {
            changed |= self.expected_detection.judge_all(records);
        }
        if changed {
            self.artifacts.update_record(&jobs[last].folder, &records[last]);
        }
        records[last].verdict()
    }

    /// Returns `None` if the budget of an open range has interrupted the run.
    fn run_job(&self, job: &Job<'_>, progress: &Progress) -> Option<JobResult> {
        let sabotage = job.sabotage.or(self.request.sabotage);
        let spool = Some(self.artifacts.folder());
        let options = RunOptions { sabotage, spool, ..self.request };
        let request = RunRequest::new(job.scenario, job.seed).with_options(options);
        let with_results = RunRequest { leaves_results: self.leaves_results, ..request };
        let stop = if job.scenario.has_processes() { &self.cutoff.stop } else { self.interrupt };
        let mut first = simulate_and_verify(self.simulate, with_results, job.verify, stop, progress);

        if stop.asked() && !self.interrupt.asked() {
            let _ = self.limits.stop_reason.set(Stopped::Budget);
            mark_stopped(&mut first.record, Reason::Stopped);
            if self.is_open && first.record.verdict() == Verdict::Incomplete {
                return None;
            }
        }

        self.expected_detection.judge_run(&mut first.record);
        self.artifacts.code().add_run(job.scenario_folder, first.observations.as_ref());
        if let Some(monitor) = progress.monitor().filter(|_| first.record.verdict() != Verdict::Pass) {
            monitor.update(|status| status.stage = Stage::Stacks);
        }
        add_stacks(self.simulate, request, &mut first, stop);

        // Each scenario and each block of seeds has its own start-up.
        let observations = first.observations.as_ref();
        let slowness = observations.and_then(|it| Slowness::of(job.scenario, &first.record, it, !it.has_reused));
        for file in first.observations.iter().flat_map(|observations| &observations.result_files) {
            self.artifacts.write_result_file(file);
        }

        let run = RunFiles {
            record: &first.record,
            observations: first.observations.as_ref(),
            history: &first.history,
            spool: first.spool.as_ref(),
            node_logs: &node_logs::of_run(&first.record, &first.log, &first.machines),
        };
        self.artifacts.write_run(&job.folder, run, self.keep);
        if job.uses_swarm() {
            // The text in an application's record is masked, and cannot be run.
            let drawn = match first.observations.and_then(|observations| observations.drawn) {
                Some(drawn) => drawn,
                None if job.scenario.has_processes() => job.scenario.clone(),
                None => Scenario { text: first.record.scenario.text.clone(), ..job.scenario.clone() },
            };
            if drawn.text != job.scenario.text {
                self.artifacts.write_drawn(&job.folder, "", &drawn);
            }
        }
        Some(JobResult { record: first.record, slowness })
    }
}

/// Adds the job with the index `job` to `running`, and the run of an application also to `display`.
fn start(jobs: &[Job<'_>], job: usize, running: &mut Vec<Running>, display: &mut StatusDisplay) -> Running {
    let Job { scenario, seed, .. } = jobs[job];
    let progress = Arc::new(if scenario.has_processes() {
        Progress::with_monitor(display.watch(job, format!("{} seed {seed}", scenario.name)))
    } else {
        Progress::default()
    });

    running.push(Running { job, progress: progress.clone() });
    Running { job, progress }
}

impl Job<'_> {
    /// Returns whether the swarm generates this job's faults.
    pub(crate) fn uses_swarm(&self) -> bool {
        self.scenario.swarm.is_some()
    }

    /// Returns the path for the scenario that the swarm generated.
    pub(crate) fn generated_scenario_path(&self) -> PathBuf {
        self.folder.join(DRAWN_FILE)
    }
}

/// Returns the number of worker threads: the requested number, or one per CPU core.
pub(crate) fn workers(requested: Option<NonZeroUsize>) -> usize {
    requested.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get)
}
