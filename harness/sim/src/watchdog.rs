//! Detects a simulation whose virtual time has stopped advancing.
//!
//! All machines share one thread. A task that loops without yielding, or tasks that wake each other forever, prevent a
//! tick from ending. The simulation cannot detect this itself, so another thread monitors it. The watchdog only reads
//! state and does not affect the run.
//!
//! A thread cannot be killed, so an abandoned simulation keeps running at the lowest priority until the process exits.
//! One that is abandoned for lack of memory sleeps, and keeps the memory that it has.

use std::{
    cell::{Cell, OnceCell, RefCell},
    collections::BTreeMap,
    fs,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        mpsc::{self, RecvTimeoutError},
    },
    thread,
    time::Duration,
};

use rustix::process::{Pid, setpriority_process};

use super::{MachineId, SimError, isolate};

/// How often the watchdog checks for progress. It counts checks instead of reading a clock, so a suspended process is
/// not reported as stuck.
const CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// The Linux nice value for the lowest scheduling priority.
const PRIORITY_LOWEST: i32 = 19;

/// Runs `f` like [`super::run_isolated`], but fails if one tick takes longer than `timeout`. Calls `on_check` on the
/// current thread many times per second.
///
/// # Errors
/// The errors of [`super::run_isolated`], [`SimError::OutOfMemory`], or [`SimError::Stuck`] with the task that ran
/// last.
pub fn run_watched<R: Send + 'static>(
    seed: u64,
    timeout: Duration,
    f: impl FnOnce() -> R + Send + 'static,
    mut on_check: impl FnMut(),
) -> Result<R, SimError> {
    let status = Arc::new(ThreadStatus::default());
    // Nothing is sent: the channel closes when the thread's work returns or panics.
    let (working, ended) = mpsc::channel::<()>();
    let watched = Arc::clone(&status);
    let body = move || {
        let _working = working;
        watched.thread.get_or_init(current_thread_id);
        WATCHED.with(|slot| drop(slot.set(watched)));
        IS_WATCHED.set(true);
        let result = isolate::run_seeded(seed, f);
        IS_WATCHED.set(false);
        result
    };
    let thread = isolate::builder(seed).spawn(body).map_err(isolate::spawn_error)?;
    let mut ticks_seen = 0;
    let mut waited = Duration::ZERO;
    while ended.recv_timeout(CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        on_check();
        if status.is_out_of_memory.load(Ordering::Relaxed) {
            return Err(SimError::OutOfMemory);
        }

        let ticks = status.ticks.load(Ordering::Relaxed);
        let is_stalled = ticks == ticks_seen && !status.is_waiting.load(Ordering::Relaxed);
        waited = if is_stalled { waited + CHECK_INTERVAL } else { Duration::ZERO };
        ticks_seen = ticks;
        if waited >= timeout {
            return Err(status.abandon(timeout));
        }
    }
    isolate::flatten_join_result(thread.join())
}

/// A numeric id for a machine's task, which is cheap to share with the watchdog. 0 if there is no watchdog.
#[derive(Clone, Copy)]
pub(super) struct TaskLabel(usize);

impl TaskLabel {
    pub(super) fn new(machine: MachineId, machine_name: &str, task: &'static str) -> Self {
        let Some(status) = WATCHED.with(|slot| slot.get().cloned()) else { return Self(0) };
        let add = || {
            let mut tasks = status.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            tasks.push(format!("task `{task}` of {machine_name}"));
            Self(tasks.len())
        };
        LABELS.with_borrow_mut(|labels| *labels.entry((machine, task)).or_insert_with(add))
    }

    /// Records for the watchdog that this task is being polled.
    pub(super) fn mark_running(self) {
        update_status(|status| status.polled.store(self.0, Ordering::Relaxed));
    }
}

/// Records for the watchdog that a tick has ended.
pub(super) fn record_tick() {
    update_status(|status| {
        status.ticks.fetch_add(1, Ordering::Relaxed);
        status.polled.store(0, Ordering::Relaxed);
    });
}

/// Suspends the watchdog's timeout while `wait` blocks on another thread.
pub fn without_watchdog<R>(wait: impl FnOnce() -> R) -> R {
    update_status(|status| status.is_waiting.store(true, Ordering::Relaxed));
    let result = wait();
    update_status(|status| status.is_waiting.store(false, Ordering::Relaxed));
    result
}

/// Ends the tick in progress early once `stop` is set: no task of this thread's simulation is polled again. One tick of
/// a heavy load can allocate gigabytes. The simulation cannot continue afterwards.
pub fn skip_tasks_after(stop: Arc<AtomicBool>) {
    STOP.with(|slot| drop(slot.set(stop)));
}

pub(super) fn must_skip_tasks() -> bool {
    STOP.with(|slot| slot.get().is_some_and(|stop| stop.load(Ordering::Relaxed)))
}

/// Returns whether [`run_watched`] has started the calling thread. An allocator may call this.
pub fn is_watched_thread() -> bool {
    IS_WATCHED.get()
}

/// Makes [`run_watched`] give up the calling thread. This is for an allocator, which must not unwind.
pub fn abandon_for_lack_of_memory() -> ! {
    update_status(|status| status.is_out_of_memory.store(true, Ordering::Relaxed));
    loop {
        thread::park();
    }
}

/// The progress information that a simulation thread shares with the watchdog.
#[derive(Default)]
struct ThreadStatus {
    thread: OnceLock<Option<Pid>>,
    ticks: AtomicU64,
    /// Whether the simulation is waiting for another thread between two ticks.
    is_waiting: AtomicBool,
    is_out_of_memory: AtomicBool,
    /// The label of the task that was polled last in this tick, or 0.
    polled: AtomicUsize,
    /// The description of each task, indexed by its label minus one.
    tasks: Mutex<Vec<String>>,
}

impl ThreadStatus {
    fn abandon(&self, waited: Duration) -> SimError {
        if let Some(thread) = self.thread.get().copied().flatten() {
            // Ignore errors: if the priority cannot be lowered, other runs are only slowed down.
            let _ = setpriority_process(Some(thread), PRIORITY_LOWEST);
        }
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        let last = self.polled.load(Ordering::Relaxed).checked_sub(1).and_then(|index| tasks.get(index));
        SimError::Stuck { waited, last: last.cloned().unwrap_or_else(|| "the simulator itself".to_owned()) }
    }
}

thread_local! {
    /// Unlike `WATCHED`, it has no destructor, whose registration could allocate.
    static IS_WATCHED: Cell<bool> = const { Cell::new(false) };
    static STOP: OnceCell<Arc<AtomicBool>> = const { OnceCell::new() };
    static WATCHED: OnceCell<Arc<ThreadStatus>> = const { OnceCell::new() };
    static LABELS: RefCell<BTreeMap<(MachineId, &'static str), TaskLabel>> = const { RefCell::new(BTreeMap::new()) };
}

fn update_status(change: impl FnOnce(&ThreadStatus)) {
    WATCHED.with(|slot| slot.get().map(|status| change(status)));
}

/// Returns the kernel's id of the calling thread.
fn current_thread_id() -> Option<Pid> {
    Pid::from_raw(fs::read_link("/proc/thread-self").ok()?.file_name()?.to_str()?.parse().ok()?)
}
