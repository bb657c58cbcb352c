//! Measures how long clients waited for the reply to a `basic.get` that was due.

use std::collections::BTreeMap;

use ferret_events::{ChannelId, QueueId};
use ferret_record::Service;

use super::{
    demand::{Demand, Wants},
    outages::OutageLog,
    waiters::Waiters,
};

#[derive(Default)]
pub(super) struct Gets {
    /// The built-in clients that poll.
    pollers: BTreeMap<u32, Poller>,
    pending: BTreeMap<ChannelId, Pending>,
    queues: BTreeMap<QueueId, Waiters>,
    is_load_over: bool,
}

struct Poller {
    queue: QueueId,
    /// `None` for a locker, whose next get is due only if it has lost its connection.
    interval: Option<u64>,
    /// When the next get is due.
    due: Option<u64>,
    has_started: bool,
    is_stopped: bool,
}

struct Pending {
    queue: QueueId,
    due: u64,
    sent: u64,
}

impl Gets {
    pub(super) fn new(demand: &Demand) -> Self {
        let mut gets = Self::default();
        for (id, client) in demand.clients() {
            if let Wants::Gets { queue, interval } = client.wants {
                gets.pollers.insert(id, Poller { queue, interval, due: None, has_started: false, is_stopped: false });
            }
        }
        gets
    }

    pub(super) fn is_polled(&self, queue: QueueId) -> bool {
        self.queues.contains_key(&queue)
    }

    /// Makes the client's first get due at the start of the load, if it was not sent yet.
    pub(super) fn expect_first_get(&mut self, client: u32) {
        if self.pollers.get(&client).is_some_and(|poller| !poller.has_started) {
            self.schedule(client, 0);
        }
    }

    fn schedule(&mut self, client: u32, due: u64) {
        let Some(poller) = self.pollers.get_mut(&client) else { return };
        poller.has_started = true;
        if !poller.is_stopped && poller.due.is_none() {
            poller.due = Some(due);
            self.queues.entry(poller.queue).or_default().add(due);
        }
    }

    pub(super) fn get(&mut self, at: u64, client: u32, channel: ChannelId, queue: QueueId) {
        // Later gets are mostly those of the final drain.
        if self.is_load_over || self.pending.contains_key(&channel) {
            return;
        }

        let waiters = self.queues.entry(queue).or_default();
        let mut due = at;
        if let Some(poller) = self.pollers.get_mut(&client) {
            poller.has_started = true;
            if let Some(scheduled) = poller.due.take() {
                waiters.remove(scheduled);
                due = scheduled.min(at);
            }
        }
        waiters.add(due);
        self.pending.insert(channel, Pending { queue, due, sent: at });
    }

    /// Records that the queue has sent a reply or a delivery to any client.
    pub(super) fn serve(&mut self, at: u64, queue: QueueId, log: &mut OutageLog) {
        if let Some(waiters) = self.queues.get_mut(&queue) {
            log.record(queue, Service::Deliveries, waiters.serve(at));
        }
    }

    /// Ends the wait of the channel's get. [`Self::serve`] must precede it.
    pub(super) fn reply(&mut self, client: u32, channel: ChannelId) {
        let Some(Pending { queue, due, sent }) = self.pending.remove(&channel) else { return };
        self.queues.entry(queue).or_default().remove(due);
        if let Some(interval) = self.pollers.get(&client).and_then(|poller| poller.interval) {
            self.schedule(client, sent + interval);
        }
    }

    pub(super) fn channel_lost(&mut self, at: u64, client: u32, channel: ChannelId, log: &mut OutageLog) {
        // A poller sends a get as soon as it has a new channel, so its wait continues.
        self.schedule(client, at);
        if let Some(Pending { queue, due, .. }) = self.pending.remove(&channel) {
            log.record(queue, Service::Deliveries, self.queues.entry(queue).or_default().give_up(due, at));
        }
    }

    pub(super) fn stop(&mut self, client: u32, at: u64, log: &mut OutageLog) {
        let Some(poller) = self.pollers.get_mut(&client) else { return };
        poller.is_stopped = true;
        if let Some(due) = poller.due.take() {
            let gap = self.queues.entry(poller.queue).or_default().give_up(due, at);
            log.record(poller.queue, Service::Deliveries, gap);
        }
    }

    pub(super) fn resume(&mut self, client: u32, at: u64) {
        if let Some(poller) = self.pollers.get_mut(&client) {
            poller.is_stopped = self.is_load_over;
            self.schedule(client, at);
        }
    }

    pub(super) fn stop_all(&mut self, at: u64, log: &mut OutageLog) {
        self.is_load_over = true;
        for client in self.pollers.keys().copied().collect::<Vec<_>>() {
            self.stop(client, at, log);
        }
    }

    pub(super) fn finish(&mut self, end: u64, log: &mut OutageLog) {
        self.stop_all(end, log);
        for Pending { queue, due, .. } in std::mem::take(&mut self.pending).into_values() {
            log.record(queue, Service::Deliveries, self.queues.entry(queue).or_default().give_up(due, end));
        }
    }
}
