//! A link is one AMQP channel with its connection. It is the workload's common interface to the `native` and `lapin`
//! clients.

use amq_protocol::{protocol::BasicProperties, types::FieldTable};
use ferret_events::{PublishOutcome, Settle};
use ferret_scenario::{ChannelEnd, ClientKind, QueueKind};
use warren_platform::Platform;

use super::{
    lapin_link::LapinLink,
    link_error::LinkError,
    native::{NativeLink, Request},
};

/// The queue declaration and channel settings that a client applies before it starts work.
#[derive(Clone, Debug)]
pub struct LinkSetup {
    pub queue: String,
    /// Whether the queue is declared (idempotently), as a durable queue of this kind.
    pub declare: bool,
    pub kind: QueueKind,
    /// The queue's `x-quorum-initial-group-size`. `None` uses the broker's default.
    pub group_size: Option<u32>,
    /// Additional arguments for `queue.declare`.
    pub arguments: FieldTable,
    /// Whether the link reports `basic.consume-ok` as [`LinkEvent::Consuming`].
    pub tells_attached: bool,
    /// Whether to enable publisher confirms (`confirm.select`).
    pub confirms: bool,
    /// Whether to use transactions (`tx.select`) instead of confirms. A commit then confirms a publish, and each settle
    /// is committed separately. Native client only.
    pub transactions: bool,
    /// The prefetch limit (`basic.qos`). 0 is unlimited.
    pub prefetch: u16,
    /// Whether all consumers of the channel share the prefetch limit (`global`).
    pub shares_prefetch: bool,
}

/// The exchange, routing key and `mandatory` flag of a publish.
#[derive(Clone, Debug)]
pub struct Route {
    /// Empty: the default exchange.
    pub exchange: String,
    pub key: String,
    pub mandatory: bool,
}

impl Route {
    /// Returns a mandatory route to `queue` through the default exchange.
    pub fn to(queue: &str) -> Self {
        Self { exchange: String::new(), key: queue.to_owned(), mandatory: true }
    }
}

/// An event that a link receives from the broker.
#[derive(Debug)]
pub enum LinkEvent {
    /// The publish with this tag (1, 2, 3, … per channel) has an outcome.
    Outcome {
        tag: u64,
        outcome: PublishOutcome,
    },
    /// The broker returned an unroutable publish with this body. Its confirm follows.
    Returned(Vec<u8>),
    Delivered(Incoming),
    /// The reply to [`Link::get`].
    Got(Option<Incoming>),
    /// The channel and the connection are closed. No events follow.
    Closed(String),
    /// The channel closed after [`Link::end_channel`]. The connection stays open for [`Link::reopen`].
    ChannelClosed(String),
    /// The channel opened by [`Link::reopen`] is ready.
    Reopened,
    /// The broker sent `connection.blocked`.
    Blocked,
    /// The broker sent `connection.unblocked`.
    Unblocked,
    /// The broker confirmed the subscription of the consumer with this number.
    Consuming(usize),
    /// The consumer with this number was cancelled. It gets no further deliveries.
    Cancelled(usize),
    /// The broker committed the oldest pending transaction that contains a settle.
    Committed,
    /// The requested topology change succeeded.
    Changed,
    /// [`NativeLink::declare`] succeeded. Contains the queue's name.
    Declared(String),
    /// The broker refused a request for this reason and closed the channel. The connection stays open for
    /// [`Link::reopen`].
    Refused(String),
}

/// A message received from the broker.
#[derive(Debug)]
pub struct Incoming {
    /// The number of the consumer on this channel that received the message.
    pub consumer: usize,
    pub tag: u64,
    pub redelivered: bool,
    /// The value of the `x-acquired-count` header, or else of `x-delivery-count`.
    pub delivery_count: Option<u32>,
    pub properties: BasicProperties,
    pub body: Vec<u8>,
}

/// An open AMQP channel. Commands return immediately, and [`Link::next`] yields their results as [`LinkEvent`]s.
pub enum Link {
    Native(NativeLink),
    Lapin(LapinLink),
}

impl Link {
    /// Connects to `address` and prepares the channel.
    ///
    /// # Errors
    /// If the connection is refused, times out, is reset or is closed by the broker.
    pub async fn connect<P: Platform>(
        kind: ClientKind,
        platform: &P,
        address: &str,
        setup: &LinkSetup,
    ) -> Result<Self, LinkError> {
        match kind {
            ClientKind::Native => NativeLink::connect(platform, address, setup).await.map(Self::Native),
            ClientKind::Lapin => LapinLink::connect(platform, address, setup).await.map(Self::Lapin),
        }
    }

    /// Publishes a message and returns its confirm tag.
    pub(crate) fn publish(&mut self, route: &Route, properties: BasicProperties, body: Vec<u8>) -> u64 {
        match self {
            Self::Native(link) => link.publish(route, properties, &body),
            Self::Lapin(link) => link.publish(route.clone(), properties, body),
        }
    }

    /// Sets the `x-priority` of consumers started after this call.
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn set_consumer_priority(&mut self, priority: i32) {
        match self {
            Self::Native(link) => link.set_consumer_priority(priority),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Starts the channel's main consumer, which has number 0.
    pub(crate) fn consume(&mut self, queue: &str, no_ack: bool) {
        match self {
            Self::Native(link) => link.consume(0, queue, no_ack),
            Self::Lapin(link) => link.consume(queue, no_ack),
        }
    }

    /// Starts an additional consumer on the channel, with manual acks.
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn consume_too(&mut self, number: usize, queue: &str) {
        match self {
            Self::Native(link) => link.consume(number, queue, false),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Sends `basic.get`. At most one get may be in flight.
    pub(crate) fn get(&mut self, queue: &str, no_ack: bool) {
        match self {
            Self::Native(link) => link.get(queue, no_ack),
            Self::Lapin(link) => link.get(queue, no_ack),
        }
    }

    pub(crate) fn settle(&mut self, tag: u64, settle: Settle) {
        match self {
            Self::Native(link) => link.settle(tag, settle),
            Self::Lapin(link) => link.settle(tag, settle),
        }
    }

    /// Requeues all unacked deliveries of the channel (`basic.recover`).
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn recover(&mut self) {
        match self {
            Self::Native(link) => link.recover(),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Closes the channel in the way that a fault specifies. For a close in the middle of a message, half of `body` is
    /// sent first. Further publishes are allowed only if the fault makes the broker close the channel.
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn end_channel(&mut self, how: ChannelEnd, queue: &str, body: &[u8]) {
        match self {
            Self::Native(link) => link.end_channel(how, queue, body),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Returns whether the client may publish on the channel.
    pub(crate) fn takes_publishes(&self) -> bool {
        match self {
            Self::Native(link) => link.takes_publishes(),
            Self::Lapin(_) => true,
        }
    }

    /// Returns whether the close started by [`Link::end_channel`] has completed.
    pub(crate) fn has_ended(&self) -> bool {
        match self {
            Self::Native(link) => link.has_ended(),
            Self::Lapin(_) => false,
        }
    }

    /// Opens a new channel after [`Link::end_channel`] closed the previous one.
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn reopen(&mut self, setup: &LinkSetup) {
        match self {
            Self::Native(link) => link.reopen(setup),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Requests a change to a queue, exchange or binding. No other operation may be in flight on the channel.
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn ask(&mut self, request: &Request) {
        match self {
            Self::Native(link) => link.ask(request),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Opens another channel on the same connection. It emits [`LinkEvent::Reopened`] when it is ready.
    ///
    /// # Panics
    /// On a lapin link. Only the native client supports this.
    pub(crate) fn sibling(&self, setup: &LinkSetup) -> Self {
        match self {
            Self::Native(link) => Self::Native(link.sibling(setup)),
            Self::Lapin(_) => unreachable!("only the native client supports this operation"),
        }
    }

    /// Drops the connection and all its channels without a close handshake.
    pub(crate) fn hang_up(&self) {
        match self {
            Self::Native(link) => link.hang_up(),
            // A lapin connection has only one channel, and closes when the link is dropped.
            Self::Lapin(_) => {}
        }
    }

    pub(crate) async fn next(&mut self) -> LinkEvent {
        match self {
            Self::Native(link) => link.next().await,
            Self::Lapin(link) => link.next().await,
        }
    }

    /// Cancels consumer 0. [`LinkEvent::Cancelled`] reports completion. Does nothing on a lapin link.
    pub(crate) fn cancel(&mut self) {
        match self {
            Self::Native(link) => link.cancel(),
            Self::Lapin(_) => {}
        }
    }

    /// Closes the connection cleanly, or only the channel if the connection is shared. Returns `true` when the broker
    /// confirms the close, or `false` if the connection is lost first.
    pub(crate) async fn close(&mut self) -> bool {
        match self {
            Self::Native(link) => link.close().await,
            Self::Lapin(link) => link.close().await,
        }
    }
}
