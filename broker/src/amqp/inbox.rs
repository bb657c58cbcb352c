//! The queue of requests from a connection's reader to one channel, bounded by memory use.

use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
};

use tokio::sync::Notify;

use super::content::Request;

/// The connection stops reading when a channel has this many bytes of queued requests.
const LIMIT: usize = 1 << 20;

#[derive(Default)]
pub(super) struct Inbox {
    /// Queued requests, each with the number of the first metadata barrier that starts after its arrival.
    requests: RefCell<VecDeque<(u64, Request)>>,
    bytes: Cell<usize>,
    /// The channel has ended: requests are dropped.
    closed: Cell<bool>,
    arrived: Notify,
    taken: Notify,
}

impl Inbox {
    /// Queues a request, even if it exceeds the limit. The reader must await [`Self::wait_for_space`] before reading
    /// more.
    pub(super) fn push(&self, barrier: u64, request: Request) {
        if self.closed.get() {
            return;
        }
        self.bytes.set(self.bytes.get() + request.memory_bytes());
        self.requests.borrow_mut().push_back((barrier, request));
        self.arrived.notify_one();
    }

    pub(super) fn pop(&self) -> Option<(u64, Request)> {
        let (barrier, request) = self.requests.borrow_mut().pop_front()?;
        self.bytes.set(self.bytes.get() - request.memory_bytes());
        self.taken.notify_one();
        Some((barrier, request))
    }

    /// Undoes a [`Self::pop`].
    #[cfg(feature = "planted-bugs")]
    pub(super) fn put_back(&self, barrier: u64, request: Request) {
        self.bytes.set(self.bytes.get() + request.memory_bytes());
        self.requests.borrow_mut().push_front((barrier, request));
    }

    /// Drops all queued requests and any that are pushed later.
    pub(super) fn close(&self) {
        self.closed.set(true);
        self.requests.borrow_mut().clear();
        self.bytes.set(0);
        self.taken.notify_one();
    }

    /// Waits until there is a request. One task at a time may wait.
    pub(super) async fn wait_for_request(&self) {
        while self.requests.borrow().is_empty() {
            self.arrived.notified().await;
        }
    }

    /// Waits until less than the limit is queued. One task at a time may wait.
    pub(super) async fn wait_for_space(&self) {
        while self.bytes.get() >= LIMIT {
            self.taken.notified().await;
        }
    }

    pub(super) fn has_space(&self) -> bool {
        self.bytes.get() < LIMIT
    }
}
