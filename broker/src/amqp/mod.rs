//! The AMQP 0-9-1 server: connections, channels and frames.
//!
//! A connection has a reader (the connection's own task), a writer, and one task per channel:
//! - The reader decodes frames, reassembles messages and queues each request in its channel's inbox.
//! - A channel alternates between requests and cluster events, in order. A request that waits for the cluster delays
//!   only its own channel.
//! - The writer sends the connection's output buffer, or heartbeats when idle.
//!
//! Backpressure is end to end. A backlogged queue pauses the channel, the channel's full inbox pauses the reader, and
//! the TCP window pauses the client. Clients that support `connection.blocked` are notified. A client that does not
//! read fills its output buffer, which pauses its channels.

mod access;
mod addressing;
mod arguments;
mod blocked_notifier;
mod certificate;
mod channel;
pub mod codec;
mod config;
mod confirm;
mod connection;
mod consume;
mod consumer_timeout;
mod content;
mod counters;
mod dead_letters;
mod declare;
mod delay;
mod error;
mod exchanges;
mod handshake;
mod inbox;
mod incoming;
mod intake;
mod lookup;
mod methods;
mod names;
mod outgoing;
mod pacing;
mod passwords;
#[cfg(feature = "planted-bugs")]
mod planted_bugs;
mod publish;
mod settle;
mod shared_prefetch;
mod shutdown;
mod transaction;
mod unacked;
mod x_death;

use std::{cell::Cell, convert::Infallible, io, rc::Rc, time::Duration};

pub(crate) use arguments::arguments;
pub use certificate::CertificateName;
pub(crate) use config::FRAME_MAX_LEAST;
pub use config::{AmqpConfig, BACKLOG_MAX, CONSUMER_TIMEOUT, CONTENTS_MAX_LEAST};
use tokio::io::DuplexStream;

pub(crate) use self::{
    access::GUEST_IS_LOCAL,
    addressing::without_hidden_headers,
    counters::{ClientCounter, Counts},
};
use self::{counters::ClientCounters, intake::IntakeLimits, passwords::PasswordVerifier};
use crate::{
    budget::Budget,
    cluster::Cluster,
    connection_limits::ConnectionLimiter,
    platform::{Listener, Platform},
    routing::MetaOperation,
};

/// The buffer size of an in-process connection, in bytes.
const LOCAL_BUFFER: usize = 256 << 10;

/// The state shared by all AMQP connections of a node.
pub(crate) struct Server<P: Platform> {
    pub(crate) cluster: Cluster<P>,
    pub(crate) config: AmqpConfig,
    passwords: PasswordVerifier,
    /// Whether the server accepts new clients.
    open: Cell<bool>,
    /// Counts and limits client connections, including those still in the handshake.
    connection_slots: ConnectionLimiter,
    pub(crate) counters: ClientCounters,
    /// Set while publishers are blocked because messages take too much memory.
    short_of_memory: Cell<bool>,
    intake: IntakeLimits,
    /// The memory budget for all output buffers, and for messages being read from disk for delivery.
    output: Rc<Budget>,
    /// The number of connections still in the handshake.
    handshaking: Cell<usize>,
    /// The last assigned consumer id. Ids are unique within the node's session.
    last_consumer: Cell<u64>,
    /// The last assigned connection id. Ids are unique within the node's session.
    last_connection: Cell<u64>,
}

impl<P: Platform> Server<P> {
    pub(crate) fn new(cluster: Cluster<P>, config: AmqpConfig) -> Rc<Self> {
        let connection_slots = ConnectionLimiter::new(config.connections_max);
        Rc::new(Self {
            intake: IntakeLimits::new(&config),
            output: Budget::new(config.contents_max),
            cluster,
            config,
            connection_slots,
            counters: ClientCounters::default(),
            short_of_memory: Cell::default(),
            passwords: PasswordVerifier::default(),
            open: Cell::default(),
            handshaking: Cell::default(),
            last_consumer: Cell::default(),
            last_connection: Cell::default(),
        })
    }

    /// Opens an in-process AMQP connection for an already authenticated user. The handshake does not check the
    /// password. Returns `None` if the server is not accepting clients.
    pub(crate) fn connect_in_process(self: &Rc<Self>) -> Option<DuplexStream> {
        if !self.open.get() {
            return None;
        }
        let (broker, client) = tokio::io::duplex(LOCAL_BUFFER);
        let connection = connection::serve(Rc::clone(self), broker, connection::Peer::InProcess, Default::default());
        drop(self.cluster.platform().spawn("amqp-connection", connection));
        Some(client)
    }

    /// Creates the virtual hosts from this node's configuration in the cluster.
    pub(crate) async fn add_vhosts(&self) {
        for name in self.config.vhosts.iter().cloned() {
            if !self.cluster.meta().has_vhost(&name) {
                // Catch up first, because the name is validated against the local metadata.
                self.cluster.catch_up().await;
            }
            if let Err(refusal) = self.cluster.change(MetaOperation::AddVhost { name }).await {
                tracing::error!("--vhost: {}", refusal.text);
            }
        }
    }

    /// Returns whether the server accepts new clients.
    pub(crate) fn is_open(&self) -> bool {
        self.open.get() && !self.cluster.is_leaving()
    }

    /// Returns the current number of connections and the limit.
    pub(crate) fn connection_slots(&self) -> (usize, usize) {
        (self.connection_slots.taken(), self.connection_slots.max)
    }

    fn next_consumer(&self) -> u64 {
        self.last_consumer.set(self.last_consumer.get() + 1);
        self.last_consumer.get()
    }

    fn next_connection(&self) -> u64 {
        self.last_connection.set(self.last_connection.get() + 1);
        self.last_connection.get()
    }
}

/// Serves clients on `addresses` (`host:port`) until the node's process exits.
///
/// # Errors
/// Returns the address and the I/O error if binding fails.
pub async fn serve<P: Platform>(
    cluster: Cluster<P>,
    addresses: &[String],
    config: AmqpConfig,
) -> Result<Infallible, (String, io::Error)> {
    let server = Server::new(cluster, config);
    server.add_vhosts().await;
    listen(&server, addresses).await
}

/// Accepts clients on `addresses` for an existing, shared `Server`. Returns only if binding fails.
pub(crate) async fn listen<P: Platform>(
    server: &Rc<Server<P>>,
    addresses: &[String],
) -> Result<Infallible, (String, io::Error)> {
    let cluster = &server.cluster;
    let platform = cluster.platform().clone();
    let mut listeners = Vec::new();
    for address in addresses {
        listeners.push((address, platform.listen(address).await.map_err(|error| (address.clone(), error))?));
        tracing::info!("ready for clients on {address}");
    }
    drop(platform.spawn("dead-letters", dead_letters::run(cluster.clone())));
    server.open.set(true);
    for (address, listener) in listeners {
        drop(platform.spawn("amqp-accept", accept(Rc::clone(server), address.clone(), listener)));
    }
    std::future::pending().await
}

async fn accept<P: Platform>(server: Rc<Server<P>>, address: String, listener: P::Listener) {
    let platform = server.cluster.platform().clone();
    let mut is_full = false;
    let mut open = Some(listener);
    loop {
        let Some(listener) = &mut open else {
            server.cluster.until_leaving(false).await;
            open = match platform.listen(&address).await {
                Ok(listener) => Some(listener),
                Err(error) => {
                    tracing::warn!("cannot listen on {address} again: {error}");
                    platform.sleep(Duration::from_secs(1)).await;
                    None
                }
            };
            continue;
        };
        tokio::select! {
            biased;
            // Close the listener, so that TCP health checks direct clients to other nodes.
            () = server.cluster.until_leaving(true) => open = None,
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => server.spawn_connection(&address, stream, peer, &mut is_full),
                Err(error) => {
                    // Most likely out of file descriptors: accepting again at once would only spin.
                    tracing::warn!(%error, "cannot accept a client");
                    platform.sleep(Duration::from_millis(100)).await;
                }
            },
        }
    }
}

impl<P: Platform> Server<P> {
    /// Spawns the task for an accepted connection, or drops the connection if the limit is reached.
    fn spawn_connection(self: &Rc<Self>, address: &str, stream: P::Stream, peer: String, is_full: &mut bool) {
        let permit = self.connection_slots.try_acquire();
        let was_full = std::mem::replace(is_full, permit.is_none());
        let Some(permit) = permit else {
            if !was_full {
                let limit = self.connection_slots.max;
                tracing::warn!("refusing {peer} and further clients: the limit of {limit} connections is reached");
            }
            return;
        };
        let peer = connection::Peer::Remote { from: peer, to: address.to_owned() };
        let server = Rc::clone(self);
        drop(self.cluster.platform().spawn("amqp-connection", async move {
            let _permit = permit;
            let certificate = P::certificate(&stream);
            connection::serve(server, stream, peer, certificate).await;
        }));
    }
}
