//! Pins the supervisor's thread, and so its programs, to one CPU.
//!
//! Only one of them runs at a time, and a switch on one CPU is much cheaper than waking another. Determinism does not
//! depend on this.

use std::{
    cell::RefCell,
    rc::{Rc, Weak},
    sync::atomic::{AtomicUsize, Ordering::SeqCst},
};

use rustix::thread::{CpuSet, sched_getaffinity, sched_getcpu, sched_setaffinity};

/// The number of this process's pinned threads on each CPU.
static USERS: [AtomicUsize; CpuSet::MAX_CPU] = [const { AtomicUsize::new(0) }; CpuSet::MAX_CPU];

thread_local! {
    static PINNED: RefCell<Weak<Pinned>> = RefCell::default();
}

/// Restores the thread's affinity when it is dropped.
pub(crate) struct Pinned {
    cpu: usize,
    allowed: CpuSet,
}

impl Pinned {
    /// Pins the calling thread until its last supervisor has dropped the result.
    pub fn of_thread() -> Option<Rc<Self>> {
        let pinned = PINNED.with_borrow(Weak::upgrade).or_else(|| Self::new().map(Rc::new))?;
        PINNED.set(Rc::downgrade(&pinned));
        Some(pinned)
    }

    /// Chooses the CPU with the fewest pinned threads. Among those it prefers the kernel's current choice.
    fn new() -> Option<Self> {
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
