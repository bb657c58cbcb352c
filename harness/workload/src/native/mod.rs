//! The native client: a minimal AMQP 0-9-1 client for the workload.
//!
//! It uses the same codec as the broker (`amq-protocol`), and does no recovery, retries or reordering. It models a
//! correct client that pipelines requests on one or more channels of a connection. It does not model the quirks of any
//! library; use `lapin` for those.

mod channel_close;
mod connection;
pub(crate) mod frames;
pub(crate) mod handshake;
mod request;

use std::{cell::Cell, collections::BTreeSet, mem, rc::Rc, time::Duration};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, BasicProperties, basic, connection as amqp_connection, tx},
    types::{AMQPValue, FieldTable},
};
use ferret_events::{CloseReason, PublishOutcome, Settle};
use handshake::Login;
pub(super) use handshake::queue_arguments;
pub use handshake::url_host;
pub use request::{Binding, Request};
use tokio::sync::mpsc;
use warren_platform::Platform;

use self::{
    channel_close::{ChannelState, ChannelStatus},
    connection::{Connection, SendBuffer},
    frames::FrameReader,
};
use super::link::{Incoming, LinkEvent, LinkSetup, Route};

/// The heartbeat interval that the client requests. The broker may lower it.
const HEARTBEAT: Duration = Duration::from_secs(5);
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);
/// The number of a connection's first channel.
pub(crate) const CHANNEL: u16 = 1;
const CONSUMER: &str = "ferret";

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
    wire: Rc<SendBuffer>,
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
            let login = Login::parse(address)?;
            let mut stream = platform.connect(&login.address).await.map_err(|error| format!("connect: {error}"))?;
            let mut frames = FrameReader::new();
            let negotiated = handshake::open(&mut stream, &mut frames, (&login, setup), HEARTBEAT).await?;
            Ok::<_, String>((stream, frames, negotiated))
        };
        let (stream, frames, negotiated) = tokio::select! {
            biased;
            opened = opening => opened?,
            () = platform.sleep(OPEN_TIMEOUT) => return Err(CloseReason::OpenTimeout.to_string()),
        };
        let connection = Connection::open(platform, stream, frames, negotiated.heartbeat);
        let mut link = Self::with_connection(&connection, setup);
        link.product = negotiated.product;
        // The handshake has already opened and set up the channel.
        link.channel.set(ChannelStatus::Open);
        Ok(link)
    }

    /// Opens another channel on the same connection. It emits [`LinkEvent::Reopened`] when it is ready.
    pub fn sibling(&self, setup: &LinkSetup) -> Self {
        let mut link = Self::with_connection(&self.connection, setup);
        link.reopen(setup);
        link
    }

    fn with_connection(connection: &Rc<Connection>, setup: &LinkSetup) -> Self {
        let number = connection.next_number();
        let (sink, events) = mpsc::unbounded_channel();
        let tag_last = Rc::new(Cell::new(0));
        let channel = ChannelState::default();
        let outgoing = || Outgoing { number, wire: connection.wire() };
        let mut reader = ChannelReader::new(outgoing(), (Rc::clone(&tag_last), Rc::clone(&channel)), sink);
        reader.reports_consume_ok = setup.tells_attached;
        connection.add(number, reader);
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
        self.connection.abort(&CloseReason::HungUp.to_string());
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
            self.channel.set(ChannelStatus::Closing);
            loop {
                match self.next().await {
                    LinkEvent::ChannelClosed(_) => return true,
                    LinkEvent::Closed(_) => return false,
                    _ => {}
                }
            }
        }
        let close = amqp_connection::Close { reply_code: 200, reply_text: "done".into(), class_id: 0, method_id: 0 };
        self.outgoing.send(&AMQPFrame::Method(0, AMQPClass::Connection(amqp_connection::AMQPMethod::Close(close))));
        loop {
            if let LinkEvent::Closed(reason) = self.next().await {
                return CloseReason::parse(&reason) == CloseReason::ConnectionCloseOk;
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
struct ChannelReader {
    outgoing: Outgoing,
    content: Option<PartialMessage>,
    /// The tag of the last publish.
    tag_last: Rc<Cell<u64>>,
    channel: ChannelState,
    /// The highest tag of a publish that any ack or nack covered.
    tag_answered_max: u64,
    /// Tags up to `tag_answered_max` that have no outcome yet.
    outstanding: BTreeSet<u64>,
    reports_consume_ok: bool,
    sink: mpsc::UnboundedSender<LinkEvent>,
}

/// An incoming message whose method frame has arrived but whose content is incomplete.
struct PartialMessage {
    method: basic::AMQPMethod,
    properties: BasicProperties,
    body: Vec<u8>,
    body_bytes: Option<u64>,
}

impl ChannelReader {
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
            tag_answered_max: 0,
            outstanding: BTreeSet::new(),
            reports_consume_ok: false,
            sink,
        }
    }

    /// Handles one frame for this channel. Returns `Err` with the reason if the connection must close.
    fn handle(&mut self, frame: AMQPFrame) -> Result<(), String> {
        match frame {
            AMQPFrame::Method(_, AMQPClass::Channel(method)) => self.handle_channel(method),
            AMQPFrame::Method(_, AMQPClass::Basic(method)) => self.handle_basic(method),
            AMQPFrame::Method(_, answer @ (AMQPClass::Queue(_) | AMQPClass::Exchange(_))) => {
                self.handle_reply(answer);
                Ok(())
            }
            // A client that settles in transactions never publishes, so this commit belongs to a settle.
            AMQPFrame::Method(_, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))) if self.tag_last.get() == 0 => {
                self.emit(LinkEvent::Committed);
                Ok(())
            }
            AMQPFrame::Method(_, AMQPClass::Tx(tx::AMQPMethod::CommitOk(_))) => {
                self.settle_publishes(self.tag_answered_max + 1, false, PublishOutcome::Confirmed);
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
            basic::AMQPMethod::QosOk(_) => self.on_channel_ready(),
            basic::AMQPMethod::GetEmpty(_) => self.emit(LinkEvent::Got(None)),
            basic::AMQPMethod::ConsumeOk(ok) if self.reports_consume_ok => {
                self.emit(LinkEvent::Consuming(consumer_number(ok.consumer_tag.as_str())));
            }
            basic::AMQPMethod::CancelOk(ok) => {
                self.emit(LinkEvent::Cancelled(consumer_number(ok.consumer_tag.as_str())));
            }
            basic::AMQPMethod::Cancel(cancel) => {
                self.emit(LinkEvent::Cancelled(consumer_number(cancel.consumer_tag.as_str())));
                return Err(CloseReason::ConsumerCancelled.to_string());
            }
            method @ (basic::AMQPMethod::Deliver(_) | basic::AMQPMethod::GetOk(_) | basic::AMQPMethod::Return(_)) => {
                self.content = Some(PartialMessage {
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
        self.outstanding.extend(self.tag_answered_max + 1..=covered);
        self.tag_answered_max = self.tag_answered_max.max(covered);
        // Tag 0 with `multiple` is valid only if at least one publish is outstanding.
        let is_outstanding = self.outstanding.contains(&tag) || (multiple && tag == 0 && !self.outstanding.is_empty());
        if multiple {
            let beyond = self.outstanding.split_off(&(covered + 1));
            for tag in mem::replace(&mut self.outstanding, beyond) {
                self.emit(LinkEvent::Outcome { tag, outcome });
            }
        } else if self.outstanding.remove(&tag) {
            self.emit(LinkEvent::Outcome { tag, outcome });
        }
        if !is_outstanding {
            self.emit(LinkEvent::Outcome { tag, outcome });
        }
    }

    fn finish_content(&mut self) {
        let complete =
            |content: &PartialMessage| content.body_bytes.is_some_and(|bytes| content.body.len() as u64 >= bytes);
        if !self.content.as_ref().is_some_and(complete) {
            return;
        }
        let Some(content) = self.content.take() else { return };
        let PartialMessage { method, properties, body, .. } = content;
        let delivery_count = properties.headers().as_ref().and_then(delivery_count);
        match method {
            basic::AMQPMethod::Deliver(deliver) => {
                self.emit(LinkEvent::Delivered(Incoming {
                    consumer: consumer_number(deliver.consumer_tag.as_str()),
                    tag: deliver.delivery_tag,
                    redelivered: deliver.redelivered,
                    delivery_count,
                    properties,
                    body,
                }));
            }
            basic::AMQPMethod::GetOk(got) => {
                let tag = got.delivery_tag;
                let redelivered = got.redelivered;
                let got = Incoming { consumer: 0, tag, redelivered, delivery_count, properties, body };
                self.emit(LinkEvent::Got(Some(got)));
            }
            basic::AMQPMethod::Return(_) => self.emit(LinkEvent::Returned(body)),
            _ => unreachable!("only deliver, get-ok and return carry content"),
        }
    }

    fn emit(&self, event: LinkEvent) {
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
    fn outcomes_for(answers: &[(u64, bool, PublishOutcome)]) -> Vec<(u64, PublishOutcome)> {
        let (sink, mut events) = mpsc::unbounded_channel();
        let mut reader = ChannelReader::new(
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
            reader.handle_basic(method).expect("an ack or nack does not close the link");
        }
        let outcomes = std::iter::from_fn(|| events.try_recv().ok()).map(|event| match event {
            LinkEvent::Outcome { tag, outcome } => (tag, outcome),
            other => panic!("expected a publish outcome, got {other:?}"),
        });
        outcomes.collect()
    }

    #[test]
    fn multiple_covers_each_outstanding_publish_once() {
        assert_eq!(outcomes_for(&[(2, false, ACK), (4, true, ACK)]), [(2, ACK), (1, ACK), (3, ACK), (4, ACK)]);
        assert_eq!(outcomes_for(&[(2, true, ACK), (3, true, NACK)]), [(1, ACK), (2, ACK), (3, NACK)]);
    }

    #[test]
    fn tag_0_with_multiple_covers_all_publishes() {
        let all = |outcome| (3..=6).map(move |tag| (tag, outcome));
        let expected: Vec<_> = [(1, ACK), (2, ACK)].into_iter().chain(all(NACK)).collect();
        assert_eq!(outcomes_for(&[(2, true, ACK), (0, true, NACK)]), expected);
        // With no outstanding publish, tag 0 is reported as a stray outcome.
        assert_eq!(outcomes_for(&[(6, true, ACK), (0, true, ACK)]).last(), Some(&(0, ACK)));
    }

    #[test]
    fn a_duplicate_outcome_is_reported_even_with_multiple() {
        assert_eq!(outcomes_for(&[(3, false, ACK), (3, false, NACK)]), [(3, ACK), (3, NACK)]);
        assert_eq!(outcomes_for(&[(2, true, ACK), (2, true, NACK)]), [(1, ACK), (2, ACK), (2, NACK)]);
    }

    #[test]
    fn an_outcome_for_a_huge_unknown_tag_is_reported_cheaply() {
        assert_eq!(outcomes_for(&[(u64::MAX, false, ACK)]), [(u64::MAX, ACK)]);
        let expected: Vec<_> = (1..=6).map(|tag| (tag, ACK)).chain([(u64::MAX, ACK)]).collect();
        assert_eq!(outcomes_for(&[(u64::MAX, true, ACK)]), expected);
        assert_eq!(outcomes_for(&[(0, false, ACK)]), [(0, ACK)]);
    }
}
