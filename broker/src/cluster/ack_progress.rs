//! Detects stalled consumers. A stalled consumer holds deliveries and settles none.
//!
//! The state is local to the consumer's node, and is only shown to operators. Time advances with the driver's ticks, so
//! deliveries and acks do not read the clock.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

/// A consumer is never reported as stalled before this time.
pub(crate) const STALL_MIN: Duration = Duration::from_secs(30);

/// A channel's id and a consumer tag. Unlike the consumer's id, these survive a revocation.
type Key = (u64, String);

/// The progress of this node's consumers with manual acks.
#[derive(Default)]
pub(crate) struct AckRegistry {
    /// The monotonic time of the last tick.
    now: Cell<Duration>,
    consumers: RefCell<BTreeMap<Key, Rc<Cell<Progress>>>>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    unacked: u32,
    /// The time of the last settle, or of the first delivery after the consumer held nothing.
    since: Duration,
    /// The longest wait that ended with a settle.
    wait_max: Duration,
}

/// A consumer's progress at one moment.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct AckStatus {
    pub(crate) unacked: u32,
    /// How long the consumer has held deliveries without settling any.
    pub(crate) wait: Duration,
    pub(crate) is_stalled: bool,
}

impl AckRegistry {
    pub(super) fn tick(&self, now: Duration) {
        self.now.set(now);
    }

    /// Registers a consumer until the returned tracker is dropped.
    pub(crate) fn track(self: &Rc<Self>, channel: u64, tag: &str) -> AckTracker {
        let key = (channel, tag.to_owned());
        let progress = Rc::default();
        self.consumers.borrow_mut().insert(key.clone(), Rc::clone(&progress));
        AckTracker { registry: Rc::clone(self), key, progress }
    }

    pub(crate) fn status(&self, channel: u64, tag: &str) -> Option<AckStatus> {
        let Progress { unacked, since, wait_max } = self.consumers.borrow().get(&(channel, tag.to_owned()))?.get();
        let wait = if unacked > 0 { self.now.get().saturating_sub(since) } else { Duration::ZERO };
        // A consumer whose earlier messages took long is slow, not stalled.
        Some(AckStatus { unacked, wait, is_stalled: wait >= STALL_MIN.max(2 * wait_max) })
    }
}

/// Records the deliveries and settles of one consumer.
pub(crate) struct AckTracker {
    registry: Rc<AckRegistry>,
    key: Key,
    progress: Rc<Cell<Progress>>,
}

impl AckTracker {
    pub(crate) fn delivered(&self) {
        self.progress.update(|it| {
            let since = if it.unacked == 0 { self.registry.now.get() } else { it.since };
            Progress { unacked: it.unacked + 1, since, ..it }
        });
    }

    /// Records the ack, nack or reject of one delivery.
    pub(crate) fn settled(&self) {
        let now = self.registry.now.get();
        self.progress.update(|it| Progress {
            unacked: it.unacked.saturating_sub(1),
            since: now,
            wait_max: it.wait_max.max(now.saturating_sub(it.since)),
        });
    }

    /// Records that the cluster has requeued all deliveries of the consumer.
    pub(crate) fn revoked(&self) {
        self.progress.update(|it| Progress { unacked: 0, ..it });
    }
}

impl Drop for AckTracker {
    fn drop(&mut self) {
        self.registry.consumers.borrow_mut().remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_stalled_at(registry: &AckRegistry, seconds: u64) -> bool {
        registry.tick(Duration::from_secs(seconds));
        registry.status(1, "worker").expect("it is tracked").is_stalled
    }

    #[test]
    fn the_wait_runs_from_the_first_delivery_until_a_revocation() {
        let registry = Rc::<AckRegistry>::default();
        let tracker = registry.track(1, "worker");
        assert!(!is_stalled_at(&registry, 100));
        tracker.delivered();
        assert!(!is_stalled_at(&registry, 129));
        tracker.delivered();
        assert!(is_stalled_at(&registry, 130));
        tracker.revoked();
        assert!(!is_stalled_at(&registry, 200));
        drop(tracker);
        assert_eq!(registry.status(1, "worker"), None);
    }

    #[test]
    fn a_slow_consumer_gets_twice_its_longest_wait() {
        let registry = Rc::<AckRegistry>::default();
        let tracker = registry.track(1, "worker");
        tracker.delivered();
        assert!(is_stalled_at(&registry, 50));
        tracker.settled();
        tracker.delivered();
        assert!(!is_stalled_at(&registry, 149));
        assert!(is_stalled_at(&registry, 150));
    }
}
