//! Decides which runs a shortage of memory ends.
//!
//! A run that was stopped while others ran is repeated alone, which gives the result that it would have had. Only a run
//! that does not fit alone is reported as out of memory. After a shortage, runs take turns.

use std::{
    sync::{
        PoisonError, RwLock,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use ferret_record::{Reason, RunResult, Verdict};

use super::{WATCH, Watch, allocation, release_free_memory};
use crate::runner::{cutoff::mark_stopped, interrupt::Interrupt, run_thread::Timed};

/// How often the thread that waits for a run calls [`Stop::update`].
pub(crate) const UPDATE_INTERVAL: Duration = Duration::from_millis(5);

/// A run that must be alone holds the write lock.
static TURN: RwLock<()> = RwLock::new(());
static STARTED: AtomicU64 = AtomicU64::new(0);
static RUNNING: AtomicU64 = AtomicU64::new(0);
static MUST_TAKE_TURNS: AtomicBool = AtomicBool::new(false);
static HAS_UNFINISHED: AtomicBool = AtomicBool::new(false);

/// The stop flag of one run. The caller's flag sets it, and so does a shortage.
pub(crate) struct Stop<'a> {
    pub(crate) own: Interrupt,
    of_caller: &'a Interrupt,
    /// The number of shortages before the run, if the memory is watched.
    shortages: Option<u64>,
}

impl Stop<'_> {
    pub(crate) fn update(&self) {
        if self.of_caller.asked() || self.has_shortage() {
            self.own.ask();
        }
    }

    fn has_shortage(&self) -> bool {
        WATCH.get().map(|watch| watch.shortages.load(SeqCst)) != self.shortages
    }
}

/// Calls `run` once, or twice if other runs may have taken its memory.
pub(crate) fn run_within_memory(interrupt: &Interrupt, run: impl Fn(&Stop<'_>) -> Timed) -> Timed {
    let Some(watch) = WATCH.get() else {
        return run(&Stop { own: interrupt.clone(), of_caller: interrupt, shortages: None });
    };

    if !MUST_TAKE_TURNS.load(SeqCst) {
        let _shared = TURN.read().unwrap_or_else(PoisonError::into_inner);
        let began_alone = RUNNING.fetch_add(1, SeqCst) == 0;
        let number = STARTED.fetch_add(1, SeqCst) + 1;
        let Attempt { timed, is_abandoned } = attempt(watch, interrupt, &run);
        let was_alone = began_alone && STARTED.load(SeqCst) == number;
        RUNNING.fetch_sub(1, SeqCst);

        if was_alone || is_abandoned || !is_out_of_memory(&timed.simulated.record) {
            return noted(timed);
        }
    }

    let _alone = TURN.write().unwrap_or_else(PoisonError::into_inner);
    release_free_memory();
    allocation::fill_reserves(watch);
    noted(attempt(watch, interrupt, &run).timed)
}

pub(crate) fn is_out_of_memory(record: &RunResult) -> bool {
    record.reasons().contains(&Reason::OutOfMemory)
}

/// Returns whether a lack of memory has left some work of this process undone.
pub(crate) fn has_unfinished() -> bool {
    HAS_UNFINISHED.load(SeqCst)
}

pub(super) fn note_unfinished() {
    HAS_UNFINISHED.store(true, SeqCst);
}

fn noted(timed: Timed) -> Timed {
    if is_out_of_memory(&timed.simulated.record) {
        note_unfinished();
    }
    timed
}

struct Attempt {
    timed: Timed,
    /// Whether the simulation has kept its memory. A repetition would have less, and take that of the other runs.
    is_abandoned: bool,
}

fn attempt(watch: &'static Watch, interrupt: &Interrupt, run: &impl Fn(&Stop<'_>) -> Timed) -> Attempt {
    let stop = Stop { own: Interrupt::default(), of_caller: interrupt, shortages: Some(watch.shortages.load(SeqCst)) };
    stop.update();
    let mut timed = run(&stop);
    let is_abandoned = is_out_of_memory(&timed.simulated.record) && watch.has_abandoned_run.load(SeqCst);

    // A stop can skip the checks of an application. With built-in clients, only a complete run passes.
    let record = &mut timed.simulated.record;
    let is_complete = record.verdict() == Verdict::Pass && timed.simulated.observations.is_none();
    if stop.has_shortage() && !is_complete {
        mark_stopped(record, Reason::OutOfMemory);
    }

    if is_out_of_memory(record) && !MUST_TAKE_TURNS.swap(true, SeqCst) {
        let limit = watch.reached_limit.get().copied().unwrap_or(watch.supply.refusal());
        (watch.warn)(&format!("out of memory: {limit}. Any further runs are made one at a time"));
    }
    Attempt { timed, is_abandoned }
}
