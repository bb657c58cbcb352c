//! Measures the metrics as Ferret 0.1.1 defined them, so that a baseline of that version is compared like with like.
//!
//! These definitions count only the requests that were sent, and only the publishes that were confirmed.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, Event, EventKind, MessageId, PublishOutcome, QueueId};
use ferret_record::{AvailabilityByQueue, AvailabilityTracker, FormerFigures, Outcome};

use crate::measure::{Distribution, report_outcome};

#[derive(Default)]
pub(crate) struct FormerMeter {
    /// Availability by publishes alone, and by publishes and gets together.
    watches: [AvailabilityTracker; 2],
    clients: BTreeMap<ChannelId, u32>,
    /// The time and the queue of each channel's pending get.
    getting: BTreeMap<ChannelId, (u64, QueueId)>,
    faults_ended: Vec<u64>,
    is_load_over: bool,
    unrouted: BTreeSet<MessageId>,
    confirm: Distribution,
    end_to_end: Distribution,
}

impl FormerMeter {
    pub(crate) fn answered(&mut self, at: u64, message: MessageId, sent: u64, queue: QueueId, outcome: PublishOutcome) {
        if outcome == PublishOutcome::Confirmed {
            self.confirm.record(at - sent);
        }
        if !self.unrouted.remove(&message) {
            for watch in &mut self.watches {
                watch.answered(at, queue.0, message.publisher.0, sent, report_outcome(outcome));
            }
        }
    }

    pub(crate) fn first_delivered(&mut self, latency: u64) {
        self.end_to_end.record(latency);
    }

    pub(crate) fn observe(&mut self, event: &Event) {
        let at = event.at.0;
        match event.kind {
            EventKind::ChannelOpened { client, channel, .. } => {
                self.watches.iter_mut().for_each(|watch| watch.connected(at, client.0));
                self.clients.insert(channel, client.0);
            }
            EventKind::Unowed { message } => _ = self.unrouted.insert(message),
            EventKind::Publish { message, queue, .. } if !self.unrouted.contains(&message) => {
                self.watches.iter_mut().for_each(|watch| watch.published(at, queue.0));
            }
            EventKind::Get { channel, queue, .. } if !self.is_load_over => {
                self.getting.insert(channel, (at, queue));
                self.watches[1].published(at, queue.0);
            }
            EventKind::GetReply { channel, .. } => self.get_answered(at, channel, Outcome::Confirmed),
            EventKind::ChannelLost { channel, .. } => self.get_answered(at, channel, Outcome::Unknown),
            EventKind::FaultEnded { .. } => {
                self.watches.iter_mut().for_each(|watch| watch.fault_ended(at));
                self.faults_ended.push(at);
            }
            EventKind::LoadStopped => {
                self.watches.iter_mut().for_each(|watch| watch.load_stopped(at));
                self.is_load_over = true;
            }
            _ => {}
        }
    }

    fn get_answered(&mut self, at: u64, channel: ChannelId, outcome: Outcome) {
        if let Some((sent, queue)) = self.getting.remove(&channel) {
            let client = self.clients.get(&channel).copied().unwrap_or(u32::MAX);
            self.watches[1].answered(at, queue.0, client, sent, outcome);
        }
    }

    /// Also returns the availability that publishers saw, which a released type has.
    pub(crate) fn finish(self, end: u64) -> (FormerFigures, AvailabilityByQueue) {
        let [publishers, all] = self.watches.map(|watch| watch.finish(end));
        let unavailable = [&publishers, &all].into_iter().filter_map(AvailabilityByQueue::unavailable_max);
        let recoveries = [&publishers, &all].into_iter().filter_map(|it| it.worst_recovery(&self.faults_ended));
        let figures = FormerFigures {
            confirm: self.confirm.quantiles(),
            end_to_end: self.end_to_end.quantiles(),
            unavailable_max_ns: unavailable.map(|(_, length)| length).max().unwrap_or(0),
            recovery_max_ns: recoveries.filter_map(|(_, recovery)| recovery.rank()).max().map(|(_, length)| length),
        };
        (figures, publishers)
    }
}
