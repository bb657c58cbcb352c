//! Decides what becomes of each frame of one guarded connection. It does no I/O.
//!
//! With automatic acks, the broker would delete a message before the guard has seen its mark. So the filter asks for
//! manual acks, and acks the run's messages as they pass. If such an ack is lost with a node, it drops the redelivery.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    mem,
    rc::Rc,
};

use amq_protocol::{
    protocol::{
        AMQPClass,
        basic::{self, AMQPMethod as Basic},
        channel::AMQPMethod as Channel,
        connection::AMQPMethod as Connection,
        exchange::AMQPMethod as Exchange,
        queue::AMQPMethod as Queue,
    },
    types::AMQPValue,
};
use ferret_analysis::ledger::{
    login::Login,
    mark,
    message::{Properties, table},
    recording::Name,
    topology::QueueSpec,
};
use ferret_app::proxy::tracker::{BODY, HEADER, METHOD, RawFrame, covered_tags, put_header};
use warren_protocol::codec::{decode_method, put_method};

use super::{
    conflict::Conflict,
    guard::{Guard, Use},
    inspection::PRECONDITION_FAILED,
};

/// Class, weight and body size precede the properties in a content header.
const FIXED_BYTES: usize = 12;
const ACCESS_REFUSED: u16 = 403;
/// The class and method ids of `exchange.declare` and `queue.declare`.
const DECLARATIONS: [(u16, u16); 2] = [(40, 10), (50, 10)];

pub(super) struct Filter {
    guard: Rc<Guard>,
    pub login: Login,
    pub to_broker: Vec<u8>,
    pub to_client: Vec<u8>,
    is_builtin_client: bool,
    channels: BTreeMap<u16, ChannelState>,
    /// The address of the last publish, which needs no second inspection.
    last_address: Option<(String, String)>,
}

#[derive(Default)]
struct ChannelState {
    /// The frames of a publish that is not complete. No ack of the filter may come between them.
    publish: Vec<u8>,
    body_bytes_left: u64,
    /// For each unanswered `queue.declare`, whether its queue is private.
    declaring: VecDeque<bool>,
    /// The queue that an empty name stands for.
    last_queue: String,
    subscribing: VecDeque<Source>,
    consumers: BTreeMap<String, Source>,
    getting: VecDeque<Source>,
    /// A delivery whose content header has not arrived yet.
    incoming: Option<Incoming>,
    drops_body: bool,
    /// The tags of the deliveries that the client has and must settle.
    unsettled: BTreeSet<u64>,
    is_closing: bool,
}

/// A subscription, or a `basic.get`.
#[derive(Clone)]
struct Source {
    queue: Name,
    /// Whether the filter acks in place of the broker.
    acks: bool,
}

struct Incoming {
    method_frame: Vec<u8>,
    source: Source,
    tag: u64,
    redelivered: bool,
    by_get: bool,
}

impl Filter {
    pub fn new(guard: &Rc<Guard>) -> Self {
        Self {
            guard: Rc::clone(guard),
            login: Login::default(),
            to_broker: Vec::new(),
            to_client: Vec::new(),
            is_builtin_client: false,
            channels: BTreeMap::new(),
            last_address: None,
        }
    }

    /// Returns the use that the guard must permit before [`Self::client_sent`] gets the frame.
    pub fn usage(&mut self, frame: &[u8]) -> Option<Use> {
        let name = |name: &str| Name::new(&self.login.vhost, name);
        if let RawFrame { kind: HEADER, payload, .. } = RawFrame::of(frame) {
            return self.further_keys(frame, payload.get(FIXED_BYTES..)?);
        }

        let last_queue = self.channels.get(&RawFrame::of(frame).channel).map_or("", |channel| &channel.last_queue);
        let removal = |queue: &str| Use::Removal(name(if queue.is_empty() { last_queue } else { queue }));

        Some(match method_of(frame)? {
            AMQPClass::Basic(Basic::Publish(publish)) => {
                let address = (publish.exchange.to_string(), publish.routing_key.to_string());
                if self.last_address.replace(address.clone()).as_ref() == Some(&address) {
                    return None;
                }
                Use::Publish { exchange: name(&address.0), keys: vec![address.1] }
            }
            AMQPClass::Exchange(Exchange::Bind(bind)) => Use::Route(name(bind.destination.as_str())),
            AMQPClass::Exchange(Exchange::Declare(declare)) => {
                Use::Route(name(table(&declare.arguments).get("alternate-exchange")?.as_str()?))
            }
            AMQPClass::Basic(Basic::Consume(consume)) => Use::Queue(name(consume.queue.as_str())),
            AMQPClass::Basic(Basic::Get(get)) => Use::Queue(name(get.queue.as_str())),
            AMQPClass::Queue(Queue::Bind(bind)) => Use::Queue(name(bind.queue.as_str())),
            AMQPClass::Queue(Queue::Unbind(unbind)) => Use::Queue(name(unbind.queue.as_str())),
            AMQPClass::Queue(Queue::Purge(purge)) => removal(purge.queue.as_str()),
            AMQPClass::Queue(Queue::Delete(delete)) if delete.if_empty => Use::Queue(name(delete.queue.as_str())),
            AMQPClass::Queue(Queue::Delete(delete)) => removal(delete.queue.as_str()),
            AMQPClass::Queue(Queue::Declare(declare)) => {
                let queue = name(declare.queue.as_str());
                if declare.passive || declare.exclusive || queue.name.is_empty() || self.is_adopted(&queue) {
                    return None;
                }
                let arguments = table(&declare.arguments);
                let durable = declare.durable;
                let auto_delete = declare.auto_delete;
                Use::Declaration(queue, QueueSpec { durable, exclusive: false, auto_delete, arguments })
            }
            _ => return None,
        })
    }

    /// Returns the use of the routing keys in the headers `CC` and `BCC` of a publish.
    fn further_keys(&self, header: &[u8], properties: &[u8]) -> Option<Use> {
        let properties = Properties::decode(properties);
        let keys = Vec::from_iter(properties.keys("CC").chain(properties.keys("BCC")).map(str::to_owned));
        if keys.is_empty() {
            return None;
        }

        // The channel holds only the method of the publish so far.
        let channel = self.channels.get(&RawFrame::of(header).channel).filter(|it| !it.publish.is_empty())?;
        let AMQPClass::Basic(Basic::Publish(publish)) = method_of(&channel.publish)? else { return None };
        Some(Use::Publish { exchange: Name::new(&self.login.vhost, publish.exchange.as_str()), keys })
    }

    pub fn client_sent(&mut self, frame: &[u8]) {
        let RawFrame { kind, channel: number, payload } = RawFrame::of(frame);
        let channel = self.channels.entry(number).or_default();
        match (kind, payload.split_first_chunk::<FIXED_BYTES>()) {
            (HEADER, Some(([_, _, _, _, size @ ..], properties))) => {
                channel.body_bytes_left = u64::from_be_bytes(*size);
                let number = self.guard.publishes.replace(self.guard.publishes.get().wrapping_add(1));
                // The proxy of an application has already marked its messages.
                let own_mark = u64::from(self.guard.run) << 32 | u64::from(number);
                let marked = match mark::take(properties) {
                    Some(_) => None,
                    None => mark::put(properties, own_mark),
                };
                put_header(&mut channel.publish, frame, marked.as_deref());
            }
            (BODY, _) => {
                channel.body_bytes_left = channel.body_bytes_left.saturating_sub(payload.len() as u64);
                channel.publish.extend_from_slice(frame);
            }
            _ => {
                // A client can interrupt its publish, and the broker must see that.
                self.to_broker.append(&mut channel.publish);
                return self.client_method(number, frame);
            }
        }
        if channel.body_bytes_left == 0 {
            self.to_broker.append(&mut channel.publish);
        }
    }

    fn client_method(&mut self, number: u16, frame: &[u8]) {
        let Some(original) = method_of(frame) else { return self.to_broker.extend_from_slice(frame) };
        let mut method = original.clone();
        if let AMQPClass::Queue(Queue::Declare(declare)) = &mut method {
            declare.passive |= self.is_adopted(&Name::new(&self.login.vhost, declare.queue.as_str()));
        }

        let channel = self.channels.entry(number).or_default();
        let source = |queue: &str, no_ack: &mut bool| {
            let queue = Name::new(&self.login.vhost, if queue.is_empty() { &channel.last_queue } else { queue });
            let acks = !self.guard.is_private(&queue) && mem::take(no_ack);
            Source { queue, acks }
        };
        match &mut method {
            AMQPClass::Connection(Connection::StartOk(start)) => {
                let product = start.client_properties.inner().get("product");
                self.is_builtin_client = product == Some(&AMQPValue::LongString("Ferret".into()));
                self.login.mechanism = start.mechanism.to_string();
                self.login.response = start.response.as_bytes().to_vec();
            }
            AMQPClass::Connection(Connection::Open(open)) => self.login.vhost = open.virtual_host.to_string(),
            AMQPClass::Channel(Channel::Open(_)) => *channel = ChannelState::default(),
            AMQPClass::Channel(Channel::Close(_)) => channel.is_closing = true,
            AMQPClass::Queue(Queue::Declare(declare)) => {
                let is_private = !declare.passive && (declare.exclusive || declare.queue.as_str().is_empty());
                channel.last_queue = declare.queue.to_string();
                if !declare.nowait {
                    channel.declaring.push_back(is_private);
                }
            }
            AMQPClass::Basic(Basic::Publish(_)) => return channel.publish.extend_from_slice(frame),
            AMQPClass::Basic(Basic::Consume(consume)) => {
                let source = source(consume.queue.as_str(), &mut consume.no_ack);
                channel.consumers.insert(consume.consumer_tag.to_string(), source.clone());
                if !consume.nowait {
                    channel.subscribing.push_back(source);
                }
            }
            AMQPClass::Basic(Basic::Get(get)) => {
                let source = source(get.queue.as_str(), &mut get.no_ack);
                channel.getting.push_back(source);
            }
            AMQPClass::Basic(Basic::Reject(reject)) => _ = channel.unsettled.remove(&reject.delivery_tag),
            AMQPClass::Basic(
                Basic::Ack(basic::Ack { delivery_tag, multiple })
                | Basic::Nack(basic::Nack { delivery_tag, multiple, .. }),
            ) => {
                // Tag 0 would also settle a delivery that is still on its way to the guard.
                if *multiple && *delivery_tag == 0 {
                    let Some(last) = channel.unsettled.last() else { return };
                    *delivery_tag = *last;
                }
                channel.unsettled.extract_if(covered_tags(*delivery_tag, *multiple), |_| true).for_each(drop);
            }
            _ => {}
        }

        if method == original {
            self.to_broker.extend_from_slice(frame);
        } else {
            put_method(&mut self.to_broker, number, &method);
        }
    }

    /// # Errors
    /// If the frame belongs to another program's message. The client gets nothing of that message.
    pub fn broker_sent(&mut self, frame: &[u8]) -> Result<(), Conflict> {
        let RawFrame { kind, channel: number, payload } = RawFrame::of(frame);
        let channel = self.channels.entry(number).or_default();
        if kind == BODY && channel.drops_body {
            return Ok(());
        }
        if kind == HEADER {
            channel.drops_body = false;
            if let Some(incoming) = channel.incoming.take() {
                return self.deliver(number, incoming, frame, payload.get(FIXED_BYTES..).unwrap_or_default());
            }
        }

        let incoming = |source, tag, redelivered, by_get| {
            Some(Incoming { method_frame: frame.to_vec(), source, tag, redelivered, by_get })
        };
        match method_of(frame) {
            Some(AMQPClass::Basic(Basic::Deliver(deliver))) => {
                // With `nowait` and an empty tag, the client never learns the tag that the broker chose.
                let consumers = &channel.consumers;
                if let Some(source) = consumers.get(deliver.consumer_tag.as_str()).or(consumers.get("")) {
                    channel.incoming = incoming(source.clone(), deliver.delivery_tag, deliver.redelivered, false);
                    return Ok(());
                }
            }
            Some(AMQPClass::Basic(Basic::GetOk(ok))) => {
                if let Some(source) = channel.getting.pop_front() {
                    channel.incoming = incoming(source, ok.delivery_tag, ok.redelivered, true);
                    return Ok(());
                }
            }
            Some(AMQPClass::Basic(Basic::GetEmpty(_))) => _ = channel.getting.pop_front(),
            Some(AMQPClass::Basic(Basic::ConsumeOk(ok))) => {
                channel.consumers.extend(channel.subscribing.pop_front().map(|it| (ok.consumer_tag.to_string(), it)));
            }
            Some(AMQPClass::Queue(Queue::DeclareOk(ok))) => {
                channel.last_queue = ok.queue.to_string();
                if channel.declaring.pop_front() == Some(true) {
                    self.guard.add_private(Name::new(&self.login.vhost, ok.queue.as_str()));
                }
            }
            Some(AMQPClass::Channel(Channel::Close(close))) => {
                channel.is_closing = true;
                let is_refusal = matches!(close.reply_code, ACCESS_REFUSED | PRECONDITION_FAILED)
                    && DECLARATIONS.contains(&(close.class_id, close.method_id));
                if is_refusal && !self.guard.has_delivered.get() {
                    self.guard.refusal.get_or_init(|| close.reply_text.to_string());
                }
            }
            _ => {}
        }
        self.to_client.extend_from_slice(frame);
        Ok(())
    }

    fn deliver(&mut self, number: u16, incoming: Incoming, header: &[u8], properties: &[u8]) -> Result<(), Conflict> {
        let Incoming { method_frame, source, tag, redelivered, by_get } = incoming;
        let own_mark = mark::take(properties).map(|(mark, _)| mark).filter(|it| it >> 32 == u64::from(self.guard.run));
        if own_mark.is_none() && !self.guard.is_private(&source.queue) {
            return Err(Conflict::OtherMessage { queue: source.queue.to_string() });
        }
        self.guard.has_delivered.set(true);

        let channel = self.channels.entry(number).or_default();
        let copy = (source.queue.clone(), own_mark.unwrap_or_default());
        let is_repeated = redelivered && self.guard.auto_acked.borrow().contains(&copy);
        if source.acks {
            self.guard.auto_acked.borrow_mut().insert(copy);
        }

        if !source.acks && !is_repeated {
            channel.unsettled.insert(tag);
        } else if !channel.is_closing {
            let ack = basic::Ack { delivery_tag: tag, multiple: false };
            put_method(&mut self.to_broker, number, &AMQPClass::Basic(Basic::Ack(ack)));
        }

        channel.drops_body = is_repeated;
        if !is_repeated {
            self.to_client.extend(method_frame);
            self.to_client.extend_from_slice(header);
        } else if by_get && !channel.is_closing {
            let get = basic::Get { queue: (*source.queue.name).into(), no_ack: false };
            put_method(&mut self.to_broker, number, &AMQPClass::Basic(Basic::Get(get)));
            channel.getting.push_back(source);
        }
        Ok(())
    }

    /// Asks the broker to cancel all consumers. Returns the number of requests.
    pub fn cancel_consumers(&mut self) -> usize {
        let mut count = 0;
        for (number, channel) in self.channels.iter().filter(|(_, channel)| !channel.is_closing) {
            for tag in channel.consumers.keys().filter(|tag| !tag.is_empty()) {
                let cancel = basic::Cancel { consumer_tag: tag.as_str().into(), nowait: false };
                put_method(&mut self.to_broker, *number, &AMQPClass::Basic(Basic::Cancel(cancel)));
                count += 1;
            }
        }
        count
    }

    fn is_adopted(&self, queue: &Name) -> bool {
        self.is_builtin_client && self.guard.adopted.borrow().contains(queue)
    }
}

/// Returns `None` for other frames, and for a method that does not parse. The broker reports that one.
pub(super) fn method_of(frame: &[u8]) -> Option<AMQPClass> {
    let RawFrame { kind, payload, .. } = RawFrame::of(frame);
    if kind == METHOD { decode_method(payload).ok() } else { None }
}

#[cfg(test)]
mod tests {
    use amq_protocol::{protocol::exchange, types::FieldTable};

    use super::*;

    /// Returns the exchange whose queues the guard must inspect before `method` passes.
    fn route_of(method: Exchange) -> Option<String> {
        let mut frame = Vec::new();
        put_method(&mut frame, 1, &AMQPClass::Exchange(method));
        let Use::Route(exchange) = Filter::new(&Rc::default()).usage(&frame)? else { return None };
        Some(exchange.name.to_string())
    }

    #[test]
    fn a_binding_to_an_exchange_and_an_alternate_exchange_are_new_routes() {
        let bind = exchange::Bind { destination: "theirs".into(), source: "own".into(), ..Default::default() };
        assert_eq!(route_of(Exchange::Bind(bind)).as_deref(), Some("theirs"));

        let plain = exchange::Declare { exchange: "own".into(), ..Default::default() };
        assert_eq!(route_of(Exchange::Declare(plain.clone())), None);

        let mut arguments = FieldTable::default();
        arguments.insert("alternate-exchange".into(), AMQPValue::LongString("theirs".into()));
        assert_eq!(route_of(Exchange::Declare(exchange::Declare { arguments, ..plain })).as_deref(), Some("theirs"));
    }
}
