//! One AMQP connection with one channel, as a client of the workload uses it: the part that `native` and `lapin`
//! have in common.

use amq_protocol::{protocol::BasicProperties, types::FieldTable};
use ferret_history::{PublishOutcome, Settle};
use ferret_scenario::{ChannelEnd, ClientKind, QueueKind};
use warren_platform::Platform;

use super::{
    lapin_link::LapinLink,
    native::{NativeLink, Request},
};

/// What a client needs of its channel before it starts work.
#[derive(Clone, Debug)]
pub struct LinkSetup {
    pub queue: String,
    /// Whether the queue is declared (idempotently), as a durable queue of this kind.
    pub declare: bool,
    pub kind: QueueKind,
    /// Asked for by `x-quorum-initial-group-size`; `None` leaves it to the broker.
    pub group_size: Option<u32>,
    /// Further arguments of the declaration.
    pub arguments: FieldTable,
    /// Whether the link tells when its consumer is attached.
    pub tells_attached: bool,
    /// `confirm.select`.
    pub confirms: bool,
    /// In its place `tx.select`: the commit of a publish is its confirm, and each settle is committed by itself. For
    /// the native client only.
    pub transactions: bool,
    /// `basic.qos`; 0 is unlimited.
    pub prefetch: u16,
    /// Whether that is one limit for all consumers of the channel (`global`).
    pub shares_prefetch: bool,
}

/// Where a publish goes.
#[derive(Clone, Debug)]
pub struct Route {
    /// Empty: the default exchange.
    pub exchange: String,
    pub key: String,
    pub mandatory: bool,
}

impl Route {
    /// To this queue through the default exchange, and back if it is not there.
    pub fn to(queue: &str) -> Self {
        Self { exchange: String::new(), key: queue.to_owned(), mandatory: true }
    }
}

/// What a link hears from its broker.
#[derive(Debug)]
pub enum LinkEvent {
    /// The publish with this tag (1, 2, 3, … per channel) has an outcome.
    Outcome {
        tag: u64,
        outcome: PublishOutcome,
    },
    /// An unroutable publish came back, with this body; its outcome follows as a confirm.
    Returned(Vec<u8>),
    Delivered(Incoming),
    /// The reply to [`Link::get`].
    Got(Option<Incoming>),
    /// Channel and connection are gone; nothing follows.
    Closed(String),
    /// The channel that [`Link::end_channel`] was to end is gone; the connection is there, for [`Link::reopen`].
    ChannelClosed(String),
    /// The channel that [`Link::reopen`] asked for is ready.
    Reopened,
    /// The broker asks not to publish for now.
    Blocked,
    /// Publishes may come again.
    Unblocked,
    /// The consumer of this number is attached.
    Consuming(usize),
    /// It is no more; it was sent nothing else.
    Cancelled(usize),
    /// The oldest transaction with a settle that was open is committed.
    Committed,
    /// A change that was asked for is done.
    Changed,
    /// The queue of [`NativeLink::declare`] is there, with this name.
    Declared(String),
    /// It was refused, for this reason, and the channel is gone; the connection is there, for [`Link::reopen`].
    Refused(String),
}

/// A message as it arrived.
#[derive(Debug)]
pub struct Incoming {
    /// The number of the channel's consumer that it came through.
    pub consumer: usize,
    pub tag: u64,
    pub redelivered: bool,
    /// From the `x-delivery-count` header.
    pub delivery_count: Option<u32>,
    pub properties: BasicProperties,
    pub body: Vec<u8>,
}

/// A live channel. All calls but [`Link::next`] return at once; what they cause arrives as a [`LinkEvent`].
pub enum Link {
    Native(NativeLink),
    Lapin(LapinLink),
}

impl Link {
    /// Connects to `address` and prepares the channel.
    ///
    /// # Errors
    /// In words, for the history: refused, timed out, reset, or closed by the broker with its reason.
    pub async fn open<P: Platform>(
        kind: ClientKind,
        platform: &P,
        address: &str,
        setup: &LinkSetup,
    ) -> Result<Self, String> {
        match kind {
            ClientKind::Native => NativeLink::open(platform, address, setup).await.map(Self::Native),
            ClientKind::Lapin => LapinLink::open(platform, address, setup).await.map(Self::Lapin),
        }
    }

    /// Publishes a message; gives the publish's tag.
    pub fn publish(&mut self, route: &Route, properties: BasicProperties, body: Vec<u8>) -> u64 {
        match self {
            Self::Native(link) => link.publish(route, properties, &body),
            Self::Lapin(link) => link.publish(route.clone(), properties, body),
        }
    }

    /// Consumers that start from now on ask for this priority.
    ///
    /// # Panics
    /// For lapin: whoever has a priority uses the native client.
    pub fn set_consumer_priority(&mut self, priority: i32) {
        match self {
            Self::Native(link) => link.set_consumer_priority(priority),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// Starts consumer 0.
    pub fn consume(&mut self, queue: &str, no_ack: bool) {
        match self {
            Self::Native(link) => link.consume(0, queue, no_ack),
            Self::Lapin(link) => link.consume(queue, no_ack),
        }
    }

    /// Starts one more consumer on the channel, with manual acks.
    ///
    /// # Panics
    /// For lapin: whoever has several consumers uses the native client.
    pub fn consume_too(&mut self, number: usize, queue: &str) {
        match self {
            Self::Native(link) => link.consume(number, queue, false),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// Asks for one message; at most one get may be under way.
    pub fn get(&mut self, queue: &str, no_ack: bool) {
        match self {
            Self::Native(link) => link.get(queue, no_ack),
            Self::Lapin(link) => link.get(queue, no_ack),
        }
    }

    pub fn settle(&mut self, tag: u64, settle: Settle) {
        match self {
            Self::Native(link) => link.settle(tag, settle),
            Self::Lapin(link) => link.settle(tag, settle),
        }
    }

    /// Gives back all that the channel holds (`basic.recover`).
    ///
    /// # Panics
    /// For lapin: whoever does so uses the native client.
    pub fn recover(&mut self) {
        match self {
            Self::Native(link) => link.recover(),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// Ends the channel, as faults want it; `body` is what breaks off in the middle, if anything is to. Nothing may be
    /// published behind it unless the broker is to be the one that closes.
    ///
    /// # Panics
    /// For lapin, which no scenario asks this of.
    pub fn end_channel(&mut self, how: ChannelEnd, queue: &str, body: &[u8]) {
        match self {
            Self::Native(link) => link.end_channel(how, queue, body),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// Whether the channel takes publishes.
    pub fn takes_publishes(&self) -> bool {
        match self {
            Self::Native(link) => link.takes_publishes(),
            Self::Lapin(_) => true,
        }
    }

    /// Whether the channel has ended as [`Link::end_channel`] wanted it.
    pub fn has_ended(&self) -> bool {
        match self {
            Self::Native(link) => link.has_ended(),
            Self::Lapin(_) => false,
        }
    }

    /// Opens a channel in the place of one that [`Link::end_channel`] ended.
    ///
    /// # Panics
    /// As above.
    pub fn reopen(&mut self, setup: &LinkSetup) {
        match self {
            Self::Native(link) => link.reopen(setup),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// Asks for a change of queues, exchanges or bindings; one at a time, with nothing else under way on the channel.
    ///
    /// # Panics
    /// For lapin: whoever changes something uses the native client.
    pub fn ask(&mut self, request: &Request) {
        match self {
            Self::Native(link) => link.ask(request),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// A further channel of the same connection; [`LinkEvent::Reopened`] tells when it is ready.
    ///
    /// # Panics
    /// For lapin: whoever has several channels uses the native client.
    pub fn sibling(&self, setup: &LinkSetup) -> Self {
        match self {
            Self::Native(link) => Self::Native(link.sibling(setup)),
            Self::Lapin(_) => unreachable!("no scenario asks lapin for this"),
        }
    }

    /// Ends the connection without a goodbye, for all its channels.
    pub fn hang_up(&self) {
        match self {
            Self::Native(link) => link.hang_up(),
            // It has one channel, and ends with it.
            Self::Lapin(_) => {}
        }
    }

    pub async fn next(&mut self) -> LinkEvent {
        match self {
            Self::Native(link) => link.next().await,
            Self::Lapin(link) => link.next().await,
        }
    }

    /// Ends consumer 0; [`LinkEvent::Cancelled`] tells when. For lapin nothing happens.
    pub fn cancel(&mut self) {
        match self {
            Self::Native(link) => link.cancel(),
            Self::Lapin(_) => {}
        }
    }

    /// Says goodbye properly, for its channel only if others use the connection, and waits until the broker has
    /// answered or the connection is lost. Whether it has answered.
    pub async fn close(&mut self) -> bool {
        match self {
            Self::Native(link) => link.close().await,
            Self::Lapin(link) => link.close().await,
        }
    }
}
