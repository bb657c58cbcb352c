//! The worker pool of all commands.
//!
//! The calling thread decides when each job starts and receives each result, so it needs no lock for its state.

use std::{
    io,
    panic::{self, AssertUnwindSafe},
    sync::{
        Mutex,
        mpsc::{self, Receiver, Sender},
    },
    thread,
    time::Duration,
};

use crate::runner::ticker::Ticker;

/// How often progress is shown.
pub(crate) const TICK: Duration = Duration::from_millis(200);

/// The settings of a pool.
#[derive(Clone, Copy)]
pub(crate) struct Workers {
    threads: usize,
    jobs: usize,
    tick: Duration,
    stack_bytes: Option<usize>,
}

pub(crate) enum Event<R> {
    /// A job has ended. Jobs start in the order of their indexes, and end in any order.
    Finished {
        index: usize,
        result: R,
    },
    Tick,
}

/// A running pool with jobs `J` and results `R`.
pub(crate) struct Queue<J, R> {
    workers: Workers,
    jobs: Sender<(usize, J)>,
    results: Receiver<(usize, thread::Result<R>)>,
    ticker: Ticker,
    started: usize,
    running: usize,
}

impl Workers {
    /// Describes a pool that runs `jobs` jobs, at most `threads` at a time.
    pub(crate) fn new(threads: usize, jobs: usize) -> Self {
        Self { threads: threads.min(jobs), jobs, tick: TICK, stack_bytes: None }
    }

    pub(crate) fn with_tick(self, tick: Duration) -> Self {
        Self { tick, ..self }
    }

    pub(crate) fn with_stack(self, bytes: usize) -> Self {
        Self { stack_bytes: Some(bytes), ..self }
    }

    /// Calls `work` with each index while `may_start` holds, and returns the results in order.
    pub(crate) fn map<R: Send>(self, may_start: impl Fn() -> bool, work: impl Fn(usize) -> R + Sync) -> Vec<R> {
        let mut results = Vec::new();
        self.run(work, |queue| {
            while let Some(event) = queue.next(|index| may_start().then_some(index)) {
                if let Event::Finished { index, result } = event {
                    results.push((index, result));
                }
            }
        });

        results.sort_by_key(|(index, _)| *index);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Calls `control` on this thread, and `work` on a worker for each job that it starts. Waits for those jobs.
    pub(crate) fn run<J: Send, R: Send, T>(
        self,
        work: impl Fn(J) -> R + Sync,
        control: impl FnOnce(&mut Queue<J, R>) -> T,
    ) -> T {
        self.run_with_state(|(): &mut (), job| work(job), control).expect("the system can start a thread")
    }

    /// Like [`Self::run`]. Each worker keeps a value `S` between its jobs, and drops it on its own thread.
    ///
    /// # Errors
    /// If no thread can start. No job has run then.
    pub(crate) fn run_with_state<S: Default, J: Send, R: Send, T>(
        self,
        work: impl Fn(&mut S, J) -> R + Sync,
        control: impl FnOnce(&mut Queue<J, R>) -> T,
    ) -> io::Result<T> {
        let (jobs, waiting) = mpsc::channel();
        let (finished, results) = mpsc::channel();
        let waiting = Mutex::new(waiting);

        thread::scope(|scope| {
            // Dropping the queue ends the workers.
            let mut queue =
                Queue { workers: self, jobs, results, ticker: Ticker::every(self.tick), started: 0, running: 0 };
            for started in 0..self.threads {
                let mut builder = thread::Builder::new().name("worker".to_owned());
                if let Some(bytes) = self.stack_bytes {
                    builder = builder.stack_size(bytes);
                }
                match builder.spawn_scoped(scope, || serve(&waiting, &finished, &work)) {
                    Ok(_) => {}
                    Err(error) if started == 0 => return Err(error),
                    // Fewer workers give the same results.
                    Err(_) => {
                        queue.workers.threads = started;
                        break;
                    }
                }
            }
            Ok(control(&mut queue))
        })
    }
}

impl<J, R> Queue<J, R> {
    /// Gives each idle worker a job, and waits for an event. Returns `None` once no job is running.
    ///
    /// `start` returns the job with the given index, or `None` if it must not start. A job's panic continues here.
    pub(crate) fn next(&mut self, mut start: impl FnMut(usize) -> Option<J>) -> Option<Event<R>> {
        while self.running < self.workers.threads && self.started < self.workers.jobs {
            let Some(job) = start(self.started) else { break };
            self.jobs.send((self.started, job)).expect("the receiver outlives the queue");
            self.started += 1;
            self.running += 1;
        }
        if self.running == 0 {
            return None;
        }

        // The tick comes first, so that a stream of short jobs cannot delay it.
        while !self.ticker.poll_tick() {
            if let Ok((index, result)) = self.results.recv_timeout(self.ticker.remaining()) {
                self.running -= 1;
                let result = result.unwrap_or_else(|panic| panic::resume_unwind(panic));
                return Some(Event::Finished { index, result });
            }
        }
        Some(Event::Tick)
    }
}

fn serve<S: Default, J, R>(
    waiting: &Mutex<Receiver<(usize, J)>>,
    finished: &Sender<(usize, thread::Result<R>)>,
    work: impl Fn(&mut S, J) -> R,
) {
    let mut state = S::default();
    loop {
        let Ok((index, job)) = waiting.lock().expect("no holder panics").recv() else { return };
        let result = panic::catch_unwind(AssertUnwindSafe(|| work(&mut state, job)));
        // The receiver is gone if `control` has returned early.
        let _ = finished.send((index, result));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Barrier,
        atomic::{AtomicBool, Ordering},
    };

    use super::*;

    #[test]
    fn jobs_run_in_parallel_and_their_results_keep_their_order() {
        let first_meets_last = Barrier::new(2);
        let work = |index| {
            if index == 0 || index == 3 {
                first_meets_last.wait();
            }
            index
        };
        assert_eq!(Workers::new(2, 4).map(|| true, work), [0, 1, 2, 3]);
    }

    #[test]
    fn no_job_starts_after_a_stop() {
        let may_start = AtomicBool::new(true);
        let work = |index| may_start.store(index < 1, Ordering::SeqCst);
        assert_eq!(Workers::new(1, 9).map(|| may_start.load(Ordering::SeqCst), work).len(), 2);
    }

    #[test]
    #[should_panic(expected = "in a job")]
    fn the_panic_of_a_job_reaches_the_caller() {
        Workers::new(2, 3).map(|| true, |index| assert_ne!(index, 1, "in a job"));
    }
}
