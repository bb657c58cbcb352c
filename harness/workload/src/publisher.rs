//! A publisher with confirms: pipelined, at a steady rate, and honest about what it does not know.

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
use ferret_history::{ChannelId, EventKind, ExchangeId, MessageId, PublishOutcome, Stray};
use ferret_scenario::Spread;
use rand_pcg::Pcg64;
use warren_platform::{NodeId, Platform};

use self::stalled::StalledChannel;
use super::{
    Busy, Floor, OpenChannel, PHASE_POLL, Phase, RECONNECT_PAUSE, REOPEN_TIMEOUT, Role, beside, body,
    body::BODY_BYTES_MIN,
    conduct::Conduct,
    declared,
    link::{Link, LinkEvent, Route},
};

/// A publisher that was held up sends at most this much of its arrears at once.
const ARREARS_MAX: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub struct PublisherPlan {
    pub role: Role,
    pub route: Route,
    /// The route's exchange, unless it is the default one.
    pub exchange: Option<ExchangeId>,
    /// How many channels its connection has; they share the work.
    pub channels: u32,
    /// Time from one publish to the next.
    pub interval: Duration,
    /// The last sequence that it begins; retries are not counted. `None` is no limit.
    pub messages: Option<u64>,
    /// Bytes per message.
    pub body: Spread<u64>,
    /// Whether messages have properties that must arrive as they were sent.
    pub properties: bool,
    /// That of messages without such properties.
    pub priority: u8,
    /// Further headers of each.
    pub headers: FieldTable,
    /// In milliseconds, as AMQP has it.
    pub expiration: Option<String>,
    /// How long into the load it begins, and how long its rate grows from then on.
    pub start: Option<Duration>,
    pub ramp: Option<Duration>,
    /// Publishes without an outcome at any time, at most.
    pub in_flight: usize,
    /// Whether a publish of unknown or negative outcome is tried again, as a new attempt.
    pub retry: bool,
    /// A publish that waits longer for its outcome counts as unknown, and the connection as broken.
    pub timeout: Duration,
    /// The last sequence published. It outlasts the process: a client that comes back does not count from 1 again.
    pub sequence_last: Rc<Cell<u64>>,
    pub conduct: Rc<Conduct>,
}

impl PublisherPlan {
    /// Puts the routing key into a BCC header; `only` there, if the message's own is to name no queue.
    pub fn copy_blindly(&mut self, only: bool) {
        let keys = vec![AMQPValue::LongString(self.route.key.as_str().into())];
        self.headers.insert("BCC".into(), AMQPValue::FieldArray(keys.into()));
        if only {
            self.route.key.clear();
        }
    }
}

/// Publishes until the load phase ends, then waits for the last outcomes.
pub async fn run<P: Platform>(platform: P, plan: PublisherPlan, floor: Rc<Floor>) {
    let _busy = Busy::new(&floor);
    let chance = Pcg64::new(u128::from(platform.random()), 0);
    let (again, leaving) = Default::default();
    let mut publisher = Publisher { platform, plan, floor, chance, again, blocked: false, leaving };
    publisher.run().await;
}

struct Publisher<P: Platform> {
    platform: P,
    plan: PublisherPlan,
    floor: Rc<Floor>,
    chance: Pcg64,
    /// Sequences to try again, with the number of the next attempt.
    again: VecDeque<(u64, u32)>,
    /// The broker has asked to hold back.
    blocked: bool,
    /// The first channel has stalled, so the others must leave the connection too.
    leaving: Rc<Cell<bool>>,
}

/// How the work over a channel ended, and why.
enum Over {
    /// The channel is gone; the connection stays.
    Channel(String),
    Connection(String),
    /// The publisher leaves the channel open, with these publishes unanswered.
    Stalled(Outstanding, String),
    /// There is nothing left to do.
    Done,
}

/// How the work on a link ended.
enum LinkEnd {
    Done,
    Broken,
    Stalled(StalledChannel),
}

/// Publishes without an outcome, by tag. Those that a crash leaves behind are unknown.
pub(super) struct Outstanding {
    floor: Rc<Floor>,
    by_tag: BTreeMap<u64, Waiting>,
}

impl Outstanding {
    pub(super) fn new(floor: &Rc<Floor>) -> Self {
        Self { floor: Rc::clone(floor), by_tag: BTreeMap::new() }
    }

    pub(super) fn insert(&mut self, tag: u64, waiting: Waiting) {
        self.by_tag.insert(tag, waiting);
    }

    /// Since when the first of them waits.
    pub(super) fn oldest(&self) -> Option<Duration> {
        self.by_tag.first_key_value().map(|(_, waiting)| waiting.since)
    }

    /// A message came back as unroutable; its outcome follows.
    pub(super) fn returned(&mut self, message: Option<MessageId>) {
        let waiting = self.by_tag.values_mut().find(|waiting| Some(waiting.message) == message);
        waiting.into_iter().for_each(|waiting| waiting.returned = true);
    }

    /// Records the outcome of the publish with this tag, and gives it; `None` if there is none that waits.
    pub(super) fn answered(&mut self, tag: u64, outcome: PublishOutcome, channel: ChannelId) -> Option<PublishOutcome> {
        let Some(Waiting { message, returned, .. }) = self.by_tag.remove(&tag) else {
            self.floor.recorder.record(EventKind::Stray { channel, what: Stray::Outcome { tag, outcome } });
            return None;
        };
        let outcome = if returned && outcome == PublishOutcome::Confirmed { PublishOutcome::Returned } else { outcome };
        self.floor.recorder.record(EventKind::PublishOutcome { message, outcome });
        Some(outcome)
    }
}

impl Drop for Outstanding {
    fn drop(&mut self) {
        for waiting in mem::take(&mut self.by_tag).into_values() {
            let outcome = PublishOutcome::Unknown;
            self.floor.recorder.record(EventKind::PublishOutcome { message: waiting.message, outcome });
        }
    }
}

pub(super) struct Waiting {
    message: MessageId,
    since: Duration,
    /// It came back as unroutable.
    returned: bool,
}

impl Waiting {
    pub(super) fn new(message: MessageId, since: Duration) -> Self {
        Self { message, since, returned: false }
    }
}

impl<P: Platform> Publisher<P> {
    async fn run(&mut self) {
        while self.floor.phase.get() == Phase::Load
            && self.plan.start.is_some_and(|start| !self.floor.is_past(Some(start)))
        {
            self.platform.sleep(PHASE_POLL).await;
        }
        let mut hop = 0;
        let role = self.plan.role.clone();
        let floor = self.floor.clone();
        let platform = self.platform.clone();
        while let Some((mut link, channel, node)) = role.connect(&platform, &floor, &mut hop, Phase::Settle).await {
            self.blocked = false;
            self.leaving.set(false);
            let siblings = role.siblings(&platform, &floor, &link, node, self.plan.channels).await;
            let siblings: Vec<_> = siblings
                .into_iter()
                .map(|(mut link, channel)| {
                    let mut publisher = self.sibling();
                    beside(&platform, async move {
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
                // An error means that it is gone, which is what is waited for.
                let _ = sibling.await;
            }
            platform.sleep(RECONNECT_PAUSE).await;
        }
    }

    /// The same publisher on another channel.
    fn sibling(&self) -> Self {
        Self {
            platform: self.platform.clone(),
            plan: self.plan.clone(),
            floor: Rc::clone(&self.floor),
            chance: Pcg64::new(u128::from(self.platform.random()), 0),
            again: VecDeque::new(),
            blocked: self.blocked,
            leaving: Rc::clone(&self.leaving),
        }
    }

    /// Publishes over one channel after the other, as long as the connection lasts.
    async fn work(&mut self, link: &mut Link, mut channel: ChannelId, node: NodeId) -> LinkEnd {
        let floor = self.floor.clone();
        loop {
            let open = OpenChannel::new(&floor, channel);
            let over = self.publish_over(link, channel).await;
            if link.has_ended() {
                self.plan.conduct.channel_ended();
            }
            match over {
                Over::Done => {
                    open.lost("load stopped".into());
                    return LinkEnd::Done;
                }
                Over::Connection(reason) => {
                    open.lost(reason);
                    return LinkEnd::Broken;
                }
                Over::Stalled(outstanding, reason) => {
                    outstanding.by_tag.values().for_each(|waiting| self.retry(waiting.message));
                    return LinkEnd::Stalled(StalledChannel { outstanding, channel: open, reason });
                }
                Over::Channel(reason) => open.lost(reason),
            }
            if !self.reopen(link, channel).await {
                return LinkEnd::Broken;
            }
            channel = floor.recorder.channel_reopened(self.plan.role.client, node);
        }
    }

    /// Opens a channel in the place of one that ended. Whether there is one.
    async fn reopen(&mut self, link: &mut Link, ended: ChannelId) -> bool {
        let declaring = self.plan.role.declaring(&self.floor);
        link.reopen(&self.plan.role.setup);
        let reopened = self.reopened(link, ended).await;
        declared(&self.floor, declaring, reopened);
        reopened
    }

    async fn reopened(&mut self, link: &mut Link, ended: ChannelId) -> bool {
        let late = self.platform.sleep(REOPEN_TIMEOUT);
        tokio::pin!(late);
        loop {
            let event = tokio::select! {
                biased;
                event = link.next() => event,
                () = &mut late => return false,
            };
            match event {
                LinkEvent::Reopened => return true,
                LinkEvent::Closed(_) => return false,
                LinkEvent::Blocked => self.blocked = true,
                LinkEvent::Unblocked => self.blocked = false,
                // Nothing that the channel published is open any more.
                LinkEvent::Outcome { tag, outcome } => self.stray(ended, Stray::Outcome { tag, outcome }),
                LinkEvent::Returned(body) => self.stray(ended, Stray::Return { message: body::decode(&body) }),
                _ => {}
            }
        }
    }

    /// Publishes over one channel until it is lost or all is done; tells why it ended.
    async fn publish_over(&mut self, link: &mut Link, channel: ChannelId) -> Over {
        let mut left = Outstanding::new(&self.floor);
        let outstanding = &mut left.by_tag;
        let mut due = self.platform.now();
        let mut ending_since = None;
        let timeout = self.plan.conduct.stall_timeout().unwrap_or(self.plan.timeout);
        if self.blocked {
            self.floor.recorder.record(EventKind::Blocked { channel });
        }
        let over = loop {
            let now = self.platform.now();
            let loading = self.floor.phase.get() == Phase::Load && !self.floor.is_past(self.plan.role.until);
            // Who is blocked waits to hear that it is no more, as long as anybody waits for it.
            let held_back = self.blocked && self.floor.phase.get() < Phase::Drain;
            if !loading && outstanding.is_empty() && !held_back {
                link.close().await;
                return Over::Done;
            }
            if outstanding.first_key_value().is_some_and(|(_, first)| now - first.since > timeout) {
                let reason = format!("no outcome within {timeout:?}");
                match self.plan.conduct.stall_timeout() {
                    Some(_) => return Over::Stalled(left, reason),
                    None => break Over::Connection(reason),
                }
            }
            if self.leaving.get() {
                return Over::Stalled(left, "hung up by its client".into());
            }
            if ending_since.is_some_and(|since| now - since > timeout) {
                break Over::Connection(format!("the channel was not closed within {timeout:?}"));
            }
            due = due.max(now.saturating_sub(ARREARS_MAX));
            while loading
                && self.has_more()
                && due <= now
                && link.takes_publishes()
                && self.will_publish(outstanding.len())
            {
                if !self.may_publish(outstanding.len()) {
                    self.plan.conduct.forced_one();
                }
                let (tag, message) = self.publish(link, channel);
                if self.plan.role.setup.confirms {
                    outstanding.insert(tag, Waiting::new(message, now));
                } else {
                    self.floor.recorder.record(EventKind::PublishOutcome { message, outcome: PublishOutcome::Unknown });
                }
                due += self.interval() * self.plan.channels;
                if ending_since.is_none() && self.end_channel_if_bidden(link, now) {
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
                        Some(Waiting { message, returned: true, .. }) if outcome == PublishOutcome::Confirmed => {
                            self.settle(message, PublishOutcome::Returned);
                        }
                        Some(waiting) => self.settle(waiting.message, outcome),
                        None => self.stray(channel, Stray::Outcome { tag, outcome }),
                    },
                    LinkEvent::Returned(body) => {
                        let message = body::decode(&body);
                        match outstanding.values_mut().find(|waiting| Some(waiting.message) == message) {
                            Some(waiting) => waiting.returned = true,
                            // Without confirms nothing is outstanding.
                            None if !self.plan.role.setup.confirms => {}
                            None => self.stray(channel, Stray::Return { message }),
                        }
                    }
                    LinkEvent::Blocked => {
                        self.blocked = true;
                        self.floor.recorder.record(EventKind::Blocked { channel });
                    }
                    LinkEvent::Unblocked => {
                        self.blocked = false;
                        self.floor.recorder.record(EventKind::Unblocked { channel });
                    }
                    LinkEvent::Closed(reason) => break Over::Connection(reason),
                    LinkEvent::ChannelClosed(reason) => break Over::Channel(reason),
                    _ => {}
                },
                () = self.platform.sleep(pause) => {}
            }
        };
        for waiting in mem::take(outstanding).into_values() {
            self.settle(waiting.message, PublishOutcome::Unknown);
        }
        over
    }

    /// Time to the next publish: longer while the rate grows.
    fn interval(&self) -> Duration {
        let since = self.floor.load_lasts().saturating_sub(self.plan.start.unwrap_or_default());
        match self.plan.ramp {
            Some(ramp) if since < ramp => {
                self.plan.interval.div_f64((since.as_secs_f64() / ramp.as_secs_f64()).max(0.1))
            }
            _ => self.plan.interval,
        }
    }

    /// Whether one more publish may be made while so many have no outcome.
    fn may_publish(&self, open: usize) -> bool {
        !self.blocked && open < self.plan.in_flight
    }

    /// The same where a fault has it ignore its limits. Even then it waits for a commit, as every library does.
    fn will_publish(&self, open: usize) -> bool {
        self.may_publish(open) || self.plan.conduct.ignores_flow() && (open == 0 || !self.plan.role.setup.transactions)
    }

    /// Right behind a publish, so that one at least has no answer yet. Whether it is to end.
    fn end_channel_if_bidden(&self, link: &mut Link, now: Duration) -> bool {
        let Some(how) = self.plan.conduct.take_end(now) else { return false };
        // What breaks off was never published: nobody may ever receive it.
        let sequence = self.plan.sequence_last.get() + 1;
        let message = MessageId { publisher: self.plan.role.client, sequence, attempt: 0 };
        link.end_channel(how, &self.plan.role.setup.queue, &body::encode(message, BODY_BYTES_MIN));
        true
    }

    /// Whether there is anything left to publish.
    fn has_more(&self) -> bool {
        !self.again.is_empty() || self.plan.messages.is_none_or(|messages| self.plan.sequence_last.get() < messages)
    }

    fn publish(&mut self, link: &mut Link, channel: ChannelId) -> (u64, MessageId) {
        let (sequence, attempt) = self.again.pop_front().unwrap_or_else(|| {
            let sequence = self.plan.sequence_last.get() + 1;
            self.plan.sequence_last.set(sequence);
            (sequence, 1)
        });
        let role = &self.plan.role;
        let message = MessageId { publisher: role.client, sequence, attempt };
        if self.plan.exchange.is_some() || !self.plan.route.mandatory {
            let (exchange, mandatory) = (self.plan.exchange, self.plan.route.mandatory);
            self.floor.recorder.record(EventKind::Routed { message, exchange, mandatory });
        }
        self.floor.recorder.record(EventKind::Publish { message, queue: role.queue, channel });
        let bytes = usize::try_from(self.plan.body.draw(&mut self.chance)).expect("a body fits in memory");
        let (properties, body) = match self.plan.properties {
            true => body::encode_with_properties(message, bytes),
            false if self.plan.priority > 0 => {
                (body::persistent().with_priority(self.plan.priority), body::encode(message, bytes))
            }
            false => (body::persistent(), body::encode(message, bytes)),
        };
        let properties = self.with_requests(properties);
        let tag = link.publish(&self.plan.route, properties, body);
        (tag, message)
    }

    /// The properties, with what these publishers ask of exchanges and queues.
    fn with_requests(&self, mut properties: BasicProperties) -> BasicProperties {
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

    fn stray(&self, channel: ChannelId, what: Stray) {
        self.floor.recorder.record(EventKind::Stray { channel, what });
    }

    fn settle(&mut self, message: MessageId, outcome: PublishOutcome) {
        self.floor.recorder.record(EventKind::PublishOutcome { message, outcome });
        if matches!(outcome, PublishOutcome::Unknown | PublishOutcome::Nacked) {
            self.retry(message);
        }
    }

    fn retry(&mut self, message: MessageId) {
        if self.plan.retry && self.floor.phase.get() == Phase::Load {
            self.again.push_back((message.sequence, message.attempt + 1));
        }
    }
}
