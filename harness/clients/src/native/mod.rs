//! The native client: a minimal AMQP 0-9-1 client for the workload.
//!
//! It uses the same codec as the broker (`amq-protocol`), and does no recovery, retries or reordering. It models a
//! correct client that pipelines requests on one or more channels of a connection. It does not model the quirks of any
//! library; use `lapin` for those.

mod channel_close;
mod connection;
pub(crate) mod frames;
pub(crate) mod handshake;
mod reader;
mod request;

use std::{cell::Cell, rc::Rc, time::Duration};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{AMQPClass, BasicProperties, basic, connection as amqp_connection, tx},
    types::{AMQPValue, FieldTable},
};
use ferret_events::{CloseReason, Settle};
pub(crate) use handshake::Login;
pub(super) use handshake::queue_arguments;
pub use handshake::url_host;
pub use request::{Binding, Request};
use tokio::sync::mpsc;
use warren_platform::Platform;

use self::{
    channel_close::{ChannelState, ChannelStatus},
    connection::{Connection, SendBuffer},
    frames::FrameReader,
    reader::ChannelReader,
};
use super::{
    link::{LinkEvent, LinkSetup, Route},
    link_error::LinkError,
};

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
    /// If the connection or the handshake fails.
    pub async fn connect<P: Platform>(platform: &P, address: &str, setup: &LinkSetup) -> Result<Self, LinkError> {
        let opening = async {
            let login = Login::parse(address)?;
            let mut stream = platform.connect(&login.address).await.map_err(LinkError::Connect)?;
            let mut frames = FrameReader::new();
            let negotiated = handshake::open(&mut stream, &mut frames, &login, setup, HEARTBEAT).await?;
            Ok::<_, LinkError>((stream, frames, negotiated))
        };
        let (stream, frames, negotiated) = tokio::select! {
            biased;
            opened = opening => opened?,
            () = platform.sleep(OPEN_TIMEOUT) => return Err(LinkError::Ended(CloseReason::OpenTimeout)),
        };
        let connection = Connection::open(platform, stream, frames, negotiated.heartbeat);
        let mut link = Self::with_connection(&connection, setup);
        link.product = negotiated.product;
        // The handshake has already opened and set up the channel.
        link.channel.set(ChannelStatus::Open);
        Ok(link)
    }

    /// Opens another channel on the same connection. It emits [`LinkEvent::Reopened`] when it is ready.
    pub(crate) fn sibling(&self, setup: &LinkSetup) -> Self {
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
        let mut reader = ChannelReader::new(outgoing(), Rc::clone(&tag_last), Rc::clone(&channel), sink);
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
    pub(crate) fn hang_up(&self) {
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

    pub(crate) fn set_consumer_priority(&mut self, priority: i32) {
        self.set_consumer_argument("x-priority", AMQPValue::LongInt(priority));
    }

    pub(crate) fn set_consumer_argument(&mut self, name: &str, value: AMQPValue) {
        self.consumer_arguments.insert(name.into(), value);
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
    pub(crate) fn recover(&mut self) {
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

    pub(crate) fn cancel(&mut self) {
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

/// Returns the consumer tag for a consumer number. [`consumer_number`] is the inverse.
fn consumer_tag(number: usize) -> String {
    if number == 0 { CONSUMER.into() } else { format!("{CONSUMER}-{number}") }
}

fn consumer_number(tag: &str) -> usize {
    let number = tag.strip_prefix(CONSUMER).and_then(|rest| rest.strip_prefix('-'));
    number.and_then(|number| number.parse().ok()).unwrap_or(0)
}

/// Returns how often the message has returned to its queue. Before 4.3, RabbitMQ sends that as `x-delivery-count`.
pub(super) fn delivery_count(headers: &FieldTable) -> Option<u32> {
    let headers = headers.inner();
    match headers.get("x-acquired-count").or_else(|| headers.get("x-delivery-count"))? {
        AMQPValue::LongLongInt(count) => u32::try_from(*count).ok(),
        AMQPValue::LongInt(count) => u32::try_from(*count).ok(),
        AMQPValue::LongUInt(count) => Some(*count),
        _ => None,
    }
}
