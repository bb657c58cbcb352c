//! What an application's clients said and heard, written down as a history.
//!
//! A publish may reach several queues. Each of them then has a message of its own in the history, since the promises of
//! a broker are about queues. Which ones they are is known at the end: those that were bound, as far as this proxy was
//! told, and those that delivered it.

use std::{
    cell::{Ref, RefCell, RefMut},
    collections::{BTreeMap, BTreeSet},
    fmt::{self, Display, Formatter},
    rc::Rc,
    time::Instant,
};

use warren::platform::NodeId;

use super::routes::Routes;
use crate::history::{
    ChannelId, ClientId, Delivery, Event, EventKind, History, MessageId, Nanos, PublishOutcome, QueueId, nanos,
};

/// Why a channel ended whose client wanted to go on.
pub const LOST: &str = "the connection was lost";

/// Consumers of direct replies name this queue, and their publishers a longer name that begins so.
const DIRECT_REPLY: &str = "amq.rabbitmq.reply-to";

/// One thing that was seen.
pub enum Seen {
    Event(EventKind),
    Published(Published),
    Outcome { id: u64, outcome: PublishOutcome },
    Delivered(Delivered),
}

pub struct Published {
    pub id: u64,
    pub route: Rc<Route>,
    pub channel: ChannelId,
    pub client: ClientId,
    pub confirms: bool,
    /// The message itself may expire.
    pub expires: bool,
}

/// Where messages with some exchange and key go, as far as this proxy was told.
pub struct Route {
    pub exchange: String,
    pub key: String,
    pub targets: BTreeSet<QueueId>,
    /// How many changes of exchanges and bindings it knows of.
    pub changes: u64,
}

impl Display for Route {
    /// The queue, or exchange and key.
    fn fmt(&self, to: &mut Formatter<'_>) -> fmt::Result {
        match self.exchange.as_str() {
            "" => to.write_str(&self.key),
            exchange => write!(to, "{exchange} ({})", self.key),
        }
    }
}

#[derive(Clone, Copy)]
pub struct Delivered {
    pub id: Option<u64>,
    pub channel: ChannelId,
    pub queue: QueueId,
    pub no_ack: bool,
    pub redelivered: bool,
    pub tag: u64,
    pub get: bool,
}

#[cfg(test)]
impl Published {
    pub fn of(id: u64, channel: ChannelId, queue: QueueId) -> Self {
        let (exchange, key, targets) = (String::new(), String::new(), BTreeSet::from([queue]));
        let route = Rc::new(Route { exchange, key, targets, changes: 0 });
        Self { id, route, channel, client: ClientId(channel.0), confirms: true, expires: false }
    }
}

#[cfg(test)]
impl Delivered {
    /// One that waits for an ack.
    pub fn of(channel: ChannelId, queue: QueueId, tag: u64, id: u64) -> Self {
        Self { id: Some(id), channel, queue, no_ack: false, redelivered: false, tag, get: false }
    }
}

/// A message's body, as far as it matters whether another one is the same, and for people.
#[derive(Default)]
pub struct Body {
    pub hash: u64,
    /// How it begins.
    pub begins: Vec<u8>,
}

impl Body {
    /// How it begins, for people.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.begins).escape_debug().to_string()
    }
}

/// All that was seen, in order.
pub struct Scribe {
    began: Instant,
    state: RefCell<State>,
}

/// A connection, once its client has introduced itself.
pub struct Made {
    /// What the client calls itself.
    pub name: Option<String>,
    pub at: Nanos,
    /// When it broke, if it did.
    pub lost: Option<Nanos>,
}

#[derive(Default)]
pub struct State {
    pub seen: Vec<(Nanos, Seen)>,
    pub clients: Vec<String>,
    pub queues: Vec<String>,
    /// Queues that may lose messages by their own rules.
    pub lossy: BTreeSet<QueueId>,
    /// Others that are not durable: they go with their node.
    pub transient: BTreeSet<QueueId>,
    /// Queues that serve one consumer at a time, in order: to whoever declares one, it matters.
    pub single: BTreeSet<QueueId>,
    pub routes: Routes,
    /// Of exchanges and bindings.
    pub changes: u64,
    pub channels: u32,
    pub messages: u64,
    /// By the message's identity.
    pub bodies: BTreeMap<u64, Body>,
    /// When clients dialled.
    pub dials: Vec<Nanos>,
    /// Every connection that a client made.
    pub connections: Vec<Made>,
    /// Whether anybody has published or subscribed.
    pub active: bool,
}

impl Scribe {
    pub fn new(began: Instant) -> Rc<Self> {
        Rc::new(Self { began, state: RefCell::default() })
    }

    pub fn now(&self) -> Nanos {
        Nanos(nanos(self.began.elapsed()))
    }

    pub fn record(&self, kind: EventKind) {
        self.see(Seen::Event(kind));
    }

    pub fn see(&self, seen: Seen) {
        let now = self.now();
        self.state.borrow_mut().seen.push((now, seen));
    }

    pub fn dialled(&self) {
        let now = self.now();
        self.state.borrow_mut().dials.push(now);
    }

    /// Whether any client has connected.
    pub fn has_clients(&self) -> bool {
        !self.state.borrow().dials.is_empty()
    }

    /// Whether the application has begun to work.
    pub fn is_active(&self) -> bool {
        self.state.borrow().active
    }

    pub fn queues(&self) -> Vec<String> {
        self.state.borrow().queues.clone()
    }

    pub fn queue(&self, name: &str) -> QueueId {
        let queues = &mut self.state.borrow_mut().queues;
        let at = queues.iter().position(|known| known == name).unwrap_or_else(|| {
            queues.push(name.to_owned());
            queues.len() - 1
        });
        QueueId(at as u32)
    }

    pub fn route(&self, exchange: &str, key: &str) -> Route {
        let bound = match exchange {
            "" if key.starts_with(DIRECT_REPLY) => {
                let replies = self.queue(DIRECT_REPLY);
                self.state_mut().lossy.insert(replies);
                vec![DIRECT_REPLY.to_owned()]
            }
            "" => vec![key.to_owned()],
            _ => self.state.borrow().routes.of(exchange, key),
        };
        let targets = bound.iter().map(|queue| self.queue(queue)).collect();
        Route { exchange: exchange.to_owned(), key: key.to_owned(), targets, changes: self.state.borrow().changes }
    }

    pub fn state(&self) -> Ref<'_, State> {
        self.state.borrow()
    }

    pub fn state_mut(&self) -> RefMut<'_, State> {
        self.state.borrow_mut()
    }

    /// How often somebody has dialled so far.
    pub fn dials(&self) -> usize {
        self.state.borrow().dials.len()
    }

    /// Ferret's own client has dialled since there were so many: once for each queue.
    pub fn forget_dials(&self, before: usize) {
        self.state.borrow_mut().dials.truncate(before);
    }

    /// Only the last time that the queues were emptied counts.
    pub fn forget_drains(&self) {
        let is_drain = |seen: &Seen| matches!(seen, Seen::Event(EventKind::DrainBegan | EventKind::DrainEnded { .. }));
        self.state.borrow_mut().seen.retain(|(_, seen)| !is_drain(seen));
    }
}

impl State {
    /// What was seen, as the checkers read it.
    pub fn history(&self, nodes: Vec<NodeId>) -> History {
        let mut queues: BTreeMap<u64, BTreeSet<QueueId>> = BTreeMap::new();
        let mut published = BTreeMap::new();
        for (_, seen) in &self.seen {
            match seen {
                Seen::Published(publish) => {
                    queues.entry(publish.id).or_default().extend(&publish.route.targets);
                    published.insert(publish.id, publish);
                }
                Seen::Delivered(Delivered { id: Some(id), queue, .. }) => {
                    queues.entry(*id).or_default().insert(*queue);
                }
                _ => {}
            }
        }
        let copy = |id: u64, queue: QueueId| {
            let attempt = queues.get(&id)?.iter().position(|known| *known == queue)? as u32 + 1;
            Some(MessageId { publisher: published.get(&id)?.client, sequence: id, attempt })
        };
        let copies =
            |id: u64| queues.get(&id).into_iter().flatten().filter_map(move |queue| Some((*queue, copy(id, *queue)?)));
        let owed = |id: u64, queue: QueueId| {
            published.get(&id).is_some_and(|publish| publish.route.targets.contains(&queue) && !publish.expires)
                && !self.lossy.contains(&queue)
        };
        let mut events = Vec::new();
        for (at, seen) in &self.seen {
            let mut tell = |kind| events.push(Event { at: *at, kind });
            match seen {
                Seen::Event(kind) => tell(kind.clone()),
                Seen::Published(Published { id, channel, confirms, .. }) => {
                    for (queue, message) in copies(*id) {
                        tell(EventKind::Publish { message, queue, channel: *channel });
                        if !confirms {
                            tell(EventKind::PublishOutcome { message, outcome: PublishOutcome::Unknown });
                        }
                    }
                }
                Seen::Outcome { id, outcome } => {
                    for (queue, message) in copies(*id) {
                        // Where the queue may drop it, or was not known to take it, the confirm promises nothing.
                        if !owed(*id, queue) {
                            tell(EventKind::Unowed { message });
                        }
                        tell(EventKind::PublishOutcome { message, outcome: *outcome });
                    }
                }
                Seen::Delivered(Delivered { id, channel, queue, redelivered, tag, get, .. }) => {
                    let message = id.and_then(|id| copy(id, *queue));
                    let delivery = Delivery { message, redelivered: *redelivered, delivery_count: None, tag: *tag };
                    let (channel, queue) = (*channel, *queue);
                    tell(if *get {
                        EventKind::GetReply { channel, queue, delivery: Some(delivery) }
                    } else {
                        EventKind::Deliver { channel, queue, delivery }
                    });
                }
            }
        }
        let (clients, queues) = (self.clients.clone(), self.queues.clone());
        History { clients, queues, nodes, events, ..History::default() }
    }
}
