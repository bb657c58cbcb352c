//! A thread that preempts or kills the running program if it does not reach its next system call.
//!
//! It also kills the program if the run is stopped. Its signal ends the supervisor's `waitpid`. Time spent waiting for
//! a CPU or a disk does not count towards a limit.

use std::{
    env, io,
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use super::{
    sys::{self, Pid},
    tracee::proc_file,
};

const PERIOD: Duration = Duration::from_millis(50);
/// The CPU time that a thread may use between two traced calls.
pub(crate) const BUSY_MAX: Duration = Duration::from_secs(10);
/// The CPU time after which a thread is preempted, in case it spins until another thread changes shared memory.
pub(crate) const SLICE: Duration = Duration::from_millis(2500);
/// How long a thread may sleep in a call that is not expected to block.
const BLOCKED_MAX: Duration = Duration::from_secs(5);

/// Multiplies the limits, for a machine that is emulated.
static FACTOR: LazyLock<u32> = LazyLock::new(|| {
    let factor = env::var("FERRET_WATCHDOG_FACTOR").ok().and_then(|text| text.parse().ok());
    factor.unwrap_or(1).max(1)
});

/// Why the watchdog killed a program.
#[derive(Clone)]
pub(crate) struct Verdict {
    pub limit: Limit,
    /// The name that the thread had. It cannot be read after the kill.
    pub thread_name: String,
}

#[derive(Clone, Copy)]
pub(crate) enum Limit {
    Busy,
    Blocked,
}

#[derive(Default)]
struct Shared {
    /// The process id and thread id of the running thread, or 0.
    running: AtomicU64,
    changes: AtomicU64,
    preempting: AtomicBool,
    verdict: OnceLock<Verdict>,
}

/// The handle of the thread, which ends within one period of the drop.
pub(crate) struct Watchdog(Arc<Shared>);

impl Watchdog {
    #[expect(clippy::disallowed_methods, reason = "the watchdog works in real time")]
    pub fn start(stop: Arc<AtomicBool>) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let weak = Arc::downgrade(&shared);
        thread::Builder::new().name("watchdog".into()).spawn(move || {
            let mut sample = Sample::default();
            while let Some(shared) = weak.upgrade() {
                sample.check(&shared, &stop);
                thread::sleep(PERIOD);
            }
        })?;
        Ok(Self(shared))
    }

    /// Records which thread is running. Zeros mean none.
    pub fn watch(&self, pid: Pid, tid: Pid) {
        self.0.changes.fetch_add(1, SeqCst);
        self.0.running.store((pid as u64) << 32 | tid as u64, SeqCst);
    }

    /// Like [`Self::take_preemption`], without resetting the answer.
    pub fn is_preempting(&self) -> bool {
        self.0.preempting.load(SeqCst)
    }

    /// Returns whether the watchdog has sent `SIGSTOP` since the last call.
    pub fn take_preemption(&self) -> bool {
        self.0.preempting.swap(false, SeqCst)
    }

    /// Returns the reason for the kill, if a limit was exceeded.
    pub fn verdict(&self) -> Option<&Verdict> {
        self.0.verdict.get()
    }
}

/// The observations of one uninterrupted run of a thread.
#[derive(Default)]
struct Sample {
    /// The values of [`Shared::running`] and [`Shared::changes`], which identify the run.
    running: u64,
    changes: u64,
    cpu_at_start: Duration,
    blocked: Duration,
}

impl Sample {
    fn check(&mut self, shared: &Shared, stop: &AtomicBool) {
        let running = shared.running.load(SeqCst);
        let changes = shared.changes.load(SeqCst);
        let pid = (running >> 32) as Pid;
        let tid = running as Pid;
        if pid == 0 {
            return;
        }
        if running != self.running || changes != self.changes {
            *self = Self { running, changes, cpu_at_start: sys::cpu_time(pid), blocked: Duration::ZERO };
            return;
        }
        if proc_file(tid, "status").contains("State:\tS") {
            self.blocked += PERIOD / *FACTOR;
        }
        let used = sys::cpu_time(pid).saturating_sub(self.cpu_at_start) / *FACTOR;
        if used > SLICE && !shared.preempting.swap(true, SeqCst) {
            sys::stop_thread(pid, tid);
        }
        let busy = used > BUSY_MAX;
        if busy || self.blocked > BLOCKED_MAX {
            let limit = if busy { Limit::Busy } else { Limit::Blocked };
            shared.verdict.get_or_init(|| Verdict { limit, thread_name: proc_file(tid, "comm") });
        } else if !stop.load(SeqCst) {
            return;
        }
        sys::kill(pid, libc::SIGKILL);
    }
}
