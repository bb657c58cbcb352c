//! Dispatches a connection's frames to its channels, and opens channels.

use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

use amq_protocol::protocol::{AMQPClass, channel as channel_class, connection};

use super::{ChannelSlot, Connection, Next};
use crate::{
    amqp::{
        channel::{self, Channel},
        codec::Frame,
        content::{Assembly, Request},
        error::{AmqpError, ReplyCode},
        inbox::Inbox,
        names::strip_line_breaks,
    },
    cluster::ChannelStatus,
    platform::{Observation, Platform},
};

impl<P: Platform> Connection<P> {
    pub(super) fn dispatch(&mut self, frame: Frame) -> Result<Next, AmqpError> {
        match frame {
            Frame::Heartbeat(0) => Ok(Next::Read),
            Frame::Heartbeat(number) => {
                let text = format!("a heartbeat belongs on channel 0, not {number}");
                Err(AmqpError::new(ReplyCode::UnexpectedFrame, text))
            }
            Frame::Method(0, method) => connection_method(method),
            Frame::Header(0, _) | Frame::Body(0, _) => {
                Err(AmqpError::new(ReplyCode::UnexpectedFrame, "content does not belong on channel 0"))
            }
            Frame::Method(number, method) => self.channel_method(number, strip_line_breaks(method)),
            Frame::Header(number, header) => {
                let size_max = self.server.config.message_size_max;
                self.channel_content(number, |assembly| assembly.header(header, size_max))
            }
            Frame::Body(number, part) => self.channel_content(number, |assembly| assembly.body(&part)),
        }
    }

    fn channel_method(&mut self, number: u16, method: AMQPClass) -> Result<Next, AmqpError> {
        use channel_class::AMQPMethod::{Close, CloseOk, Open};
        if let AMQPClass::Connection(_) = method {
            let text = format!("methods of the connection class belong on channel 0, not {number}");
            return Err(AmqpError::new(ReplyCode::CommandInvalid, text).caused_by(&method));
        }
        match self.state(number) {
            None => match method {
                AMQPClass::Channel(Open(_)) => self.open(number, &method).map(|()| Next::Read),
                // A late reply after both sides sent `channel.close` at the same time.
                AMQPClass::Channel(CloseOk(_)) => Ok(Next::Read),
                method => Err(not_open(number).caused_by(&method)),
            },
            Some(channel::State::Closing) => {
                match method {
                    AMQPClass::Channel(Close(_)) => {
                        self.outgoing.method(number, &channel::close_ok());
                        self.channels.remove(&number);
                    }
                    AMQPClass::Channel(CloseOk(_)) => drop(self.channels.remove(&number)),
                    _ => {}
                }
                Ok(Next::Read)
            }
            Some(_) if matches!(method, AMQPClass::Channel(Open(_))) => {
                let text = format!("channel {number} is open already: second 'channel.open' seen");
                Err(AmqpError::new(ReplyCode::ChannelError, text).caused_by(&method))
            }
            Some(_) => self.channel_content(number, |assembly| assembly.method(method)),
        }
    }

    /// Feeds a frame to the channel's `Assembly`. If the frame completes a request, queues the request in the channel's
    /// inbox.
    fn channel_content(
        &mut self,
        number: u16,
        feed: impl FnOnce(&mut Assembly) -> Result<Option<Request>, AmqpError>,
    ) -> Result<Next, AmqpError> {
        match self.state(number) {
            None => return Err(not_open(number)),
            Some(channel::State::Closing) => return Ok(Next::Read),
            Some(_) => {}
        }
        let slot = self.channels.get_mut(&number).ok_or_else(|| not_open(number))?;
        let request = feed(&mut slot.assembly)?;
        let received = slot.assembly.received();
        slot.unfinished.resize(received);
        let pause = match request {
            Some(mut request) => {
                let pause = self.intake.charge(&mut request);
                slot.inbox.push(self.server.cluster.next_barrier(), request);
                pause
            }
            None if received > 0 => self.intake.check_unfinished()?,
            None => None,
        };
        let may_read = pause.is_none() && slot.inbox.has_space();
        Ok(if may_read { Next::Read } else { Next::WaitFor(pause, Rc::clone(&slot.inbox)) })
    }

    /// Returns the state of an open or closing channel. A closed channel is removed and yields `None`.
    fn state(&mut self, number: u16) -> Option<channel::State> {
        let state = self.channels.get(&number)?.state.get();
        if state == channel::State::Closed {
            self.channels.remove(&number);
            return None;
        }
        Some(state)
    }

    fn open(&mut self, number: u16, method: &AMQPClass) -> Result<(), AmqpError> {
        let channel_max = self.negotiated.channel_max;
        // As in RabbitMQ, `channel_max` limits how many channels are open, not the highest channel number.
        self.channels.retain(|_, slot| slot.state.get() != channel::State::Closed);
        self.client.channels.borrow_mut().retain(|number, _| self.channels.contains_key(number));
        let opened = self.channels.len();
        if opened >= usize::from(channel_max) {
            let text =
                format!("number of channels opened ({opened}) has reached the negotiated channel_max ({channel_max})");
            return Err(AmqpError::new(ReplyCode::NotAllowed, text).caused_by(method));
        }
        let cluster = &self.server.cluster;
        let (id, events) = cluster.open_channel();
        planted!(cluster.platform(), {}, DoorShut if id > 12 => return Ok(()));
        cluster.platform().observe(Observation::ChannelOpened { channel: id, client: self.peer.to_string() });
        let state = Rc::new(Cell::new(channel::State::Open));
        let inbox = Rc::new(Inbox::default());
        let status = Rc::new(RefCell::new(ChannelStatus { number, ..ChannelStatus::default() }));
        self.client.channels.borrow_mut().insert(number, Rc::clone(&status));
        let channel = Channel::new(channel::ChannelContext {
            server: Rc::clone(&self.server),
            number,
            id,
            label: Rc::clone(&self.label),
            user: self.negotiated.user.clone(),
            connection: self.id,
            vhost: Rc::clone(&self.negotiated.vhost),
            cancel_notify: self.negotiated.consumer_cancel_notify,
            outgoing: self.outgoing.clone(),
            blocked_notifier: Rc::clone(&self.blocked_notifier),
            #[cfg(feature = "planted-bugs")]
            tags: Rc::clone(&self.tags),
            inbox: Rc::clone(&inbox),
            events: events.limited_by(self.outgoing.budget()),
            state: Rc::clone(&state),
            endings: self.endings.clone(),
            status: Rc::clone(&status),
        });
        let task = cluster.platform().spawn("amqp-channel", channel.run());
        let unfinished = self.intake.body_charge();
        self.channels.insert(number, ChannelSlot { id, state, inbox, task, assembly: Assembly::default(), unfinished });
        let open_ok = channel_class::AMQPMethod::OpenOk(channel_class::OpenOk {});
        self.outgoing.method(number, &AMQPClass::Channel(open_ok));
        Ok(())
    }
}

/// Handles a method on channel 0.
fn connection_method(method: AMQPClass) -> Result<Next, AmqpError> {
    use connection::AMQPMethod::{Close, CloseOk, UpdateSecret};
    match method {
        AMQPClass::Connection(Close(_)) => Ok(Next::Closed),
        AMQPClass::Connection(CloseOk(_)) => Ok(Next::Read),
        AMQPClass::Connection(UpdateSecret(_)) => Ok(Next::SecretUpdated),
        method => {
            Err(AmqpError::new(ReplyCode::CommandInvalid, "not a method that an open connection takes on channel 0")
                .caused_by(&method))
        }
    }
}

fn not_open(number: u16) -> AmqpError {
    AmqpError::new(ReplyCode::ChannelError, format!("expected 'channel.open' on channel {number}"))
}
