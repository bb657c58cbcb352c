//! Gives up on a simulation whose virtual time stands still.
//!
//! All machines share one thread. A task that loops without yielding, or tasks that wake each other for ever, keep a
//! tick from ending, and nothing inside the simulation can see that. So another thread watches. It only reads: a run
//! that ends is the same with it as without.
//!
//! A thread cannot be ended from outside. One that is given up runs on at the lowest priority until the process exits.

use std::{
    cell::{OnceCell, RefCell},
    collections::BTreeMap,
    fs,
    sync::{
        Arc, Mutex, OnceLock, PoisonError,
        atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering},
        mpsc,
        mpsc::RecvTimeoutError,
    },
    time::Duration,
};

use rustix::process::{Pid, setpriority_process};

use super::{MachineId, SimError, isolate};

/// How often the watcher looks. It counts its looks and reads no clock, so a suspended process is not taken for stuck.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// Linux's nice value.
const PRIORITY_LOWEST: i32 = 19;

/// As [`super::run_isolated`], but waits at most `patience` for the end of any one tick. Calls `meanwhile` on this
/// thread many times a second.
///
/// # Errors
/// Those of [`super::run_isolated`]; [`SimError::Stuck`] with the task that ran last.
pub fn run_watched<R: Send + 'static>(
    seed: u64,
    patience: Duration,
    f: impl FnOnce() -> R + Send + 'static,
    mut meanwhile: impl FnMut(),
) -> Result<R, SimError> {
    let signs = Arc::new(Signs::default());
    // Nothing is sent: the channel closes when the thread's work returns or panics.
    let (working, ended) = mpsc::channel::<()>();
    let watched = Arc::clone(&signs);
    let body = move || {
        let _working = working;
        watched.thread.get_or_init(own_thread);
        WATCHED.with(|slot| drop(slot.set(watched)));
        isolate::entered(seed, f)
    };
    let thread = isolate::builder(seed).spawn(body).map_err(isolate::no_thread)?;
    let (mut ticks_seen, mut waited) = (0, Duration::ZERO);
    while ended.recv_timeout(LOOK_EVERY) == Err(RecvTimeoutError::Timeout) {
        meanwhile();
        let ticks = signs.ticks.load(Ordering::Relaxed);
        let stands = ticks == ticks_seen && !signs.waits.load(Ordering::Relaxed);
        waited = if stands { waited + LOOK_EVERY } else { Duration::ZERO };
        ticks_seen = ticks;
        if waited >= patience {
            return Err(signs.give_up(patience));
        }
    }
    isolate::joined(thread.join())
}

/// A task of a machine, as a number that is cheap to show to the watcher; 0 where nobody watches.
#[derive(Clone, Copy)]
pub(super) struct TaskLabel(usize);

impl TaskLabel {
    pub(super) fn new(machine: MachineId, machine_name: &str, task: &'static str) -> Self {
        let Some(signs) = WATCHED.with(|slot| slot.get().cloned()) else { return Self(0) };
        let add = || {
            let mut tasks = signs.tasks.lock().unwrap_or_else(PoisonError::into_inner);
            tasks.push(format!("task `{task}` of {machine_name}"));
            Self(tasks.len())
        };
        LABELS.with_borrow_mut(|labels| *labels.entry((machine, task)).or_insert_with(add))
    }

    /// This task is polled now.
    pub(super) fn runs(self) {
        show(|signs| signs.polled.store(self.0, Ordering::Relaxed));
    }
}

/// A tick has ended.
pub(super) fn ticked() {
    show(|signs| {
        signs.ticks.fetch_add(1, Ordering::Relaxed);
        signs.polled.store(0, Ordering::Relaxed);
    });
}

/// Waits for another thread, however long that takes.
pub fn waiting<R>(wait: impl FnOnce() -> R) -> R {
    show(|signs| signs.waits.store(true, Ordering::Relaxed));
    let result = wait();
    show(|signs| signs.waits.store(false, Ordering::Relaxed));
    result
}

/// What a simulation's thread shows of itself.
#[derive(Default)]
struct Signs {
    thread: OnceLock<Option<Pid>>,
    ticks: AtomicU64,
    /// It waits for another thread, between two ticks.
    waits: AtomicBool,
    /// The label of the task that was polled last in this tick, or 0.
    polled: AtomicUsize,
    /// The words for each label from 1 on.
    tasks: Mutex<Vec<String>>,
}

impl Signs {
    fn give_up(&self, waited: Duration) -> SimError {
        if let Some(thread) = self.thread.get().copied().flatten() {
            // If the system refuses, other runs are only slower.
            let _ = setpriority_process(Some(thread), PRIORITY_LOWEST);
        }
        let tasks = self.tasks.lock().unwrap_or_else(PoisonError::into_inner);
        let last = self.polled.load(Ordering::Relaxed).checked_sub(1).and_then(|index| tasks.get(index));
        SimError::Stuck { waited, last: last.cloned().unwrap_or_else(|| "the simulator itself".to_owned()) }
    }
}

thread_local! {
    static WATCHED: OnceCell<Arc<Signs>> = const { OnceCell::new() };
    static LABELS: RefCell<BTreeMap<(MachineId, &'static str), TaskLabel>> = const { RefCell::new(BTreeMap::new()) };
}

fn show(change: impl FnOnce(&Signs)) {
    WATCHED.with(|slot| slot.get().map(|signs| change(signs)));
}

/// The kernel's number of the calling thread.
fn own_thread() -> Option<Pid> {
    Pid::from_raw(fs::read_link("/proc/thread-self").ok()?.file_name()?.to_str()?.parse().ok()?)
}
