//! Measures what publishers waited for: the outcome of each publish, and a confirm for each publish that was due.
//!
//! A built-in publisher has a schedule for each channel. If it cannot send, it skips due times and later continues from
//! the present. A due time whose publish was skipped or not confirmed waits for the publisher's next confirm. So does a
//! publish that has timed out, because a timeout must not shorten the wait that is measured.
//!
//! A wait ends when the publisher stops: at its `until`, at the end of the load, or in a `client-crash`. A publish in
//! flight still waits for its outcome, or for the end of its connection. The time for a client's first connection
//! counts only if a fault has begun by then, or if the client never connects.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{ChannelId, MessageId, PublishOutcome, QueueId, nanos};
use ferret_record::Service;

use super::{
    confirm_waits::{ConfirmWaits, WaitEnd},
    demand::{Demand, Publishing, Schedule, Wants},
    outages::OutageLog,
    waiters::Waiters,
};
use crate::clients::CATCH_UP_MAX;

/// In real time, a client starts its timer slightly before the publish is recorded.
const TIMER_SLACK_NS: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Publishes {
    publishers: BTreeMap<u32, Publisher>,
    pending: BTreeMap<MessageId, Pending>,
    pub(super) queues: BTreeMap<QueueId, Queue>,
    /// Publishes that reached no queue. They say nothing about a queue's availability.
    unrouted: BTreeSet<MessageId>,
    /// The publishers that have lost their connection, and wait until any client has opened one.
    locked_out: BTreeSet<u32>,
    is_load_over: bool,
}

#[derive(Default)]
pub(super) struct Queue {
    pub(super) confirm: ConfirmWaits,
    pub(super) due_to_confirm: ConfirmWaits,
    /// Whether a client has published to the queue without confirms.
    pub(super) has_unconfirmed_use: bool,
    waiters: Waiters,
    /// For each client with a failed publish since the queue's latest confirm, when the first of them was due.
    failed: BTreeMap<u32, u64>,
}

#[derive(Default)]
struct Publisher {
    schedule: Option<Schedule>,
    /// The queue of the schedule, or else of the latest publish.
    queue: Option<QueueId>,
    lanes: Vec<Lane>,
    /// The highest sequence number so far.
    sent: u64,
    is_stopped: bool,
    /// The due times that wait for the next confirm.
    unconfirmed: Vec<(QueueId, DueTimes)>,
    /// When each publish was sent that a timeout has left without an answer. It also waits for the next confirm.
    timed_out: Vec<u64>,
    /// Whether the publisher is known not to use confirms.
    is_without_confirms: bool,
    /// The queues in whose `failed` the publisher may be.
    failed_queues: BTreeSet<QueueId>,
    /// When the latest publish failed, or when the publisher reconnected after that. `u64::MAX` until it has.
    tried_until: u64,
    locked_out_since: Option<u64>,
}

/// The schedule of one channel. It continues on the channel that replaces a lost one.
#[derive(Clone, Copy, Default)]
struct Lane {
    channel: Option<ChannelId>,
    /// When the next publish is due.
    due: Option<u64>,
}

/// Consecutive due times of one lane.
#[derive(Clone, Copy)]
struct DueTimes {
    first: u64,
    last: u64,
}

/// A publish that awaits its outcome.
#[derive(Clone, Copy)]
pub(super) struct Pending {
    pub(super) sent: u64,
    pub(super) queue: QueueId,
    /// Its own due time, and those that were skipped before it.
    due: DueTimes,
}

impl Publishes {
    pub(super) fn new(demand: &Demand) -> Self {
        let mut publishes = Self::default();
        for (id, client) in demand.clients() {
            let Wants::Publishes(Publishing { queue, schedule, .. }) = client.wants else { continue };
            let publisher = Publisher {
                schedule,
                queue: Some(queue),
                lanes: vec![Lane::default(); schedule.map_or(0, |schedule| schedule.channels as usize)],
                is_without_confirms: schedule.is_none(),
                ..Publisher::default()
            };
            publishes.publishers.insert(id, publisher);
        }
        publishes
    }

    /// Makes the first publish of each lane due at `at` or at the publisher's `start`, if it was not sent yet.
    pub(super) fn expect_first_publishes(&mut self, client: u32, at: u64) {
        let Some(publisher) = self.publishers.get_mut(&client) else { return };
        let (Some(schedule), Some(queue)) = (publisher.schedule, publisher.queue) else { return };
        if publisher.is_stopped || publisher.remaining() == 0 {
            return;
        }
        for lane in publisher.lanes.iter_mut().filter(|lane| lane.due.is_none()) {
            let due = *lane.due.insert(at.max(schedule.start));
            self.queues.entry(queue).or_default().waiters.add(due);
        }
    }

    pub(super) fn mark_unrouted(&mut self, message: MessageId) {
        self.unrouted.insert(message);
    }

    pub(super) fn publish(
        &mut self,
        at: u64,
        message: MessageId,
        queue: QueueId,
        channel: ChannelId,
        log: &mut OutageLog,
    ) {
        let waiters = &mut self.queues.entry(queue).or_default().waiters;
        let mut due = DueTimes { first: at, last: at };
        if self.unrouted.contains(&message) {
            self.pending.insert(message, Pending { sent: at, queue, due });
            return;
        }

        let publisher = self.publishers.entry(message.publisher.0).or_default();
        publisher.queue = Some(queue);
        if let Some(scheduled) = publisher.advance_schedule(at, channel, waiters) {
            due = scheduled;
        }
        waiters.add(due.first);
        self.pending.insert(message, Pending { sent: at, queue, due });

        publisher.sent = publisher.sent.max(message.sequence);
        if publisher.remaining() == 0 {
            for due in publisher.lanes.iter_mut().filter_map(|lane| lane.due.take()) {
                log.record(queue, Service::Confirms, waiters.give_up(due, at));
            }
        }
    }

    /// Records an outcome. Returns its publish, or `None` for an unknown one.
    pub(super) fn answer(
        &mut self,
        at: u64,
        message: MessageId,
        outcome: PublishOutcome,
        log: &mut OutageLog,
    ) -> Option<Pending> {
        let pending = self.pending.remove(&message)?;
        let client = message.publisher.0;
        let publisher = self.publishers.entry(client).or_default();
        let queue = self.queues.entry(pending.queue).or_default();

        // A publish without confirms gets the outcome `Unknown` immediately, and no client waits for it.
        let is_unanswered = outcome == PublishOutcome::Unknown;
        let has_waited =
            publisher.schedule.is_some() || !publisher.is_without_confirms && (!is_unanswered || at > pending.sent);
        let has_timed_out = |schedule: Schedule| at - pending.sent + TIMER_SLACK_NS >= schedule.timeout;
        // A timeout ends the connection, and with it the younger publishes in flight.
        let follows_timeout = !publisher.timed_out.is_empty();
        if is_unanswered && (follows_timeout || publisher.schedule.is_some_and(has_timed_out)) {
            publisher.timed_out.push(pending.sent);
        } else if has_waited {
            queue.confirm.record(at - pending.sent, WaitEnd::Complete);
        }
        if self.unrouted.remove(&message) {
            return Some(pending);
        }

        if !has_waited {
            queue.has_unconfirmed_use = true;
            let gap = queue.waiters.give_up(pending.due.first, pending.sent);
            if gap.is_some() {
                log.record(pending.queue, Service::Confirms, gap);
            }
        } else if outcome == PublishOutcome::Confirmed {
            log.record(pending.queue, Service::Confirms, queue.waiters.serve(at));
            queue.waiters.remove(pending.due.first);
            for since in std::mem::take(&mut queue.failed).into_values() {
                queue.waiters.remove(since);
            }
            publisher.unconfirmed.push((pending.queue, pending.due));
            publisher.end_waits(at, WaitEnd::Complete, &mut self.queues);
        } else if self.is_load_over || !publisher.may_publish_again() {
            log.record(pending.queue, Service::Confirms, queue.waiters.give_up(pending.due.first, at));
            publisher.unconfirmed.push((pending.queue, pending.due));
            let end = if self.is_load_over { WaitEnd::EndOfLoad } else { WaitEnd::Complete };
            publisher.end_waits(at, end, &mut self.queues);
        } else {
            queue.wait_for_next_confirm(client, pending.due.first);
            publisher.failed_queues.insert(pending.queue);
            publisher.unconfirmed.push((pending.queue, pending.due));
            publisher.tried_until = if is_unanswered { u64::MAX } else { at };
        }
        Some(pending)
    }

    pub(super) fn channel_opened(&mut self, at: u64, client: u32, is_new_connection: bool) {
        for waiting in std::mem::take(&mut self.locked_out) {
            self.end_lockout(waiting);
            self.publishers.entry(waiting).or_default().tried_until = at;
        }

        let Some(publisher) = self.publishers.get_mut(&client) else { return };
        publisher.tried_until = publisher.tried_until.min(at);
        if is_new_connection {
            for lane in &mut publisher.lanes {
                lane.channel = None;
            }
        }
    }

    pub(super) fn channel_lost(&mut self, client: u32, channel: ChannelId) {
        let lanes = self.publishers.get_mut(&client).into_iter().flat_map(|publisher| &mut publisher.lanes);
        for lane in lanes.filter(|lane| lane.channel == Some(channel)) {
            lane.channel = None;
        }
    }

    /// Lets a publisher without a schedule wait from `at`, at which a fault has taken its connection.
    pub(super) fn lock_out(&mut self, client: u32, at: u64) {
        let Some(publisher) = self.publishers.get_mut(&client).filter(|_| !self.is_load_over) else { return };
        let Some(queue) = publisher.queue.and_then(|queue| self.queues.get_mut(&queue)) else { return };
        if queue.confirm.is_empty() || publisher.locked_out_since.is_some() {
            return;
        }
        publisher.locked_out_since = Some(at);
        queue.waiters.add(at);
        self.locked_out.insert(client);
    }

    /// Turns a lockout into a failed publish, which the queue's next confirm ends.
    fn end_lockout(&mut self, client: u32) {
        let publisher = self.publishers.entry(client).or_default();
        let (Some(since), Some(id)) = (publisher.locked_out_since.take(), publisher.queue) else { return };
        self.queues.entry(id).or_default().wait_for_next_confirm(client, since);
        publisher.failed_queues.insert(id);
    }

    /// Ends the waits of a publisher that has stopped, except those for the outcomes of its publishes.
    pub(super) fn stop(&mut self, client: u32, at: u64, log: &mut OutageLog) {
        if self.locked_out.remove(&client) {
            self.end_lockout(client);
            self.publishers.entry(client).or_default().tried_until = at;
        }
        let Some(publisher) = self.publishers.get_mut(&client) else { return };
        publisher.is_stopped = true;
        let has_more = publisher.has_more_to_send();
        let waited_until = if has_more { at } else { publisher.tried_until.min(at) };

        for id in std::mem::take(&mut publisher.failed_queues) {
            let queue = self.queues.entry(id).or_default();
            if let Some(since) = queue.failed.remove(&client) {
                log.record(id, Service::Confirms, queue.waiters.give_up(since, waited_until));
            }
        }

        if let Some(id) = publisher.queue {
            for lane in std::mem::take(&mut publisher.lanes) {
                publisher.lanes.push(Lane::default());
                let Some(due) = lane.due else { continue };
                log.record(id, Service::Confirms, self.queues.entry(id).or_default().waiters.give_up(due, at));
                if due < at {
                    publisher.unconfirmed.push((id, publisher.due_times(due, at - 1)));
                }
            }
        }

        let end = if self.is_load_over && has_more { WaitEnd::EndOfLoad } else { WaitEnd::Complete };
        publisher.end_waits(waited_until, end, &mut self.queues);
    }

    pub(super) fn resume(&mut self, client: u32, at: u64) {
        if let Some(publisher) = self.publishers.get_mut(&client) {
            publisher.is_stopped = false;
            self.expect_first_publishes(client, at);
        }
    }

    pub(super) fn stop_all(&mut self, at: u64, log: &mut OutageLog) {
        self.is_load_over = true;
        for client in self.publishers.keys().copied().collect::<Vec<_>>() {
            self.stop(client, at, log);
        }
    }

    /// Ends the wait of each publish that has no outcome.
    pub(super) fn finish(&mut self, end: u64, log: &mut OutageLog) {
        self.stop_all(end, log);
        while let Some((&message, _)) = self.pending.first_key_value() {
            self.answer(end, message, PublishOutcome::Unknown, log);
        }
    }
}

impl Queue {
    /// Continues the wait of a failed publish. Only the oldest one of each client is kept.
    fn wait_for_next_confirm(&mut self, client: u32, since: u64) {
        if let Some(other) = self.failed.insert(client, since) {
            self.failed.insert(client, since.min(other));
            self.waiters.remove(since.max(other));
        }
    }
}

impl Publisher {
    /// Returns how many new messages the publisher may still send.
    fn remaining(&self) -> u64 {
        self.schedule.and_then(|schedule| schedule.messages).map_or(u64::MAX, |limit| limit.saturating_sub(self.sent))
    }

    /// Returns whether the schedule has new messages, or failed ones that the publisher sends again.
    fn has_more_to_send(&self) -> bool {
        self.schedule.is_some_and(|schedule| self.remaining() > 0 || schedule.retries && !self.unconfirmed.is_empty())
    }

    fn may_publish_again(&self) -> bool {
        !self.is_stopped && (self.remaining() > 0 || self.schedule.is_some_and(|schedule| schedule.retries))
    }

    /// Assigns a publish at `at` to a lane, and makes that lane's next publish due. Returns the due times that the
    /// publish serves, or `None` if it is outside the schedule.
    fn advance_schedule(&mut self, at: u64, channel: ChannelId, waiters: &mut Waiters) -> Option<DueTimes> {
        let schedule = self.schedule.filter(|_| !self.is_stopped && self.remaining() > 0)?;
        let own = self.lanes.iter().position(|lane| lane.channel == Some(channel));
        let index = own.or_else(|| self.lanes.iter().position(|lane| lane.channel.is_none()))?;
        let due = self.lanes[index].due;

        // On a new channel, the client starts from the present. Otherwise it first catches up on a part of its delay.
        let catches_up_from = if own.is_some() { at.saturating_sub(nanos(CATCH_UP_MAX)) } else { at };
        let first = due.map_or(at, |due| due.min(at));
        let resumed = first.max(catches_up_from);
        let next = resumed + schedule.period(at);

        if let Some(due) = due {
            waiters.remove(due);
        }
        waiters.add(next);
        self.lanes[index] = Lane { channel: Some(channel), due: Some(next) };
        Some(self.due_times(first, resumed))
    }

    /// Returns the due times from `first` to `until`, but no more than the publisher has messages.
    fn due_times(&self, first: u64, until: u64) -> DueTimes {
        let count = usize::try_from(self.remaining()).unwrap_or(usize::MAX);
        DueTimes { first, last: self.times(DueTimes { first, last: until }).take(count).last().unwrap_or(first) }
    }

    fn times(&self, due: DueTimes) -> impl Iterator<Item = u64> + use<> {
        let schedule = self.schedule;
        let all = std::iter::successors(Some(due.first), move |at| Some(at + schedule?.period(*at)));
        all.take_while(move |at| *at <= due.last)
    }

    /// Records a sample for each publish and each due time that waits for a confirm.
    fn end_waits(&mut self, at: u64, end: WaitEnd, queues: &mut BTreeMap<QueueId, Queue>) {
        while let Some((sent, queue)) = self.timed_out.pop().zip(self.queue) {
            queues.entry(queue).or_default().confirm.record(at.saturating_sub(sent), end);
        }
        while let Some((queue, due)) = self.unconfirmed.pop() {
            let samples = &mut queues.entry(queue).or_default().due_to_confirm;
            for due in self.times(due) {
                samples.record(at.saturating_sub(due), end);
            }
        }
    }
}
