//! A publisher that pipelines messages at a steady rate and uses publisher confirms. A publish without a reply is
//! recorded as unknown.

mod stalled;

use std::{
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    mem,
    rc::Rc,
    time::Duration,
};

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable},
};
use ferret_engine::clients::{CATCH_UP_MAX, ramped_interval};
use ferret_events::{ChannelId, CloseReason, EventKind, ExchangeId, MessageId, PublishOutcome, Stray};
use ferret_scenario::Spread;
use rand_pcg::Pcg64;
use warren_platform::{NodeId, Platform};

use self::stalled::StalledChannel;
use super::{
    BusyGuard, ClientConfig, OpenChannel, PHASE_POLL, Phase, RECONNECT_DELAY, REOPEN_TIMEOUT, WorkloadState,
    body::{self, BODY_BYTES_MIN},
    link::{Link, LinkEvent, Route},
    publisher_faults::PublisherFaults,
    record_declare_outcome, spawn_joinable,
};

#[derive(Clone)]
pub struct PublisherPlan {
    pub role: ClientConfig,
    pub route: Route,
    /// The route's exchange, unless it is the default one.
    pub exchange: Option<ExchangeId>,
    /// The number of channels on the connection. They share the publish rate.
    pub channels: u32,
    /// Time from one publish to the next.
    pub interval: Duration,
    /// The number of messages to publish, excluding retries. `None` is unlimited.
    pub messages: Option<u64>,
    /// Bytes per message.
    pub body: Spread<u64>,
    /// Whether messages have properties that must arrive as they were sent.
    pub properties: bool,
    /// The message priority. Applies only if `properties` is false.
    pub priority: u8,
    /// Additional headers for every message.
    pub headers: FieldTable,
    /// The per-message TTL in milliseconds, as the string that AMQP requires.
    pub expiration: Option<String>,
    /// When the publisher starts, measured from the start of the load. `ramp` is how long it then takes to reach its
    /// full rate.
    pub start: Option<Duration>,
    pub ramp: Option<Duration>,
    /// The maximum number of unconfirmed publishes.
    pub in_flight: usize,
    /// Whether a nacked publish, or one with an unknown outcome, is retried as a new attempt.
    pub retry: bool,
    /// If a publish gets no outcome within this time, its outcome is unknown and the connection is dropped.
    pub timeout: Duration,
    /// The last sequence number published. Preserved across client restarts, so numbers are not reused.
    pub sequence_last: Rc<Cell<u64>>,
    pub conduct: Rc<PublisherFaults>,
}

impl PublisherPlan {
    /// Copies the routing key into a `BCC` header. With `only`, also clears the routing key, so that only the header
    /// routes the message.
    pub fn route_via_bcc(&mut self, only: bool) {
        let keys = vec![AMQPValue::LongString(self.route.key.as_str().into())];
        self.headers.insert("BCC".into(), AMQPValue::FieldArray(keys.into()));
        if only {
            self.route.key.clear();
        }
    }
}

/// Publishes until the load phase ends, then waits for the last outcomes.
pub async fn run<P: Platform>(platform: P, plan: PublisherPlan, workload: Rc<WorkloadState>) {
    let busy = BusyGuard::new(&workload);
    let rng = Pcg64::new(u128::from(platform.random()), 0);
    let mut publisher =
        Publisher { platform, plan, workload, rng, retries: VecDeque::new(), blocked: false, leaving: Rc::default() };
    publisher.run().await;
    drop(busy);
    // The end of a simulated process would also end the tasks that watch its stalled channels.
    if publisher.plan.conduct.stall_timeout().is_some() {
        std::future::pending::<()>().await;
    }
}

struct Publisher<P: Platform> {
    platform: P,
    plan: PublisherPlan,
    workload: Rc<WorkloadState>,
    rng: Pcg64,
    /// Publishes to retry, as (sequence number, next attempt).
    retries: VecDeque<(u64, u32)>,
    /// Whether the broker has blocked the connection (`connection.blocked`).
    blocked: bool,
    /// The first channel has stalled, so the others must leave the connection too.
    leaving: Rc<Cell<bool>>,
}

/// Why the publisher stopped using a channel.
enum ChannelExit {
    /// The channel closed, but the connection is still open.
    Channel(String),
    Connection(String),
    /// The publisher leaves the channel open, with these publishes unanswered.
    Stalled(Outstanding, String),
    /// There is nothing left to do.
    Done,
}

/// Why the publisher stopped using a link.
enum LinkEnd {
    Done,
    Broken,
    Stalled(StalledChannel),
}

/// Publishes that await an outcome, by tag. On drop, such as in a client crash, the remaining outcomes are recorded as
/// unknown.
pub(super) struct Outstanding {
    workload: Rc<WorkloadState>,
    by_tag: BTreeMap<u64, PendingPublish>,
}

impl Outstanding {
    pub(super) fn new(workload: &Rc<WorkloadState>) -> Self {
        Self { workload: Rc::clone(workload), by_tag: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, tag: u64, pending: PendingPublish) {
        self.by_tag.insert(tag, pending);
    }

    /// Returns when the oldest outstanding publish was sent.
    pub(super) fn oldest(&self) -> Option<Duration> {
        self.by_tag.first_key_value().map(|(_, pending)| pending.since)
    }

    /// Marks a publish as returned (unroutable). Its confirm arrives later.
    pub(super) fn mark_returned(&mut self, message: Option<MessageId>) {
        let pending = self.by_tag.values_mut().find(|pending| Some(pending.message) == message);
        pending.into_iter().for_each(|pending| pending.returned = true);
    }

    /// Records and returns the outcome of the publish with `tag`. If no such publish is outstanding, records a stray
    /// reply and returns `None`.
    pub(super) fn record_outcome(
        &mut self,
        tag: u64,
        outcome: PublishOutcome,
        channel: ChannelId,
    ) -> Option<PublishOutcome> {
        let Some(PendingPublish { message, returned, .. }) = self.by_tag.remove(&tag) else {
            self.workload.recorder.record(EventKind::Stray { channel, what: Stray::Outcome { tag, outcome } });
            return None;
        };
        let outcome = if returned && outcome == PublishOutcome::Confirmed { PublishOutcome::Returned } else { outcome };
        self.workload.recorder.record(EventKind::PublishOutcome { message, outcome });
        Some(outcome)
    }
}

impl Drop for Outstanding {
    fn drop(&mut self) {
        for pending in mem::take(&mut self.by_tag).into_values() {
            let outcome = PublishOutcome::Unknown;
            self.workload.recorder.record(EventKind::PublishOutcome { message: pending.message, outcome });
        }
    }
}

pub(super) struct PendingPublish {
    message: MessageId,
    since: Duration,
    /// Whether the broker returned the message as unroutable.
    returned: bool,
}

impl PendingPublish {
    pub(super) fn new(message: MessageId, since: Duration) -> Self {
        Self { message, since, returned: false }
    }
}

impl<P: Platform> Publisher<P> {
    async fn run(&mut self) {
        while self.workload.phase.get() == Phase::Load
            && self.plan.start.is_some_and(|start| !self.workload.is_past(Some(start)))
        {
            self.platform.sleep(PHASE_POLL).await;
        }
        let mut attempt = 0;
        let role = self.plan.role.clone();
        let workload = self.workload.clone();
        let platform = self.platform.clone();
        while let Some((mut link, channel, node)) =
            role.connect(&platform, &workload, &mut attempt, Phase::Settle).await
        {
            self.blocked = false;
            self.leaving.set(false);
            let siblings = role.open_extra_channels(&platform, &workload, &link, node, self.plan.channels).await;
            let siblings: Vec<_> = siblings
                .into_iter()
                .map(|(mut link, channel)| {
                    let mut publisher = self.sibling();
                    spawn_joinable(&platform, async move {
                        if let LinkEnd::Stalled(stalled) = publisher.work(&mut link, channel, node).await {
                            stalled.watch(&publisher.platform, link);
                        }
                    })
                })
                .collect();
            match self.work(&mut link, channel, node).await {
                LinkEnd::Done => drop(link),
                LinkEnd::Broken => {
                    link.hang_up();
                    drop(link);
                }
                LinkEnd::Stalled(stalled) => {
                    self.leaving.set(true);
                    stalled.watch(&platform, link);
                }
            }
            for sibling in siblings {
                // An error also means that the task has ended.
                let _ = sibling.await;
            }
            platform.sleep(RECONNECT_DELAY).await;
        }
    }

    /// Creates a copy of this publisher for another channel of the connection.
    fn sibling(&self) -> Self {
        Self {
            platform: self.platform.clone(),
            plan: self.plan.clone(),
            workload: Rc::clone(&self.workload),
            rng: Pcg64::new(u128::from(self.platform.random()), 0),
            retries: VecDeque::new(),
            blocked: self.blocked,
            leaving: Rc::clone(&self.leaving),
        }
    }

    /// Publishes until the connection ends, and reopens the channel whenever it closes.
    async fn work(&mut self, link: &mut Link, mut channel: ChannelId, node: NodeId) -> LinkEnd {
        let workload = self.workload.clone();
        loop {
            let open = OpenChannel::new(&workload, channel);
            let exit = self.publish_on_channel(link, channel).await;
            if link.has_ended() {
                self.plan.conduct.count_closed_channel();
            }
            match exit {
                ChannelExit::Done => {
                    open.record_lost(CloseReason::LoadStopped.to_string());
                    return LinkEnd::Done;
                }
                ChannelExit::Connection(reason) => {
                    open.record_lost(reason);
                    return LinkEnd::Broken;
                }
                ChannelExit::Stalled(outstanding, reason) => {
                    outstanding.by_tag.values().for_each(|pending| self.retry(pending.message));
                    return LinkEnd::Stalled(StalledChannel { outstanding, channel: open, reason });
                }
                ChannelExit::Channel(reason) => open.record_lost(reason),
            }
            if !self.reopen(link, channel).await {
                return LinkEnd::Broken;
            }
            channel = workload.recorder.channel_reopened(self.plan.role.client, node);
        }
    }

    /// Opens a new channel to replace `ended`. Returns whether that succeeded.
    async fn reopen(&mut self, link: &mut Link, ended: ChannelId) -> bool {
        let declaring = self.plan.role.record_declare_request(&self.workload);
        link.reopen(&self.plan.role.setup);
        let reopened = self.wait_for_reopen(link, ended).await;
        record_declare_outcome(&self.workload, declaring, reopened);
        reopened
    }

    async fn wait_for_reopen(&mut self, link: &mut Link, ended: ChannelId) -> bool {
        let timeout = self.platform.sleep(REOPEN_TIMEOUT);
        tokio::pin!(timeout);
        loop {
            let event = tokio::select! {
                biased;
                event = link.next() => event,
                () = &mut timeout => return false,
            };
            match event {
                LinkEvent::Reopened => return true,
                LinkEvent::Closed(_) => return false,
                LinkEvent::Blocked => self.blocked = true,
                LinkEvent::Unblocked => self.blocked = false,
                // The closed channel has no outstanding publishes, so any reply is a stray.
                LinkEvent::Outcome { tag, outcome } => self.record_stray(ended, Stray::Outcome { tag, outcome }),
                LinkEvent::Returned(body) => self.record_stray(ended, Stray::Return { message: body::decode(&body) }),
                _ => {}
            }
        }
    }

    /// Publishes on one channel until it closes or the load ends. Returns the reason.
    async fn publish_on_channel(&mut self, link: &mut Link, channel: ChannelId) -> ChannelExit {
        let mut unconfirmed = Outstanding::new(&self.workload);
        let outstanding = &mut unconfirmed.by_tag;
        let mut due = self.platform.now();
        let mut ending_since = None;
        let timeout = self.plan.conduct.stall_timeout().unwrap_or(self.plan.timeout);
        if self.blocked {
            self.workload.recorder.record(EventKind::Blocked { channel });
        }
        let exit = loop {
            let now = self.platform.now();
            let loading = self.workload.phase.get() == Phase::Load && !self.workload.is_past(self.plan.role.until);
            // A blocked publisher waits for `connection.unblocked`, at most until the drain begins.
            let held_back = self.blocked && self.workload.phase.get() < Phase::Drain;
            let is_finished = !loading && outstanding.is_empty() && !held_back;
            if is_finished {
                link.close().await;
                return ChannelExit::Done;
            }
            if outstanding.first_key_value().is_some_and(|(_, first)| now - first.since > timeout) {
                let reason = CloseReason::PublishTimeout(timeout).to_string();
                match self.plan.conduct.stall_timeout() {
                    Some(_) => return ChannelExit::Stalled(unconfirmed, reason),
                    None => break ChannelExit::Connection(reason),
                }
            }
            if self.leaving.get() {
                return ChannelExit::Stalled(unconfirmed, CloseReason::HungUp.to_string());
            }
            if ending_since.is_some_and(|since| now - since > timeout) {
                break ChannelExit::Connection(format!("the channel was not closed within {timeout:?}"));
            }
            due = due.max(now.saturating_sub(CATCH_UP_MAX));
            while loading && due <= now && self.is_ready_to_publish(link, outstanding.len()) {
                if !self.may_publish(outstanding.len()) {
                    self.plan.conduct.count_forced_publish();
                }
                let (tag, message) = self.publish(link, channel);
                if self.plan.role.setup.confirms {
                    outstanding.insert(tag, PendingPublish::new(message, now));
                } else {
                    self.workload
                        .recorder
                        .record(EventKind::PublishOutcome { message, outcome: PublishOutcome::Unknown });
                }
                due += self.interval() * self.plan.channels;
                if ending_since.is_none() && self.close_channel_if_due(link, now) {
                    ending_since = Some(now);
                }
            }
            let may = self.will_publish(outstanding.len());
            let free = loading && self.has_more() && may && link.takes_publishes();
            let pause = if free { due.saturating_sub(now).min(PHASE_POLL) } else { PHASE_POLL };
            tokio::select! {
                biased;
                event = link.next() => match event {
                    LinkEvent::Outcome { tag, outcome } => match outstanding.remove(&tag) {
                        Some(PendingPublish { message, returned: true, .. }) if outcome == PublishOutcome::Confirmed => {
                            self.settle(message, PublishOutcome::Returned);
                        }
                        Some(pending) => self.settle(pending.message, outcome),
                        None => self.record_stray(channel, Stray::Outcome { tag, outcome }),
                    },
                    LinkEvent::Returned(body) => {
                        let message = body::decode(&body);
                        match outstanding.values_mut().find(|pending| Some(pending.message) == message) {
                            Some(pending) => pending.returned = true,
                            // Without confirms nothing is outstanding.
                            None if !self.plan.role.setup.confirms => {}
                            None => self.record_stray(channel, Stray::Return { message }),
                        }
                    }
                    LinkEvent::Blocked => {
                        self.blocked = true;
                        self.workload.recorder.record(EventKind::Blocked { channel });
                    }
                    LinkEvent::Unblocked => {
                        self.blocked = false;
                        self.workload.recorder.record(EventKind::Unblocked { channel });
                    }
                    LinkEvent::Closed(reason) => break ChannelExit::Connection(reason),
                    LinkEvent::ChannelClosed(reason) => break ChannelExit::Channel(reason),
                    _ => {}
                },
                () = self.platform.sleep(pause) => {}
            }
        };
        for pending in mem::take(outstanding).into_values() {
            self.settle(pending.message, PublishOutcome::Unknown);
        }
        exit
    }

    /// Returns the time between publishes, which is longer during the ramp-up.
    fn interval(&self) -> Duration {
        let since = self.workload.load_elapsed().saturating_sub(self.plan.start.unwrap_or_default());
        ramped_interval(self.plan.interval, self.plan.ramp, since)
    }

    /// Returns whether flow control allows another publish while `open` publishes are unconfirmed.
    fn may_publish(&self, open: usize) -> bool {
        !self.blocked && open < self.plan.in_flight
    }

    /// Returns whether to publish now, because flow control allows it or a fault overrides flow control. Like real
    /// libraries, the publisher always waits for a pending commit.
    fn will_publish(&self, open: usize) -> bool {
        let awaits_commit = open > 0 && self.plan.role.setup.transactions;
        self.may_publish(open) || (self.plan.conduct.ignores_flow() && !awaits_commit)
    }

    /// Returns whether the publisher has a message to send, and neither the link nor flow control prevents it.
    fn is_ready_to_publish(&self, link: &Link, open: usize) -> bool {
        self.has_more() && link.takes_publishes() && self.will_publish(open)
    }

    /// Starts closing the channel if a fault requires it now, and returns whether it did. Called right after a publish,
    /// so that at least one publish is unconfirmed.
    fn close_channel_if_due(&self, link: &mut Link, now: Duration) -> bool {
        let Some(how) = self.plan.conduct.take_due_close(now) else { return false };
        // The truncated message is not recorded as published, so any delivery of it is a violation.
        let sequence = self.plan.sequence_last.get() + 1;
        let message = MessageId { publisher: self.plan.role.client, sequence, attempt: 0 };
        link.end_channel(how, &self.plan.role.setup.queue, &body::encode(message, BODY_BYTES_MIN));
        true
    }

    /// Whether there is anything left to publish.
    fn has_more(&self) -> bool {
        !self.retries.is_empty() || self.plan.messages.is_none_or(|messages| self.plan.sequence_last.get() < messages)
    }

    fn publish(&mut self, link: &mut Link, channel: ChannelId) -> (u64, MessageId) {
        let (sequence, attempt) = self.retries.pop_front().unwrap_or_else(|| {
            let sequence = self.plan.sequence_last.get() + 1;
            self.plan.sequence_last.set(sequence);
            (sequence, 1)
        });
        let role = &self.plan.role;
        let message = MessageId { publisher: role.client, sequence, attempt };
        if self.plan.exchange.is_some() || !self.plan.route.mandatory {
            let exchange = self.plan.exchange;
            let mandatory = self.plan.route.mandatory;
            self.workload.recorder.record(EventKind::Routed { message, exchange, mandatory });
        }
        self.workload.recorder.record(EventKind::Publish { message, queue: role.queue, channel });
        let bytes = usize::try_from(self.plan.body.draw(&mut self.rng)).expect("a body fits in memory");
        let (properties, body) = match self.plan.properties {
            true => body::encode_with_properties(message, bytes),
            false if self.plan.priority > 0 => {
                (body::persistent().with_priority(self.plan.priority), body::encode(message, bytes))
            }
            false => (body::persistent(), body::encode(message, bytes)),
        };
        self.workload.recorder.record_body_size(message, body.len());
        let properties = self.add_headers_and_expiration(properties);
        let tag = link.publish(&self.plan.route, properties, body);
        (tag, message)
    }

    /// Adds the plan's headers and per-message TTL to `properties`.
    fn add_headers_and_expiration(&self, mut properties: BasicProperties) -> BasicProperties {
        if !self.plan.headers.inner().is_empty() {
            let mut headers = properties.headers().clone().unwrap_or_default();
            for (name, value) in self.plan.headers.inner() {
                headers.insert(name.clone(), value.clone());
            }
            properties = properties.with_headers(headers);
        }
        match &self.plan.expiration {
            Some(expiration) => properties.with_expiration(expiration.as_str().into()),
            None => properties,
        }
    }

    fn record_stray(&self, channel: ChannelId, what: Stray) {
        self.workload.recorder.record(EventKind::Stray { channel, what });
    }

    fn settle(&mut self, message: MessageId, outcome: PublishOutcome) {
        self.workload.recorder.record(EventKind::PublishOutcome { message, outcome });
        if matches!(outcome, PublishOutcome::Unknown | PublishOutcome::Nacked) {
            self.retry(message);
        }
    }

    fn retry(&mut self, message: MessageId) {
        if self.plan.retry && self.workload.phase.get() == Phase::Load {
            self.retries.push_back((message.sequence, message.attempt + 1));
        }
    }
}
