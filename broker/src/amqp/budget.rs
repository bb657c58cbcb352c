//! Node-wide limits on the memory of messages that have not reached a queue yet.

use std::{cell::Cell, rc::Rc};

use tokio::sync::Notify;

/// A number of bytes that all connections share.
#[derive(Debug)]
pub(super) struct Budget {
    used: Cell<u64>,
    limit: u64,
    released: Notify,
}

impl Budget {
    pub(super) fn new(limit: u64) -> Rc<Self> {
        Rc::new(Self { used: Cell::new(0), limit, released: Notify::new() })
    }

    /// Counts `bytes` until the result is dropped, even beyond the limit.
    pub(super) fn charge(self: &Rc<Self>, bytes: usize) -> Charge {
        self.used.set(self.used.get() + bytes as u64);
        Charge { budget: Rc::clone(self), bytes: bytes as u64 }
    }

    pub(super) fn limit(&self) -> u64 {
        self.limit
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.used.get() > self.limit
    }

    /// Waits until the limit is no longer exceeded. Cancel-safe.
    pub(super) async fn room(&self) {
        while self.is_exceeded() {
            self.released.notified().await;
        }
    }
}

/// Bytes that count against a [`Budget`] until this value is dropped.
#[derive(Debug)]
pub(super) struct Charge {
    budget: Rc<Budget>,
    bytes: u64,
}

impl PartialEq for Charge {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.budget, &other.budget) && self.bytes == other.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let was_exceeded = self.budget.is_exceeded();
        self.budget.used.set(self.budget.used.get() - self.bytes);
        if was_exceeded && !self.budget.is_exceeded() {
            self.budget.released.notify_waiters();
        }
    }
}
