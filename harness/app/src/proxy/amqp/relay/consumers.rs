//! The faults `cancel` and `consumer-timeout`. The relay makes the request to the broker, and sends the client the
//! frame of a broker that has acted by itself.

use std::collections::BTreeSet;

use amq_protocol::protocol::{
    AMQPClass,
    basic::{self, AMQPMethod as Basic},
    channel::{self, AMQPMethod as Channel},
};
use ferret_analysis::ledger::passage::Side;
use warren_protocol::codec;

use super::{Command, Forgetting, Relay, command};
use crate::proxy::tracker::RawFrame;

const PRECONDITION_FAILED: u16 = 406;
const REPLY_SUCCESS: u16 = 200;

#[derive(Default)]
pub(super) struct EndedConsumers {
    /// The consumers that the relay has asked the broker to cancel.
    cancelling: BTreeSet<(u16, String)>,
    /// By [`Side`]: the channels that the relay has closed, and for which that side has not sent `close-ok`.
    closing: [BTreeSet<u16>; 2],
}

impl Relay {
    /// Cancels the consumers of `queue`, or all. The client gets the broker's reply as a `basic.cancel`, so no delivery
    /// follows it. Returns the number of consumers.
    pub fn cancel_consumers(&mut self, queue: Option<&str>) -> u64 {
        let mut consumers = self.tracker.consumers(queue);
        let is_notified = self.tracker.has_capability("consumer_cancel_notify") && self.forgetting != Forgetting::Done;
        consumers.retain(|consumer| is_notified && self.ended.cancelling.insert(consumer.clone()));
        for (channel, tag) in &consumers {
            let cancel = Basic::Cancel(basic::Cancel { consumer_tag: tag.as_str().into(), nowait: false });
            codec::put_method(&mut self.half(Side::Broker).output, *channel, &AMQPClass::Basic(cancel));
        }
        consumers.len() as u64
    }

    pub(super) fn translate_cancel(&mut self, original: &mut Command) {
        let Some((channel, payload)) = original.method().filter(|_| !self.ended.cancelling.is_empty()) else { return };
        if let Ok(AMQPClass::Basic(Basic::CancelOk(ok))) = codec::decode_method(payload)
            && self.ended.cancelling.remove(&(channel, ok.consumer_tag.to_string()))
        {
            let cancel = basic::Cancel { consumer_tag: ok.consumer_tag, nowait: true };
            *original = command(channel, &AMQPClass::Basic(Basic::Cancel(cancel)));
        }
    }

    /// Closes each channel that has an unacked delivery, at both ends. Returns the number of channels.
    pub(crate) fn time_out_consumers(&mut self) -> u64 {
        let channels = self.tracker.time_out_channels();
        for &number in &channels {
            let close = |reply_code, text: &str| {
                let close = channel::Close { reply_code, reply_text: text.into(), class_id: 0, method_id: 0 };
                AMQPClass::Channel(Channel::Close(close))
            };
            self.release_publishes();
            codec::put_method(&mut self.half(Side::Broker).output, number, &close(REPLY_SUCCESS, ""));
            let text = format!("PRECONDITION_FAILED - delivery acknowledgement on channel {number} timed out");
            self.forward(Side::Broker, &command(number, &close(PRECONDITION_FAILED, &text)));
            self.ended.closing.iter_mut().for_each(|closing| _ = closing.insert(number));
            self.ended.cancelling.retain(|(channel, _)| *channel != number);
        }
        channels.len() as u64
    }

    /// Returns whether the client uses the number of a channel that the broker is still closing.
    pub(super) fn is_reopened_early(&self, sent: &Command) -> bool {
        let number = RawFrame::of(&sent.frames[0]).channel;
        let [by_client, by_broker] = &self.ended.closing;
        by_broker.contains(&number) && !by_client.contains(&number)
    }

    /// Takes a command that its sender wrote before it had seen the relay's `channel.close`. Returns whether it was
    /// one.
    pub(super) fn take_if_closed(&mut self, from: Side, sent: &Command) -> bool {
        let number = RawFrame::of(&sent.frames[0]).channel;
        if !self.ended.closing[from as usize].contains(&number) {
            return false;
        }
        if from == Side::Client {
            self.lose(sent);
        }
        match sent.method().and_then(|(_, payload)| codec::decode_method(payload).ok()) {
            Some(AMQPClass::Channel(Channel::CloseOk(_))) => {
                self.ended.closing[from as usize].remove(&number);
                // A command of the client may be waiting for this.
                self.waker.wake_by_ref();
            }
            // Both ends have closed the channel at once, and each answers the other.
            Some(AMQPClass::Channel(Channel::Close(_))) => {
                let answer = AMQPClass::Channel(Channel::CloseOk(channel::CloseOk {}));
                codec::put_method(&mut self.half(from).output, number, &answer);
            }
            _ => {}
        }
        true
    }
}
