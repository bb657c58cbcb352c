//! One connection with one channel. Its task turns each frame from the broker into an observation.

use std::{
    cell::{OnceCell, RefCell},
    collections::{BTreeMap, VecDeque},
    io, mem,
    rc::Rc,
};

use amq_protocol::{
    frame::AMQPFrame,
    protocol::{
        AMQPClass, BasicProperties,
        basic::AMQPMethod as Basic,
        channel::{self, AMQPMethod as Channel},
        connection::{self, AMQPMethod as Connection},
        queue::AMQPMethod as Queue,
    },
};
use ferret_clients::{FRAME_BYTES_MAX, FrameReader, encode_frame, field_table};
use serde_json::json;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, split},
    sync::mpsc,
    task::AbortHandle,
};
use warren_platform::{NodeId, Platform};
use warren_protocol::codec::{PROTOCOL_HEADER, login};

use super::{BLOCKED_TIMEOUT, REPLY_TIMEOUT, Shared, fields};
use crate::{
    client_address,
    programs::{Observed, ObservedKind, Source},
};

pub(super) const CHANNEL: u16 = 1;

#[derive(Clone)]
pub(super) struct Login {
    pub node: NodeId,
    pub user: String,
    pub password: String,
    pub frame_max: Option<u32>,
    /// Whether the client announces support for cancels, blocks and failed logins.
    pub has_capabilities: bool,
}

pub(super) struct Client {
    pub number: u8,
    pub login: Login,
    pub state: RefCell<State>,
    shared: Rc<Shared>,
    outgoing: mpsc::UnboundedSender<Vec<u8>>,
    task: OnceCell<AbortHandle>,
}

#[derive(Default)]
pub(super) struct State {
    pub is_closed: bool,
    /// `None` until the client opens the channel, and after its close.
    pub channel: Option<ChannelState>,
    is_blocked: bool,
    /// The requests that have no reply yet, the oldest first.
    awaited: VecDeque<Awaited>,
    /// The number of requests and publishes for which the client has stopped waiting.
    given_up: usize,
    content: Option<Content>,
}

#[derive(Default)]
pub(super) struct ChannelState {
    pub is_confirming: bool,
    pub is_transactional: bool,
    pub published: u64,
    /// The number of each unconfirmed message, by its tag.
    pub unconfirmed: BTreeMap<u64, u64>,
    /// The tags of the deliveries that the client has not settled.
    pub held: VecDeque<u64>,
    /// All consumers that the channel has had, the oldest first.
    pub consumers: Vec<Consumer>,
}

pub(super) struct Consumer {
    /// The program's name for the queue.
    pub queue: String,
    pub tag: String,
    pub acks: bool,
}

/// The handling of the reply to a request.
pub(super) enum Awaited {
    Recorded,
    /// The request is not a step, but one that a step needs. Only a refusal is recorded.
    Implied,
    /// A `basic.get` whose message the client must settle.
    HeldMessage,
    /// The reply has the name of a queue, for which the program has this alias.
    QueueName(String),
}

/// A message whose frames are arriving.
struct Content {
    source: Source,
    observed: Observed,
    properties: BasicProperties,
    size: u64,
    body: Vec<u8>,
}

impl Client {
    /// Begins to connect. The handshake counts as a request.
    pub fn connect(shared: &Rc<Shared>, number: u8, login: Login, awaited: Awaited) -> Rc<Self> {
        let (outgoing, unsent) = mpsc::unbounded_channel();
        let state = RefCell::new(State { awaited: [awaited].into(), ..State::default() });
        let client = Rc::new(Self { number, login, state, shared: Rc::clone(shared), outgoing, task: OnceCell::new() });
        client.write(PROTOCOL_HEADER.to_vec());

        let own = Rc::clone(&client);
        let task = shared.platform.spawn("connection", async move {
            let _ = own.serve(unsent).await;
            if !own.state.borrow().is_closed {
                own.close(Observed::new(ObservedKind::Disconnected, ""));
            }
            own.shared.has_changed.notify_one();
        });
        client.task.get_or_init(|| task);
        client
    }

    /// Closes the socket.
    pub fn abort(&self) {
        *self.state.borrow_mut() = State { is_closed: true, ..State::default() };
        self.task.get().into_iter().for_each(AbortHandle::abort);
    }

    pub fn write(&self, bytes: Vec<u8>) {
        // The task has recorded why it has ended.
        let _ = self.outgoing.send(bytes);
    }

    pub fn send(&self, method: AMQPClass) {
        let channel = if matches!(method, AMQPClass::Connection(_)) { 0 } else { CHANNEL };
        let mut bytes = Vec::new();
        encode_frame(&AMQPFrame::Method(channel, method), &mut bytes);
        self.write(bytes);
    }

    /// Sends a request that has a reply.
    pub fn call(&self, method: AMQPClass, awaited: Awaited) {
        self.state.borrow_mut().awaited.push_back(awaited);
        self.send(method);
    }

    /// Waits for the replies and confirms. Records it once if they do not come.
    pub async fn await_answers(&self) {
        let unanswered = || {
            let state = self.state.borrow();
            state.awaited.len() + state.channel.as_ref().map_or(0, |channel| channel.unconfirmed.len())
        };
        let timeout = || if self.state.borrow().is_blocked { BLOCKED_TIMEOUT } else { REPLY_TIMEOUT };
        if !self.shared.wait_until(timeout, || unanswered() <= self.state.borrow().given_up).await {
            self.shared.record(Source::Replies(self.number), Observed::new(ObservedKind::NoAnswer, ""));
        }

        let unanswered = unanswered();
        self.state.borrow_mut().given_up = unanswered;
    }

    async fn serve(&self, mut unsent: mpsc::UnboundedReceiver<Vec<u8>>) -> io::Result<()> {
        let stream = self.shared.platform.connect(&client_address(self.login.node)).await?;
        let (mut reader, mut writer) = split(stream);
        let send = async {
            while let Some(bytes) = unsent.recv().await {
                writer.write_all(&bytes).await?;
            }
            Ok(())
        };
        let receive = async {
            let mut frames = FrameReader::new();
            while reader.read_buf(frames.buffer()).await? > 0 {
                while let Some(frame) = frames.take().map_err(io::Error::other)? {
                    self.on_frame(frame);
                }
                self.shared.last_frame.set(self.shared.platform.now());
                self.shared.has_changed.notify_one();
            }
            Ok(())
        };
        tokio::select! {
            biased;
            result = receive => result,
            result = send => result,
        }
    }

    fn on_frame(&self, frame: AMQPFrame) {
        let mut content = match frame {
            AMQPFrame::Method(_, AMQPClass::Connection(method)) => return self.on_connection_method(method),
            AMQPFrame::Method(_, AMQPClass::Basic(method)) => return self.on_basic_method(method),
            AMQPFrame::Method(_, method) => return self.on_other_method(method),
            AMQPFrame::Header(..) | AMQPFrame::Body(..) => self.state.borrow_mut().content.take(),
            _ => return,
        };
        match (&mut content, frame) {
            (Some(content), AMQPFrame::Header(_, header)) => {
                content.properties = header.properties;
                content.size = header.body_size;
            }
            (Some(content), AMQPFrame::Body(_, part)) => content.body.extend(part),
            _ => {}
        }

        match content {
            Some(Content { source, mut observed, properties, size, body }) if body.len() as u64 >= size => {
                fields::add_content(&self.shared, &mut observed, &properties, &body);
                self.shared.record(source, observed);
            }
            incomplete => self.state.borrow_mut().content = incomplete,
        }
    }

    fn on_connection_method(&self, method: Connection) {
        match method {
            Connection::Start(_) => {
                let mut login = login::Login::plain(&self.login.user, &self.login.password);
                if self.login.has_capabilities {
                    let all = json!({
                        "authentication_failure_close": true, "consumer_cancel_notify": true, "connection.blocked": true
                    });
                    login.properties = field_table(&json!({ "capabilities": all }));
                }
                self.send(login.start_ok());
            }
            Connection::Tune(tune) => {
                if matches!(self.state.borrow().awaited.front(), Some(Awaited::Recorded)) {
                    let offer = Observed::new(ObservedKind::Ok, "tune").with("channel-max", tune.channel_max);
                    let offer = offer.with("frame-max", tune.frame_max).with("heartbeat", tune.heartbeat);
                    self.shared.record(Source::Replies(self.number), offer);
                }
                let frame_max = self.login.frame_max.unwrap_or(FRAME_BYTES_MAX);
                let tuning = login::Tuning(connection::TuneOk { channel_max: CHANNEL, frame_max, heartbeat: 0 });
                tuning.answer(self.shared.vhost.as_str().into()).into_iter().for_each(|method| self.send(method));
            }
            Connection::Close(close) => {
                self.send(AMQPClass::Connection(Connection::CloseOk(connection::CloseOk {})));
                self.close(
                    Observed::new(ObservedKind::ConnectionError, close.reply_code).with("text", close.reply_text),
                );
            }
            Connection::CloseOk(_) => {
                self.on_reply(Observed::new(ObservedKind::Ok, ""));
                self.abort();
                self.shared.has_changed.notify_one();
            }
            Connection::Blocked(blocked) => {
                self.state.borrow_mut().is_blocked = true;
                let observed = Observed::new(ObservedKind::Blocked, "").with("text", blocked.reason);
                self.shared.record(Source::Alarms(self.number), observed);
            }
            Connection::Unblocked(_) => {
                self.state.borrow_mut().is_blocked = false;
                self.shared.record(Source::Alarms(self.number), Observed::new(ObservedKind::Unblocked, ""));
            }
            _ => self.on_reply(Observed::new(ObservedKind::Ok, "")),
        }
    }

    fn on_basic_method(&self, method: Basic) {
        let number = self.number;
        match method {
            Basic::Deliver(deliver) => {
                let consumer = deliver.consumer_tag.to_string();
                if let Some(channel) = &mut self.state.borrow_mut().channel
                    && channel.consumers.iter().rfind(|it| it.tag == consumer).is_none_or(|it| it.acks)
                {
                    channel.held.push_back(deliver.delivery_tag);
                }
                let observed = Observed::new(ObservedKind::Message, "").with("redelivered", deliver.redelivered);
                let observed = observed.with("exchange", deliver.exchange).with("routing-key", deliver.routing_key);
                self.begin_content(Source::Consumer(number, consumer), observed);
            }
            Basic::GetOk(got) => {
                let mut state = self.state.borrow_mut();
                if let (Some(Awaited::HeldMessage), Some(channel)) = (state.awaited.pop_front(), &mut state.channel) {
                    channel.held.push_back(got.delivery_tag);
                }
                drop(state);

                let observed = Observed::new(ObservedKind::Message, "").with("redelivered", got.redelivered);
                let observed = observed.with("exchange", got.exchange).with("routing-key", got.routing_key);
                self.begin_content(Source::Replies(number), observed.with("message-count", got.message_count));
            }
            Basic::Return(returned) => {
                let observed = Observed::new(ObservedKind::Returned, "").with("code", returned.reply_code);
                let observed = observed.with("exchange", returned.exchange).with("routing-key", returned.routing_key);
                self.begin_content(Source::Returns(number), observed);
            }
            Basic::Ack(ack) => self.on_confirm(ObservedKind::Ack, ack.delivery_tag, ack.multiple),
            Basic::Nack(nack) => self.on_confirm(ObservedKind::Nack, nack.delivery_tag, nack.multiple),
            Basic::Cancel(cancel) => {
                let source = Source::Consumer(number, cancel.consumer_tag.to_string());
                self.shared.record(source, Observed::new(ObservedKind::Cancelled, ""));
            }
            Basic::GetEmpty(_) => self.on_reply(Observed::new(ObservedKind::Empty, "")),
            _ => self.on_reply(Observed::new(ObservedKind::Ok, "")),
        }
    }

    fn on_other_method(&self, method: AMQPClass) {
        let ok = Observed::new(ObservedKind::Ok, "");
        match method {
            AMQPClass::Channel(Channel::Close(close)) => {
                self.send(AMQPClass::Channel(Channel::CloseOk(channel::CloseOk {})));
                let mut state = self.state.borrow_mut();
                *state = State { is_blocked: state.is_blocked, ..State::default() };
                let observed = Observed::new(ObservedKind::ChannelError, close.reply_code);
                self.shared.record(Source::Replies(self.number), observed.with("text", close.reply_text));
            }
            AMQPClass::Queue(Queue::DeclareOk(declared)) => {
                if let Some(Awaited::QueueName(alias)) = self.state.borrow().awaited.front() {
                    self.shared.aliases.borrow_mut().insert(alias.clone(), declared.queue.to_string());
                }
                let counted = ok.with("message-count", declared.message_count);
                self.on_reply(counted.with("consumer-count", declared.consumer_count));
            }
            AMQPClass::Queue(Queue::PurgeOk(purged)) => self.on_reply(ok.with("message-count", purged.message_count)),
            AMQPClass::Queue(Queue::DeleteOk(gone)) => self.on_reply(ok.with("message-count", gone.message_count)),
            _ => self.on_reply(ok),
        }
    }

    fn on_reply(&self, observed: Observed) {
        let awaited = self.state.borrow_mut().awaited.pop_front();
        if !matches!(awaited, Some(Awaited::Implied)) {
            self.shared.record(Source::Replies(self.number), observed);
        }
    }

    fn on_confirm(&self, kind: ObservedKind, tag: u64, is_multiple: bool) {
        let Some(channel) = &mut self.state.borrow_mut().channel else { return };
        let first = if is_multiple { 0 } else { tag };
        let confirmed: Vec<(u64, u64)> = channel.unconfirmed.extract_if(first..=tag, |_, _| true).collect();
        if confirmed.is_empty() {
            self.shared.record(Source::Confirms(self.number), Observed::new(kind, "of no pending message"));
        }
        for (_, message) in confirmed {
            self.shared.record(Source::Confirms(self.number), Observed::new(kind, message));
        }
    }

    fn begin_content(&self, source: Source, observed: Observed) {
        let content = Content { source, observed, properties: BasicProperties::default(), size: 0, body: Vec::new() };
        self.state.borrow_mut().content = Some(content);
    }

    fn close(&self, observed: Observed) {
        let before = mem::replace(&mut *self.state.borrow_mut(), State { is_closed: true, ..State::default() });
        if !before.is_closed {
            self.shared.record(Source::Replies(self.number), observed);
        }
    }
}
