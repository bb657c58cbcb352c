//! Finds the periods in which a built-in consumer wanted a message, and its queue delivered none.
//!
//! A consumer wants a message while it has room in its prefetch limit, or has no subscription against its will.
//! It wants none after its own cancel, in a `client-crash`, or for a short time after it leaves.

use std::collections::BTreeMap;

use ferret_check::UnseenWait;
use ferret_events::{ChannelId, CloseReason, EventKind, History, QueueId, nanos};

use super::{
    backlog::Backlog,
    demand::{Demand, Wants},
    outages::OutageLog,
    waiters::{Gap, Waiters},
};
use crate::clients::RECONNECT_DELAY;

#[derive(Default)]
pub(super) struct Consumers {
    clients: BTreeMap<u32, Consumer>,
    queues: BTreeMap<QueueId, Queue>,
}

struct Queue {
    waiters: Waiters,
    backlog: Backlog,
    /// Only one consumer gets messages, so the others do not wait while that one is full.
    is_single_active: bool,
    full_consumers: u32,
    /// When a consumer was last full.
    full_until: u64,
}

struct Consumer {
    interests: BTreeMap<QueueId, Interest>,
    channels: BTreeMap<ChannelId, Channel>,
    is_locker: bool,
    has_started: bool,
    is_stopped: bool,
    /// After a planned disconnect, the client wants nothing until this time.
    resumes_at: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Interest {
    None,
    /// The subscriptions that can get a message have reached their prefetch limit.
    Full,
    WaitingSince(u64),
}

#[derive(Default)]
struct Channel {
    subscriptions: BTreeMap<QueueId, Subscription>,
    /// The limit on the unacked messages of all subscriptions. 0 is unlimited.
    shared_prefetch: u64,
}

#[derive(Default)]
struct Subscription {
    /// 0 is unlimited.
    prefetch: u64,
    unacked: u64,
    is_cancelled: bool,
}

impl Consumers {
    pub(super) fn new(demand: &Demand, history: &History) -> Self {
        let mut consumers = Self::default();
        for (id, client) in demand.clients() {
            let Wants::Deliveries { queues, is_locker } = &client.wants else { continue };
            for &queue in queues {
                consumers.queues.entry(queue).or_insert_with(|| Queue {
                    waiters: Waiters::default(),
                    backlog: Backlog::new(queue),
                    is_single_active: history.rules.get(queue.0 as usize).is_some_and(|rules| rules.single_active),
                    full_consumers: 0,
                    full_until: 0,
                });
            }
            let consumer = Consumer {
                interests: queues.iter().map(|queue| (*queue, Interest::None)).collect::<BTreeMap<_, _>>(),
                channels: BTreeMap::new(),
                is_locker: *is_locker,
                has_started: false,
                is_stopped: false,
                resumes_at: 0,
            };
            consumers.clients.insert(id, consumer);
        }
        consumers
    }

    /// Lets the client want messages from the start of the load, if it has not subscribed yet.
    pub(super) fn expect_subscription(&mut self, client: u32, log: &mut OutageLog) {
        if self.clients.get(&client).is_some_and(|consumer| !consumer.has_started) {
            self.update(client, 0, log, |consumer| consumer.has_started = true);
        }
    }

    /// Applies an event of one of the client's channels.
    pub(super) fn observe(&mut self, client: u32, at: u64, event: &EventKind, log: &mut OutageLog) {
        match *event {
            EventKind::SharedPrefetch { channel, prefetch } => self.update(client, at, log, |consumer| {
                consumer.channels.entry(channel).or_default().shared_prefetch = prefetch.into();
            }),
            EventKind::Subscribe { channel, queue, prefetch, no_ack } => self.update(client, at, log, |consumer| {
                consumer.has_started = true;
                let subscription = consumer.subscription(channel, queue);
                subscription.prefetch = if no_ack { 0 } else { prefetch.into() };
                subscription.is_cancelled = false;
            }),
            EventKind::Cancel { channel, queue } => {
                self.update(client, at, log, |consumer| consumer.subscription(channel, queue).is_cancelled = true);
            }
            EventKind::ChannelLost { channel, ref reason } => {
                if matches!(CloseReason::parse(reason), CloseReason::Left | CloseReason::Unplugged) {
                    self.pause(client, at, log);
                }
                self.update(client, at, log, |consumer| _ = consumer.channels.remove(&channel));
            }
            _ => {}
        }
    }

    fn pause(&mut self, client: u32, at: u64, log: &mut OutageLog) {
        let Some(was_stopped) = self.clients.get(&client).map(|consumer| consumer.is_stopped) else { return };
        self.stop(client, at, log);
        self.update(client, at, log, |consumer| {
            consumer.is_stopped = was_stopped;
            consumer.resumes_at = at + nanos(RECONNECT_DELAY);
        });
    }

    /// Adds `change` to the number of unacked messages that the channel has from the queue.
    pub(super) fn hold(
        &mut self,
        client: u32,
        at: u64,
        holder: (ChannelId, QueueId),
        change: i64,
        log: &mut OutageLog,
    ) {
        self.update(client, at, log, |consumer| {
            let subscription = consumer.subscription(holder.0, holder.1);
            subscription.unacked = subscription.unacked.saturating_add_signed(change);
        });
    }

    /// Records that the queue has delivered a message to any client.
    pub(super) fn serve(&mut self, at: u64, queue: QueueId, log: &mut OutageLog) {
        let Some(queue) = self.queues.get_mut(&queue) else { return };
        let gap = queue.waiters.serve(at);
        queue.add_gap(gap, log);
        queue.backlog.forget_perishable();
    }

    /// Returns `None` for a queue without consumers.
    pub(super) fn backlog(&mut self, queue: QueueId) -> Option<&mut Backlog> {
        self.queues.get_mut(&queue).map(|queue| &mut queue.backlog)
    }

    pub(super) fn stop(&mut self, client: u32, at: u64, log: &mut OutageLog) {
        self.update(client, at, log, |consumer| consumer.is_stopped = true);
    }

    pub(super) fn resume(&mut self, client: u32, at: u64, log: &mut OutageLog) {
        let is_load_over = log.load_stopped.is_some();
        self.update(client, at, log, |consumer| consumer.is_stopped = consumer.is_locker && is_load_over);
    }

    pub(super) fn stop_lockers(&mut self, at: u64, log: &mut OutageLog) {
        let lockers = self.clients.iter().filter(|(_, consumer)| consumer.is_locker).map(|(client, _)| *client);
        for client in lockers.collect::<Vec<_>>() {
            self.stop(client, at, log);
        }
    }

    pub(super) fn stop_all(&mut self, at: u64, log: &mut OutageLog) {
        for client in self.clients.keys().copied().collect::<Vec<_>>() {
            self.stop(client, at, log);
        }
    }

    pub(super) fn finish(&mut self, end: u64, unseen: &[UnseenWait], log: &mut OutageLog) {
        self.stop_all(end, log);
        for queue in self.queues.values_mut() {
            queue.backlog.finish(unseen, log);
        }
    }

    /// Changes a consumer, and begins or ends its waits accordingly.
    fn update(&mut self, client: u32, at: u64, log: &mut OutageLog, change: impl FnOnce(&mut Consumer)) {
        let Some(consumer) = self.clients.get_mut(&client) else { return };
        change(consumer);

        let is_active = consumer.has_started && !consumer.is_stopped;
        for (id, interest) in &mut consumer.interests {
            let queue = self.queues.get_mut(id).expect("each queue of a consumer has an entry");
            let wanted = if is_active { queue.interest_of(*id, &consumer.channels, at) } else { Interest::None };
            let wanted = match (*interest, wanted) {
                (Interest::WaitingSince(_), Interest::WaitingSince(_)) => continue,
                (_, Interest::WaitingSince(since)) => Interest::WaitingSince(since.max(consumer.resumes_at)),
                (_, other) => other,
            };
            queue.replace_interest(std::mem::replace(interest, wanted), wanted, at, log);
        }
    }
}

impl Consumer {
    fn subscription(&mut self, channel: ChannelId, queue: QueueId) -> &mut Subscription {
        self.channels.entry(channel).or_default().subscriptions.entry(queue).or_default()
    }
}

impl Queue {
    /// Returns what a running consumer with these channels wants from this queue, whose id is `id`.
    fn interest_of(&self, id: QueueId, channels: &BTreeMap<ChannelId, Channel>, at: u64) -> Interest {
        let has_room = |unacked: u64, limit: u64| limit == 0 || unacked < limit;

        let mut is_subscribed = false;
        let mut is_full = false;
        let mut can_receive = false;
        for channel in channels.values() {
            let Some(subscription) = channel.subscriptions.get(&id) else { continue };
            let all_unacked = channel.subscriptions.values().map(|it| it.unacked).sum();
            let has_room =
                has_room(subscription.unacked, subscription.prefetch) && has_room(all_unacked, channel.shared_prefetch);
            is_subscribed = true;
            is_full |= !has_room;
            can_receive |= has_room && !subscription.is_cancelled;
        }

        if is_full && (self.is_single_active || !can_receive) {
            Interest::Full
        } else if can_receive || !is_subscribed {
            Interest::WaitingSince(at)
        } else {
            Interest::None
        }
    }

    fn replace_interest(&mut self, old: Interest, new: Interest, at: u64, log: &mut OutageLog) {
        match old {
            Interest::None => {}
            Interest::Full => {
                self.full_consumers -= 1;
                self.full_until = at;
            }
            Interest::WaitingSince(since) => {
                let gap = self.waiters.give_up(since, at);
                self.add_gap(gap, log);
            }
        }
        match new {
            Interest::None => {}
            Interest::Full => self.full_consumers += 1,
            Interest::WaitingSince(since) => self.waiters.add(since),
        }
    }

    fn add_gap(&mut self, gap: Option<Gap>, log: &mut OutageLog) {
        let Some(mut gap) = gap else { return };
        if self.is_single_active {
            gap.from = gap.from.max(if self.full_consumers > 0 { gap.to } else { self.full_until });
        }
        if gap.from < gap.to {
            self.backlog.add(gap, log);
        }
    }
}
