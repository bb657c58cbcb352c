//! Writes the traffic of the built-in clients down as the proxy of an application would.

use std::{collections::BTreeMap, rc::Rc};

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable},
};
use ferret_analysis::ledger::{
    Evidence, Ledger,
    intervals::Disturbances,
    message::Death,
    recording::{
        Address, Answer, Body, Channel, Connection, Consumer, Delivery, Drained, EndCause, Get, Name, Publish,
        Recording, Settlement,
    },
    topology::{Definitions, Exports},
};
use ferret_events::{ChannelId, CloseReason, EventKind, History, MessageId, PublishOutcome, QueueId, Settle};
use ferret_record::{Fate, FaultRecord};
use warren_platform::Reason;

use crate::draw::Drawn;

const HEARTBEAT_TIMEOUT_MAX_NS: u64 = 15_000_000_000;

/// Returns the fate that the adapter of an application gives each message.
pub fn fates(drawn: &Drawn, history: &History, faults: &[FaultRecord]) -> BTreeMap<MessageId, Fate> {
    let mut recording = Recording::default();
    recording.sees_all_clients = true;
    recording.broker = ferret_events::conditions::Broker::Warren;
    let before = Some(Rc::new(Definitions::read(drawn.definitions.clone(), &mut recording)));

    let mut proxy = Proxy { drawn, history, recording, publishes: BTreeMap::new(), held: BTreeMap::new() };
    for event in &history.events {
        proxy.observe(event.at.0, &event.kind);
    }

    let exports = Exports { after: before.clone(), before };
    let disturbances = Disturbances::of(faults, history);
    let evidence = Evidence::new(&proxy.recording, &exports, &disturbances);
    let ledger = Ledger::of(&evidence);
    proxy.publishes.iter().map(|(id, index)| (*id, ledger.accounts[*index].fate())).collect()
}

struct Proxy<'a> {
    drawn: &'a Drawn,
    history: &'a History,
    recording: Recording,
    publishes: BTreeMap<MessageId, usize>,
    /// The unsettled deliveries.
    held: BTreeMap<(ChannelId, u64), usize>,
}

impl Proxy<'_> {
    fn observe(&mut self, at: u64, event: &EventKind) {
        let recording = &mut self.recording;
        match *event {
            EventKind::ChannelOpened { client, node, .. } => {
                let is_drain = self.history.clients[client.0 as usize] == "drain";
                let connection = Connection { node: Some(node), is_drain, opened: at, ..Connection::default() };
                let client = recording.add_connection(connection);
                let channel =
                    Channel { client, opened: at, end: None, is_ended_by_fault: false, shared_prefetch: vec![] };
                recording.channels.push(channel);
            }
            EventKind::ChannelLost { channel, ref reason } => self.end_channel(at, channel, CloseReason::parse(reason)),
            EventKind::Publish { message, channel, .. } => self.publish(at, message, channel),
            EventKind::PublishOutcome { message, outcome } => {
                let publish = &mut recording.publishes[self.publishes[&message]];
                publish.returned = outcome == PublishOutcome::Returned;
                let answer = match outcome {
                    PublishOutcome::Confirmed | PublishOutcome::Returned => Answer::Confirmed,
                    PublishOutcome::Nacked => Answer::Nacked,
                    PublishOutcome::Unknown => Answer::Interrupted,
                };
                publish.answer = Some((at, answer));
            }
            EventKind::Subscribe { channel, queue, prefetch, no_ack } => recording.consumers.push(Consumer {
                channel,
                queue,
                prefetch,
                no_ack,
                has_filter: false,
                asked: at,
                attached: Some(at),
                last_delivery: 0,
                end: None,
            }),
            EventKind::Get { channel, queue, no_ack } => {
                recording.gets.push(Get { channel, queue, no_ack, asked: at, answered: None, was_empty: false });
            }
            EventKind::GetReply { channel, queue, delivery } => {
                let get = recording.gets.iter_mut().rfind(|get| get.channel == channel).unwrap();
                get.answered = Some(at);
                get.was_empty = delivery.is_none();
                delivery.inspect(|delivery| self.deliver(at, channel, queue, delivery));
            }
            EventKind::Deliver { channel, queue, ref delivery } => self.deliver(at, channel, queue, delivery),
            EventKind::CameDead { channel, from, reason, count } => self.add_death(channel, from, reason, count),
            EventKind::Settle { channel, tag, settle } => self.settle(at, channel, tag, settle),
            EventKind::DrainEnded { complete: true, .. } => {
                let queues = (0..).map(QueueId).take(recording.queues.len());
                recording.drained.extend(queues.map(|queue| (queue, Drained { at, error: None })));
            }
            EventKind::Ended => recording.record(at, EventKind::Ended),
            _ => {}
        }
    }

    fn publish(&mut self, at: u64, message: MessageId, channel: ChannelId) {
        let publisher = &self.drawn.publishers[message.publisher.0 as usize];
        let mut headers = FieldTable::default();
        headers.insert("kind".into(), AMQPValue::LongString(publisher.kind.into()));
        let mut properties = BasicProperties::default().with_headers(headers);
        if let Some(ms) = publisher.expires_ms {
            properties = properties.with_expiration(ms.to_string().into());
        }

        self.publishes.insert(message, self.recording.publishes.len());
        self.recording.publishes.push(Publish {
            sent: at,
            at,
            channel,
            address: Rc::new(Address { exchange: Name::new("/", &publisher.exchange), key: publisher.key.clone() }),
            mandatory: true,
            confirms: true,
            awaited: Some(at),
            answer: None,
            returned: false,
            properties: warren_protocol::codec::encode_properties(&properties)[..].into(),
            body: Body { bytes: 128, ..Body::default() },
        });
    }

    fn deliver(&mut self, at: u64, channel: ChannelId, queue: QueueId, delivery: &ferret_events::Delivery) {
        let mut no_ack = false;
        if let Some(consumer) = self.recording.consumers.iter_mut().rfind(|it| it.channel == channel) {
            // The proxy sees a delivery before the client does.
            consumer.last_delivery = at.saturating_sub(100_000_000);
            no_ack = consumer.no_ack;
        }
        if !no_ack {
            self.held.insert((channel, delivery.tag), self.recording.deliveries.len());
        }

        self.recording.deliveries.push(Delivery {
            sent: at,
            at,
            channel,
            queue,
            publish: delivery.message.map(|message| self.publishes[&message]),
            tag: delivery.tag,
            redelivered: delivery.redelivered,
            no_ack,
            by_get: false,
            deaths: Vec::new(),
            returns: delivery.delivery_count.unwrap_or(0).into(),
            settled: no_ack.then_some((at, Settlement::Acked)),
            is_nacked: false,
        });
    }

    fn add_death(&mut self, channel: ChannelId, from: QueueId, reason: Reason, count: u32) {
        let reason = match reason {
            Reason::Rejected => "rejected",
            Reason::Expired => "expired",
            Reason::Length => "maxlen",
            Reason::DeliveryLimit => "delivery_limit",
        };
        let queue = self.history.queues[from.0 as usize].clone();
        let delivery = self.recording.deliveries.iter_mut().rfind(|it| it.channel == channel).unwrap();
        delivery.deaths.push(Death { queue, reason: reason.to_owned(), count: count.into() });
    }

    fn settle(&mut self, at: u64, channel: ChannelId, tag: u64, settle: Settle) {
        let (settlement, multiple) = match settle {
            Settle::Ack { multiple } => (Settlement::Acked, multiple),
            Settle::Reject { requeue: true } => (Settlement::Requeued, false),
            Settle::Reject { requeue: false } => (Settlement::Rejected, false),
            Settle::Nack { requeue: true, multiple } => (Settlement::Requeued, multiple),
            Settle::Nack { requeue: false, multiple } => (Settlement::Rejected, multiple),
        };
        let first = if multiple { 0 } else { tag };
        for (_, index) in self.held.extract_if((channel, first)..=(channel, tag), |_, _| true) {
            self.recording.deliveries[index].settled = Some((at, settlement));
        }
    }

    fn end_channel(&mut self, at: u64, channel: ChannelId, reason: CloseReason<'_>) {
        let cause = if reason.is_clean() { EndCause::ByClient } else { EndCause::ConnectionLost };
        self.recording.channels[channel.0 as usize].end = Some((at, cause.clone()));

        // A proxy would see the deliveries to a client that has vanished, until the broker notices that.
        let mut until = at;
        if reason == CloseReason::Unplugged {
            until += HEARTBEAT_TIMEOUT_MAX_NS;
            let connection = self.recording.channels[channel.0 as usize].client;
            self.recording.connections[connection.0 as usize].unread.push((at, until));
        }
        for consumer in self.recording.consumers.iter_mut().filter(|consumer| consumer.channel == channel) {
            consumer.end = Some((until, cause.clone()));
        }
        self.settle(at, channel, u64::MAX, Settle::Nack { requeue: true, multiple: true });
    }
}
