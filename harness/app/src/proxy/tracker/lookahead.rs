//! Questions about a connection that the proxy asks before it forwards a command. Nothing here is recorded.

use std::{collections::BTreeMap, rc::Rc};

use amq_protocol::protocol::{AMQPClass, basic::AMQPMethod as Basic, tx::AMQPMethod as Tx};
use bytes::Bytes;
use ferret_analysis::ledger::{
    passage::Side,
    recording::{Address, Name},
};
use ferret_events::{ChannelId, QueueId};
use ferret_scenario::MessageCounter::{self, Acked, Confirmed, Delivered, Published};
use warren_protocol::codec::{self, FrequentMethod};

use super::{FIXED_BYTES, METHOD, OpenChannel, RawFrame, Tracker, covered_tags};

/// A publish, confirm, delivery or ack of one message.
pub struct PendingEvent {
    pub kind: MessageCounter,
    /// Where the message was published. `None` for a message of another producer.
    pub address: Option<Rc<Address>>,
    /// The index that the publish has, or will have.
    pub publish: Option<usize>,
    /// Set for a delivery or an ack.
    pub queue: Option<QueueId>,
    pub redelivered: bool,
}

impl PendingEvent {
    pub(crate) fn completes_work(&self) -> bool {
        matches!(self.kind, Confirmed | Acked)
    }
}

impl Tracker {
    /// Returns the events of a command. An ack with `multiple` has one for each message.
    pub(crate) fn events_of(&self, from: Side, frames: &[Bytes]) -> Vec<PendingEvent> {
        let RawFrame { kind, channel: number, payload } = RawFrame::of(&frames[0]);
        let Some(open) = self.channels.get(&number).filter(|_| kind == METHOD) else { return Vec::new() };
        let recording = self.recorder.read();
        let event = |kind, publish: Option<usize>, queue, redelivered| {
            let address = publish.and_then(|index| Some(Rc::clone(&recording.publishes.get(index)?.address)));
            PendingEvent { kind, address, publish, queue, redelivered }
        };
        let confirm = |index: &usize| event(Confirmed, Some(*index), None, false);
        let delivery = |queue, redelivered| {
            let properties = frames.get(1).and_then(|header| RawFrame::of(header).payload.get(FIXED_BYTES..));
            let publish = properties.and_then(|properties| self.recorder.publish_marked_in(properties));
            vec![event(Delivered, publish, queue, redelivered)]
        };
        match (from, FrequentMethod::parse(payload)) {
            (Side::Client, Some(FrequentMethod::Publish { exchange, key, .. })) => {
                let exchange = Name::new(&recording.connection(open.id).login.vhost, exchange);
                let address = Some(Rc::new(Address { exchange, key: key.to_owned() }));
                vec![PendingEvent { address, ..event(Published, Some(recording.publishes.len()), None, false) }]
            }
            (Side::Client, Some(FrequentMethod::Ack { tag, multiple })) => {
                covered(&open.consuming.unsettled, tag, multiple)
                    .map(|index| &recording.deliveries[*index])
                    .map(|acked| event(Acked, acked.publish, Some(acked.queue), acked.redelivered))
                    .collect()
            }
            (Side::Client, _) => Vec::new(),
            (Side::Broker, Some(FrequentMethod::Ack { tag, multiple })) => {
                covered(&open.publishing.unconfirmed, tag, multiple).map(confirm).collect()
            }
            (Side::Broker, Some(FrequentMethod::Deliver { consumer, redelivered, .. })) => {
                let consumers = &open.consuming.consumers;
                let index = consumers.get(consumer).or(consumers.get(""));
                delivery(index.map(|index| recording.consumers[*index].queue), redelivered)
            }
            (Side::Broker, _) => match codec::decode_method(payload) {
                Ok(AMQPClass::Basic(Basic::GetOk(ok))) => {
                    delivery(open.consuming.getting.front().map(|index| recording.gets[*index].queue), ok.redelivered)
                }
                Ok(AMQPClass::Tx(Tx::CommitOk(_))) => {
                    open.publishing.committing.front().into_iter().flatten().map(confirm).collect()
                }
                _ => Vec::new(),
            },
        }
    }

    /// Returns the channel's id and the tag of its last publish, if it is in confirm mode.
    pub(crate) fn last_tag(&self, channel: u16) -> Option<(ChannelId, u64)> {
        self.channels.get(&channel).and_then(|open| Some((open.id, open.publishing.last_tag?)))
    }

    /// Returns the tags of the channel's publishes that have no answer, in order.
    pub(crate) fn unconfirmed_tags(&self, channel: u16) -> impl Iterator<Item = u64> {
        self.channels.get(&channel).into_iter().flat_map(|open| open.publishing.unconfirmed.keys().copied())
    }

    /// Returns whether the publish with this tag has no answer.
    pub(crate) fn awaits(&self, channel: u16, tag: u64) -> bool {
        self.channels.get(&channel).is_some_and(|open| open.publishing.unconfirmed.contains_key(&tag))
    }

    /// Returns whether the connection is open, and has no unconfirmed publish and no unsettled delivery.
    pub fn is_idle(&self) -> bool {
        let is_idle =
            |open: &OpenChannel| open.publishing.unconfirmed.is_empty() && open.consuming.unsettled.is_empty();
        self.has_had_channel && self.closing.is_none() && self.channels.values().all(is_idle)
    }

    /// Returns the channel and the tag of each active consumer of `queue`, or of any queue.
    pub fn consumers(&self, queue: Option<&str>) -> Vec<(u16, String)> {
        let recording = self.recorder.read();
        let is_wanted = |tag: &str, index: usize| {
            let consumer = &recording.consumers[index];
            let is_active = consumer.attached.is_some() && consumer.end.is_none();
            let is_of_queue = queue.is_none_or(|name| *recording.queue(consumer.queue).name == *name);
            !tag.is_empty() && is_active && is_of_queue
        };
        let open = self.channels.iter().filter(|(_, open)| recording.channel(open.id).end.is_none());
        open.flat_map(|(number, open)| {
            let wanted = open.consuming.consumers.iter().filter(|(tag, index)| is_wanted(tag, **index));
            wanted.map(|(tag, _)| (*number, tag.clone()))
        })
        .collect()
    }

    /// Returns whether the client has announced this extension of the protocol.
    pub(crate) fn has_capability(&self, name: &str) -> bool {
        self.capabilities[name] == true
    }
}

fn covered(open: &BTreeMap<u64, usize>, tag: u64, multiple: bool) -> impl Iterator<Item = &usize> {
    open.range(covered_tags(tag, multiple)).map(|(_, index)| index)
}
