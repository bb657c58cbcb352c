//! Closes channels for fault injection, and reopens them on the same connection.

use std::{cell::Cell, rc::Rc};

use amq_protocol::{
    frame::{AMQPContentHeader, AMQPFrame},
    protocol::{AMQPClass, BasicProperties, basic, channel, queue},
};
use ferret_events::{CloseReason, CloseScope};
use ferret_scenario::{ChannelEnd, NAME_BYTES_MAX};

use super::{ChannelReader, NativeLink, handshake};
use crate::{
    link::{LinkEvent, LinkSetup},
    link_error::LinkError,
};

/// A name length that scenarios do not allow, so no queue with such a name exists.
const NAME_TOO_LONG: usize = NAME_BYTES_MAX + 1;
/// The reply code for a passive declare of a queue that does not exist.
const NOT_FOUND: u16 = 404;
/// The reply code for a message whose content frames are interrupted.
const UNEXPECTED_FRAME: u16 = 505;

/// The state of a channel, shared between the link and the reader task.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum ChannelStatus {
    #[default]
    Open,
    /// The client has sent `channel.close` and sends nothing more.
    Closing,
    /// The client stopped in the middle of a message, and expects the broker to close the connection.
    TruncatedPublish,
    /// The client provoked a channel error, and keeps publishing until the broker closes the channel.
    ClosingByBroker,
    Closed,
    Reopening,
    /// The client has requested a topology change, which the broker may refuse by closing the channel.
    AwaitingReply,
    /// The client has declared a queue, and waits for the queue's name or a refusal.
    Declaring,
}

pub(super) type ChannelState = Rc<Cell<ChannelStatus>>;

impl NativeLink {
    /// Closes the channel in the way that a fault specifies. For a close in the middle of a message, half of `body` is
    /// sent first.
    pub(crate) fn end_channel(&mut self, how: ChannelEnd, queue: &str, body: &[u8]) {
        let state = match how {
            ChannelEnd::Clean => {
                self.close_channel();
                ChannelStatus::Closing
            }
            ChannelEnd::Error => {
                let name = "-".repeat(NAME_TOO_LONG);
                let declare =
                    queue::Declare { queue: name.as_str().into(), passive: true, ..queue::Declare::default() };
                self.outgoing.send_method(AMQPClass::Queue(queue::AMQPMethod::Declare(declare)));
                ChannelStatus::ClosingByBroker
            }
            ChannelEnd::Half => {
                let publish = basic::Publish { routing_key: queue.into(), ..basic::Publish::default() };
                self.outgoing.send_method(AMQPClass::Basic(basic::AMQPMethod::Publish(publish)));
                let header = AMQPContentHeader {
                    class_id: 60,
                    body_size: body.len() as u64,
                    properties: BasicProperties::default().with_delivery_mode(2),
                };
                self.outgoing.send(&AMQPFrame::Header(self.number, header));
                self.outgoing.send(&AMQPFrame::Body(self.number, body[..body.len() / 2].to_vec()));
                self.close_channel();
                ChannelStatus::TruncatedPublish
            }
        };
        self.channel.set(state);
    }

    pub(super) fn close_channel(&self) {
        let close = channel::Close { reply_code: 200, reply_text: "done".into(), class_id: 0, method_id: 0 };
        self.outgoing.send_method(AMQPClass::Channel(channel::AMQPMethod::Close(close)));
    }

    /// Returns whether the client may publish on the channel.
    pub(crate) fn takes_publishes(&self) -> bool {
        matches!(self.channel.get(), ChannelStatus::Open | ChannelStatus::ClosingByBroker)
    }

    /// Returns whether the close started by [`Self::end_channel`] has completed.
    pub(crate) fn has_ended(&self) -> bool {
        self.channel.get() == ChannelStatus::Closed
    }

    /// Reopens the channel with the same number, and sends all setup methods without waiting for replies.
    pub(crate) fn reopen(&mut self, setup: &LinkSetup) {
        self.channel.set(ChannelStatus::Reopening);
        self.outgoing.send_method(AMQPClass::Channel(channel::AMQPMethod::Open(channel::Open {})));
        for method in handshake::setup_methods(setup) {
            self.outgoing.send_method(method);
        }
    }
}

impl ChannelReader {
    /// Handles a `channel` class method. Returns `Err` with the reason if the link must close.
    pub(super) fn handle_channel(&mut self, method: channel::AMQPMethod) -> Result<(), LinkError> {
        let state = self.channel.get();
        match method {
            channel::AMQPMethod::Close(close)
                if state == ChannelStatus::ClosingByBroker && close.reply_code == NOT_FOUND =>
            {
                self.outgoing.send_method(AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {})));
                self.channel_closed(CloseScope::Channel.reason(close.reply_code, close.reply_text.as_str()));
            }
            channel::AMQPMethod::Close(close)
                if matches!(state, ChannelStatus::AwaitingReply | ChannelStatus::Declaring) =>
            {
                self.outgoing.send_method(AMQPClass::Channel(channel::AMQPMethod::CloseOk(channel::CloseOk {})));
                self.reset_channel();
                self.emit(LinkEvent::Refused(CloseScope::Request.reason(close.reply_code, close.reply_text.as_str())));
            }
            channel::AMQPMethod::Close(close) => {
                return Err(LinkError::closed_by_broker(
                    CloseScope::Channel,
                    close.reply_code,
                    close.reply_text.as_str(),
                ));
            }
            channel::AMQPMethod::CloseOk(_) if state == ChannelStatus::Closing => {
                self.channel_closed(CloseReason::ChannelCloseOk.to_string())
            }
            _ => {}
        }
        Ok(())
    }

    /// Handles `connection.close` from the broker. Marks the channel closed if `code` is the expected error for a
    /// truncated publish.
    pub(super) fn connection_closed(&self, code: u16) {
        if self.channel.get() == ChannelStatus::TruncatedPublish && code == UNEXPECTED_FRAME {
            self.channel.set(ChannelStatus::Closed);
        }
    }

    /// Reports that the channel has closed, and resets its state so that publish tags restart at 1.
    fn channel_closed(&mut self, reason: String) {
        self.reset_channel();
        self.emit(LinkEvent::ChannelClosed(reason));
    }

    fn reset_channel(&mut self) {
        self.channel.set(ChannelStatus::Closed);
        self.tag_last.set(0);
        self.tag_answered_max = 0;
        self.outstanding.clear();
        self.content = None;
    }

    /// Handles a `queue` or `exchange` class reply. Replies during channel setup are ignored.
    pub(super) fn handle_reply(&self, answer: AMQPClass) {
        let event = match (self.channel.get(), answer) {
            (ChannelStatus::AwaitingReply, _) => LinkEvent::Changed,
            (ChannelStatus::Declaring, AMQPClass::Queue(queue::AMQPMethod::DeclareOk(ok))) => {
                LinkEvent::Declared(ok.queue.to_string())
            }
            _ => return,
        };
        self.channel.set(ChannelStatus::Open);
        self.emit(event);
    }

    /// Handles the last setup reply after [`NativeLink::reopen`], and reports the channel as open.
    pub(super) fn on_channel_ready(&self) {
        if self.channel.get() == ChannelStatus::Reopening {
            self.channel.set(ChannelStatus::Open);
            self.emit(LinkEvent::Reopened);
        }
    }
}
