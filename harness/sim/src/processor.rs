//! The slow CPU fault: each task poll occupies the machine's processor for a fixed time.
//!
//! One processor serves all tasks in the order in which they were woken. Tasks wait while it is busy, so on average at
//! most 1/cost polls run per second. Without the fault, polls take no time.
//!
//! A poll takes effect when it begins, and its cost is charged afterwards. Time is allocated in 1 ms slices, the
//! resolution of the engine's timers. All polls in one slice run at the same instant.
//!
//! Not modelled: polls with different costs, multiple processors and preemption.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
    task::Waker,
    time::Duration,
};

/// The length of a time slice. A poll may start if the processor becomes free within this time.
const SLICE_NS: u64 = 1_000_000;

/// Whether a task is queued for the processor, or has been granted its next poll.
#[derive(Default)]
pub(super) struct TaskSlot {
    queued: Cell<bool>,
    granted: Cell<bool>,
}

struct Waiter {
    turn: Rc<TaskSlot>,
    waker: Waker,
    since: u64,
}

/// Counters of the effects of a slow processor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProcessorCounters {
    /// Polls that had to wait for the processor. `delayed_for` is their total wait.
    pub polls_delayed: u64,
    pub delayed_for: Duration,
}

#[derive(Default)]
pub(super) struct Processor {
    /// The cost of one poll in nanoseconds. 0 if the processor is not slowed.
    cost: Cell<u64>,
    busy_until: Cell<u64>,
    waiting: RefCell<VecDeque<Waiter>>,
    counters: Cell<ProcessorCounters>,
}

impl Processor {
    pub(super) fn counters(&self) -> ProcessorCounters {
        self.counters.get()
    }

    pub(super) fn is_slow(&self) -> bool {
        self.cost.get() > 0
    }

    /// Sets the cost of a poll. Zero ends the fault and wakes all waiting tasks.
    pub(super) fn set_cost(&self, now: u64, cost: Duration) {
        self.cost.set(cost.as_nanos() as u64);
        self.busy_until.set(now);
        if cost.is_zero() {
            self.grant(now);
        }
    }

    /// Returns whether a task may be polled now. If not, the task is queued until a call to [`Self::grant`] wakes it.
    pub(super) fn admit(&self, now: u64, turn: &Rc<TaskSlot>, waker: &Waker) -> bool {
        if turn.granted.take() {
            return true;
        }
        if turn.queued.get() {
            return false;
        }
        if self.waiting.borrow().is_empty() && self.has_capacity(now) {
            self.charge(now);
            return true;
        }
        turn.queued.set(true);
        let waiting = Waiter { turn: Rc::clone(turn), waker: waker.clone(), since: now };
        self.waiting.borrow_mut().push_back(waiting);
        false
    }

    fn has_capacity(&self, now: u64) -> bool {
        self.cost.get() == 0 || self.busy_until.get() < now + SLICE_NS
    }

    fn charge(&self, now: u64) {
        self.busy_until.set(self.busy_until.get().max(now) + self.cost.get());
    }

    /// Wakes as many waiting tasks as fit in the current slice. If tasks remain queued, returns when the processor is
    /// next free.
    pub(super) fn grant(&self, now: u64) -> Option<u64> {
        while self.has_capacity(now) {
            let Waiter { turn, waker, since } = self.waiting.borrow_mut().pop_front()?;
            self.charge(now);
            let mut counters = self.counters.get();
            counters.polls_delayed += 1;
            counters.delayed_for += Duration::from_nanos(now - since);
            self.counters.set(counters);
            turn.queued.set(false);
            turn.granted.set(true);
            waker.wake();
        }
        (!self.waiting.borrow().is_empty()).then(|| self.busy_until.get())
    }

    /// Discards all waiting tasks after the process has ended.
    pub(super) fn clear(&self) {
        self.waiting.take();
    }
}
