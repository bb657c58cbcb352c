//! Limits the pattern matching that a loop over many names does before other work gets a turn.
//!
//! Work is counted in steps, such as one state of an automaton at one position. The count depends
//! only on the pattern and the name, so simulations stay deterministic.
//!
//! A changed policy reaches the remaining queues at later ticks, and the name filter of a listing fails with 400.
//! Exchanges have no such budget: a listing, or a policy change where a policy sets `alternate-exchange`, matches all
//! of them at once.

use std::cell::Cell;

/// Steps that a task takes before it yields. They take a fraction of a tick.
const STEPS_PER_TICK: u64 = 1_000_000;

/// Steps that the name filter of one HTTP request may take.
const STEPS_PER_REQUEST: u64 = 30_000_000;

thread_local! {
    /// All steps taken on this thread. Only differences within one poll of one task are meaningful.
    static STEPS: Cell<u64> = const { Cell::new(0) };
}

/// An allowance of matching steps, counted from its creation. Do not hold it across an await.
pub(crate) struct MatchBudget {
    end: u64,
}

impl MatchBudget {
    /// Returns the budget for a loop that yields when the budget is spent and continues later.
    pub(crate) fn for_one_tick() -> Self {
        Self { end: STEPS.get() + STEPS_PER_TICK }
    }

    /// Returns the budget for an HTTP request, which fails when the budget is spent.
    pub(crate) fn for_one_request() -> Self {
        Self { end: STEPS.get() + STEPS_PER_REQUEST }
    }

    pub(crate) fn is_spent(&self) -> bool {
        STEPS.get() >= self.end
    }
}

pub(super) fn charge(steps: usize) {
    STEPS.set(STEPS.get() + steps as u64);
}

/// The steps that `work` takes.
#[cfg(test)]
pub(super) fn steps_of(work: impl FnOnce()) -> u64 {
    let before = STEPS.get();
    work();
    STEPS.get() - before
}
