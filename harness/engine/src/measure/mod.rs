//! Computes a run's metrics in one pass over its events. Only in-flight operations are kept in memory.

mod arrivals;
mod backlog;
mod cause;
mod confirm_waits;
mod consumers;
mod demand;
mod distribution;
mod drops;
mod faults;
mod figures;
mod gets;
mod growth;
mod habits;
mod latency;
mod messages;
mod outages;
mod publishes;
mod sometimes;
#[cfg(test)]
mod tests;
mod throughput;
mod timeline;
mod waiters;
mod waits;

use std::collections::BTreeMap;

use ferret_check::AccountTotals;
use ferret_events::{Event, EventKind, History, MessageId, Nanos, Overview, PublishOutcome, QueueId};
use ferret_record::{
    Figures, Growth, Latency, LeaderSpan, LongestStandstill, MessageCounts, Outcome, Service, Standstill, Timeline,
};
use ferret_scenario::Sometimes;

pub use self::demand::Demand;
pub(super) use self::habits::{Habit, Habits};
use self::{
    growth::Depths, latency::Buckets, sometimes::SometimesCounter, throughput::Throughput, timeline::TimelineBuilder,
    waiters::Gap, waits::Waits,
};
use crate::{ClientRole, Stall};

/// The counts, latencies and charts of a run.
pub(super) struct RunMetrics {
    pub(super) messages: MessageCounts,
    pub(super) latency: Latency,
    pub(super) figures: Figures,
    pub(super) growth: Growth,
    pub(super) timeline: Timeline,
    pub(super) sometimes: BTreeMap<Sometimes, u64>,
    pub(super) overview: Overview,
    pub(super) habits: Habits,
}

impl RunMetrics {
    pub(super) fn add_standstills(&mut self, standstills: Vec<Standstill>) {
        let worst = standstills.iter().max_by_key(|it| (!it.went_on, it.lasted_ns()));
        self.figures.standstill = Some(LongestStandstill {
            length_ns: worst.map_or(0, Standstill::lasted_ns),
            client: worst.map(|it| it.client.clone()),
            is_unended: worst.is_some_and(|it| !it.went_on),
        });
        self.timeline.standstills = standstills;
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

/// Computes a run's metrics one batch of events at a time, so that a long run need not keep its events.
pub struct Meter {
    now: Nanos,
    draining: bool,
    counts: MessageCounts,
    waits: Waits,
    buckets: Buckets,
    throughput: Throughput,
    longest_stall: u64,
    depths: Depths,
    sometimes: SometimesCounter,
    lanes: TimelineBuilder,
    habits: Habits,
}

impl Meter {
    /// Creates a meter with the names from `history`. The chart buckets are sized for a run that ends at about `end`.
    pub fn new(history: &History, roles: &[ClientRole], demand: Demand, end: Nanos) -> Self {
        let bucket_ns = latency::bucket_length(end);
        Self {
            now: Nanos(0),
            draining: false,
            counts: MessageCounts::default(),
            waits: Waits::new(demand, history),
            buckets: Buckets::new(bucket_ns),
            throughput: Throughput::default(),
            longest_stall: 0,
            depths: Depths::new(bucket_ns),
            sometimes: SometimesCounter::default(),
            lanes: TimelineBuilder::new(history, roles, bucket_ns),
            habits: Habits::default(),
        }
    }

    /// Measures a complete history. `stalls` are outages that its events do not show.
    pub(super) fn of(history: &History, roles: &[ClientRole], demand: Demand, stalls: &[Stall]) -> Self {
        let mut meter = Self::new(history, roles, demand, history.events.last().map_or(Nanos(0), |last| last.at));
        meter.observe(history);
        for stall in stalls {
            meter.add_stall(stall, history);
        }
        meter
    }

    /// Measures the events of `batch`, which follow those of the previous call.
    pub fn observe(&mut self, batch: &History) {
        for event in &batch.events {
            self.now = event.at;
            self.waits.advance(event.at.0);
            self.count(event);
            self.waits.observe(event, &batch.conditions);
            self.sometimes.observe(&event.kind, self.draining);
            self.lanes.observe(event);
            self.habits.observe(event);
        }
    }

    fn count(&mut self, event: &Event) {
        let at = event.at;
        match event.kind {
            EventKind::Publish { .. } => {
                self.counts.published += 1;
                self.buckets.published(at);
                self.throughput.begin(self.waits.wanted_confirms_since(at.0));
            }
            EventKind::PublishOutcome { message, outcome } => self.outcome(at, message, outcome),
            EventKind::Deliver { channel, queue, delivery }
            | EventKind::GetReply { channel, queue, delivery: Some(delivery) } => {
                self.counts.delivered += 1;
                self.counts.redelivered += u64::from(delivery.redelivered);
                self.counts.drained += u64::from(self.draining);

                let delivered = self.waits.deliver(at.0, channel, queue, delivery);
                self.buckets.delivered(at, delivered.latency);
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
        let Some(publish) = self.waits.answer(at.0, message, outcome) else { return };
        if outcome == PublishOutcome::Confirmed {
            self.buckets.confirmed(at, Nanos(publish.sent));
            self.throughput.confirmed(at.0);
        }
    }

    fn add_stall(&mut self, stall: &Stall, history: &History) {
        let Stall { ref queue, service, from_ns: from, to_ns: to } = *stall;
        let Some((queue, _)) = (0..).map(QueueId).zip(&history.queues).find(|(_, name)| *name == queue) else { return };
        let is_served =
            self.waits.log.load_stopped.is_none_or(|stopped| to < stopped) || service == Service::Deliveries;
        self.waits.log.record(queue, service, Some(Gap { from, to, served_before: from, is_served }));
        self.longest_stall = self.longest_stall.max(to - from);
    }

    /// Returns the run's metrics. `history` supplies the retained events and the resource samples. `account` is that
    /// of the built-in clients.
    pub(super) fn finish(mut self, history: &History, account: Option<&AccountTotals>) -> RunMetrics {
        let (mut latency, deliveries) = self.buckets.finish(self.now);
        let (growth, depths) = self.depths.finish(history);

        self.waits.finish(self.now.0, account.map_or(&[], |account| &account.waits));
        let throughput_min = self.waits.log.load_stopped.and_then(|stopped| {
            // If no publisher could ever connect, each second counts as idle.
            self.throughput.begin(self.waits.wanted_confirms_since(stopped));
            self.throughput.min(stopped)
        });
        let figures =
            Figures { throughput_min, ..figures::summarize(&self.waits, account, &history.queues, &mut latency) };
        RunMetrics {
            habits: self.habits,
            messages: self.counts,
            latency,
            figures,
            growth,
            timeline: self.lanes.finish(self.now),
            sometimes: self.sometimes.finish(history),
            overview: Overview { deliveries, depths },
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
