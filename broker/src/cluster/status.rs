//! The depths, message counters and first messages of queues, as seen by this node.

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::{
    platform::{GroupId, Platform},
    queue::{Delivery, Effect, QueueState},
    routing::QueueSpec,
};

/// A queue's message counters since this node started. Entries skipped by installing a snapshot are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub published: u64,
    /// Messages delivered to consumers or by `basic.get`.
    pub delivered: u64,
    /// Deliveries of messages that had been delivered before.
    pub redelivered: u64,
    /// Messages permanently removed: acked, rejected or dropped.
    pub settled: u64,
    /// Deliveries by `basic.get`. Not sent between nodes.
    #[serde(skip)]
    pub got: u64,
}

impl Traffic {
    pub(super) fn count(&mut self, published: u64, effects: &[Effect]) {
        self.published += published;
        for effect in effects {
            match effect {
                Effect::Assigned { count, consumer, .. } => {
                    self.delivered += 1;
                    self.got += u64::from(consumer.is_none());
                    self.redelivered += u64::from(*count > 0);
                }
                Effect::Settled { .. } => self.settled += 1,
                Effect::SettledAll { numbers } => self.settled += numbers.end() - numbers.start() + 1,
                _ => {}
            }
        }
    }
}

/// A queue's current depth, size and counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    pub ready: u64,
    /// Messages delivered and not yet acked.
    pub unacked: u64,
    pub consumers: u64,
    /// The total size of message bodies and properties.
    pub bytes: u64,
    pub traffic: Traffic,
    /// Body bytes of ready messages and of unacked messages, in that order. Not sent between nodes.
    #[serde(skip)]
    pub bodies: [u64; 2],
    /// Message bytes in memory. Not sent between nodes.
    #[serde(skip)]
    pub bytes_in_memory: u64,
    /// Dead letters not yet forwarded to all their target queues. Not sent between nodes.
    #[serde(skip)]
    pub dead_letters: u64,
}

impl QueueStatus {
    pub(super) fn of(state: &QueueState, traffic: Traffic) -> Self {
        Self {
            ready: state.ready_count(),
            unacked: state.unacked_count(),
            consumers: state.consumer_count(),
            bytes: state.bytes(),
            traffic,
            bodies: state.bytes_of_bodies(),
            bytes_in_memory: state.bytes_in_memory(),
            dead_letters: state.dead_numbers().len() as u64,
        }
    }
}

/// The name, declaration and status of a transient queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalQueue {
    /// The full name, in the form used by the metadata.
    pub name: String,
    pub spec: QueueSpec,
    pub status: QueueStatus,
}

impl<P: Platform> Cluster<P> {
    /// Returns the status of the local replica, which may be stale, or `None` if there is no replica.
    pub(crate) fn queue_status(&self, group: GroupId) -> Option<QueueStatus> {
        let queues = self.inner.queues.borrow();
        queues.get(&group).map(|queue| QueueStatus::of(&queue.state, queue.traffic))
    }

    /// Returns the first `count` ready messages of a local replica or a local transient queue, and the number of all
    /// its ready messages. The queue does not change.
    pub(crate) fn peek(&self, group: GroupId, count: usize) -> Option<(Vec<Delivery>, u64)> {
        let replicas = self.inner.queues.borrow();
        let transient = self.inner.transient.borrow();
        let state = match replicas.get(&group) {
            Some(replica) => &replica.state,
            None => transient.local_state(group)?.1,
        };
        Some((state.peek(count), state.ready_count()))
    }

    /// Returns the transient queues hosted on this node.
    pub(crate) fn local_queues(&self) -> Vec<LocalQueue> {
        self.inner.transient.borrow().local_queues()
    }
}
