//! A consumer with manual acks and a prefetch limit. It receives, processes and settles messages.
//!
//! Depending on the scenario, it also:
//! - acks in batches, out of order or in transactions;
//! - forwards each message to another queue on the same channel before acking it;
//! - cancels its subscription, requeues its unacked messages and subscribes again;
//! - reconnects, after either acking everything and closing cleanly, or dropping the connection silently.
//!
//! A consumer that forwards acks after the confirm, so it ignores `requeue`, `reject` and `poison`.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    rc::Rc,
    time::Duration,
};

use ferret_events::{ChannelId, CloseReason, EventKind, MessageId, PublishOutcome, QueueId, Settle};
use ferret_scenario::{ConsumerBehavior, DisconnectMode, OnCancel, Spread};
use rand::RngExt;
use rand_pcg::Pcg64;
use warren_platform::Platform;

use super::{
    ClientConfig, OpenChannel, PHASE_POLL, Phase, RECONNECT_DELAY, WorkloadState, body,
    dead_letters::{self, is_poison},
    delivery,
    link::{Incoming, Link, LinkEvent, Route},
    publisher::{Outstanding, PendingPublish},
    spawn_joinable,
    stream::StreamCursor,
};

/// The maximum time that an ack waits for its batch to fill.
const ACK_DELAY_MAX: Duration = Duration::from_millis(100);
/// The delay between a completed cancel and the next subscription.
const RESUBSCRIBE_DELAY: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct ConsumerPlan {
    pub role: ClientConfig,
    /// Deliveries count as settled when sent; the client never acks.
    pub no_ack: bool,
    /// The processing time, from a delivery to its ack, nack or reject.
    pub work: Spread<Duration>,
    /// The fraction of first deliveries that are requeued, from 0 to 1.
    pub requeue: f64,
    /// The fraction of first deliveries that are rejected without requeueing.
    pub reject: f64,
    /// The fraction of messages that are poison: every consumer requeues them on every delivery.
    pub poison: f64,
    pub habits: ConsumerBehavior,
    /// The latest time, from the start of the load, at which the consumer may disconnect silently.
    pub vanish_until: Duration,
    /// The number of channels on the connection. Each has a consumer.
    pub channels: u32,
    /// Additional queues to consume from, on the same channels and with a shared prefetch limit.
    pub also: Vec<(QueueId, String)>,
    /// The queue and route to which received messages are forwarded.
    pub forward: Option<(QueueId, Route)>,
    /// If a publish gets no outcome within this time, its outcome is unknown and the connection is dropped.
    pub timeout: Duration,
    /// The last sequence number published. Preserved across client restarts.
    pub sequence_last: Rc<std::cell::Cell<u64>>,
}

/// Consumes until the drain begins. `unplug` silently drops all connections of the client's machine.
pub async fn run<P: Platform>(platform: P, plan: ConsumerPlan, workload: Rc<WorkloadState>, unplug: impl Fn()) {
    let mut attempt = 0;
    let plan = Rc::new(plan);
    let cursor = plan.role.setup.is_of_stream().then(Rc::<StreamCursor>::default);
    while let Some((mut link, channel, node)) =
        plan.role.connect(&platform, &workload, &mut attempt, Phase::Drain).await
    {
        let siblings = plan.role.open_extra_channels(&platform, &workload, &link, node, plan.channels).await;
        let siblings: Vec<_> = siblings
            .into_iter()
            .map(|(mut link, channel)| {
                let mut consumer = Consumer::new(&platform, &plan, &workload, channel);
                // Only the first channel's consumer disconnects, which ends all channels of the connection.
                consumer.disconnect_at = None;
                let open = OpenChannel::new(&workload, channel);
                spawn_joinable(&platform, async move { open.record_lost(consumer.consume(&mut link, &|| ()).await) })
            })
            .collect();
        let open = OpenChannel::new(&workload, channel);
        let consumer = Consumer { cursor: cursor.clone(), ..Consumer::new(&platform, &plan, &workload, channel) };
        let reason = consumer.consume(&mut link, &unplug).await;
        open.record_lost(reason);
        if !should_stop(&workload, &plan.role) {
            link.hang_up();
        }
        drop(link);
        for sibling in siblings {
            // An error also means that the task has ended.
            let _ = sibling.await;
        }
        platform.sleep(RECONNECT_DELAY).await;
    }
}

fn should_stop(workload: &WorkloadState, role: &ClientConfig) -> bool {
    workload.phase.get() >= Phase::Drain || workload.is_past(role.until)
}

/// The subscription state of a consumer that periodically cancels and resubscribes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Consuming,
    Cancelling,
    /// The consumer is cancelled, and resubscribes at this time.
    Cancelled(Duration),
}

struct Consumer<P: Platform> {
    platform: P,
    plan: Rc<ConsumerPlan>,
    workload: Rc<WorkloadState>,
    channel: ChannelId,
    rng: Pcg64,
    /// Deliveries being processed, as (finish time, tag, settle), sorted by finish time.
    work: VecDeque<(Duration, u64, Settle)>,
    /// Processed deliveries that await a batched ack, as (count, last tag, start time of the batch).
    ack_batch: Option<(u32, u64, Duration)>,
    /// The tags of settles whose commit is not answered yet.
    committing: VecDeque<u64>,
    /// Forwarded publishes that await an outcome. `source_tags` maps their tags to the original delivery tags.
    published: Outstanding,
    source_tags: BTreeMap<u64, u64>,
    state: State,
    /// When the consumer next cancels its subscription.
    cancel_at: Option<Duration>,
    disconnect_at: Option<Duration>,
    /// Set if the queue is a stream.
    cursor: Option<Rc<StreamCursor>>,
}

impl<P: Platform> Consumer<P> {
    fn new(platform: &P, plan: &Rc<ConsumerPlan>, workload: &Rc<WorkloadState>, channel: ChannelId) -> Self {
        let mut rng = Pcg64::new(u128::from(platform.random()), 0);
        let now = platform.now();
        let mut next = |every: Option<Spread<Duration>>| every.map(|every| now + every.draw(&mut rng));
        let cancel_at = next(plan.habits.cancel_every);
        let disconnect_at = next(plan.habits.leave_every);
        Self {
            platform: platform.clone(),
            plan: Rc::clone(plan),
            workload: Rc::clone(workload),
            channel,
            rng,
            work: VecDeque::new(),
            ack_batch: None,
            committing: VecDeque::new(),
            published: Outstanding::new(workload),
            source_tags: BTreeMap::new(),
            state: State::Consuming,
            cancel_at,
            disconnect_at,
            cursor: None,
        }
    }

    /// Consumes on one channel until it closes or the workload ends. Returns the reason.
    async fn consume(mut self, link: &mut Link, unplug: &impl Fn()) -> String {
        let priority = self.plan.habits.priority;
        if priority != 0 {
            self.workload.recorder.record(EventKind::ConsumerPriority { channel: self.channel, priority });
            link.set_consumer_priority(priority);
        }
        let platform = self.platform.clone();
        let plan = Rc::clone(&self.plan);
        let workload = Rc::clone(&self.workload);
        let channel = self.channel;
        let role = &plan.role;
        self.subscribe_extra_queues(link);
        self.subscribe(link);
        loop {
            let now = platform.now();
            self.send_due_settles(link, now);
            if should_stop(&workload, role) {
                self.flush_acks(link);
                link.close().await;
                return CloseReason::DoneConsuming.to_string();
            }
            let loading = workload.phase.get() == Phase::Load;
            if loading && self.disconnect_at.is_some_and(|disconnect_at| disconnect_at <= now) {
                return self.disconnect(link, unplug).await;
            }
            if self.published.oldest().is_some_and(|since| now - since > plan.timeout) {
                return CloseReason::PublishTimeout(plan.timeout).to_string();
            }
            self.cancel_or_resubscribe(link, now);
            tokio::select! {
                biased;
                event = link.next() => match event {
                    LinkEvent::Delivered(incoming) => {
                        let queue = self.queue_of(incoming.consumer);
                        let delivery = delivery(&incoming);
                        workload.recorder.record(EventKind::Deliver { channel, queue, delivery });
                        dead_letters::record_origin(&workload, channel, &incoming);
                        if let Some(cursor) = &self.cursor {
                            cursor.advance(&incoming, &workload, channel);
                        }
                        match &plan.forward {
                            Some((queue, route)) => self.forward(link, *queue, route, &incoming, now),
                            None if !plan.no_ack => self.schedule_settle(&incoming, delivery.message, now),
                            None => {}
                        }
                    }
                    LinkEvent::Outcome { tag, outcome } => self.on_forward_outcome(link, tag, outcome),
                    LinkEvent::Returned(body) => self.published.mark_returned(body::decode(&body)),
                    LinkEvent::Consuming(consumer) => {
                        workload.recorder.record(EventKind::Subscribed { channel, queue: self.queue_of(consumer) });
                    }
                    LinkEvent::Cancelled(consumer) => {
                        workload.recorder.record(EventKind::Unsubscribed { channel, queue: self.queue_of(consumer) });
                        if consumer == 0 {
                            if self.state == State::Cancelling {
                                self.requeue_unsettled(link);
                            }
                            self.state = State::Cancelled(platform.now() + RESUBSCRIBE_DELAY);
                        }
                    }
                    LinkEvent::Committed => {
                        if let Some(tag) = self.committing.pop_front() {
                            workload.recorder.record(EventKind::SettleCommitted { channel, tag });
                        }
                    }
                    LinkEvent::Closed(reason) => return reason,
                    _ => {}
                },
                () = platform.sleep(self.time_until_next_action(now)) => {}
            }
        }
    }

    /// Returns the queue of the channel's consumer with the given number.
    fn queue_of(&self, consumer: usize) -> QueueId {
        let other = consumer.checked_sub(1).and_then(|index| self.plan.also.get(index));
        other.map_or(self.plan.role.queue, |(queue, _)| *queue)
    }

    /// Subscribes to the plan's additional queues.
    fn subscribe_extra_queues(&mut self, link: &mut Link) {
        let ConsumerPlan { also, role, .. } = &*self.plan;
        let channel = self.channel;
        let prefetch = role.setup.prefetch;
        if !also.is_empty() {
            self.workload.recorder.record(EventKind::SharedPrefetch { channel, prefetch });
        }
        for (number, (queue, name)) in (1..).zip(also) {
            let subscribe = EventKind::Subscribe { channel, queue: *queue, prefetch: 0, no_ack: false };
            self.workload.recorder.record(subscribe);
            link.consume_too(number, name);
        }
    }

    fn subscribe(&mut self, link: &mut Link) {
        if let Some(cursor) = &self.cursor {
            cursor.resume(link, &self.workload, self.channel);
        }

        let role = &self.plan.role;
        self.workload.recorder.record(EventKind::Subscribe {
            channel: self.channel,
            queue: role.queue,
            prefetch: if role.setup.shares_prefetch { 0 } else { role.setup.prefetch },
            no_ack: self.plan.no_ack,
        });
        link.consume(&role.setup.queue, self.plan.no_ack);
        self.state = State::Consuming;
    }

    /// Returns how long to sleep until the next settle, disconnect or phase check.
    fn time_until_next_action(&self, now: Duration) -> Duration {
        let work = self.work.front().map(|(until, ..)| *until);
        let ack = self.ack_batch.map(|(_, _, since)| since + ACK_DELAY_MAX);
        let disconnect_at = self.disconnect_at.filter(|_| self.workload.phase.get() == Phase::Load);
        let due = work.into_iter().chain(ack).chain(disconnect_at).min();
        due.map_or(PHASE_POLL, |due| due.saturating_sub(now).min(PHASE_POLL))
    }

    fn schedule_settle(&mut self, incoming: &Incoming, message: Option<MessageId>, now: Duration) {
        let ConsumerPlan { requeue, reject, poison, .. } = *self.plan;
        let poison = message.is_some_and(|message| is_poison(message, poison));
        let requeues = !incoming.redelivered && self.rng.random_bool(requeue);

        // Both shares are of all first deliveries, so this chance applies to those that are not requeued.
        let refused =
            reject > 0.0 && !incoming.redelivered && self.rng.random_bool((reject / (1.0 - requeue)).min(1.0));
        let settle = if poison {
            Settle::Reject { requeue: true }
        } else if requeues {
            Settle::Nack { requeue: true, multiple: false }
        } else if refused && self.plan.habits.nacks {
            Settle::Nack { requeue: false, multiple: false }
        } else if refused {
            Settle::Reject { requeue: false }
        } else {
            Settle::Ack { multiple: false }
        };
        self.settle_after_work(incoming.tag, settle, now);
    }

    fn settle_after_work(&mut self, tag: u64, settle: Settle, now: Duration) {
        let after = self.plan.work.draw(&mut self.rng);
        let before = self.work.back().filter(|_| !self.plan.habits.any_order);
        let until = before.map_or(now + after, |(last, ..)| (now + after).max(*last));
        self.work.insert(self.work.partition_point(|(other, ..)| *other <= until), (until, tag, settle));
    }

    fn send_due_settles(&mut self, link: &mut Link, now: Duration) {
        while self.work.front().is_some_and(|(until, ..)| *until <= now) {
            let (_, tag, settle) = self.work.pop_front().expect("the queue is not empty");
            let waits = self.plan.habits.ack_every > 1 && settle == (Settle::Ack { multiple: false });
            if !waits {
                self.flush_acks(link);
                self.settle(link, tag, settle);
                continue;
            }
            let (count, _, since) = self.ack_batch.unwrap_or((0, tag, now));
            self.ack_batch = Some((count + 1, tag, since));
            if count + 1 == self.plan.habits.ack_every {
                self.flush_acks(link);
            }
        }
        if self.ack_batch.is_some_and(|(_, _, since)| since + ACK_DELAY_MAX <= now) {
            self.flush_acks(link);
        }
    }

    /// Acks the current batch with a single ack. Deliveries finish in tag order, so `multiple` covers no unfinished
    /// delivery.
    fn flush_acks(&mut self, link: &mut Link) {
        if let Some((count, tag, _)) = self.ack_batch.take() {
            self.settle(link, tag, Settle::Ack { multiple: count > 1 });
        }
    }

    /// Requeues the unfinished deliveries after a cancel, unless the consumer is configured to finish them. No more
    /// deliveries can be in flight at this point.
    fn requeue_unsettled(&mut self, link: &mut Link) {
        let how = self.plan.habits.on_cancel;
        let Some(tag) = self.work.iter().map(|(_, tag, _)| *tag).max().filter(|_| how != OnCancel::Finish) else {
            return;
        };
        self.flush_acks(link);
        self.work.clear();
        let all = Settle::Nack { requeue: true, multiple: true };
        if how == OnCancel::Nack {
            return self.settle(link, tag, all);
        }
        self.workload.recorder.record(EventKind::Settle { channel: self.channel, tag, settle: all });
        link.recover();
    }

    fn settle(&mut self, link: &mut Link, tag: u64, settle: Settle) {
        self.committing.extend(self.plan.habits.transactions.then_some(tag));
        self.workload.recorder.record(EventKind::Settle { channel: self.channel, tag, settle });
        link.settle(tag, settle);
    }

    /// Forwards a received message to another queue, on the same channel.
    fn forward(&mut self, link: &mut Link, queue: QueueId, route: &Route, incoming: &Incoming, now: Duration) {
        let sequence = self.plan.sequence_last.get() + 1;
        self.plan.sequence_last.set(sequence);
        let message = MessageId { publisher: self.plan.role.client, sequence, attempt: 1 };
        self.workload.recorder.record(EventKind::Publish { message, queue, channel: self.channel });
        let (properties, body) = body::encode_with_properties(message, incoming.body.len());
        self.workload.recorder.record_body_size(message, body.len());
        let tag = link.publish(route, properties, body);
        self.published.insert(tag, PendingPublish::new(message, now));
        self.source_tags.insert(tag, incoming.tag);
    }

    /// Acks the original delivery if the forwarded publish was confirmed, and requeues it otherwise.
    fn on_forward_outcome(&mut self, link: &mut Link, tag: u64, outcome: PublishOutcome) {
        let Some(outcome) = self.published.record_outcome(tag, outcome, self.channel) else { return };
        let Some(delivery) = self.source_tags.remove(&tag) else { return };
        let settle = match outcome {
            PublishOutcome::Confirmed => Settle::Ack { multiple: false },
            _ => Settle::Nack { requeue: true, multiple: false },
        };
        if self.plan.work.max.is_zero() {
            self.settle(link, delivery, settle);
        } else {
            self.settle_after_work(delivery, settle, self.platform.now());
        }
    }

    /// Cancels the subscription when a cancel is due, or resubscribes once the delay after a cancel has passed.
    fn cancel_or_resubscribe(&mut self, link: &mut Link, now: Duration) {
        match (self.state, self.cancel_at) {
            (State::Consuming, Some(cancel_at)) if cancel_at <= now && self.workload.phase.get() == Phase::Load => {
                let queue = self.plan.role.queue;
                self.workload.recorder.record(EventKind::Cancel { channel: self.channel, queue });
                link.cancel();
                self.state = State::Cancelling;
                let every = self.plan.habits.cancel_every.expect("a cancel is scheduled only if `cancel_every` is set");
                self.cancel_at = Some(now + every.draw(&mut self.rng));
            }
            (State::Cancelled(until), Some(_)) if until <= now => self.subscribe(link),
            _ => {}
        }
    }

    async fn disconnect(&mut self, link: &mut Link, unplug: &impl Fn()) -> String {
        let in_time = !self.workload.is_past(Some(self.plan.vanish_until));
        let vanishes = match self.plan.habits.leave {
            DisconnectMode::Close => false,
            DisconnectMode::Vanish => true,
            DisconnectMode::Either => self.rng.random_bool(0.5),
        };
        if vanishes && in_time {
            unplug();
            return CloseReason::Unplugged.to_string();
        }
        let held = mem::take(&mut self.work).into_iter().map(|(_, tag, _)| tag).max();
        if let Some(tag) = held.or(self.ack_batch.take().map(|(_, tag, _)| tag)) {
            self.settle(link, tag, Settle::Ack { multiple: true });
        }
        if link.close().await {
            self.workload.recorder.record(EventKind::ClosedInOrder { channel: self.channel });
        }
        CloseReason::Left.to_string()
    }
}
