//! The registry of a node's client connections, channels and consumers, as shown to operators.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::{Cluster, ack_progress::AckRegistry};
use crate::{
    platform::{GroupId, Platform},
    queue::ConsumerKey,
};

/// A client's connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionStatus {
    /// The client and server addresses, in RabbitMQ's format.
    pub name: String,
    /// The client-provided connection name.
    pub client_name: Option<String>,
    /// The client library and its version.
    pub library: String,
    pub user: String,
    pub vhost: String,
    /// The heartbeat timeout in seconds, or 0 if disabled.
    pub heartbeat: u64,
    pub frame_max: u32,
    pub channel_max: u16,
    /// Time since the connection was opened.
    pub age: Duration,
    /// Whether publishing on this connection is blocked.
    pub blocked: bool,
    pub channels: Vec<ChannelStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelStatus {
    pub number: u16,
    pub prefetch: u16,
    /// The prefetch limit shared by all consumers of the channel.
    pub prefetch_shared: u16,
    pub confirms: bool,
    pub transactional: bool,
    /// Deliveries that the client has not settled.
    pub unacked: u64,
    /// Publishes that are not confirmed.
    pub unconfirmed: u64,
    pub consumers: Vec<ConsumerStatus>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerStatus {
    pub tag: String,
    /// The queue's full name in the metadata.
    pub queue: String,
    pub acks: bool,
    pub exclusive: bool,
    pub prefetch: u32,
    /// The queue's group and the consumer's key in that queue. Only meaningful on this node.
    #[serde(skip)]
    pub(crate) place: Option<(GroupId, ConsumerKey)>,
}

/// Identifies a consumer by connection name, channel number and consumer tag.
pub type ConsumerName = (String, u16, String);

/// The live status of a connection, updated by the connection and its channels.
pub(crate) struct Client {
    /// The parts of the status that are fixed when the connection opens.
    pub(crate) about: ConnectionStatus,
    /// When the connection was opened, on the node's monotonic clock.
    pub(crate) since: Duration,
    pub(crate) blocked: Box<dyn Fn() -> bool>,
    pub(crate) channels: RefCell<BTreeMap<u16, Rc<RefCell<ChannelStatus>>>>,
    /// Closes the connection with the given reason.
    pub(crate) close: Box<dyn Fn(&str)>,
}

/// All open client connections.
#[derive(Default)]
pub(crate) struct Clients {
    connected: RefCell<BTreeMap<u64, Rc<Client>>>,
    /// The number of connections opened since the node started.
    total: Cell<u64>,
    /// If set, new connections are closed immediately with this reason.
    refusal: RefCell<Option<String>>,
    pub(crate) acks: Rc<AckRegistry>,
}

impl Clients {
    pub(crate) fn add(&self, connection: u64, client: Rc<Client>) {
        self.total.set(self.total.get() + 1);
        self.connected.borrow_mut().insert(connection, Rc::clone(&client));
        if let Some(reason) = &*self.refusal.borrow() {
            (client.close)(reason);
        }
    }

    pub(crate) fn remove(&self, connection: u64) {
        self.connected.borrow_mut().remove(&connection);
    }

    pub(crate) fn total(&self) -> u64 {
        self.total.get()
    }

    /// Returns the status of every connection. `now` is the node's monotonic time.
    pub(crate) fn status(&self, now: Duration) -> Vec<ConnectionStatus> {
        let status = |client: &Rc<Client>| ConnectionStatus {
            age: now.saturating_sub(client.since),
            blocked: (client.blocked)(),
            // A closed channel has number 0.
            channels: client
                .channels
                .borrow()
                .values()
                .map(|channel| channel.borrow().clone())
                .filter(|channel| channel.number > 0)
                .collect(),
            ..client.about.clone()
        };
        self.connected.borrow().values().map(status).collect()
    }

    /// Closes all connections, including any that finish their handshake later.
    pub(crate) fn close_all(&self, reason: &str) {
        self.refusal.replace(Some(reason.to_owned()));
        self.connected.borrow().values().for_each(|client| (client.close)(reason));
    }

    /// Accepts new connections again after [`Self::close_all`].
    pub(crate) fn resume_accepting(&self) {
        self.refusal.take();
    }

    /// Closes the connection `owner` and every connection that consumes from `queue`.
    pub(crate) fn close_users(&self, owner: Option<u64>, queue: GroupId, reason: &str) {
        let consumes = |client: &Client| {
            let of_queue = |channel: &Rc<RefCell<ChannelStatus>>| {
                channel.borrow().consumers.iter().any(|it| it.place.is_some_and(|(group, _)| group == queue))
            };
            client.channels.borrow().values().any(of_queue)
        };
        let connected = self.connected.borrow();
        let users = connected.iter().filter(|(id, client)| owner == Some(**id) || consumes(client));
        users.for_each(|(_, client)| (client.close)(reason));
    }

    /// Closes the connection called `name`. Returns whether it existed.
    pub(crate) fn close(&self, name: &str, reason: &str) -> bool {
        let found = self.connected.borrow().values().find(|client| client.about.name == name).cloned();
        if let Some(client) = &found {
            (client.close)(reason);
        }
        found.is_some()
    }
}

impl<P: Platform> Cluster<P> {
    /// Returns this node's consumers that are waiting to become the single active consumer of their queue.
    pub(crate) fn waiting_consumers(&self) -> Vec<ConsumerName> {
        let queues = self.inner.queues.borrow();
        let transient = self.inner.transient.borrow();
        let waits = |(group, key): (GroupId, ConsumerKey)| {
            let replicated = queues.get(&group).map(|queue| &queue.state);
            let state = replicated.or_else(|| transient.local_state(group).map(|(_, state)| state));
            state.is_some_and(|state| state.is_standby(key))
        };
        let mut waiting = Vec::new();
        for connection in self.inner.clients.status(Duration::ZERO) {
            for channel in connection.channels {
                let consumers = channel.consumers.into_iter().filter(|it| it.place.is_some_and(waits));
                waiting.extend(consumers.map(|it| (connection.name.clone(), channel.number, it.tag)));
            }
        }
        waiting
    }
}
