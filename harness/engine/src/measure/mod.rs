//! Computes a run's metrics in one pass over its events. Only in-flight operations are kept in memory.

mod availability;
mod discards;
mod growth;
mod habits;
mod latency;
mod sometimes;
mod timeline;

use std::collections::BTreeMap;

use ferret_events::{Event, EventKind, History, MessageId, Nanos, Overview, PublishOutcome, QueueId};
use ferret_model::Sometimes;
use ferret_record::{Growth, Latency, LeaderSpan, MessageCounts, Outcome, Timeline};

use self::{
    availability::AvailabilityMeter, discards::DiscardCounter, growth::Depths, latency::Latencies,
    sometimes::SometimesCounter, timeline::TimelineBuilder,
};
pub(super) use self::{
    discards::{Cause, Discards},
    habits::{Habit, Habits},
};
use crate::ClientRole;

/// The counts, latencies and charts of a run.
pub struct RunMetrics {
    pub(super) messages: MessageCounts,
    pub(super) latency: Latency,
    pub(super) growth: Growth,
    pub(super) timeline: Timeline,
    pub(super) sometimes: BTreeMap<Sometimes, u64>,
    /// Confirms in the slowest second of the load.
    pub(super) throughput_min: Option<u32>,
    /// A queue whose availability cannot be measured, because no client waits for a reply from it.
    pub(super) unwatched: Option<String>,
    pub overview: Overview,
    pub(super) discards: Discards,
    pub(super) habits: Habits,
}

impl RunMetrics {
    /// Computes the metrics of a complete history.
    pub(super) fn of(history: &History, roles: &[ClientRole]) -> Self {
        let mut meter = Meter::new(history, roles, history.events.last().map_or(Nanos(0), |last| last.at));
        history.events.iter().for_each(|event| meter.observe(event));
        meter.finish(history)
    }

    /// Adds the leaders that the backend has seen from outside the nodes, and counts their changes.
    pub(super) fn add_sampled_leaders(&mut self, spans: Vec<LeaderSpan>) {
        let mut latest = BTreeMap::new();
        for span in &spans {
            if latest.insert(&span.group, &span.node).is_some_and(|earlier| *earlier != span.node) {
                *self.sometimes.entry(Sometimes::LeaderChanged).or_default() += 1;
            }
        }
        self.timeline.leaders.extend(spans);
    }
}

/// A publish or get that awaits its reply.
#[derive(Clone, Copy)]
struct PendingRequest {
    at: Nanos,
    queue: QueueId,
}

/// Computes [`RunMetrics`] one event at a time, so that a long run need not keep its events.
pub struct Meter {
    now: Nanos,
    draining: bool,
    unanswered: BTreeMap<MessageId, PendingRequest>,
    undelivered: BTreeMap<MessageId, Nanos>,
    counts: MessageCounts,
    latencies: Latencies,
    availability: AvailabilityMeter,
    depths: Depths,
    sometimes: SometimesCounter,
    lanes: TimelineBuilder,
    discards: DiscardCounter,
    habits: Habits,
}

impl Meter {
    /// Creates a meter with the names from `history`. The chart buckets are sized for a run that ends at about `end`.
    pub fn new(history: &History, roles: &[ClientRole], end: Nanos) -> Self {
        let bucket_ns = latency::bucket_length(end);
        Self {
            now: Nanos(0),
            draining: false,
            unanswered: BTreeMap::new(),
            undelivered: BTreeMap::new(),
            counts: MessageCounts::default(),
            latencies: Latencies::new(bucket_ns),
            availability: AvailabilityMeter::default(),
            depths: Depths::new(bucket_ns),
            sometimes: SometimesCounter::default(),
            lanes: TimelineBuilder::new(history, roles, bucket_ns),
            discards: DiscardCounter::new(history),
            habits: Habits::default(),
        }
    }

    pub fn observe(&mut self, event: &Event) {
        let at = event.at;
        self.now = at;
        self.availability.observe(event);
        self.sometimes.observe(&event.kind, self.draining);
        self.lanes.observe(event);
        self.habits.observe(&event.kind);
        self.discards.observe(&event.kind, self.draining);
        match event.kind {
            EventKind::Publish { message, queue, .. } => {
                self.counts.published += 1;
                self.latencies.published(at);
                self.unanswered.insert(message, PendingRequest { at, queue });
                self.undelivered.insert(message, at);
            }
            EventKind::PublishOutcome { message, outcome } => self.outcome(at, message, outcome),
            EventKind::Deliver { delivery, .. } | EventKind::GetReply { delivery: Some(delivery), .. } => {
                self.counts.delivered += 1;
                self.counts.redelivered += u64::from(delivery.redelivered);
                self.counts.drained += u64::from(self.draining);
                self.latencies.delivered(at, delivery.message.and_then(|message| self.undelivered.remove(&message)));
            }
            EventKind::Settle { .. } => self.counts.settled += 1,
            EventKind::DrainBegan => self.draining = true,
            EventKind::Observed { ref observation, .. } => self.depths.observe(at, observation),
            _ => {}
        }
    }

    fn outcome(&mut self, at: Nanos, message: MessageId, outcome: PublishOutcome) {
        match outcome {
            PublishOutcome::Confirmed => self.counts.confirmed += 1,
            PublishOutcome::Nacked => self.counts.nacked += 1,
            PublishOutcome::Returned => self.counts.returned += 1,
            PublishOutcome::Unknown => self.counts.unknown += 1,
        }
        let Some(sent) = self.unanswered.remove(&message) else { return };
        self.availability.answered(at, message, sent, outcome);
        if outcome == PublishOutcome::Confirmed {
            self.latencies.confirmed(at, sent.at);
        }
    }

    /// Returns the run's metrics. `history` supplies the retained events and the resource samples.
    pub fn finish(self, history: &History) -> RunMetrics {
        let (mut latency, deliveries) = self.latencies.finish(self.now);
        let (growth, depths) = self.depths.finish(history);
        let unwatched = self.availability.unwatched().and_then(|queue| history.queues.get(queue.0 as usize).cloned());
        let throughput_min = self.availability.throughput_min();
        let service = self.availability.finish(self.now, &history.queues, &mut latency);
        RunMetrics {
            habits: self.habits,
            messages: self.counts,
            latency,
            growth,
            timeline: self.lanes.finish(self.now),
            sometimes: self.sometimes.finish(history),
            throughput_min,
            unwatched,
            overview: Overview { service, deliveries, depths },
            discards: self.discards.finish(),
        }
    }
}

/// Converts a publish outcome to the report's type.
pub(super) fn report_outcome(outcome: PublishOutcome) -> Outcome {
    match outcome {
        PublishOutcome::Confirmed => Outcome::Confirmed,
        PublishOutcome::Nacked => Outcome::Nacked,
        PublishOutcome::Returned => Outcome::Returned,
        PublishOutcome::Unknown => Outcome::Unknown,
    }
}

#[cfg(test)]
mod tests {
    use ferret_events::{ChannelId, ClientId, Connection};
    use warren_platform::NodeId;

    use super::*;

    fn figures(history: &History) -> RunMetrics {
        RunMetrics::of(history, &[ClientRole { name: "pub-1".to_owned(), role: "publisher" }])
    }

    fn latency(history: &History) -> Latency {
        figures(history).latency
    }

    fn history(events: Vec<(u64, EventKind)>) -> History {
        let events = events.into_iter().map(|(ms, kind)| Event { at: Nanos(ms * 1_000_000), kind }).collect();
        History { events, ..History::default() }
    }

    fn message(sequence: u64) -> MessageId {
        MessageId { publisher: ClientId(0), sequence, attempt: 1 }
    }

    fn publish(sequence: u64) -> EventKind {
        EventKind::Publish { message: message(sequence), queue: QueueId(0), channel: ChannelId(0) }
    }

    fn confirm(sequence: u64) -> EventKind {
        EventKind::PublishOutcome { message: message(sequence), outcome: PublishOutcome::Confirmed }
    }

    #[test]
    fn unavailability_is_the_longest_wait_without_any_confirm() {
        let figures = latency(&history(vec![
            (0, publish(1)),
            (10, confirm(1)),
            (500, publish(2)),
            (600, publish(3)),
            (1500, confirm(3)),
            (1600, confirm(2)),
        ]));
        assert_eq!(figures.unavailable_max_ns, 1_000_000_000);
        assert_eq!(figures.confirm.expect("confirms").count, 3);
    }

    #[test]
    fn recovery_counts_from_the_end_of_a_fault_to_the_next_confirm() {
        let figures =
            latency(&history(vec![(0, publish(1)), (100, EventKind::FaultEnded { fault: 0 }), (350, confirm(1))]));
        assert_eq!((figures.recovery_max_ns, figures.recovery_measured), (250_000_000, true));
        let figures = latency(&history(vec![(0, publish(1)), (350, confirm(1))]));
        assert_eq!(
            (figures.recovery_max_ns, figures.recovery_measured),
            (0, false),
            "there is nothing to recover from"
        );
    }

    /// All nodes are down from 5 s to 15 s. They have not recovered when the load ends at 20 s, but have by 25 s.
    #[test]
    fn an_unrecovered_outage_counts_until_the_end_of_the_load() {
        let unknown = EventKind::PublishOutcome { message: message(2), outcome: PublishOutcome::Unknown };
        let run = |again: &[(u64, EventKind)]| {
            let fault = (15_000, EventKind::FaultEnded { fault: 0 });
            let stop = (20_000, EventKind::LoadStopped);
            let first = [(0, publish(1)), (10, confirm(1)), (5_000, publish(2)), (5_020, unknown.clone())];
            let events = first.into_iter().chain([fault]).chain(again.iter().cloned()).chain([stop]);
            latency(&history(events.chain([(25_000, EventKind::Ended)]).collect()))
        };
        let figures = run(&[]);
        assert_eq!((figures.unavailable_max_ns, figures.recovery_max_ns), (15_000_000_000, 5_000_000_000));
        let opened = EventKind::ChannelOpened {
            client: ClientId(0),
            channel: ChannelId(1),
            node: NodeId(1),
            connection: Connection::New,
        };
        let figures = run(&[(16_000, opened), (16_001, publish(3)), (16_010, confirm(3))]);
        assert_eq!((figures.unavailable_max_ns, figures.recovery_max_ns), (11_010_000_000, 1_010_000_000));
    }

    #[test]
    fn availability_includes_gets_and_is_unknown_without_replies() {
        let channel = ChannelId(0);
        let queue = QueueId(0);
        let get = || EventKind::Get { channel, queue, no_ack: false };
        let nothing = || EventKind::GetReply { channel, queue, delivery: None };
        let stuck = latency(&history(vec![(0, get()), (10, nothing()), (500, get()), (6_500, nothing())]));
        assert_eq!(stuck.unavailable_max_ns, 6_000_000_000);
        let confirms = (1..60).flat_map(|at| [(500 + 100 * at, publish(at)), (501 + 100 * at, confirm(at))]);
        let events = [(500, get())].into_iter().chain(confirms).chain([(6_500, nothing())]);
        assert_eq!(
            latency(&history(events.collect())).unavailable_max_ns,
            101_000_000,
            "the queue still confirms publishes"
        );
        let unconfirmed = EventKind::PublishOutcome { message: message(1), outcome: PublishOutcome::Unknown };
        let mut blind = history(vec![(0, publish(1)), (0, unconfirmed)]);
        blind.queues = vec!["orders".to_owned()];
        assert_eq!(figures(&blind).unwatched.as_deref(), Some("orders"));
        blind.events.push(Event { at: Nanos(1), kind: get() });
        assert_eq!(figures(&blind).unwatched, None);
    }
}
