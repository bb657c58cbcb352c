//! What one connection of an application says and hears, told to the [`Scribe`] as things that happened.

use std::{
    cell::RefCell,
    collections::{BTreeMap, VecDeque},
    mem,
    rc::Rc,
};

use amq_protocol::{
    protocol::{basic, exchange, queue},
    types::{AMQPValue, FieldTable},
};
use warren::platform::NodeId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::scribe::{Delivered, LOST, Made, Published, Route, Scribe, Seen};
use crate::history::{ChannelId, ClientId, Connection, EventKind, PublishOutcome, QueueId, Settle};

/// Arguments by which a queue may drop a message, rightly.
const LOSSY: [&str; 5] = ["x-message-ttl", "x-expires", "x-max-length", "x-max-length-bytes", "x-delivery-limit"];
/// The argument that has a queue serve one consumer at a time, and the one that changes the order of what it hands out.
const SINGLE: &str = "x-single-active-consumer";
const PRIORITIES: &str = "x-max-priority";
/// The flag of a message that expires by itself, in its properties.
const EXPIRATION: u16 = 1 << 8;
/// So much of a body is kept to be shown.
const TEXT_BYTES: usize = 40;

/// One connection of the application.
pub struct Talk {
    scribe: Rc<Scribe>,
    node: NodeId,
    state: RefCell<Connected>,
}

#[derive(Default)]
struct Connected {
    client: Option<ClientId>,
    name: Option<String>,
    /// Which one of [`State::connections`].
    made: Option<usize>,
    channels: BTreeMap<u16, Channel>,
    said_goodbye: bool,
    /// The broker has closed the connection, as a node does that is told to stop.
    dismissed: bool,
}

struct Channel {
    id: ChannelId,
    confirms: bool,
    /// The number of the last publish, once confirms are on.
    last: u64,
    unconfirmed: BTreeMap<u64, u64>,
    /// Where the last publish went, and whether its properties have not come yet.
    route: Option<Rc<Route>>,
    is_publishing: bool,
    /// The message whose body is on its way.
    sending: Option<u64>,
    prefetch: u16,
    consumers: BTreeMap<String, (QueueId, bool)>,
    consuming: VecDeque<(QueueId, bool)>,
    getting: VecDeque<(QueueId, bool)>,
    incoming: Option<Incoming>,
    /// The queue that an empty name means.
    declared: String,
}

/// What a content header belongs to that comes from the broker.
enum Incoming {
    Delivered(Delivered),
    Returned,
}

impl Talk {
    pub fn new(scribe: &Rc<Scribe>, node: NodeId) -> Self {
        Self { scribe: Rc::clone(scribe), node, state: RefCell::default() }
    }

    /// The connection has ended, by the client or by whoever it was connected to.
    pub fn lost(&self, client_left: bool) {
        let Connected { channels, said_goodbye, dismissed, made, .. } = self.state.take();
        // Whoever is sent away leaves first.
        let client_left = client_left && !dismissed;
        for channel in channels.into_values() {
            if said_goodbye {
                self.scribe.record(EventKind::ClosedInOrder { channel: channel.id });
            }
            self.end(channel, if said_goodbye || client_left { "the client left" } else { LOST });
        }
        if let Some(made) = made.filter(|_| !said_goodbye && !client_left) {
            let now = self.scribe.now();
            self.scribe.state_mut().connections[made].lost = Some(now);
        }
    }

    fn end(&self, channel: Channel, reason: &str) {
        for id in channel.unconfirmed.into_values() {
            self.scribe.see(Seen::Outcome { id, outcome: PublishOutcome::Unknown });
        }
        self.scribe.record(EventKind::ChannelLost { channel: channel.id, reason: reason.to_owned() });
    }

    pub fn goodbye(&self) {
        self.state.borrow_mut().said_goodbye = true;
    }

    pub fn dismissed(&self) {
        self.state.borrow_mut().dismissed = true;
    }

    pub fn introduces(&self, properties: &FieldTable) {
        let mut state = self.state.borrow_mut();
        if let Some(AMQPValue::LongString(name)) = properties.inner().get("connection_name") {
            state.name = Some(name.to_string());
        }
        let made = Made { name: state.name.clone(), at: self.scribe.now(), lost: None };
        let connections = &mut self.scribe.state_mut().connections;
        connections.push(made);
        state.made = Some(connections.len() - 1);
    }

    pub fn channel_opened(&self, number: u16) {
        let mut state = self.state.borrow_mut();
        let connection = if state.client.is_none() { Connection::New } else { Connection::Kept };
        let client = match state.client {
            Some(client) => client,
            None => {
                let clients = &mut self.scribe.state_mut().clients;
                let name = state.name.clone().unwrap_or_else(|| "connection".to_owned());
                let again = clients.iter().filter(|known| known.split('#').next() == Some(&name)).count();
                clients.push(if again == 0 { name } else { format!("{name}#{}", again + 1) });
                ClientId(clients.len() as u32 - 1)
            }
        };
        state.client = Some(client);
        let id = {
            let mut scribe = self.scribe.state_mut();
            scribe.channels += 1;
            ChannelId(scribe.channels - 1)
        };
        self.scribe.record(EventKind::ChannelOpened { client, channel: id, node: self.node, connection });
        let channel = Channel {
            id,
            confirms: false,
            last: 0,
            unconfirmed: BTreeMap::new(),
            route: None,
            is_publishing: false,
            sending: None,
            prefetch: 0,
            consumers: BTreeMap::new(),
            consuming: VecDeque::new(),
            getting: VecDeque::new(),
            incoming: None,
            declared: String::new(),
        };
        state.channels.insert(number, channel);
    }

    /// Does something to a channel that is open.
    fn on<T>(&self, number: u16, act: impl FnOnce(&mut Channel) -> T) -> Option<T> {
        self.state.borrow_mut().channels.get_mut(&number).map(act)
    }

    pub fn closes_channel(&self, number: u16) {
        let channel = self.state.borrow_mut().channels.remove(&number);
        channel.into_iter().for_each(|channel| self.end(channel, "closed by the client"));
    }

    pub fn channel_lost(&self, number: u16) {
        let channel = self.state.borrow_mut().channels.remove(&number);
        channel.into_iter().for_each(|channel| self.end(channel, "closed by the broker"));
    }

    pub fn wants_confirms(&self, number: u16) {
        self.on(number, |channel| channel.confirms = true);
    }

    /// For each consumer from now on, or for all of the channel together.
    pub fn prefetches(&self, number: u16, prefetch: u16, is_shared: bool) {
        let shared = self.on(number, |channel| {
            if is_shared {
                return Some(EventKind::SharedPrefetch { channel: channel.id, prefetch });
            }
            channel.prefetch = prefetch;
            None
        });
        shared.flatten().into_iter().for_each(|event| self.scribe.record(event));
    }

    pub fn begins_publish(&self, number: u16, exchange: &str, key: &str) {
        let changes = self.scribe.state().changes;
        self.on(number, |channel| {
            let is_same = |route: &Rc<Route>| {
                (route.exchange.as_str(), route.key.as_str(), route.changes) == (exchange, key, changes)
            };
            if !channel.route.as_ref().is_some_and(is_same) {
                channel.route = Some(Rc::new(self.scribe.route(exchange, key)));
            }
            channel.is_publishing = true;
        });
    }

    /// A publish has come to its properties; the identity that it gets.
    pub fn publishes(&self, number: u16, properties: &[u8]) -> Option<u64> {
        let client = self.state.borrow().client?;
        let route = self.on(number, |channel| {
            let was_publishing = mem::take(&mut channel.is_publishing);
            channel.route.clone().filter(|_| was_publishing)
        })??;
        let expires = u16::from_be_bytes(*properties.first_chunk()?) & EXPIRATION != 0;
        let id = {
            let mut state = self.scribe.state_mut();
            state.messages += 1;
            state.active = true;
            state.messages
        };
        let (channel, confirms) = self.on(number, |channel| {
            channel.sending = Some(id);
            if channel.confirms {
                channel.last += 1;
                channel.unconfirmed.insert(channel.last, id);
            }
            (channel.id, channel.confirms)
        })?;
        self.scribe.see(Seen::Published(Published { id, route, channel, client, confirms, expires }));
        Some(id)
    }

    /// A part of a body.
    pub fn sends(&self, number: u16, part: &[u8]) {
        let Some(id) = self.on(number, |channel| channel.sending).flatten() else { return };
        let mut state = self.scribe.state_mut();
        let body = state.bodies.entry(id).or_default();
        if body.begins.is_empty() {
            body.begins = part[..part.len().min(TEXT_BYTES)].to_vec();
        }
        body.hash = xxh3_64_with_seed(part, body.hash);
    }

    /// The broker answers a publish, or all up to it.
    pub fn confirmed(&self, number: u16, tag: u64, multiple: bool, taken: bool) {
        let outcome = if taken { PublishOutcome::Confirmed } else { PublishOutcome::Nacked };
        let answered = self.on(number, |channel| {
            let from = if multiple { 0 } else { tag };
            let tags: Vec<u64> = channel.unconfirmed.range(from..=tag).map(|(tag, _)| *tag).collect();
            tags.iter().filter_map(|tag| channel.unconfirmed.remove(tag)).collect::<Vec<u64>>()
        });
        answered.into_iter().flatten().for_each(|id| self.scribe.see(Seen::Outcome { id, outcome }));
    }

    fn named(&self, number: u16, queue: &str) -> QueueId {
        let last = || self.on(number, |channel| channel.declared.clone()).unwrap_or_default();
        self.scribe.queue(&if queue.is_empty() { last() } else { queue.to_owned() })
    }

    pub fn consumes(&self, number: u16, consume: basic::Consume) {
        let queue = self.named(number, consume.queue.as_str());
        self.scribe.state_mut().active = true;
        let no_ack = consume.no_ack;
        let subscribed = self.on(number, |channel| {
            if !consume.consumer_tag.as_str().is_empty() {
                channel.consumers.insert(consume.consumer_tag.to_string(), (queue, no_ack));
            }
            if !consume.nowait {
                channel.consuming.push_back((queue, no_ack));
            }
            EventKind::Subscribe { channel: channel.id, queue, prefetch: channel.prefetch, no_ack }
        });
        subscribed.into_iter().for_each(|event| self.scribe.record(event));
    }

    pub fn attached(&self, number: u16, tag: &str) {
        let attached = self.on(number, |channel| {
            let (queue, no_ack) = channel.consuming.pop_front()?;
            channel.consumers.insert(tag.to_owned(), (queue, no_ack));
            Some(EventKind::Subscribed { channel: channel.id, queue })
        });
        attached.flatten().into_iter().for_each(|event| self.scribe.record(event));
    }

    /// The client wants nothing more of a consumer, which may get what is on its way.
    pub fn cancels(&self, number: u16, tag: &str) {
        let cancelled = self.on(number, |channel| {
            let (queue, _) = *channel.consumers.get(tag)?;
            Some(EventKind::Cancel { channel: channel.id, queue })
        });
        cancelled.flatten().into_iter().for_each(|event| self.scribe.record(event));
    }

    /// The broker has ended a consumer whose client had not asked for it.
    pub fn cancelled(&self, number: u16, tag: &str) {
        let cancelled = self.on(number, |channel| {
            let (queue, _) = channel.consumers.remove(tag)?;
            Some(EventKind::Unsubscribed { channel: channel.id, queue })
        });
        cancelled.flatten().into_iter().for_each(|event| self.scribe.record(event));
    }

    pub fn delivers(&self, number: u16, consumer: &str, tag: u64, redelivered: bool) {
        self.on(number, |channel| {
            let (queue, no_ack) = *channel.consumers.get(consumer)?;
            let delivered = Delivered { id: None, channel: channel.id, queue, no_ack, redelivered, tag, get: false };
            channel.incoming = Some(Incoming::Delivered(delivered));
            Some(())
        });
    }

    pub fn gets(&self, number: u16, get: basic::Get) {
        let queue = self.named(number, get.queue.as_str());
        let asked = self.on(number, |channel| {
            channel.getting.push_back((queue, get.no_ack));
            EventKind::Get { channel: channel.id, queue, no_ack: get.no_ack }
        });
        asked.into_iter().for_each(|event| self.scribe.record(event));
    }

    pub fn got(&self, number: u16, ok: &basic::GetOk) {
        self.on(number, |channel| {
            let (queue, no_ack) = channel.getting.pop_front()?;
            let (redelivered, tag) = (ok.redelivered, ok.delivery_tag);
            let delivered = Delivered { id: None, channel: channel.id, queue, no_ack, redelivered, tag, get: true };
            channel.incoming = Some(Incoming::Delivered(delivered));
            Some(())
        });
    }

    pub fn got_nothing(&self, number: u16) {
        let answered = self.on(number, |channel| {
            let (queue, _) = channel.getting.pop_front()?;
            Some(EventKind::GetReply { channel: channel.id, queue, delivery: None })
        });
        answered.flatten().into_iter().for_each(|event| self.scribe.record(event));
    }

    pub fn returns(&self, number: u16) {
        self.on(number, |channel| channel.incoming = Some(Incoming::Returned));
    }

    /// A content header has come from the broker, with this identity.
    pub fn receives(&self, number: u16, id: Option<u64>) {
        match self.on(number, |channel| channel.incoming.take()).flatten() {
            Some(Incoming::Delivered(delivered)) => self.scribe.see(Seen::Delivered(Delivered { id, ..delivered })),
            Some(Incoming::Returned) => {
                let Some(id) = id else { return };
                // The confirm that follows says that the broker is done with it, not that it has it.
                self.on(number, |channel| channel.unconfirmed.retain(|_, open| *open != id));
                self.scribe.see(Seen::Outcome { id, outcome: PublishOutcome::Returned });
            }
            None => {}
        }
    }

    fn settles(&self, number: u16, tag: u64, settle: Settle) {
        let settled = self.on(number, |channel| EventKind::Settle { channel: channel.id, tag, settle });
        settled.into_iter().for_each(|event| self.scribe.record(event));
    }

    pub fn acks(&self, number: u16, tag: u64, multiple: bool) {
        self.settles(number, tag, Settle::Ack { multiple });
    }

    pub fn nacks(&self, number: u16, nack: basic::Nack) {
        self.settles(number, nack.delivery_tag, Settle::Nack { requeue: nack.requeue, multiple: nack.multiple });
    }

    pub fn rejects(&self, number: u16, reject: basic::Reject) {
        self.settles(number, reject.delivery_tag, Settle::Reject { requeue: reject.requeue });
    }

    pub fn declares(&self, number: u16, declare: queue::Declare) {
        let name = declare.queue.as_str();
        self.on(number, |channel| channel.declared = name.to_owned());
        if name.is_empty() || declare.passive {
            return;
        }
        let queue = self.scribe.queue(name);
        let mut state = self.scribe.state_mut();
        if declare.exclusive || declare.auto_delete || LOSSY.iter().any(|name| declare.arguments.contains_key(name)) {
            state.lossy.insert(queue);
        } else if !declare.durable {
            state.transient.insert(queue);
        }
        let arguments = declare.arguments.inner();
        if arguments.get(SINGLE) == Some(&AMQPValue::Boolean(true)) && !arguments.contains_key(PRIORITIES) {
            state.single.insert(queue);
        }
    }

    /// The broker names the queue that was declared. One without a name of its own lives no longer than its client.
    pub fn declared(&self, number: u16, name: &str) {
        let unnamed = self.on(number, |channel| mem::replace(&mut channel.declared, name.to_owned()).is_empty());
        if unnamed == Some(true) {
            let queue = self.scribe.queue(name);
            self.scribe.state_mut().lossy.insert(queue);
        }
    }

    pub fn binds(&self, number: u16, bind: queue::Bind) {
        let queue = self.named(number, bind.queue.as_str());
        let mut state = self.scribe.state_mut();
        let name = state.queues[queue.0 as usize].clone();
        state.changes += 1;
        state.routes.bind(bind.exchange.as_str(), bind.routing_key.as_str(), &name);
    }

    /// From now on the queue may lose what it has, or not be sent what it was: by an unbind, a purge or a delete.
    pub fn loosens(&self, number: u16, queue: &str) {
        let queue = self.named(number, queue);
        self.scribe.state_mut().lossy.insert(queue);
    }

    pub fn declares_exchange(&self, declare: &exchange::Declare) {
        if !declare.passive {
            let mut state = self.scribe.state_mut();
            state.changes += 1;
            state.routes.declare(declare.exchange.as_str(), declare.kind.as_str());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::live::now;

    #[test]
    fn a_direct_reply_is_one_message_that_is_confirmed_and_not_owed() {
        let scribe = Scribe::new(now());
        let talk = Talk::new(&scribe, NodeId(1));
        talk.channel_opened(1);
        talk.wants_confirms(1);
        let queue = "amq.rabbitmq.reply-to".into();
        talk.consumes(1, basic::Consume { queue, consumer_tag: "replies".into(), ..basic::Consume::default() });
        talk.begins_publish(1, "", "amq.rabbitmq.reply-to.1-2-3");
        let id = talk.publishes(1, &[0, 0]);
        talk.confirmed(1, 1, false, true);
        talk.delivers(1, "replies", 1, false);
        talk.receives(1, id);
        let history = scribe.state().history(vec![NodeId(1)]);
        let ledger = crate::check::evidence::ledger::Ledger::new(&history);
        let [reply] = &ledger.attempts[..] else { panic!("one message was published") };
        assert_eq!((reply.sightings.len(), reply.confirmed()), (1, None));
        let confirm = EventKind::PublishOutcome { message: reply.id, outcome: PublishOutcome::Confirmed };
        assert!(history.events.iter().any(|event| event.kind == confirm), "its publisher has not waited in vain");
    }

    #[test]
    fn whom_the_broker_sends_away_has_lost_its_connection_and_who_takes_leave_has_not() {
        let is_lost = |ends: fn(&Talk)| {
            let scribe = Scribe::new(now());
            let talk = Talk::new(&scribe, NodeId(1));
            talk.introduces(&FieldTable::default());
            talk.channel_opened(1);
            ends(&talk);
            // Its client is the first to close the stream.
            talk.lost(true);
            scribe.state().connections[0].lost.is_some()
        };
        assert_eq!((is_lost(Talk::dismissed), is_lost(Talk::goodbye), is_lost(|_| {})), (true, false, false));
    }
}
