//! Configuration of the AMQP server.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use warren_platform::defaults::{BACKLOG_MAX, CONSUMER_TIMEOUT, CONTENTS_MAX_LEAST};

use super::CertificateName;

/// Settings of [`serve`](super::serve). The defaults are RabbitMQ's.
#[derive(Clone, Debug)]
pub struct AmqpConfig {
    /// Passwords by user name.
    pub users: BTreeMap<String, String>,
    /// Whether the user `guest` may log in only from loopback addresses.
    pub guest_is_local: bool,
    /// Virtual hosts to create in addition to "/".
    pub vhosts: BTreeSet<String>,
    /// The heartbeat interval proposed to clients, in whole seconds; zero proposes no heartbeats. A client may choose a
    /// different interval.
    pub heartbeat: Duration,
    /// The maximum frame size in bytes, at least [`FRAME_MAX_LEAST`].
    pub frame_max: u32,
    /// The maximum number of channels per connection.
    pub channel_max: u16,
    /// The maximum size of a message body, in bytes.
    pub message_size_max: u64,
    /// The limit on bytes submitted to a queue but not yet applied on this node. Above it, the queue's publishers are
    /// blocked until the backlog falls to half the limit.
    pub backlog_max: usize,
    /// The memory limit for messages in all queues of the node, in bytes. Above it, publishers are blocked.
    pub contents_max: u64,
    /// The maximum number of messages in flight to a consumer without a prefetch limit. Assigning a long queue to one
    /// consumer at once would take memory on every node and starve other consumers.
    pub window: u32,
    /// How long a delivery may stay unsettled before its channel is closed; zero disables the timeout.
    pub consumer_timeout: Duration,
    /// The default delivery limit for new quorum queues with a dead-letter exchange. A queue argument or policy
    /// overrides it.
    pub delivery_limit: Option<u32>,
    /// Enables login by TLS client certificate, and selects the part of the certificate that is the user name.
    pub certificate_login: Option<CertificateName>,
    /// How long a client may take to log in.
    pub handshake_timeout: Duration,
    /// The maximum number of connections, including those still in the handshake. Further connections are closed at
    /// once.
    pub connections_max: usize,
}

/// The smallest frame size that a client may ask for, in bytes.
pub const FRAME_MAX_LEAST: u32 = 4096;

impl AmqpConfig {
    /// Returns the memory alarm threshold in bytes: 90% of `contents_max`. Blocked publishers resume below it.
    pub(crate) fn contents_alarm(&self) -> u64 {
        self.contents_max / 10 * 9
    }
}

impl Default for AmqpConfig {
    fn default() -> Self {
        Self {
            users: BTreeMap::from_iter([("guest".to_owned(), "guest".to_owned())]),
            guest_is_local: false,
            vhosts: BTreeSet::new(),
            heartbeat: Duration::from_secs(60),
            frame_max: 131_072,
            channel_max: 2047,
            message_size_max: 128 << 20,
            backlog_max: BACKLOG_MAX,
            contents_max: u64::MAX,
            window: 4096,
            consumer_timeout: CONSUMER_TIMEOUT,
            delivery_limit: None,
            certificate_login: None,
            handshake_timeout: Duration::from_secs(10),
            connections_max: usize::MAX,
        }
    }
}
