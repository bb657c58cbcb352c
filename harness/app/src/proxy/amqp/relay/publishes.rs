//! The faults `nack` and `delay-publish`.
//!
//! After either, the broker numbers the publishes of the channel differently from the client. So the relay translates
//! the tags of its confirms.

use std::{collections::BTreeMap, mem};

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
};
use ferret_analysis::ledger::passage::Side;
use ferret_events::ChannelId;
use ferret_scenario::application::ProcessFault;
use warren_protocol::codec;

use super::{Command, Proxy, Relay, command};
use crate::proxy::tracker::{PendingEvent, covered_tags};

#[derive(Default)]
pub(super) struct DivertedPublishes {
    numberings: BTreeMap<ChannelId, Numbering>,
    /// In the order of the client.
    delayed: Vec<DelayedPublish>,
}

struct Numbering {
    /// The tag that the broker has given its last publish.
    last_tag: u64,
    /// The client's tag for each of the broker's that is unanswered.
    client_tags: BTreeMap<u64, u64>,
}

struct DelayedPublish {
    channel: ChannelId,
    /// The number of the channel on its connection.
    number: u16,
    tag: u64,
    /// `None` if the route is not known.
    queues: Option<Vec<String>>,
    bytes: Vec<u8>,
}

impl DelayedPublish {
    /// A broker keeps the order of a channel's publishes to one queue.
    fn precedes(&self, channel: ChannelId, queues: Option<&[String]>) -> bool {
        let both = self.queues.as_deref().zip(queues);
        self.channel == channel && both.is_none_or(|(own, other)| own.iter().any(|queue| other.contains(queue)))
    }
}

impl DivertedPublishes {
    /// Records that the broker gets the publish with the client's `tag` now.
    fn number(&mut self, channel: ChannelId, tag: u64) {
        if let Some(numbering) = self.numberings.get_mut(&channel) {
            numbering.last_tag += 1;
            numbering.client_tags.insert(numbering.last_tag, tag);
        }
    }
}

impl Relay {
    /// Forwards a publish, unless a fault refuses or delays it.
    pub(super) fn publish(&mut self, publish: &Command, event: &PendingEvent, Proxy { interceptor, owner }: &Proxy) {
        let number = publish.method().map_or(0, |(number, _)| number);
        let Some((channel, last_tag)) = self.tracker.last_tag(number) else {
            return self.forward(Side::Client, publish);
        };
        let tag = last_tag + 1;
        if interceptor.hit(owner, ProcessFault::Nack) {
            self.renumber(number);
            self.withhold(publish);
            let nack = basic::Nack { delivery_tag: tag, multiple: false, requeue: false };
            return self.forward(Side::Broker, &command(number, &AMQPClass::Basic(Basic::Nack(nack))));
        }
        let is_first = interceptor.hit(owner, ProcessFault::DelayPublish);
        let needs_route = is_first || !self.diverted.delayed.is_empty();
        let queues = event.address.as_ref().filter(|_| needs_route).and_then(|it| interceptor.certain_queues(it));
        if is_first || self.diverted.delayed.iter().any(|earlier| earlier.precedes(channel, queues.as_deref())) {
            self.renumber(number);
            let bytes = self.withhold(publish);
            self.diverted.delayed.push(DelayedPublish { channel, number, tag, queues, bytes });
        } else {
            self.forward(Side::Client, publish);
            self.diverted.number(channel, tag);
            if self.diverted.delayed.iter().any(|earlier| earlier.channel == channel) {
                interceptor.hit_again(owner, ProcessFault::DelayPublish);
            }
        }
    }

    /// Starts to translate the tags of a channel, which have been equal so far.
    fn renumber(&mut self, number: u16) {
        let Some((channel, last_tag)) = self.tracker.last_tag(number) else { return };
        let same = || self.tracker.unconfirmed_tags(number).map(|tag| (tag, tag)).collect::<BTreeMap<_, _>>();
        self.diverted.numberings.entry(channel).or_insert_with(|| Numbering { last_tag, client_tags: same() });
    }

    pub(super) fn release_publishes(&mut self) {
        for DelayedPublish { channel, tag, bytes, .. } in mem::take(&mut self.diverted.delayed) {
            self.half(Side::Broker).output.extend(bytes);
            self.diverted.number(channel, tag);
        }
    }

    /// Of the other methods on its channel and its connection, only those that settle a delivery overtake a publish.
    pub(super) fn release_publishes_before(&mut self, command: &Command) {
        let follows = |number: u16| self.diverted.delayed.iter().any(|delayed| [0, delayed.number].contains(&number));
        let Some((_, payload)) = command.method().filter(|(number, _)| follows(*number)) else { return };
        let method = codec::decode_method(payload);
        if !matches!(method, Ok(AMQPClass::Basic(Basic::Ack(_) | Basic::Nack(_) | Basic::Reject(_)))) {
            self.release_publishes();
        }
    }

    /// Returns the answers that the client gets in place of the broker's ack or nack. `None` if it stays as it is.
    pub(super) fn translate_confirm(&mut self, original: &Command) -> Option<Vec<Command>> {
        let (number, payload) = original.method().filter(|_| !self.diverted.numberings.is_empty())?;
        let (channel, _) = self.tracker.last_tag(number)?;
        let numbering = self.diverted.numberings.get_mut(&channel)?;
        let (broker_tag, multiple, is_ack) = match codec::decode_method(payload).ok()? {
            AMQPClass::Basic(Basic::Ack(ack)) => (ack.delivery_tag, ack.multiple, true),
            AMQPClass::Basic(Basic::Nack(nack)) => (nack.delivery_tag, nack.multiple, false),
            _ => return None,
        };
        let covered = numbering.client_tags.extract_if(covered_tags(broker_tag, multiple), |_, _| true);
        let mut tags: Vec<u64> = covered.map(|(_, tag)| tag).filter(|it| self.tracker.awaits(number, *it)).collect();
        tags.sort();
        let answer = |delivery_tag, multiple| {
            let method = match is_ack {
                true => Basic::Ack(basic::Ack { delivery_tag, multiple }),
                false => Basic::Nack(basic::Nack { delivery_tag, multiple, requeue: false }),
            };
            command(number, &AMQPClass::Basic(method))
        };
        let covers_oldest = self.tracker.unconfirmed_tags(number).take(tags.len()).eq(tags.iter().copied());
        Some(match tags.last() {
            Some(last) if multiple && covers_oldest => vec![answer(*last, true)],
            _ => tags.into_iter().map(|tag| answer(tag, false)).collect(),
        })
    }
}
