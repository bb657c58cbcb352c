//! Measures each queue's availability as clients see it: outages, recovery time, and the lowest throughput in one
//! second.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, Event, EventKind, MessageId, Nanos, PublishOutcome, QueueId};
use ferret_record::{AvailabilityByQueue, AvailabilityTracker, Latency, Outcome, Recovery};

use super::{PendingRequest, report_outcome};

const SECOND_NS: u64 = 1_000_000_000;

#[derive(Default)]
pub(super) struct AvailabilityMeter {
    /// Availability by publishes alone, and by publishes and gets together. An answered get does not end an outage for
    /// publishers, but a queue that confirms publishes is available even if a get is stuck.
    watches: [AvailabilityTracker; 2],
    clients: BTreeMap<ChannelId, u32>,
    getting: BTreeMap<ChannelId, PendingRequest>,
    any_get: bool,
    faults_ended: Vec<u64>,
    load_stopped: Option<Nanos>,
    /// The first message published to each queue during the load. `watched` holds the queues for which a client awaited
    /// a reply.
    first_messages: BTreeMap<QueueId, MessageId>,
    watched: BTreeSet<QueueId>,
    /// Publishes that reached no queue. They say nothing about a queue's availability.
    unrouted: BTreeSet<MessageId>,
    first_publish: Option<Nanos>,
    /// The number of confirms in each second since the first publish.
    seconds: Vec<u32>,
}

impl AvailabilityMeter {
    pub(super) fn answered(&mut self, at: Nanos, message: MessageId, sent: PendingRequest, outcome: PublishOutcome) {
        if self.unrouted.remove(&message) {
            return;
        }
        for watch in &mut self.watches {
            watch.answered(at.0, sent.queue.0, message.publisher.0, sent.at.0, report_outcome(outcome));
        }
        // A publish without confirms gets the outcome `Unknown` immediately, which says nothing about availability.
        let has_waited_for_reply = outcome != PublishOutcome::Unknown || at != sent.at;
        if self.load_stopped.is_none() && has_waited_for_reply {
            self.watched.insert(sent.queue);
        }
        if let Some(first) = self.first_publish.filter(|_| outcome == PublishOutcome::Confirmed) {
            let second = usize::try_from((at.0 - first.0) / SECOND_NS).expect("a run is not that long");
            self.seconds.resize(self.seconds.len().max(second + 1), 0);
            self.seconds[second] += 1;
        }
    }

    pub(super) fn observe(&mut self, &Event { at, ref kind }: &Event) {
        let loading = self.load_stopped.is_none();
        match *kind {
            EventKind::ChannelOpened { client, channel, .. } => {
                self.watches.iter_mut().for_each(|watch| watch.connected(at.0, client.0));
                self.clients.insert(channel, client.0);
            }
            EventKind::Unowed { message } => _ = self.unrouted.insert(message),
            EventKind::Publish { message, queue, .. } if !self.unrouted.contains(&message) => {
                self.watches.iter_mut().for_each(|watch| watch.published(at.0, queue.0));
                self.first_publish.get_or_insert(at);
                if loading {
                    self.first_messages
                        .entry(queue)
                        .and_modify(|first| *first = message.min(*first))
                        .or_insert(message);
                }
            }
            // Ignore the gets of the final drain, which runs after the load.
            EventKind::Get { channel, queue, .. } if loading => {
                self.any_get = true;
                self.watched.insert(queue);
                self.getting.insert(channel, PendingRequest { at, queue });
                self.watches[1].published(at.0, queue.0);
            }
            EventKind::GetReply { channel, .. } => self.get_answered(at, channel, Outcome::Confirmed),
            EventKind::ChannelLost { channel, .. } => self.get_answered(at, channel, Outcome::Unknown),
            EventKind::FaultEnded { .. } => {
                self.watches.iter_mut().for_each(|watch| watch.fault_ended(at.0));
                self.faults_ended.push(at.0);
            }
            EventKind::LoadStopped => {
                self.watches.iter_mut().for_each(|watch| watch.load_stopped(at.0));
                self.load_stopped = Some(at);
            }
            _ => {}
        }
    }

    fn get_answered(&mut self, at: Nanos, channel: ChannelId, outcome: Outcome) {
        if let Some(sent) = self.getting.remove(&channel) {
            let client = self.clients.get(&channel).copied().unwrap_or(u32::MAX);
            self.watches[1].answered(at.0, sent.queue.0, client, sent.at.0, outcome);
        }
    }

    /// Returns a queue whose availability cannot be measured, because its only requests are publishes without confirms.
    pub(super) fn unwatched(&self) -> Option<QueueId> {
        let unwatched = self.first_messages.iter().filter(|(queue, _)| !self.watched.contains(queue));
        unwatched.min_by_key(|(_, first)| **first).map(|(queue, _)| *queue)
    }

    /// Confirms in the slowest whole second between the first publish and the end of the load.
    pub(super) fn throughput_min(&self) -> Option<u32> {
        let seconds = self.load_stopped?.since(self.first_publish?).0 / SECOND_NS;
        (0..).zip(self.seconds.iter().chain([&0])).take_while(|(second, _)| *second < seconds).map(|(_, n)| *n).min()
    }

    /// Adds the worst queue's unavailability and recovery time to `latency`, and returns the availability that
    /// publishers saw.
    ///
    /// A queue is unavailable while its publishers wait for a confirm. Recovery time counts from the end of each fault
    /// during the load.
    pub(super) fn finish(self, end: Nanos, queues: &[String], latency: &mut Latency) -> AvailabilityByQueue {
        let [publishers, all] = self.watches.map(|watch| watch.finish(end.0));
        // Without gets, the two measurements are identical.
        let services = || [&publishers].into_iter().chain(self.any_get.then_some(&all));
        let ended = &self.faults_ended;
        let name = |queue: u32| queues.get(queue as usize).cloned();
        let unavailable =
            services().filter_map(AvailabilityByQueue::unavailable_max).rev().max_by_key(|(_, length)| *length);
        let unended = services().filter_map(|service| service.unended(ended)).rev().max_by_key(|(_, length)| *length);
        let recovery = services().filter_map(|service| service.worst_recovery(ended));
        let recovery = recovery.rev().max_by_key(|(_, recovery)| recovery.rank());
        let length = recovery.and_then(|(_, recovery)| match recovery {
            Recovery::Took(length) | Recovery::NotWithin(length) => Some(length),
            Recovery::Overtaken | Recovery::AfterLoad => None,
        });
        let not_recovered = matches!(recovery, Some((_, Recovery::NotWithin(_))));
        *latency = Latency {
            unavailable_max_ns: unavailable.map_or(0, |(_, length)| length),
            unavailable_max_queue: unavailable.and_then(|(queue, _)| name(queue)),
            unended_ns: unended.map(|(_, length)| length),
            unended_queue: unended.and_then(|(queue, _)| name(queue)),
            recovery_max_ns: length.unwrap_or(0),
            recovery_max_queue: recovery.and_then(|(queue, _)| name(queue)),
            not_recovered,
            recovered_max_ns: not_recovered
                .then(|| services().filter_map(|service| service.recovered_max_ns(ended)).max())
                .flatten(),
            recovery_measured: recovery.is_some(),
            ..std::mem::take(latency)
        };
        publishers
    }
}
