//! Measures everything that clients wait for, with one design: a wait begins when a client wants something.
//!
//! [`Waits`] passes each event to the parts that follow publishers, consumers, getters and messages. Those report the
//! gaps in each queue's service to one [`OutageLog`].

use std::collections::{BTreeMap, BTreeSet};

use ferret_check::UnseenWait;
use ferret_events::{
    ChannelId, CloseReason, Connection, Delivery, Event, EventKind, History, MessageId, Nanos, PublishOutcome, QueueId,
    Victim,
    conditions::{Conditions, Impact},
};

use super::{
    consumers::Consumers,
    demand::{Demand, Wants},
    gets::Gets,
    messages::{Delivered, Messages},
    outages::OutageLog,
    publishes::{Pending, Publishes},
};

pub(super) struct Waits {
    pub(super) demand: Demand,
    pub(super) publishes: Publishes,
    pub(super) gets: Gets,
    pub(super) messages: Messages,
    pub(super) log: OutageLog,
    consumers: Consumers,
    clients: BTreeMap<ChannelId, u32>,
    /// The `until` of each client that has not reached it, with the client.
    deadlines: BTreeSet<(u64, u32)>,
    /// The clients that have reached their `until`.
    retired: BTreeSet<u32>,
    /// Whether a fault has begun. Until then, the time that a client needs for its first connection does not count.
    is_disturbed: bool,
    is_draining: bool,
    /// The latest delivery, unless a client had received it before. An [`EventKind::CameDead`] refers to it.
    fresh: Option<(MessageId, QueueId)>,
    /// The waits of the messages that went to consumers whose own waits do not count. They show a backlog.
    untimed_waits: Vec<UnseenWait>,
}

impl Waits {
    pub(super) fn new(demand: Demand, history: &History) -> Self {
        Self {
            publishes: Publishes::new(&demand),
            gets: Gets::new(&demand),
            messages: Messages::new(history, demand.unread_queues()),
            log: OutageLog::default(),
            consumers: Consumers::new(&demand, history),
            clients: BTreeMap::new(),
            deadlines: demand.clients().filter_map(|(id, client)| Some((client.until?, id))).collect::<BTreeSet<_>>(),
            retired: BTreeSet::new(),
            is_disturbed: false,
            is_draining: false,
            fresh: None,
            untimed_waits: Vec::new(),
            demand,
        }
    }

    /// Stops the clients whose `until` has passed. It must precede the other calls for an event at `at`.
    pub(super) fn advance(&mut self, at: u64) {
        while let Some((until, client)) = self.deadlines.first().copied().filter(|(until, _)| *until <= at) {
            self.deadlines.pop_first();
            self.retired.insert(client);
            self.expect(client);
            self.stop(client, until);
        }
    }

    /// Applies any event except an outcome or a delivery.
    pub(super) fn observe(&mut self, event: &Event, conditions: &Conditions) {
        let at = event.at.0;
        match event.kind {
            EventKind::ChannelOpened { client, channel, connection, .. } => {
                self.clients.insert(channel, client.0);
                self.publishes.channel_opened(at, client.0, connection == Connection::New);
            }
            EventKind::ChannelLost { channel, ref reason } => {
                self.lose_channel(at, channel, CloseReason::parse(reason));
                self.consumers.observe(self.client_of(channel), at, &event.kind, &mut self.log);
                self.clients.remove(&channel);
            }
            EventKind::Unowed { message } => self.publishes.mark_unrouted(message),
            EventKind::Publish { message, queue, channel } => {
                if self.demand.is_timed(message.publisher.0) {
                    self.publishes.publish(at, message, queue, channel, &mut self.log);
                }
                match self.demand.wants(message.publisher.0) {
                    Some(Wants::Publishes(publishing)) => self.messages.publish(at, message, &publishing.targets),
                    _ => self.messages.publish(at, message, &[queue]),
                }
            }
            EventKind::Subscribe { channel, queue, no_ack, .. } => {
                if no_ack {
                    self.messages.read_without_acks(channel, queue);
                }
                self.consumers.observe(self.client_of(channel), at, &event.kind, &mut self.log);
            }
            EventKind::SharedPrefetch { channel, .. } | EventKind::Cancel { channel, .. } => {
                self.consumers.observe(self.client_of(channel), at, &event.kind, &mut self.log);
            }
            EventKind::Get { channel, queue, no_ack } => {
                if no_ack {
                    self.messages.read_without_acks(channel, queue);
                }
                self.gets.get(at, self.client_of(channel), channel, queue);
            }
            EventKind::GetReply { channel, queue, .. } => {
                self.gets.serve(at, queue, &mut self.log);
                self.gets.reply(self.client_of(channel), channel);
            }
            EventKind::Settle { channel, tag, settle } => {
                for queue in self.messages.settle(at, channel, tag, settle) {
                    self.consumers.hold(self.client_of(channel), at, (channel, queue), -1, &mut self.log);
                }
            }
            EventKind::CameDead { from, reason, .. } => {
                // A shovel can have brought the dead letter there at any later time.
                if let Some((message, queue)) = self.fresh.take()
                    && !conditions.operator.leads_to(queue)
                {
                    self.prove_wait(queue, self.messages.dead_lettered_at(message, from, reason));
                }
            }
            EventKind::FaultBegan { fault } => {
                self.begin_fault(at, fault, conditions.impacts.get(&fault).cloned().unwrap_or(Impact::Degrades));
            }
            EventKind::FaultHits { fault, victim: Victim::Client(client) } => {
                let was_running = self.log.faults.hit(fault, client.0);
                if was_running {
                    self.stop(client.0, at);
                }
            }
            EventKind::FaultEnded { fault } => {
                for client in self.log.faults.end(fault, at) {
                    self.resume(client, at);
                }
            }
            EventKind::LoadStopped => {
                self.expect_all();
                self.log.load_stopped = Some(at);
                self.publishes.stop_all(at, &mut self.log);
                self.gets.stop_all(at, &mut self.log);
                self.consumers.stop_lockers(at, &mut self.log);
            }
            EventKind::DrainBegan => {
                self.is_draining = true;
                self.consumers.stop_all(at, &mut self.log);
            }
            _ => {}
        }
    }

    /// Records the outcome of a publish, and returns that publish.
    pub(super) fn answer(&mut self, at: u64, message: MessageId, outcome: PublishOutcome) -> Option<Pending> {
        match outcome {
            PublishOutcome::Confirmed => {
                // A purge or an unbind can empty a queue, so a confirm then shows no backlog.
                let perishable = self.messages.confirm(at, message);
                for (queue, expires) in perishable.into_iter().filter(|_| !self.demand.has_admins) {
                    if let Some(backlog) = self.consumers.backlog(queue) {
                        backlog.confirm_perishable(at, expires);
                    }
                }
            }
            PublishOutcome::Nacked | PublishOutcome::Returned => self.messages.refuse(message),
            PublishOutcome::Unknown => {}
        }
        self.publishes.answer(at, message, outcome, &mut self.log)
    }

    pub(super) fn deliver(&mut self, at: u64, channel: ChannelId, queue: QueueId, delivery: Delivery) -> Delivered {
        let delivered = self.messages.deliver(at, (channel, queue), delivery, self.is_draining);
        // The queue also flags a message whose earlier delivery never arrived.
        let is_fresh = !delivery.redelivered || delivered.is_first;
        self.fresh = delivery.message.filter(|_| is_fresh).map(|message| (message, queue));

        self.gets.serve(at, queue, &mut self.log);
        if self.demand.is_timed(self.client_of(channel)) {
            self.consumers.serve(at, queue, &mut self.log);
        } else if let Some(since) = delivered.ready_since {
            self.untimed_waits.push(UnseenWait { queue, from: Nanos(since), to: Nanos(at) });
        }
        self.prove_wait(queue, delivered.ready_since);
        self.consumers.hold(self.client_of(channel), at, (channel, queue), 1, &mut self.log);
        delivered
    }

    /// Returns since when publishers have wanted confirms, if the first publish is sent at `first_publish`. A fault can
    /// delay that publish far beyond its due time.
    pub(super) fn wanted_confirms_since(&self, first_publish: u64) -> u64 {
        match self.demand.first_due {
            Some(due) if self.is_disturbed => due.min(first_publish),
            _ => first_publish,
        }
    }

    /// Ends all waits at the end of the history. `unseen` are those of the messages that were purged or lost.
    pub(super) fn finish(&mut self, end: u64, unseen: &[UnseenWait]) {
        self.publishes.finish(end, &mut self.log);
        self.gets.finish(end, &mut self.log);
        self.consumers.finish(end, &[unseen, &self.untimed_waits].concat(), &mut self.log);
    }

    fn client_of(&self, channel: ChannelId) -> u32 {
        self.clients.get(&channel).copied().unwrap_or(u32::MAX)
    }

    fn prove_wait(&mut self, queue: QueueId, since: Option<u64>) {
        if let Some((backlog, since)) = self.consumers.backlog(queue).zip(since) {
            backlog.prove(since, &mut self.log);
        }
    }

    fn lose_channel(&mut self, at: u64, channel: ChannelId, reason: CloseReason<'_>) {
        let client = self.client_of(channel);
        self.publishes.channel_lost(client, channel);
        self.gets.channel_lost(at, client, channel, &mut self.log);
        self.messages.lose_channel((reason != CloseReason::Unplugged).then_some(at), channel);

        let is_lost_to_fault = reason != CloseReason::AppClosed && self.log.faults.stops_nodes_now();
        if is_lost_to_fault && self.demand.reconnecting.contains(&client) {
            self.publishes.lock_out(client, at);
        }
    }

    fn begin_fault(&mut self, at: u64, fault: u32, impact: Impact) {
        if impact != Impact::None {
            self.expect_all();
        }
        self.log.faults.begin(fault, impact, at);
    }

    fn expect_all(&mut self) {
        if !std::mem::replace(&mut self.is_disturbed, true) {
            for client in self.demand.clients().map(|(id, _)| id).collect::<Vec<_>>() {
                self.expect(client);
            }
        }
    }

    /// Lets a client that has not begun its work wait from its start.
    fn expect(&mut self, client: u32) {
        self.publishes.expect_first_publishes(client, 0);
        self.gets.expect_first_get(client);
        self.consumers.expect_subscription(client, &mut self.log);
    }

    fn stop(&mut self, client: u32, at: u64) {
        self.publishes.stop(client, at, &mut self.log);
        self.gets.stop(client, at, &mut self.log);
        self.consumers.stop(client, at, &mut self.log);
    }

    fn resume(&mut self, client: u32, at: u64) {
        if self.retired.contains(&client) || self.is_draining {
            return;
        }
        if self.log.load_stopped.is_none() {
            self.publishes.resume(client, at);
        }
        self.gets.resume(client, at);
        self.consumers.resume(client, at, &mut self.log);
    }
}
