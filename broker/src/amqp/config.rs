//! What an operator may set of the client side.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

pub use warren_platform::defaults::{BACKLOG_MAX, CONSUMER_TIMEOUT, CONTENTS_MAX_LEAST};

use super::CertificateName;

/// Settings of [`serve`](super::serve). The defaults are RabbitMQ's.
#[derive(Clone, Debug)]
pub struct AmqpConfig {
    /// Name → password.
    pub users: BTreeMap<String, String>,
    /// The user guest may log in from this node's own machine only.
    pub guest_is_local: bool,
    /// Virtual hosts beside "/".
    pub vhosts: BTreeSet<String>,
    /// The interval suggested to clients, in whole seconds; zero suggests none. A client may choose another.
    pub heartbeat: Duration,
    /// Bytes in a frame, at least [`FRAME_MAX_LEAST`].
    pub frame_max: u32,
    /// Channels per connection.
    pub channel_max: u16,
    /// Bytes in a message's body.
    pub message_size_max: u64,
    /// Bytes submitted to a queue and not yet applied here, beyond which its publishers are stopped until it is half of
    /// that.
    pub backlog_max: usize,
    /// Bytes that messages may take on the node, over all queues, before publishers have to wait.
    pub contents_max: u64,
    /// So many messages at once are on their way to a consumer that set no limit. A queue may have millions: given to
    /// it all at once, they would take memory on every node, and nobody else would get any.
    pub window: u32,
    /// How long a client may keep a message that it neither acks nor gives back, before its channel is closed; zero: as
    /// long as it likes.
    pub consumer_timeout: Duration,
    /// The delivery limit of new quorum queues with a dead-letter exchange, unless declaration or policy names one.
    pub delivery_limit: Option<u32>,
    /// Clients that connect by TLS with a certificate may log in as the user that this part of it names.
    pub certificate_login: Option<CertificateName>,
    /// How long a client may take to log in.
    pub handshake_timeout: Duration,
    /// Connections at once, also of clients that have not logged in yet; others are hung up on.
    pub connections_max: usize,
}

/// The smallest frame size that a client may ask for, in bytes.
pub const FRAME_MAX_LEAST: u32 = 4096;

impl AmqpConfig {
    /// Bytes of messages that a node may hold before it is short of memory; publishers go on once it is below that.
    pub fn contents_alarm(&self) -> u64 {
        self.contents_max / 10 * 9
    }
}

impl Default for AmqpConfig {
    fn default() -> Self {
        Self {
            users: BTreeMap::from([("guest".to_owned(), "guest".to_owned())]),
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
