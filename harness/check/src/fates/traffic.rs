//! What the clients of a run have seen. An adapter fills in these tables, and interprets nothing.

use std::time::Duration;

use ferret_events::{ChannelId, Nanos, QueueId, operator::OperatorEffects};

use crate::fates::{Discard, RemovalCause, TimeRange};

#[derive(Default)]
pub struct ObservedTraffic {
    /// In the order in which they were sent. Other code names a message by its index here.
    pub messages: Vec<SentMessage>,
    /// By [`QueueId`].
    pub queues: Vec<ObservedQueue>,
    /// When the last fault had ended.
    pub healed: Nanos,
    /// The observation is complete up to this time.
    pub end: Nanos,
}

impl ObservedTraffic {
    pub(crate) fn queue(&self, queue: QueueId) -> &ObservedQueue {
        &self.queues[queue.0 as usize]
    }
}

/// One publish.
pub struct SentMessage {
    pub sent: Nanos,
    pub channel: ChannelId,
    pub answer: PublishAnswer,
    /// The queues to which its exchange may route it.
    pub targets: Vec<RouteTarget>,
    /// When it entered those queues.
    pub entered: TimeRange,
    /// How long a delayed exchange holds it.
    pub delay: Option<Duration>,
    /// Its `expiration` property.
    pub ttl: Option<Duration>,
    /// Whether the publisher has sent an `x-death` header.
    pub has_own_deaths: bool,
    /// From all queues, in the order of their arrival.
    pub deliveries: Vec<SeenDelivery>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PublishAnswer {
    /// By `basic.ack` or `tx.commit-ok`.
    Confirmed,
    Nacked,
    RolledBack,
    /// The publisher asked for a confirm, and got none.
    Missing,
    /// The channel uses neither confirms nor transactions.
    NotRequested,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RouteTarget {
    pub queue: QueueId,
    pub certainty: Certainty,
}

/// Whether a queue, a binding or a whole route existed at some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    /// The object was being created or removed concurrently, so it may or may not have existed.
    Racing,
    /// The object was created at an unknown time by a client that Ferret does not observe.
    Unobserved,
    Certain,
}

/// A `basic.deliver` or a `basic.get-ok`.
pub struct SeenDelivery {
    /// The adapter's number for it. A [`Proof`](crate::fates::Proof) names it by this.
    pub id: usize,
    pub queue: QueueId,
    /// The queue still had the message at this time.
    pub dispatched_after: Nanos,
    pub received: Nanos,
    pub is_redelivered: bool,
    /// How often the message had returned to the queue, if the delivery has an exact count.
    pub returns: Option<u64>,
    /// The entries of `x-death` that the broker has added, the latest first. The older ones may be missing.
    pub deaths: Vec<Death>,
    /// Whether the final drain received it.
    pub is_drained: bool,
    /// `None` if the client still held it at the end.
    pub release: Option<Release>,
}

/// One entry of the `x-death` header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Death {
    /// `None` for a queue that the run does not know.
    pub queue: Option<QueueId>,
    pub reason: Discard,
    pub count: u64,
}

/// How a client gave up a delivery.
#[derive(Clone, Copy)]
pub struct Release {
    pub kind: ReleaseKind,
    pub at: Nanos,
    /// By this time, the queue had applied it or had taken the message back.
    pub applied_by: Option<Nanos>,
    /// Whether the queue has certainly applied it. The end of a channel can overtake an ack or a reject.
    pub is_certain: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseKind {
    Acked,
    /// By `basic.reject` or `basic.nack`, without requeue.
    Rejected,
    /// By the consumer, or by the end of its channel.
    Requeued,
}

impl SeenDelivery {
    pub(crate) fn release_of_kind(&self, kind: ReleaseKind) -> Option<Release> {
        self.release.filter(|release| release.kind == kind)
    }

    pub(crate) fn is_certainly(&self, kind: ReleaseKind) -> bool {
        self.release_of_kind(kind).is_some_and(|release| release.is_certain)
    }

    pub(crate) fn is_rejected(&self) -> bool {
        self.release_of_kind(ReleaseKind::Rejected).is_some()
    }

    /// Returns the queue that has dead-lettered the message last, according to the broker.
    pub(crate) fn latest_source(&self) -> Option<QueueId> {
        self.deaths.first()?.queue
    }

    /// Returns why `queue` had dead-lettered the message, according to the broker.
    pub(crate) fn death_in(&self, queue: QueueId) -> Option<Discard> {
        self.deaths.iter().find(|death| death.queue == Some(queue)).map(|death| death.reason)
    }
}

#[derive(Default)]
pub struct ObservedQueue {
    /// Whether messages of one priority level leave it in the order of their arrival.
    pub keeps_order: bool,
    /// It had no ready message at some time in each range, as a `basic.get-empty` shows.
    pub found_empty: Vec<TimeRange>,
    /// In these ranges, no fault was active, and a consumer with free credit received nothing.
    pub idle: Vec<TimeRange>,
    /// The chances to send deliveries that never arrive. Those messages return to the queue.
    pub lost_deliveries: Vec<BlindSpot>,
    /// The same for clients that need not ack. Those messages are gone.
    pub lost_without_acks: Vec<BlindSpot>,
    /// The ranges in which it may still serve a client that has gone without closing its connection.
    pub dead_clients: Vec<TimeRange>,
    /// In the order of their times.
    pub removals: Vec<QueueRemoval>,
    /// The shovels that read from it.
    pub shovels: Vec<ShovelRoute>,
    /// Until this time, it may have had messages that are not in the tables.
    pub has_other_messages_until: Option<Nanos>,
    /// `None` if the final drain has not tried to empty it.
    pub drain: Option<DrainTimes>,
}

impl ObservedQueue {
    /// Adds the purges, deletes and shovels of an operator that concern the queue `id`.
    pub fn add_operator_effects(&mut self, id: QueueId, effects: &OperatorEffects) {
        for removal in effects.removals.iter().filter(|removal| removal.queue == id) {
            let cause = if removal.is_delete { RemovalCause::OperatorDelete } else { RemovalCause::OperatorPurge };
            let range = TimeRange::between(removal.from, removal.to);
            let place = self.removals.partition_point(|other| other.range.from <= range.from);
            self.removals.insert(place, QueueRemoval { range, cause, messages: Some(removal.messages) });
        }

        for shovel in effects.shovels_from(id) {
            self.shovels.push(ShovelRoute {
                range: TimeRange { from: shovel.from, to: shovel.to },
                destinations: effects.destinations_of(shovel).collect(),
                leaves_run: shovel.leaves_run,
            });
        }

        // The moved messages count towards its limits, and no client knows how long they stay.
        if effects.leads_to(id) {
            self.has_other_messages_until = Some(Nanos(u64::MAX));
        }
    }
}

/// A range in which a queue can have sent deliveries that no client received.
#[derive(Clone, Copy)]
pub struct BlindSpot {
    pub range: TimeRange,
    /// The client's prefetch, or 1 for a `basic.get`. `None` is no limit.
    pub deliveries_max: Option<u64>,
}

/// A purge or a delete.
#[derive(Clone, Copy)]
pub struct QueueRemoval {
    pub range: TimeRange,
    pub cause: RemovalCause,
    /// The number of ready messages that the broker reported.
    pub messages: Option<u32>,
}

/// Where a shovel takes the messages of a queue while it runs.
#[derive(Clone)]
pub struct ShovelRoute {
    pub range: TimeRange,
    /// Each message must reach at least one of these, unless the route `leaves_run`.
    pub destinations: Vec<QueueId>,
    /// Whether it also leads to a queue that the run does not know.
    pub leaves_run: bool,
}

#[derive(Clone, Copy)]
pub struct DrainTimes {
    /// When the drain first found the queue empty after its last delivery.
    pub emptied: Nanos,
    /// When the drain began to look at the queue for the last time.
    pub last_look: Nanos,
    pub ended: Nanos,
}
