//! Limits on memory that several tasks share.
//!
//! A budget only counts. Its user decides whether to wait or to refuse when the limit is exceeded. A connection can
//! have a budget that is nested in a node-wide budget.
//!
//! Each stage of a message has a node-wide limit, which it can exceed by one message. With M for `--memory` and S for
//! the largest message, they add up to about 9 M + 2 S + 32 MiB:
//!
//! - Unfinished bodies, and open transactions: M + S each.
//! - Requests that wait for their channel, messages in queues, and output buffers: M each.
//! - Messages submitted to durable queues and not yet applied: M, at least 32 MiB. The log encodes them once more.
//! - Replication logs: M / 2, at least 32 MiB.
//! - Copies of large fanouts in flight: M / 4, between 1 and 32 MiB.
//! - Deliveries that wait for a slow consumer: M / 4.
//! - HTTP bodies and fetched messages: M, between 8 MiB and 1 GiB.
//! - Pages read from disk: 32 MiB.
//!
//! No budget covers the fixed costs: up to about 1 MiB for an AMQP connection, 400 KiB for an HTTP connection, a few
//! KiB for a channel, and a few hundred bytes for an unacknowledged delivery.

use std::{cell::Cell, rc::Rc};

use tokio::sync::Notify;

/// Bytes that a nested budget may use even when its parent is exceeded, so that small messages keep flowing.
pub(crate) const GUARANTEED_BYTES: u64 = 256 << 10;

/// A count of bytes in use, with a limit.
#[derive(Debug)]
pub(crate) struct Budget {
    used: Cell<u64>,
    limit: Cell<u64>,
    /// Every charge also counts against this budget.
    parent: Option<Rc<Budget>>,
    /// The number of tasks waiting on `released`. If it is zero, a release skips the notification.
    waiters: Cell<usize>,
    /// The number of nested budgets that are waiting for this budget while they use no bytes themselves.
    starved: Cell<usize>,
    released: Notify,
}

impl Budget {
    pub(crate) fn new(limit: u64) -> Rc<Self> {
        Self::with_parent(limit, None)
    }

    /// A budget whose charges also count against this one.
    pub(crate) fn nested(self: &Rc<Self>, limit: u64) -> Rc<Self> {
        Self::with_parent(limit, Some(Rc::clone(self)))
    }

    fn with_parent(limit: u64, parent: Option<Rc<Self>>) -> Rc<Self> {
        let (used, waiters, starved) = Default::default();
        Rc::new(Self { used, limit: Cell::new(limit), parent, waiters, starved, released: Notify::new() })
    }

    /// Counts `bytes` until the result is dropped, even beyond the limit.
    pub(crate) fn charge(self: &Rc<Self>, bytes: usize) -> Charge {
        let mut charge = Charge { budget: Rc::clone(self), bytes: 0 };
        charge.resize(bytes);
        charge
    }

    pub(crate) fn used(&self) -> u64 {
        self.used.get()
    }

    pub(crate) fn limit(&self) -> u64 {
        self.limit.get()
    }

    /// Sets the limit of a budget that is not in use yet.
    pub(crate) fn set_limit(&self, limit: u64) {
        self.limit.set(limit);
    }

    pub(crate) fn is_exceeded(&self) -> bool {
        self.used() > self.limit()
    }

    /// Waits until the limit is no longer exceeded. Cancel-safe.
    pub(crate) async fn wait_until_within_limit(&self) {
        while self.is_exceeded() {
            self.wait_for_release().await;
        }
    }

    /// Whether `bytes` more may be used: this budget is not exceeded, and either its parent is not exceeded or the
    /// bytes fit into [`GUARANTEED_BYTES`].
    pub(crate) fn admits(&self, bytes: usize) -> bool {
        let is_guaranteed = self.used() + bytes as u64 <= GUARANTEED_BYTES;
        !self.is_exceeded() && (is_guaranteed || !self.parent.as_ref().is_some_and(|parent| parent.is_exceeded()))
    }

    /// Waits until [`Self::admits`] is true. Cancel-safe.
    pub(crate) async fn admission(&self, bytes: usize) {
        while !self.admits(bytes) {
            let Some(parent) = self.parent.as_ref().filter(|_| !self.is_exceeded()) else {
                self.wait_for_release().await;
                continue;
            };
            let _starved = (self.used() == 0).then(|| CounterGuard::new(&parent.starved));
            tokio::select! {
                biased;
                () = parent.wait_for_release() => {}
                () = self.wait_for_release() => {}
            }
        }
    }

    /// Returns whether a sibling budget is waiting for the shared parent although it uses no bytes.
    pub(crate) fn starves_others(&self) -> bool {
        self.parent.as_ref().is_some_and(|parent| parent.starved.get() > 0)
    }

    /// Waits for the next release that leaves the budget within its limit.
    async fn wait_for_release(&self) {
        let _waiter = CounterGuard::new(&self.waiters);
        self.released.notified().await;
    }

    fn change(&self, before: u64, after: u64) {
        self.used.set(self.used() + after - before);
        let has_made_room = after < before && !self.is_exceeded();
        if has_made_room && self.waiters.get() > 0 {
            self.released.notify_waiters();
        }
        if let Some(parent) = &self.parent {
            parent.change(before, after);
        }
    }
}

/// Bytes that count against a [`Budget`] until this value is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    budget: Rc<Budget>,
    bytes: u64,
}

impl Charge {
    pub(crate) fn resize(&mut self, bytes: usize) {
        self.budget.change(std::mem::replace(&mut self.bytes, bytes as u64), bytes as u64);
    }
}

impl PartialEq for Charge {
    fn eq(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.budget, &other.budget) && self.bytes == other.bytes
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.resize(0);
    }
}

/// Adds one to a counter until it is dropped.
struct CounterGuard<'a>(&'a Cell<usize>);

impl<'a> CounterGuard<'a> {
    fn new(counter: &'a Cell<usize>) -> Self {
        counter.update(|count| count + 1);
        Self(counter)
    }
}

impl Drop for CounterGuard<'_> {
    fn drop(&mut self) {
        self.0.update(|count| count - 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[test]
    fn an_exceeded_parent_leaves_each_nested_budget_its_guaranteed_bytes() {
        let node = Budget::new(MIB as u64);
        let first = node.nested(4 * MIB as u64);
        let second = node.nested(4 * MIB as u64);
        let charge = first.charge(2 * MIB);
        assert!(!first.admits(1) && !second.admits(MIB) && second.admits(GUARANTEED_BYTES as usize));
        drop(charge);
        assert!(node.used() == 0 && second.admits(10 * MIB));
    }
}
