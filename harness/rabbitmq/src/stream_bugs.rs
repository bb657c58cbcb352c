//! Recognizes two bugs of streams. Both affect only a channel that stays open while its node is disconnected from
//! another node.
//!
//! - `rabbitmq-stream-listener`: the coordinator forgets the channel, so its consumer misses the next restart of its
//!   node's replica.
//! - `rabbitmq-stream-resend`: the channel resends only to a new leader. If that happens after later publishes have
//!   arrived, the leader takes the resent ones for duplicates, and confirms them without storing them.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{
    Change, ChannelId, Event, EventKind, ExchangeId, History, MessageId, Nanos, PublishOutcome, QueueId,
    conditions::Harm,
};
use ferret_scenario::KnownBug;
use warren_platform::NodeId;

use crate::{leaders::node_id, ra::Occurrence};

/// A channel that a bug has affected waits for longer than this at its end.
const STALL_MIN: Nanos = Nanos(10_000_000_000);
const NEVER: Nanos = Nanos(u64::MAX);

/// Another node has lost its connection to `node`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Disconnect {
    pub node: NodeId,
    pub at: Nanos,
}

impl Disconnect {
    /// Reads a line of the node monitor, such as `<0.9.0> node n3@localhost down: net_tick_timeout`.
    pub fn logged_in(line: &str, at: Nanos) -> Option<Self> {
        let (name, _reason) = line.split_once("> node ")?.1.split_once(" down: ")?;
        Some(Self { node: node_id(name)?, at })
    }
}

/// Returns the effects of both bugs in a history of the built-in clients.
pub fn occurrences(history: &History, disconnects: &[Disconnect]) -> Vec<Occurrence> {
    let mut index = Index::default();
    for event in &history.events {
        index.read(event);
    }
    let end = history.events.last().map_or(Nanos(0), |event| event.at);

    let mut found = Vec::new();
    for channel in index.channels.values() {
        let closed = channel.closed.unwrap_or(end);
        let own = disconnects.iter().filter(|it| it.node == channel.node && (channel.opened..closed).contains(&it.at));
        let Some(disconnected) = own.map(|disconnect| disconnect.at).min() else { continue };

        for (&queue, content) in &index.streams {
            let name = &history.queues[queue.0 as usize];
            let affected = Affected { channel, closed, disconnected, name, content };
            if channel.stream == Some(queue) {
                found.extend(affected.stalled_consumer());
            }
            if channel.publishes.first().is_some_and(|publish| index.reaches(publish, queue)) {
                found.extend(affected.unsent_publishes());
            }
        }
    }
    found
}

#[derive(Default)]
struct Index {
    channels: BTreeMap<ChannelId, Channel>,
    /// The content of each stream, as the final drain has read it.
    streams: BTreeMap<QueueId, Content>,
    bindings: BTreeSet<(ExchangeId, QueueId)>,
    /// The exchange of the next publish.
    exchange: Option<ExchangeId>,
    /// The channel of each publish without an outcome, and its index there.
    pending: BTreeMap<MessageId, (ChannelId, usize)>,
}

#[derive(Default)]
struct Content {
    messages: BTreeSet<MessageId>,
    last_offset: Option<u64>,
}

struct Channel {
    node: NodeId,
    opened: Nanos,
    closed: Option<Nanos>,
    /// Whether it reads a stream for the final drain, for a consumer, or not at all.
    reader: Option<Reader>,
    stream: Option<QueueId>,
    last_delivery: Nanos,
    last_offset: Option<u64>,
    publishes: Vec<Publish>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    Drain,
    Consumer,
}

struct Publish {
    message: MessageId,
    queue: QueueId,
    exchange: Option<ExchangeId>,
    sent: Nanos,
    confirmed: Option<Nanos>,
    is_answered: bool,
}

impl Index {
    fn read(&mut self, Event { at, kind }: &Event) -> Option<()> {
        match *kind {
            EventKind::ChannelOpened { channel, node, .. } => {
                let opened = Channel {
                    node,
                    opened: *at,
                    closed: None,
                    reader: None,
                    stream: None,
                    last_delivery: *at,
                    last_offset: None,
                    publishes: Vec::new(),
                };
                self.channels.insert(channel, opened);
            }
            EventKind::ChannelLost { channel, .. } => self.channels.get_mut(&channel)?.closed = Some(*at),
            EventKind::ChangeAsked { change: Change::Bind { exchange, queue, .. }, .. } => {
                self.bindings.insert((exchange, queue));
            }

            EventKind::Routed { exchange, .. } => self.exchange = exchange,
            EventKind::Publish { message, queue, channel } => {
                let exchange = self.exchange.take();
                let publishes = &mut self.channels.get_mut(&channel)?.publishes;
                self.pending.insert(message, (channel, publishes.len()));
                publishes.push(Publish { message, queue, exchange, sent: *at, confirmed: None, is_answered: false });
            }
            EventKind::PublishOutcome { message, outcome } => {
                let (channel, index) = self.pending.remove(&message)?;
                let publish = &mut self.channels.get_mut(&channel)?.publishes[index];
                publish.is_answered = outcome != PublishOutcome::Unknown;
                publish.confirmed = (outcome == PublishOutcome::Confirmed).then_some(*at);
            }

            EventKind::StreamRead { channel, is_final, .. } => {
                self.channels.get_mut(&channel)?.reader = Some(if is_final { Reader::Drain } else { Reader::Consumer });
            }
            EventKind::Subscribe { channel, queue, .. } => {
                let channel = self.channels.get_mut(&channel).filter(|channel| channel.reader.is_some())?;
                channel.stream = Some(queue);
                self.streams.entry(queue).or_default();
            }
            EventKind::Deliver { channel, queue, delivery } => {
                let channel = self.channels.get_mut(&channel)?;
                channel.last_delivery = *at;
                if channel.reader == Some(Reader::Drain) {
                    self.streams.get_mut(&queue)?.messages.extend(delivery.message);
                }
            }
            EventKind::StreamOffset { channel, offset } => {
                let channel = self.channels.get_mut(&channel)?;
                channel.last_offset = Some(offset);
                if channel.reader == Some(Reader::Drain) {
                    self.streams.get_mut(&channel.stream?)?.last_offset = Some(offset);
                }
            }
            _ => {}
        }
        Some(())
    }

    fn reaches(&self, publish: &Publish, stream: QueueId) -> bool {
        publish.queue == stream || publish.exchange.is_some_and(|exchange| self.bindings.contains(&(exchange, stream)))
    }
}

/// A channel whose node was disconnected, and one stream.
struct Affected<'a> {
    channel: &'a Channel,
    closed: Nanos,
    disconnected: Nanos,
    name: &'a str,
    content: &'a Content,
}

impl Affected<'_> {
    fn stalled_consumer(&self) -> Option<Occurrence> {
        let Channel { node, last_delivery, last_offset, .. } = *self.channel;
        if last_offset >= self.content.last_offset || self.closed.since(last_delivery) < STALL_MIN {
            return None;
        }
        let effect = format!("got nothing from {} after {:.3} s", self.name, last_delivery.seconds());
        Some(self.occurrence(KnownBug::StreamListener, Harm::HeldDeliveries(node), &effect))
    }

    /// Returns one occurrence for each lost message, and one for all publishes that were not answered in time.
    fn unsent_publishes(&self) -> Vec<Occurrence> {
        let mut found = Vec::new();
        let mut has_waited = false;

        // The order of the confirms does not show a duplicate, because a confirm may also wait for another queue.
        let mut later_stored = NEVER;
        let mut later_confirm = NEVER;
        for publish in self.channel.publishes.iter().rev() {
            let is_stored = self.content.messages.contains(&publish.message);
            if is_stored && publish.sent >= self.disconnected {
                later_stored = publish.sent;
            }

            match publish.confirmed {
                Some(confirmed) => {
                    if !is_stored && later_stored < confirmed {
                        let effect =
                            format!("confirmed a message at {:.3} s that {} lacks", confirmed.seconds(), self.name);
                        let lost = self.occurrence(KnownBug::StreamResend, Harm::LostMessages, &effect);
                        found.push(Occurrence { from: confirmed, to: confirmed, ..lost });
                    }
                    has_waited |= later_confirm < confirmed && confirmed.since(publish.sent) >= STALL_MIN;
                    later_confirm = later_confirm.min(confirmed);
                }
                None if publish.is_answered => {}
                None => has_waited |= later_confirm != NEVER || self.closed.since(publish.sent) >= STALL_MIN,
            }
        }

        if has_waited {
            let effect = format!("left publishes to {} without an answer", self.name);
            found.push(self.occurrence(KnownBug::StreamResend, Harm::HeldPublishes(self.channel.node), &effect));
        }
        found
    }

    fn occurrence(&self, bug: KnownBug, harm: Harm, effect: &str) -> Occurrence {
        let evidence = format!(
            "{} was disconnected from another node at {:.3} s, and one of its open channels {effect}",
            self.channel.node,
            self.disconnected.seconds()
        );
        Occurrence { bug, queue: self.name.to_owned(), harm, from: self.disconnected, to: NEVER, evidence }
    }
}
