//! Pins the supervisor's thread, and so its programs, to one CPU.
//!
//! Only one of them runs at a time, and a switch on one CPU is much cheaper than waking another. Determinism does not
//! depend on this.

use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

/// The number of this process's supervisors on each CPU.
static USERS: [AtomicUsize; CpuSet::MAX_CPU] = [const { AtomicUsize::new(0) }; CpuSet::MAX_CPU];

/// Restores the thread's affinity when it is dropped.
pub(crate) struct Pinned {
    cpu: usize,
    allowed: CpuSet,
}

impl Pinned {
    /// Chooses the CPU with the fewest supervisors. Among those it prefers the kernel's current choice.
    pub fn new() -> Option<Self> {
        let allowed = sched_getaffinity(None).ok()?;
        let current = sched_getcpu();
        let pinned = loop {
            let cpus = (0..CpuSet::MAX_CPU).filter(|cpu| allowed.is_set(*cpu));
            let (users, _, cpu) = cpus.map(|cpu| (USERS[cpu].load(SeqCst), cpu != current, cpu)).min()?;
            if USERS[cpu].compare_exchange(users, users + 1, SeqCst, SeqCst).is_ok() {
                break Self { cpu, allowed };
            }
        };
        let mut only = CpuSet::new();
        only.set(pinned.cpu);
        sched_setaffinity(None, &only).ok().map(|()| pinned)
    }
}

impl Drop for Pinned {
    fn drop(&mut self) {
        USERS[self.cpu].fetch_sub(1, SeqCst);
        let _ = sched_setaffinity(None, &self.allowed);
    }
}
