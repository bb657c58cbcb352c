//! What a node knows of its queues beyond the metadata: how full they are, and how much has gone through them.

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::{
    platform::{GroupId, Platform},
    queue::{Effect, QueueState},
    routing::QueueSpec,
};

/// How many messages have gone through a queue since this node runs, as far as its replica has seen them: what a
/// snapshot brought was not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traffic {
    pub published: u64,
    /// Handed out, to consumers and by `basic.get`.
    pub delivered: u64,
    /// Of these, how many not for the first time.
    pub redelivered: u64,
    /// Gone for good: acked, rejected, dropped.
    pub settled: u64,
    /// Of those handed out, how many by `basic.get`; nodes do not say it of each other's queues.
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

    /// Both together.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self {
            published: self.published + other.published,
            delivered: self.delivered + other.delivered,
            redelivered: self.redelivered + other.redelivered,
            settled: self.settled + other.settled,
            got: self.got + other.got,
        }
    }
}

/// A queue as it is now.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueStatus {
    pub ready: u64,
    /// Handed out and not acked.
    pub unacked: u64,
    pub consumers: u64,
    /// Of bodies and properties.
    pub bytes: u64,
    pub traffic: Traffic,
    /// Of bodies alone: of ready messages, and of those that are handed out. Nodes do not say it of each other's
    /// queues.
    #[serde(skip)]
    pub bodies: [u64; 2],
    /// How many bytes of messages are in memory, likewise.
    #[serde(skip)]
    pub bytes_in_memory: u64,
    /// Given up, and not yet in all queues that they go to, likewise.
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

/// A queue that lives on one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LocalQueue {
    /// As the metadata would call it.
    pub name: String,
    pub spec: QueueSpec,
    pub status: QueueStatus,
}

impl<P: Platform> Cluster<P> {
    /// This node's replica of a queue, however far behind that may be; `None` if it has none.
    pub(crate) fn queue_status(&self, group: GroupId) -> Option<QueueStatus> {
        let queues = self.inner.queues.borrow();
        queues.get(&group).map(|queue| QueueStatus::of(&queue.state, queue.traffic))
    }

    /// The queues that live on this node alone.
    pub(crate) fn local_queues(&self) -> Vec<LocalQueue> {
        self.inner.transient.borrow().all_here()
    }
}
