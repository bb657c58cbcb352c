//! The native client: a minimal AMQP 0-9-1 client for the workload.
//!
//! It uses the same codec as the broker (`amq-protocol`), and does no recovery, retries or reordering. It models a
//! correct client that pipelines requests on one or more channels of a connection. It does not model the quirks of any
//! library; use `lapin` for those.

mod connection;
mod ending;
mod frames;
mod handshake;
mod request;

use std::{cell::Cell, collections::BTreeSet, mem, rc::Rc, time::Duration};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, BasicProperties, basic, connection as amqp_connection, tx},
    types::{AMQPValue, FieldTable},
};
use ferret_history::{PublishOutcome, Settle};
use handshake::Login;
pub use handshake::host_in;
pub(super) use handshake::queue_arguments;
pub use request::{Binding, Request};
use tokio::sync::mpsc;
use warren_platform::Platform;

use self::{
    connection::{Connection, Wire},
    ending::{Channel, ChannelState},
    frames::FrameReader,
};
use super::link::{Incoming, LinkEvent, LinkSetup, Route};

/// The heartbeat interval that the client requests. The broker may lower it.
const HEARTBEAT: Duration = Duration::from_secs(5);
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of a connection's first channel.
const CHANNEL: u16 = 1;
const CONSUMER: &str = "ferret";
/// The close reason reported after a clean close handshake.
const CLOSED: &str = "closed";

/// A channel, and the connection that it may share with others.
pub struct NativeLink {
    /// The channel's number on its connection.
    number: u16,
    outgoing: Outgoing,
    events: mpsc::UnboundedReceiver<LinkEvent>,
    /// The tag of the last publish. Shared with the reader, which uses it to validate confirms.
    tag_last: Rc<Cell<u64>>,
    channel: ChannelState,
    connection: Rc<Connection>,
    product: String,
    transactions: bool,
    consumer_arguments: FieldTable,
}

/// Queues one channel's frames for sending.
struct Outgoing {
    number: u16,
    wire: Rc<Wire>,
}

impl Outgoing {
    fn send(&self, frame: &AMQPFrame) {
        self.wire.send(frame);
    }

    fn send_method(&self, method: AMQPClass) {
        self.send(&AMQPFrame::Method(self.number, method));
    }
}

impl NativeLink {
    /// Connects and prepares the channel.
    ///
    /// # Errors
    /// Returns a description of the connection or handshake failure.
    pub async fn open<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, String> {
        let opening = async {
            let login = Login::at(address)?;
            let mut stream = platform.connect(&login.address).await.map_err(|error| format!("connect: {error}"))?;
            let mut frames = FrameReader::new();
            let tuned = handshake::open(&mut stream, &mut frames, (&login, setup), HEARTBEAT).await?;
            Ok::<_, String>((stream, frames, tuned))
        };
        let (stream, frames, tuned) = tokio::select! {
            opened = opening => opened?,
            () = platform.sleep(OPEN_TIMEOUT) => return Err("no answer within 10 s while opening".into()),
        };
        let connection = Connection::open(platform, stream, frames, tuned.heartbeat);
        let mut link = Self::on(&connection, setup);
        link.product = tuned.product;
        // The handshake has already opened and set up the channel.
        link.channel.set(Channel::Open);
        Ok(link)
    }

    /// Opens another channel on the same connection. It emits [`LinkEvent::Reopened`] when it is ready.
    pub fn sibling(&self, setup: &LinkSetup) -> Self {
        let mut link = Self::on(&self.connection, setup);
        link.reopen(setup);
        link
    }

    fn on(connection: &Rc<Connection>, setup: &LinkSetup) -> Self {
        let number = connection.next_number();
        let (sink, events) = mpsc::unbounded_channel();
        let (tag_last, channel) = (Rc::new(Cell::new(0)), ChannelState::default());
        let outgoing = || Outgoing { number, wire: connection.wire() };
        let mut reading = Reading::new(outgoing(), (Rc::clone(&tag_last), Rc::clone(&channel)), sink);
        reading.tells_attached = setup.tells_attached;
        connection.add(number, reading);
        Self {
            number,
            outgoing: outgoing(),
            events,
            tag_last,
            channel,
            connection: Rc::clone(connection),
            product: String::new(),
            transactions: setup.transactions,
            consumer_arguments: FieldTable::default(),
        }
    }

    /// Returns the broker's product name and version. Empty unless this link opened the connection.
    pub fn product(&self) -> &str {
        &self.product
    }

    /// Drops the connection and all its channels without a close handshake.
    pub fn hang_up(&self) {
        self.connection.hang_up("hung up by its client");
    }

    pub fn publish(&mut self, route: &Route, properties: BasicProperties, body: &[u8]) -> u64 {
        self.tag_last.set(self.tag_last.get() + 1);
        if self.transactions {
            // Test rollback with a publish that is not in the history. If it is delivered, the checker reports a
            // phantom message.
            self.send_message(route, properties.clone(), b"rolled back");
            self.outgoing.send_method(AMQPClass::Tx(tx::AMQPMethod::Rollback(tx::Rollback {})));
        }
        self.send_message(route, properties, body);
        if self.transactions {
            self.outgoing.send_method(AMQPClass::Tx(tx::AMQPMethod::Commit(tx::Commit {})));
        }
        self.tag_last.get()
    }

    fn send_message(&self, route: &Route, properties: BasicProperties, body: &[u8]) {
        let publish = basic::Publish {
            exchange: route.exchange.as_str().into(),
            routing_key: route.key.as_str().into(),
            mandatory: route.mandatory,
            immediate: false,
        };
        let mut bytes = self.outgoing.wire.bytes.borrow_mut();
        frames::encode_content(
            self.number,
            AMQPClass::Basic(basic::AMQPMethod::Publish(publish)),
            properties,
            body,
            &mut bytes,
        );
        drop(bytes);
        self.outgoing.wire.ready.notify_one();
    }

    pub fn set_consumer_priority(&mut self, priority: i32) {
        self.consumer_arguments.insert("x-priority".into(), AMQPValue::LongInt(priority));
    }

    pub fn consume(&mut self, number: usize, queue: &str, no_ack: bool) {
        self.outgoing.send_method(AMQPClass::Basic(basic::AMQPMethod::Consume(basic::Consume {
            queue: queue.into(),
            consumer_tag: consumer_tag(number).into(),
            no_local: false,
            no_ack,
            exclusive: false,
            nowait: false,
            arguments: self.consumer_arguments.clone(),
        })));
    }

    pub fn get(&mut self, queue: &str, no_ack: bool) {
        let get = basic::Get { queue: queue.into(), no_ack };
        self.outgoing.send_method(AMQPClass::Basic(basic::AMQPMethod::Get(get)));
    }

    /// Acks, nacks or rejects a delivery. In transaction mode, first sends the opposite operation and rolls it back,
    /// without recording it in the history.
    pub fn settle(&mut self, tag: u64, settle: Settle) {
        if !self.transactions {
            return self.send_settle(tag, settle);
        }
        let opposite = match settle {
            Settle::Ack { multiple } => Settle::Nack { requeue: true, multiple },
            Settle::Nack { multiple, .. } => Settle::Ack { multiple },
            Settle::Reject { .. } => Settle::Ack { multiple: false },
        };
        self.send_settle(tag, opposite);
        self.outgoing.send_method(AMQPClass::Tx(tx::AMQPMethod::Rollback(tx::Rollback {})));
        self.send_settle(tag, settle);
        self.outgoing.send_method(AMQPClass::Tx(tx::AMQPMethod::Commit(tx::Commit {})));
    }

    /// Requeues all unacked deliveries of the channel (`basic.recover`).
    pub fn recover(&mut self) {
        self.outgoing.send_method(AMQPClass::Basic(basic::AMQPMethod::Recover(basic::Recover { requeue: true })));
    }

    fn send_settle(&self, tag: u64, settle: Settle) {
        let method = match settle {
            Settle::Ack { multiple } => basic::AMQPMethod::Ack(basic::Ack { delivery_tag: tag, multiple }),
            Settle::Reject { requeue } => basic::AMQPMethod::Reject(basic::Reject { delivery_tag: tag, requeue }),
            Settle::Nack { requeue, multiple } => {
                basic::AMQPMethod::Nack(basic::Nack { delivery_tag: tag, multiple, requeue })
            }
        };
        self.outgoing.send_method(AMQPClass::Basic(method));
    }

    pub async fn next(&mut self) -> LinkEvent {
        self.events.recv().await.unwrap_or_else(|| LinkEvent::Closed("connection lost".into()))
    }

    pub fn cancel(&mut self) {
        let cancel = basic::Cancel { consumer_tag: CONSUMER.into(), nowait: false };
        self.outgoing.send_method(AMQPClass::Basic(basic::AMQPMethod::Cancel(cancel)));
    }

    /// Closes the connection, or only its own channel if others use the connection, too.
    pub async fn close(&mut self) -> bool {
        if Rc::strong_count(&self.connection) > 1 {
            self.close_channel();
            self.channel.set(Channel::Closing);
            loop {
                match self.next().await {
                    LinkEvent::ChannelClosed(_) => return true,
                    LinkEvent::Closed(_) => return false,
                    _ => {}
                }
            }
        }
        let goodbye = amqp_connection::Close { reply_code: 200, reply_text: "done".into(), class_id: 0, method_id: 0 };
        self.outgoing.send(&AMQPFrame::Method(0, AMQPClass::Connection(amqp_connection::AMQPMethod::Close(goodbye))));
        loop {
            if let LinkEvent::Closed(reason) = self.next().await {
                return reason == CLOSED;
            }
        }
    }
}

impl Drop for NativeLink {
    fn drop(&mut self) {
        self.connection.remove(self.number);
    }
}

/// The reader task's state for one channel.
struct Reading {
    outgoing: Outgoing,
    content: Option<Content>,
    /// The tag of the last publish.
    tag_last: Rc<Cell<u64>>,
    channel: ChannelState,
    /// The highest tag of a publish that any ack or nack covered.
    heard_of: u64,
    /// Tags up to `tag_answered_max` that have no outcome yet.
    outstanding: BTreeSet<u64>,
    tells_attached: bool,
    sink: mpsc::UnboundedSender<LinkEvent>,
}

/// An incoming message whose method frame has arrived but whose content is incomplete.
struct Content {
    method: basic::AMQPMethod,
    properties: BasicProperties,
    body: Vec<u8>,
    body_bytes: Option<u64>,
}

impl Reading {
    fn new(
        outgoing: Outgoing,
        (tag_last, channel): (Rc<Cell<u64>>, ChannelState),
        sink: mpsc::UnboundedSender<LinkEvent>,
    ) -> Self {
        Self {
            outgoing,
            content: None,
            tag_last,
            channel,
            heard_of: 0,
            outstanding: BTreeSet::new(),
            tells_attached: false,
            sink,
        }
    }

    /// Handles one frame for this channel. Returns `Err` with the reason if the connection must close.
    fn handle(&mut self, frame: AMQPFrame) -> Result<(), String> {
        match frame {
            AMQPFrame::Method(_, AMQPClass::Channel(method)) => self.handle_channel(method),
            AMQPFrame::Method(_, AMQPClass::Basic(method)) => self.handle_basic(method),
            AMQPFrame::Method(_, answer @ (AMQPClass::Queue(_) | AMQPClass::Exchange(_))) => {
                self.request_answered(answer);
                Ok(())
            }
            // A client that settles in transactions never publishes, so this commit belongs to a settle.
            AMQPFrame::Method(_, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))) if self.tag_last.get() == 0 => {
                self.tell(LinkEvent::Committed);
                Ok(())
            }
            AMQPFrame::Method(_, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))) => {
                self.settle_publishes(self.heard_of + 1, false, PublishOutcome::Confirmed);
                Ok(())
            }
            AMQPFrame::Header(_, header) => {
                if let Some(content) = &mut self.content {
                    content.body_bytes = Some(header.body_size);
                    content.properties = header.properties;
                }
                self.finish_content();
                Ok(())
            }
            AMQPFrame::Body(_, bytes) => {
                if let Some(content) = &mut self.content {
                    content.body.extend_from_slice(&bytes);
                }
                self.finish_content();
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn handle_basic(&mut self, method: basic::AMQPMethod) -> Result<(), String> {
        match method {
            basic::AMQPMethod::Ack(ack) => {
                self.settle_publishes(ack.delivery_tag, ack.multiple, PublishOutcome::Confirmed);
            }
            basic::AMQPMethod::Nack(nack) => {
                self.settle_publishes(nack.delivery_tag, nack.multiple, PublishOutcome::Nacked);
            }
            basic::AMQPMethod::QosOk(_) => self.prepared(),
            basic::AMQPMethod::GetEmpty(_) => self.tell(LinkEvent::Got(None)),
            basic::AMQPMethod::ConsumeOk(ok) if self.tells_attached => {
                self.tell(LinkEvent::Consuming(consumer_number(ok.consumer_tag.as_str())));
            }
            basic::AMQPMethod::CancelOk(ok) => {
                self.tell(LinkEvent::Cancelled(consumer_number(ok.consumer_tag.as_str())));
            }
            basic::AMQPMethod::Cancel(cancel) => {
                self.tell(LinkEvent::Cancelled(consumer_number(cancel.consumer_tag.as_str())));
                return Err("consumer cancelled by the broker".into());
            }
            method @ (basic::AMQPMethod::Deliver(_) | basic::AMQPMethod::GetOk(_) | basic::AMQPMethod::Return(_)) => {
                self.content = Some(Content {
                    method,
                    properties: BasicProperties::default(),
                    body: Vec::new(),
                    body_bytes: None,
                });
            }
            _ => {}
        }
        Ok(())
    }

    /// Emits the outcomes for an ack or nack from the broker. `multiple` covers every outstanding publish up to `tag`,
    /// or all of them if `tag` is 0. An outcome for a duplicate or unknown tag is also emitted, so that the checkers
    /// can report it.
    fn settle_publishes(&mut self, tag: u64, multiple: bool, outcome: PublishOutcome) {
        let published = self.tag_last.get();
        let covered = if multiple && tag == 0 { published } else { tag.min(published) };
        self.outstanding.extend(self.heard_of + 1..=covered);
        self.heard_of = self.heard_of.max(covered);
        // Tag 0 with `multiple` is valid only if at least one publish is outstanding.
        let names_one = self.outstanding.contains(&tag) || (multiple && tag == 0 && !self.outstanding.is_empty());
        if multiple {
            let beyond = self.outstanding.split_off(&(covered + 1));
            for tag in mem::replace(&mut self.outstanding, beyond) {
                self.tell(LinkEvent::Outcome { tag, outcome });
            }
        } else if self.outstanding.remove(&tag) {
            self.tell(LinkEvent::Outcome { tag, outcome });
        }
        if !names_one {
            self.tell(LinkEvent::Outcome { tag, outcome });
        }
    }

    fn finish_content(&mut self) {
        let complete = |content: &Content| content.body_bytes.is_some_and(|bytes| content.body.len() as u64 >= bytes);
        if !self.content.as_ref().is_some_and(complete) {
            return;
        }
        let Some(content) = self.content.take() else { return };
        let Content { method, properties, body, .. } = content;
        let delivery_count = properties.headers().as_ref().and_then(delivery_count);
        match method {
            basic::AMQPMethod::Deliver(deliver) => {
                self.tell(LinkEvent::Delivered(Incoming {
                    consumer: consumer_number(deliver.consumer_tag.as_str()),
                    tag: deliver.delivery_tag,
                    redelivered: deliver.redelivered,
                    delivery_count,
                    properties,
                    body,
                }));
            }
            basic::AMQPMethod::GetOk(got) => {
                let (tag, redelivered) = (got.delivery_tag, got.redelivered);
                let got = Incoming { consumer: 0, tag, redelivered, delivery_count, properties, body };
                self.tell(LinkEvent::Got(Some(got)));
            }
            basic::AMQPMethod::Return(_) => self.tell(LinkEvent::Returned(body)),
            _ => unreachable!("only deliver, get-ok and return carry content"),
        }
    }

    fn tell(&self, event: LinkEvent) {
        let _ = self.sink.send(event);
    }
}

/// Returns the consumer tag for a consumer number. [`consumer_number`] is the inverse.
fn consumer_tag(number: usize) -> String {
    if number == 0 { CONSUMER.into() } else { format!("{CONSUMER}-{number}") }
}

fn consumer_number(tag: &str) -> usize {
    let number = tag.strip_prefix(CONSUMER).and_then(|rest| rest.strip_prefix('-'));
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Returns the delivery count from the `x-acquired-count` header.
pub(super) fn delivery_count(headers: &FieldTable) -> Option<u32> {
    match headers.inner().get("x-acquired-count")? {
        AMQPValue::LongLongInt(count) => u32::try_from(*count).ok(),
        AMQPValue::LongInt(count) => u32::try_from(*count).ok(),
        AMQPValue::LongUInt(count) => Some(*count),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACK: PublishOutcome = PublishOutcome::Confirmed;
    const NACK: PublishOutcome = PublishOutcome::Nacked;

    /// Returns the outcomes that a client with six publishes emits for these replies, given as (tag, `multiple`,
    /// outcome).
    fn heard(answers: &[(u64, bool, PublishOutcome)]) -> Vec<(u64, PublishOutcome)> {
        let (sink, mut events) = mpsc::unbounded_channel();
        let mut reading = Reading::new(
            Outgoing { number: CHANNEL, wire: Rc::default() },
            (Rc::new(Cell::new(6)), ChannelState::default()),
            sink,
        );
        for &(delivery_tag, multiple, outcome) in answers {
            let method = match outcome {
                PublishOutcome::Nacked => {
                    basic::AMQPMethod::Nack(basic::Nack { delivery_tag, multiple, requeue: false })
                }
                _ => basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple }),
            };
            reading.handle_basic(method).expect("an ack or nack does not close the link");
        }
        let outcomes = std::iter::from_fn(|| events.try_recv().ok()).map(|event| match event {
            LinkEvent::Outcome { tag, outcome } => (tag, outcome),
            other => panic!("expected a publish outcome, got {other:?}"),
        });
        outcomes.collect()
    }

    #[test]
    fn an_answer_to_several_is_one_for_each_that_had_none() {
        assert_eq!(heard(&[(2, false, ACK), (4, true, ACK)]), [(2, ACK), (1, ACK), (3, ACK), (4, ACK)]);
        assert_eq!(heard(&[(2, true, ACK), (3, true, NACK)]), [(1, ACK), (2, ACK), (3, NACK)]);
    }

    #[test]
    fn tag_0_with_multiple_is_everything_that_was_published() {
        let all = |outcome| (3..=6).map(move |tag| (tag, outcome));
        let expected: Vec<_> = [(1, ACK), (2, ACK)].into_iter().chain(all(NACK)).collect();
        assert_eq!(heard(&[(2, true, ACK), (0, true, NACK)]), expected);
        // With no outstanding publish, tag 0 is reported as a stray outcome.
        assert_eq!(heard(&[(6, true, ACK), (0, true, ACK)]).last(), Some(&(0, ACK)));
    }

    #[test]
    fn a_second_outcome_is_told_also_if_it_is_one_of_several() {
        assert_eq!(heard(&[(3, false, ACK), (3, false, NACK)]), [(3, ACK), (3, NACK)]);
        assert_eq!(heard(&[(2, true, ACK), (2, true, NACK)]), [(1, ACK), (2, ACK), (2, NACK)]);
    }

    #[test]
    fn an_outcome_of_what_was_never_published_is_told_and_costs_nothing() {
        assert_eq!(heard(&[(u64::MAX, false, ACK)]), [(u64::MAX, ACK)]);
        let expected: Vec<_> = (1..=6).map(|tag| (tag, ACK)).chain([(u64::MAX, ACK)]).collect();
        assert_eq!(heard(&[(u64::MAX, true, ACK)]), expected);
        assert_eq!(heard(&[(0, false, ACK)]), [(0, ACK)]);
    }
}
