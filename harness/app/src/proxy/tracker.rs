//! Follows the AMQP state of one connection, and writes its operations into the recording.
//!
//! The tracker changes frames in two ways, and the application sees neither. It puts a mark on each publish. On a
//! cluster with other clients it also sets `mandatory` and drops the resulting returns, so that the broker reports
//! which messages are unroutable.

mod consuming;
mod declaring;
mod lookahead;
mod publishing;

use std::{collections::BTreeMap, ops::RangeInclusive, rc::Rc};

use amq_protocol::protocol::{AMQPClass, channel, connection};
use ferret_events::{ChannelId, ClientId, CloseReason, CloseScope, EventKind, Settle};
use warren_platform::NodeId;
use warren_protocol::codec::{self, FrequentMethod};

pub(crate) use self::lookahead::PendingEvent;
use ferret_analysis::ledger::{
    login::Login,
    mark, message,
    recording::{
        Channel, Connection, EndCause, FailedDial, MILLISECOND, NEVER, Name, Process, Recorder, Recording, SECOND, Time,
    },
};

use self::{consuming::Consuming, declaring::Declaring, publishing::Publishing};

pub const METHOD: u8 = 1;
pub const HEADER: u8 = 2;
pub const BODY: u8 = 3;
/// The size of a frame header: type, channel and payload size.
const HEAD_BYTES: usize = 7;
/// Class, weight and body size precede the properties in a content header.
const FIXED_BYTES: usize = 12;

/// If a write to the client takes longer, the client does not read its socket.
const UNREAD_AFTER: Time = 200 * MILLISECOND;

/// The source of a connection.
pub enum Origin {
    /// The function finds the process. It can be slow, so it is not called for failed attempts to connect.
    Application(Box<dyn Fn() -> Option<Process>>),
    Drain,
}

pub struct Tracker {
    recorder: Rc<Recorder>,
    pub node: NodeId,
    /// When the client began to connect, if a fault can make the proxy see the end of that attempt much later.
    pub dialled: Option<Time>,
    origin: Origin,
    name: Option<String>,
    capabilities: serde_json::Value,
    login: Login,
    heartbeat: Time,
    frame_max: u32,
    last_client_frame: Time,
    /// Set once the broker has accepted the connection.
    client: Option<ClientId>,
    has_had_channel: bool,
    /// The channels that the client has opened before `connection.open-ok`. The .NET client does not wait for that.
    early_channels: Vec<u16>,
    channels: BTreeMap<u16, OpenChannel>,
    /// The first `connection.close`.
    closing: Option<(Time, EndCause)>,
}

struct OpenChannel {
    id: ChannelId,
    publishing: Publishing,
    consuming: Consuming,
    declaring: Declaring,
}

/// The context of one frame on a channel.
struct Context<'a> {
    recording: &'a mut Recording,
    now: Time,
    channel: ChannelId,
}

impl Context<'_> {
    fn record(&mut self, kind: EventKind) {
        self.recording.record(self.now, kind);
    }

    fn name(&self, name: &str) -> Name {
        Name::new(&self.recording.connection(self.channel).login.vhost, name)
    }

    /// Records why the channel ends, unless an earlier reason is known.
    fn set_end(&mut self, end: EndCause) {
        self.recording.channels[self.channel.0 as usize].end.get_or_insert((self.now, end));
    }
}

/// The first frame in `buffer`, if it is complete.
pub fn next_frame(buffer: &[u8]) -> Option<&[u8]> {
    let size = u32::from_be_bytes(buffer.get(3..HEAD_BYTES)?.try_into().ok()?) as usize;
    buffer.get(..HEAD_BYTES + size + 1)
}

/// A frame whose payload is not decoded.
pub struct RawFrame<'a> {
    /// The frame type, such as [`METHOD`].
    pub kind: u8,
    pub channel: u16,
    pub payload: &'a [u8],
}

impl<'a> RawFrame<'a> {
    /// Splits a complete frame, as [`next_frame`] returns it.
    pub fn of(frame: &'a [u8]) -> Self {
        Self {
            kind: frame[0],
            channel: u16::from_be_bytes([frame[1], frame[2]]),
            payload: &frame[HEAD_BYTES..frame.len() - 1],
        }
    }
}

/// Writes a content header frame. If `properties` is given, it replaces the frame's properties.
pub fn put_header(out: &mut Vec<u8>, frame: &[u8], properties: Option<&[u8]>) {
    let Some(properties) = properties else { return out.extend_from_slice(frame) };
    out.extend_from_slice(&frame[..3]);
    out.extend_from_slice(&((FIXED_BYTES + properties.len()) as u32).to_be_bytes());
    out.extend_from_slice(&frame[HEAD_BYTES..HEAD_BYTES + FIXED_BYTES]);
    out.extend_from_slice(properties);
    out.push(frame[frame.len() - 1]);
}

/// Starts or ends the last of `intervals`.
fn toggle(intervals: &mut Vec<(Time, Time)>, now: Time, is_on: bool) {
    match intervals.last_mut().filter(|(_, until)| *until == NEVER) {
        Some((_, until)) if !is_on => *until = now,
        None if is_on => intervals.push((now, NEVER)),
        _ => {}
    }
}

impl Tracker {
    pub fn new(recorder: &Rc<Recorder>, node: NodeId, origin: Origin) -> Self {
        Self {
            recorder: Rc::clone(recorder),
            node,
            dialled: None,
            origin,
            name: None,
            capabilities: serde_json::Value::Null,
            login: Login::default(),
            heartbeat: 0,
            frame_max: 0,
            last_client_frame: 0,
            client: None,
            has_had_channel: false,
            early_channels: Vec::new(),
            channels: BTreeMap::new(),
            closing: None,
        }
    }

    pub fn recorder(&self) -> Rc<Recorder> {
        Rc::clone(&self.recorder)
    }

    /// Records a frame from the client, and appends the bytes for the broker to `out`.
    pub fn client_sent(&mut self, now: Time, frame: &[u8], out: &mut Vec<u8>) {
        self.last_client_frame = now;
        let RawFrame { kind, channel: number, payload } = RawFrame::of(frame);
        if kind == HEADER {
            let properties = payload.get(FIXED_BYTES..).unwrap_or_default();
            let index = self.with_channel(now, number, |open, cx| open.publishing.header(cx, properties)).flatten();
            let marked = index.and_then(|index| mark::put(properties, self.recorder.mark_of(index)));
            return put_header(out, frame, marked.as_deref());
        }
        out.extend_from_slice(frame);
        match (kind, (kind == METHOD).then(|| FrequentMethod::parse(payload)).flatten()) {
            (BODY, _) => self.with_channel(now, number, |open, cx| open.publishing.body(cx, payload)),
            (_, Some(FrequentMethod::Publish { exchange, key, .. })) => self.with_channel(now, number, |open, cx| {
                let flags = out.len() - 2;
                open.publishing.begin(cx, exchange, key, out[flags] & 1 == 1);
                out[flags] |= u8::from(!cx.recording.sees_all_clients);
            }),
            (_, Some(FrequentMethod::Ack { tag, multiple })) => {
                self.with_channel(now, number, |open, cx| open.consuming.settle(cx, tag, Settle::Ack { multiple }))
            }
            // The broker reports a method that does not parse.
            (METHOD, _) => codec::decode_method(payload).ok().map(|method| self.client_method(now, number, method)),
            _ => None,
        };
    }

    /// Records a frame from the broker, and appends the bytes for the client to `out`.
    pub fn broker_sent(&mut self, now: Time, frame: &[u8], out: &mut Vec<u8>) {
        const RETURN: [u8; 4] = [0, 60, 0, 50];
        let RawFrame { kind, channel: number, payload } = RawFrame::of(frame);
        match (kind, self.channels.get_mut(&number)) {
            (HEADER, _) => return self.broker_header(now, frame, out),
            (BODY, Some(open)) if open.publishing.hides_content => return,
            (METHOD, Some(open)) if payload.starts_with(&RETURN) => return open.publishing.hold_return(frame),
            _ => out.extend_from_slice(frame),
        }
        match (kind == METHOD).then(|| FrequentMethod::parse(payload)) {
            Some(Some(FrequentMethod::Deliver { consumer, tag, redelivered, .. })) => {
                self.with_channel(now, number, |open, cx| open.consuming.deliver(cx, consumer, tag, redelivered))
            }
            Some(Some(FrequentMethod::Ack { tag, multiple })) => {
                self.with_channel(now, number, |open, cx| open.publishing.confirm(cx, tag, multiple, true))
            }
            Some(_) => codec::decode_method(payload).ok().map(|method| self.broker_method(now, number, method)),
            None => None,
        };
    }

    fn broker_header(&mut self, now: Time, frame: &[u8], out: &mut Vec<u8>) {
        let RawFrame { channel: number, payload, .. } = RawFrame::of(frame);
        let properties = payload.get(FIXED_BYTES..).unwrap_or_default();
        let (mark, bare) = mark::take(properties).unzip();
        let publish = mark.and_then(|mark| self.recorder.publish_of(mark));
        let is_hidden = self.with_channel(now, number, |open, cx| {
            let publish = publish.filter(|index| *index < cx.recording.publishes.len());
            open.consuming.header(cx, publish, properties);
            open.publishing.release_return(cx, publish, out);
            open.publishing.hides_content
        });
        if is_hidden != Some(true) {
            // The drain needs the mark to recognise the application's messages.
            put_header(out, frame, bare.as_deref().filter(|_| !self.is_drain()));
        }
    }

    fn client_method(&mut self, now: Time, number: u16, method: AMQPClass) {
        match method {
            AMQPClass::Connection(connection::AMQPMethod::StartOk(start)) => {
                let properties = message::table(&start.client_properties);
                self.name = properties.get("connection_name").and_then(|name| Some(name.as_str()?.to_owned()));
                self.capabilities = properties.get("capabilities").cloned().unwrap_or_default();
                self.login.mechanism = start.mechanism.to_string();
                self.login.response = start.response.as_bytes().to_vec();
            }
            AMQPClass::Connection(connection::AMQPMethod::TuneOk(tune)) => {
                self.heartbeat = Time::from(tune.heartbeat) * SECOND;
                self.frame_max = tune.frame_max;
            }
            AMQPClass::Connection(connection::AMQPMethod::Open(open)) => {
                self.login.vhost = open.virtual_host.to_string()
            }
            AMQPClass::Connection(connection::AMQPMethod::Close(_)) => {
                _ = self.closing.get_or_insert((now, EndCause::ByClient))
            }
            AMQPClass::Channel(channel::AMQPMethod::Open(_)) => self.open_channel(now, number),
            AMQPClass::Channel(channel::AMQPMethod::Close(_)) => {
                _ = self.with_channel(now, number, |_, cx| cx.set_end(EndCause::ByClient))
            }
            AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)) => self.finish_channel(now, number),
            method => {
                self.with_channel(now, number, |open, cx| {
                    open.publishing.client_method(cx, &method);
                    // The broker ignores requests on a channel that it has closed.
                    if cx.recording.channel(cx.channel).end.is_none() {
                        open.consuming.client_method(cx, &open.declaring, &method);
                        open.declaring.client_method(cx, &method);
                    }
                });
            }
        }
    }

    fn broker_method(&mut self, now: Time, number: u16, method: AMQPClass) {
        use connection::AMQPMethod::{Blocked, Close, OpenOk, Start, Unblocked};
        match method {
            AMQPClass::Connection(Start(start)) => {
                let properties = message::table(&start.server_properties);
                let text = |key: &str| properties.get(key).and_then(|value| value.as_str());
                // Warren can call itself RabbitMQ in `product`, because some clients expect that.
                let product = text("product_name").filter(|name| *name == "Warren").or(text("product"));
                let product = format!("{} {}", product.unwrap_or_default(), text("version").unwrap_or_default());
                self.recorder.write().broker = ferret_events::conditions::Broker::from_product(&product);
            }
            AMQPClass::Connection(OpenOk(_)) => {
                let connection = Connection {
                    name: self.name.take(),
                    login: std::mem::take(&mut self.login),
                    node: Some(self.node),
                    heartbeat: self.heartbeat,
                    frame_max: self.frame_max,
                    is_drain: self.is_drain(),
                    process: self.process(),
                    opened: now,
                    ..Connection::default()
                };
                self.client = Some(self.recorder.write().add_connection(connection));
                for number in std::mem::take(&mut self.early_channels) {
                    self.open_channel(now, number);
                }
            }
            AMQPClass::Connection(Close(_)) => _ = self.closing.get_or_insert((now, EndCause::ConnectionLost)),
            AMQPClass::Connection(Blocked(_)) => self.update(|connection| toggle(&mut connection.blocked, now, true)),
            AMQPClass::Connection(Unblocked(_)) => {
                self.update(|connection| toggle(&mut connection.blocked, now, false))
            }
            AMQPClass::Channel(channel::AMQPMethod::Close(close)) => {
                self.with_channel(now, number, |open, cx| {
                    cx.set_end(EndCause::ChannelError { code: close.reply_code, text: close.reply_text.to_string() });
                    open.declaring.refused(cx, close.class_id);
                    open.consuming.refused(cx, close.class_id);
                });
            }
            AMQPClass::Channel(channel::AMQPMethod::CloseOk(_)) => self.finish_channel(now, number),
            method => {
                self.with_channel(now, number, |open, cx| {
                    open.publishing.broker_method(cx, &method);
                    open.consuming.broker_method(cx, &method);
                    open.declaring.broker_method(cx, &method);
                });
            }
        }
    }

    /// The TCP connection has ended.
    pub fn closed(&mut self, now: Time, client_left: bool) {
        if self.client.is_none() && !self.is_drain() {
            self.recorder.write().failed_dials.push(FailedDial {
                process: None,
                began: self.dialled.unwrap_or(now),
                ended: now,
            });
        }
        let in_order = matches!(self.closing, Some((_, EndCause::ByClient)));
        let (at, end) = self
            .closing
            .take()
            .unwrap_or((now, if client_left { EndCause::ByClient } else { EndCause::ConnectionLost }));
        while let Some(&number) = self.channels.keys().next() {
            self.with_channel(at, number, |_, cx| cx.set_end(end.clone()));
            if in_order {
                self.with_channel(now, number, |open, cx| cx.record(EventKind::ClosedInOrder { channel: open.id }));
            }
            self.finish_channel(now, number);
        }
        self.update(|connection| {
            connection.end = Some((at, end));
            connection.last_frame = self.last_client_frame;
        });
    }

    /// Records that the network has dropped the connection. The client's later frames are recorded as lost with it.
    pub fn forget(&mut self) {
        let now = self.recorder.now();
        self.closing = Some((now, EndCause::ConnectionLost));
        self.update(|connection| connection.forgotten = Some(now));
    }

    /// Returns the open channels that have an unsettled delivery, and records that a fault ends them.
    pub(crate) fn time_out_channels(&self) -> Vec<u16> {
        let recording = &mut *self.recorder.write();
        let mut numbers = Vec::new();
        for (number, open) in self.channels.iter().filter(|_| self.closing.is_none()) {
            let channel = &mut recording.channels[open.id.0 as usize];
            if channel.end.is_none() && !open.consuming.unsettled.is_empty() {
                channel.is_ended_by_fault = true;
                numbers.push(*number);
            }
        }
        numbers
    }

    pub(crate) fn set_abandoned(&self, at: Option<Time>) {
        self.update(|connection| connection.abandoned = at);
    }

    pub(crate) fn set_unread(&self, now: Time, is_unread: bool) {
        self.update(|connection| {
            toggle(&mut connection.unread, now, is_unread);
            connection.unread.pop_if(|(from, to)| *to < *from + UNREAD_AFTER);
        });
    }

    pub(crate) fn speaks_amqp_1(&self) {
        let name = self.process().map_or_else(|| "a client".to_owned(), |process| process.to_string());
        self.recorder.write().amqp_1_client.get_or_insert(name);
    }

    fn open_channel(&mut self, now: Time, number: u16) {
        let Some(client) = self.client else { return self.early_channels.push(number) };
        self.finish_channel(now, number);
        let mut recording = self.recorder.write();
        let id = ChannelId(recording.channels.len() as u32);
        recording.channels.push(Channel {
            client,
            opened: now,
            end: None,
            is_ended_by_fault: false,
            shared_prefetch: Vec::new(),
        });
        let is_kept = std::mem::replace(&mut self.has_had_channel, true);
        let connection = if is_kept { ferret_events::Connection::Kept } else { ferret_events::Connection::New };
        recording.record(now, EventKind::ChannelOpened { client, channel: id, node: self.node, connection });
        let channel = OpenChannel {
            id,
            publishing: Publishing::default(),
            consuming: Consuming::default(),
            declaring: Declaring::default(),
        };
        self.channels.insert(number, channel);
    }

    /// Forgets a channel that is closing. If both sides closed it, a late `close-ok` must not end its successor.
    fn finish_channel(&mut self, now: Time, number: u16) {
        let finished = self.with_channel(now, number, |open, cx| {
            let (at, end) = cx.recording.channel(open.id).end.clone()?;
            open.publishing.finish(cx, &end);
            open.consuming.finish(cx, at, &end);
            let reason = match &end {
                EndCause::ConnectionLost => CloseReason::AppConnectionLost,
                EndCause::ChannelError { code, text } => CloseReason::Broker(CloseScope::AppChannel, *code, text),
                EndCause::ByClient | EndCause::Cancelled => CloseReason::AppClosed,
            };
            cx.record(EventKind::ChannelLost { channel: open.id, reason: reason.to_string() });
            Some(())
        });
        if finished.flatten().is_some() {
            self.channels.remove(&number);
        }
    }

    /// Calls `act` if the channel is open.
    fn with_channel<T>(
        &mut self,
        now: Time,
        number: u16,
        act: impl FnOnce(&mut OpenChannel, &mut Context<'_>) -> T,
    ) -> Option<T> {
        let open = self.channels.get_mut(&number)?;
        let channel = open.id;
        Some(act(open, &mut Context { recording: &mut self.recorder.write(), now, channel }))
    }

    fn update(&self, change: impl FnOnce(&mut Connection)) {
        if let Some(client) = self.client {
            change(&mut self.recorder.write().connections[client.0 as usize]);
        }
    }

    fn is_drain(&self) -> bool {
        matches!(self.origin, Origin::Drain)
    }

    fn process(&self) -> Option<Process> {
        if let Origin::Application(find) = &self.origin { find() } else { None }
    }
}

/// Removes the entries that an ack or nack covers. With `multiple`, tag 0 covers all.
fn take_tags(open: &mut BTreeMap<u64, usize>, tag: u64, multiple: bool) -> Vec<(u64, usize)> {
    open.extract_if(covered_tags(tag, multiple), |_, _| true).collect()
}

pub fn covered_tags(tag: u64, multiple: bool) -> RangeInclusive<u64> {
    match (multiple, tag) {
        (true, 0) => 0..=u64::MAX,
        (true, _) => 0..=tag,
        (false, _) => tag..=tag,
    }
}
