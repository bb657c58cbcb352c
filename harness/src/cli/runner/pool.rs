//! Runs in parallel, results in order.
//!
//! Every simulation gets a fresh thread, because the overrides of entropy and time that make it deterministic belong
//! to a thread. How many run at once changes nothing in any of them.

use std::{
    collections::BTreeMap,
    io,
    num::NonZeroUsize,
    path::PathBuf,
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use ferret_reports::{RunRecord, Verdict};
use warren::platform::Sabotage;

use crate::{
    cli::{
        files::artifacts::{self, Artifacts, Keep},
        runner::{
            apart::simulate_apart,
            beat::Beat,
            interrupt::Interrupt,
            limits::Limits,
            noticed::MustTell,
            simulate::{Simulate, Simulated},
            sometimes, twice,
        },
    },
    progress::Progress,
    run::RunOptions,
    scenario::Scenario,
    search::results::slim,
};

/// How often progress is shown.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// One scenario with one seed.
pub(crate) struct Job<'a> {
    pub(crate) scenario: &'a Scenario,
    /// The jobs of one scenario have one number.
    pub(crate) group: usize,
    /// No later job is of the same scenario.
    pub(crate) last: bool,
    pub(crate) seed: u64,
    /// The planted bug to switch on instead of the scenario's.
    pub(crate) sabotage: Option<Sabotage>,
    /// Where its files go.
    pub(crate) folder: PathBuf,
    /// Run it twice and compare.
    pub(crate) twice: bool,
}

/// How all jobs are run.
pub(crate) struct Pool<'a, S> {
    pub(crate) simulate: &'a S,
    pub(crate) request: RunOptions,
    /// Judge what must happen at least once over the seeds of a scenario.
    pub(crate) sometimes: bool,
    /// Which of the runs must tell of a planted bug; only all jobs together show whether one does.
    pub(crate) must_tell: MustTell,
    /// The jobs are all that was asked for, not one part of several.
    pub(crate) whole: bool,
    /// Jobs at a time.
    pub(crate) workers: usize,
    pub(crate) interrupt: &'a Interrupt,
    pub(crate) limits: &'a Limits,
    pub(crate) keep: Keep,
    /// List every invariant, also those that hold.
    pub(crate) verbose: bool,
    /// Where the files go.
    pub(crate) artifacts: &'a Artifacts,
    /// Give back the records of passing runs without their pictures.
    pub(crate) slim: bool,
}

/// A job under way.
pub(crate) struct Running {
    pub(crate) job: usize,
    pub(crate) progress: Arc<Progress>,
}

impl<S: Simulate> Pool<'_, S> {
    /// Runs the jobs. `finished` hears of each, in their order, with those before it; `tick` now and then of what is
    /// under way, with the number of jobs finished so far. After an interrupt, beyond the limits, or once a run's files
    /// could not be written, no job is begun.
    ///
    /// # Errors
    /// The first failure of `finished`.
    pub(crate) fn run(
        &self,
        jobs: &[Job<'_>],
        mut finished: impl FnMut(&[RunRecord]) -> io::Result<()>,
        mut tick: impl FnMut(usize, &[Running]),
    ) -> io::Result<Vec<RunRecord>> {
        let (sender, receiver) = mpsc::channel();
        let mut running: Vec<Running> = Vec::new();
        let mut early = BTreeMap::new();
        let mut records = Vec::new();
        let (mut next, mut failed) = (0, 0);
        let mut beat = Beat::every(TICK);
        thread::scope(|scope| {
            loop {
                while next < jobs.len()
                    && running.len() < self.workers
                    && !self.interrupt.asked()
                    && !self.limits.reached(failed)
                    && self.artifacts.unwritten().is_none()
                {
                    let progress = Arc::new(Progress::default());
                    running.push(Running { job: next, progress: progress.clone() });
                    let (sender, job, index) = (sender.clone(), &jobs[next], next);
                    scope.spawn(move || {
                        let result = self.job(job, &progress);
                        // The receiver is gone only if an earlier result could not be told.
                        let _ = sender.send((index, result));
                    });
                    next += 1;
                }
                if running.is_empty() {
                    return Ok(records);
                }
                if let Ok((index, record)) = receiver.recv_timeout(beat.left()) {
                    running.retain(|one| one.job != index);
                    failed += usize::from(record.verdict != Verdict::Pass);
                    early.insert(index, record);
                    while let Some(record) = early.remove(&records.len()) {
                        records.push(record);
                        self.judge_seeds(jobs, &mut records);
                        finished(&records).inspect_err(|_| self.interrupt.ask())?;
                        if self.slim
                            && let Some(last) = records.pop_if(|record| record.verdict == Verdict::Pass)
                        {
                            records.push(slim(last));
                        }
                    }
                }
                if beat.due() {
                    tick(records.len() + early.len(), &running);
                }
            }
        })
    }

    /// When the last seed of a scenario is done, or of all, judges what only all of them together can show.
    fn judge_seeds(&self, jobs: &[Job<'_>], records: &mut [RunRecord]) {
        let last = records.len() - 1;
        let mut changed = false;
        if self.sometimes && jobs[last].last {
            let same = jobs.iter().zip(records.iter_mut()).filter(|(job, _)| job.group == jobs[last].group);
            let mut seeds: Vec<&mut RunRecord> = same.map(|(_, record)| record).collect();
            changed = sometimes::judge(&mut seeds);
        }
        if self.whole && records.len() == jobs.len() {
            changed |= self.must_tell.judge_all(records);
        }
        if changed {
            self.artifacts.note(artifacts::write_record(&jobs[last].folder, &records[last]));
        }
    }

    fn job(&self, job: &Job<'_>, progress: &Progress) -> RunRecord {
        let mut first = self.simulate(job, true, progress);
        if job.twice && !self.interrupt.asked() {
            let second = self.simulate(job, false, progress);
            // A run that was cut short tells nothing about the other.
            if !self.interrupt.asked() {
                twice::compare::<S>(&mut first, &second);
            }
        }
        self.must_tell.judge_run(&mut first.record);
        let events = (&first.history, first.spool.as_ref());
        self.artifacts.note(artifacts::write_run(&job.folder, &first.record, events, self.keep));
        if job.has_drawn() && first.record.scenario.text != job.scenario.text {
            self.artifacts.note(artifacts::write_drawn(&job.drawn(), &first.record));
        }
        first.record
    }

    fn simulate(&self, job: &Job<'_>, spools: bool, progress: &Progress) -> Simulated<S::Event> {
        let sabotage = job.sabotage.or(self.request.sabotage);
        let spool = spools.then(|| self.artifacts.folder());
        let request = RunOptions { sabotage, record_trace: job.twice, spool, ..self.request };
        simulate_apart(self.simulate, job.scenario, job.seed, &request, self.interrupt, progress).0
    }
}

impl Job<'_> {
    /// Whether its faults are drawn by a swarm.
    pub(crate) fn has_drawn(&self) -> bool {
        self.scenario.swarm.is_some()
    }

    /// Where the scenario goes that a swarm has drawn.
    pub(crate) fn drawn(&self) -> PathBuf {
        self.folder.join("drawn.toml")
    }
}

/// How many runs at a time: what the user asked for, or one per processor core.
pub(crate) fn workers(asked: Option<NonZeroUsize>) -> usize {
    asked.or_else(|| thread::available_parallelism().ok()).map_or(1, NonZeroUsize::get)
}
