//! Attributes the supervisors' [`Effort`] to the kinds of the programs' calls, for `ferret bench`.

use std::{
    mem,
    sync::{Mutex, PoisonError},
};

use crate::guest::{
    call::{Call, WaitKind},
    effort::Effort,
};

/// The sums of the supervisors that have ended.
static TOTALS: Mutex<[CallCost; CallKind::ALL.len()]> = Mutex::new([CallCost::ZERO; CallKind::ALL.len()]);

/// A kind of system call, or the work between calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallKind {
    Futex,
    /// `poll`, `select` and `epoll_wait`.
    Poll,
    /// A read or a write of a socket or a pipe.
    Transfer,
    /// A call on a path or a regular file.
    File,
    Other,
    /// A call that was answered inside the program.
    Local,
    /// The choice of threads, and the relay of connections. It has no calls of its own.
    Scheduling,
}

/// The calls of one kind, and the work for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallCost {
    pub calls: u64,
    pub effort: Effort,
}

pub(crate) struct Tally {
    costs: [CallCost; CallKind::ALL.len()],
    /// The work of the thread up to here has been attributed, or belongs to another supervisor.
    mark: Effort,
}

impl CallKind {
    pub const ALL: [Self; 7] =
        [Self::Futex, Self::Poll, Self::Transfer, Self::File, Self::Other, Self::Local, Self::Scheduling];

    pub fn name(self) -> &'static str {
        match self {
            Self::Futex => "futex",
            Self::Poll => "poll",
            Self::Transfer => "transfer",
            Self::File => "file",
            Self::Other => "other",
            Self::Local => "local",
            Self::Scheduling => "scheduling",
        }
    }

    pub(crate) fn of_wait(kind: WaitKind) -> Self {
        match kind {
            WaitKind::Futex { .. } => Self::Futex,
            WaitKind::Poll | WaitKind::Select | WaitKind::Epoll => Self::Poll,
            WaitKind::Transfer => Self::Transfer,
            _ => Self::Other,
        }
    }

    /// A transfer `is_quiet` if it is on a regular file.
    pub(crate) fn of_call(call: Call, is_quiet: bool) -> Self {
        match call {
            Call::Futex => Self::Futex,
            Call::Wait(kind, _) => Self::of_wait(kind),
            Call::Transfer(_) if !is_quiet => Self::Transfer,
            Call::Transfer(_) | Call::File(_) | Call::Sync | Call::SyncFile => Self::File,
            _ => Self::Other,
        }
    }
}

impl CallCost {
    const ZERO: Self = Self { calls: 0, effort: Effort { stops: 0, own_calls: 0 } };
}

impl Tally {
    pub fn new() -> Self {
        Self { costs: [CallCost::ZERO; CallKind::ALL.len()], mark: Effort::of_thread() }
    }

    pub fn cost(&self, kind: CallKind) -> CallCost {
        self.costs[kind as usize]
    }

    /// Ignores the work since the last attribution.
    pub fn resume(&mut self) {
        self.mark = Effort::of_thread();
    }

    /// Attributes the work since the last attribution.
    pub fn add_work(&mut self, kind: CallKind) {
        let now = Effort::of_thread();
        self.costs[kind as usize].effort += now - mem::replace(&mut self.mark, now);
    }

    pub fn add_local_calls(&mut self, count: u64) {
        self.costs[CallKind::Local as usize].calls += count;
    }

    /// Like [`Self::add_work`], for a new call.
    pub fn add_call(&mut self, kind: CallKind) {
        self.costs[kind as usize].calls += 1;
        self.add_work(kind);
    }
}

impl Drop for Tally {
    fn drop(&mut self) {
        let mut totals = TOTALS.lock().unwrap_or_else(PoisonError::into_inner);
        for (total, own) in totals.iter_mut().zip(self.costs) {
            total.calls += own.calls;
            total.effort += own.effort;
        }
    }
}

/// Returns the costs of all supervisors of this process that have ended since the last call.
pub fn take_call_costs() -> Vec<(CallKind, CallCost)> {
    let mut totals = TOTALS.lock().unwrap_or_else(PoisonError::into_inner);
    CallKind::ALL.into_iter().zip(mem::replace(&mut *totals, [CallCost::ZERO; CallKind::ALL.len()])).collect()
}
