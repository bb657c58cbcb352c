//! A thread that interrupts or kills the running program if it does not reach its next system call.
//!
//! It also kills the program if the run is stopped. Its signal ends the supervisor's `waitpid`. Time spent waiting for
//! a CPU or a disk does not count towards a limit.
//!
//! An *interrupt* is a `SIGSTOP` that the program never receives. It comes at a real time, so it must not change the
//! result of a call. The watchdog therefore sends one only when the thread is known to have left its last traced call.

use std::{
    env, io, mem,
    sync::{
        Arc, LazyLock, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use super::{
    sys::{self, Pid},
    tracee::proc_file,
};

const PERIOD: Duration = Duration::from_millis(10);
/// The time between two interrupts of one run grows by this much, up to [`PERIOD`].
const INTERVAL_STEP: Duration = Duration::from_micros(100);
/// The CPU time that a thread may use between two traced calls.
pub(crate) const BUSY_MAX: Duration = Duration::from_secs(10);
/// How long a thread may sleep in a call that is not expected to block.
const BLOCKED_MAX: Duration = Duration::from_secs(5);

/// Multiplies the limits, for a machine that is emulated.
pub(super) static FACTOR: LazyLock<u32> = LazyLock::new(|| {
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

/// Whether the running thread may be interrupted.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Interrupt {
    #[default]
    Forbidden,
    /// The thread may still be in a call, until it has used time in user mode.
    AfterUserTime,
    Allowed,
    Sent,
}

#[derive(Default)]
struct Shared {
    run: Mutex<Run>,
    verdict: OnceLock<Verdict>,
}

/// The time between a resumption of a thread and its next stop.
#[derive(Clone, Copy, Default)]
struct Run {
    number: u64,
    /// Zero if no thread is running.
    pid: Pid,
    tid: Pid,
    interrupt: Interrupt,
}

/// The handle of the thread, which ends within one period of the drop.
pub(crate) struct Watchdog(Arc<Shared>);

impl Watchdog {
    #[expect(clippy::disallowed_methods, reason = "the watchdog works in real time")]
    pub fn start(stop: Arc<AtomicBool>) -> io::Result<Self> {
        let shared = Arc::<Shared>::default();
        let weak = Arc::downgrade(&shared);
        thread::Builder::new().name("watchdog".into()).spawn(move || {
            let mut observer = Observer::default();
            while let Some(shared) = weak.upgrade() {
                observer.check(&shared, &stop);
                observer.interval = PERIOD.min(observer.interval + INTERVAL_STEP);
                thread::sleep(observer.interval);
            }
        })?;
        Ok(Self(shared))
    }

    /// Records which thread is running. Zeros mean none.
    pub fn watch(&self, pid: Pid, tid: Pid) {
        let mut run = self.0.run();
        *run = Run { number: run.number + 1, pid, tid, interrupt: Interrupt::Forbidden };
    }

    pub(super) fn permit(&self, interrupt: Interrupt) {
        self.0.run().interrupt = interrupt;
    }

    /// Ends the permission, and returns whether an interrupt was sent.
    pub(super) fn take_interrupt(&self) -> bool {
        mem::take(&mut self.0.run().interrupt) == Interrupt::Sent
    }

    /// Returns the reason for the kill, if a limit was exceeded.
    pub fn verdict(&self) -> Option<&Verdict> {
        self.0.verdict.get()
    }
}

impl Shared {
    fn run(&self) -> MutexGuard<'_, Run> {
        self.run.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The lock keeps the supervisor from handling a stop without knowing of the signal.
    fn interrupt(&self, observed: Run) {
        let mut run = self.run();
        if run.number == observed.number && run.interrupt == observed.interrupt {
            run.interrupt = Interrupt::Sent;
            sys::stop_thread(run.pid, run.tid);
        }
    }
}

/// The watchdog's observations of the latest [`Run`].
#[derive(Default)]
struct Observer {
    number: u64,
    cpu_at_start: Duration,
    user_time_at_start: Duration,
    blocked: Duration,
    /// The time since the last check.
    interval: Duration,
}

impl Observer {
    fn check(&mut self, shared: &Shared, stop: &AtomicBool) {
        let run = *shared.run();
        if run.pid == 0 {
            return;
        }
        if run.interrupt == Interrupt::Allowed {
            return if stop.load(SeqCst) { sys::kill(run.pid, libc::SIGKILL) } else { shared.interrupt(run) };
        }
        if run.number != self.number {
            *self = Self {
                number: run.number,
                cpu_at_start: sys::cpu_time(run.pid),
                user_time_at_start: sys::user_time(run.pid),
                blocked: Duration::ZERO,
                // Programs that spin often do so several times in a row.
                interval: self.interval * 2,
            };
            return;
        }
        if run.interrupt == Interrupt::AfterUserTime && sys::user_time(run.pid) > self.user_time_at_start {
            self.interval = Duration::ZERO;
            return shared.interrupt(run);
        }

        if proc_file(run.tid, "status").contains("State:\tS") {
            self.blocked += self.interval / *FACTOR;
        }
        let is_busy = sys::cpu_time(run.pid).saturating_sub(self.cpu_at_start) / *FACTOR > BUSY_MAX;
        if is_busy || self.blocked > BLOCKED_MAX {
            let limit = if is_busy { Limit::Busy } else { Limit::Blocked };
            shared.verdict.get_or_init(|| Verdict { limit, thread_name: proc_file(run.tid, "comm") });
        } else if !stop.load(SeqCst) {
            return;
        }
        sys::kill(run.pid, libc::SIGKILL);
    }
}
