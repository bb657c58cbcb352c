//! The clients of a node, for whoever runs it: who is connected, and what each holds.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use serde::{Deserialize, Serialize};

use super::Cluster;
use crate::{
    platform::{GroupId, Platform},
    queue::ConsumerKey,
};

/// A client's connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConnectionStatus {
    /// Where it comes from and where it came to, as RabbitMQ writes it.
    pub name: String,
    /// What the client calls it.
    pub client_name: Option<String>,
    /// The client library and its version.
    pub library: String,
    pub user: String,
    pub vhost: String,
    /// Seconds; 0: none.
    pub heartbeat: u64,
    pub frame_max: u32,
    pub channel_max: u16,
    /// How long it has lasted.
    pub age: Duration,
    /// The client is asked to hold back.
    pub blocked: bool,
    pub channels: Vec<ChannelStatus>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelStatus {
    pub number: u16,
    pub prefetch: u16,
    /// Over all its consumers.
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
    /// The queue, as the metadata calls it.
    pub queue: String,
    pub acks: bool,
    pub exclusive: bool,
    pub prefetch: u32,
    /// What its queue knows it by. It means nothing to other nodes.
    #[serde(skip)]
    pub(crate) place: Option<(GroupId, ConsumerKey)>,
}

/// A consumer as clients know it: its connection's name, its channel's number, its tag.
pub type ConsumerName = (String, u16, String);

/// What a connection and its channels keep up to date.
pub(crate) struct Client {
    /// Without what changes.
    pub(crate) about: ConnectionStatus,
    /// On the node's monotonic clock.
    pub(crate) since: Duration,
    pub(crate) blocked: Box<dyn Fn() -> bool>,
    pub(crate) channels: RefCell<BTreeMap<u16, Rc<RefCell<ChannelStatus>>>>,
    /// Ends the connection, for this reason.
    pub(crate) close: Box<dyn Fn(&str)>,
}

/// All who are connected now.
#[derive(Default)]
pub(crate) struct Clients {
    connected: RefCell<BTreeMap<u64, Rc<Client>>>,
    /// How many there have been.
    total: Cell<u64>,
    /// Why whoever comes now is sent away at once.
    refusal: RefCell<Option<String>>,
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

    /// Everybody, as of `now` on the node's monotonic clock.
    pub(crate) fn status(&self, now: Duration) -> Vec<ConnectionStatus> {
        let status = |client: &Rc<Client>| ConnectionStatus {
            age: now.saturating_sub(client.since),
            blocked: (client.blocked)(),
            // One that is over has no number any more.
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

    /// Ends all connections, and from now on those of clients that were about to connect.
    pub(crate) fn close_all(&self, reason: &str) {
        self.refusal.replace(Some(reason.to_owned()));
        self.connected.borrow().values().for_each(|client| (client.close)(reason));
    }

    /// Clients may stay again.
    pub(crate) fn welcome(&self) {
        self.refusal.take();
    }

    /// Ends the connection `owner`, and all that consume from `queue`.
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

    /// Ends the connection of that name; whether there is one.
    pub(crate) fn close(&self, name: &str, reason: &str) -> bool {
        let found = self.connected.borrow().values().find(|client| client.about.name == name).cloned();
        if let Some(client) = &found {
            (client.close)(reason);
        }
        found.is_some()
    }
}

impl<P: Platform> Cluster<P> {
    /// This node's clients' consumers that wait until they are the single active one of their queue.
    pub(crate) fn waiting_consumers(&self) -> Vec<ConsumerName> {
        let (queues, transient) = (self.inner.queues.borrow(), self.inner.transient.borrow());
        let waits = |(group, key): (GroupId, ConsumerKey)| {
            let replicated = queues.get(&group).map(|queue| &queue.state);
            let state = replicated.or_else(|| transient.state_here(group).map(|(_, state)| state));
            state.is_some_and(|state| state.waits(key))
        };
        let mut waiting = Vec::new();
        for connection in self.inner.clients.status(Duration::ZERO) {
            for channel in connection.channels {
                let them = channel.consumers.into_iter().filter(|it| it.place.is_some_and(waits));
                waiting.extend(them.map(|it| (connection.name.clone(), channel.number, it.tag)));
            }
        }
        waiting
    }
}
