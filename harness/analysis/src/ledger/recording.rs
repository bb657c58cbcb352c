//! Everything that the proxy observed, as tables. Nothing here is interpreted.

use std::{
    cell::{Ref, RefCell, RefMut},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

use ferret_events::{ChannelId, ClientId, EventKind, Nanos, PublishOutcome, QueueId, conditions::Broker};
use warren_platform::NodeId;

use crate::ledger::{
    login::Login,
    mark,
    message::Death,
    passage::Passage,
    topology::{Change, PolicyChange},
};

/// Nanoseconds since the cluster became ready.
pub type Time = u64;
pub const MILLISECOND: Time = 1_000_000;
pub const SECOND: Time = 1000 * MILLISECOND;
/// Later than any event. Sums of a few such times do not overflow.
pub const NEVER: Time = u64::MAX / 8;
/// The flow has the first this many messages of a run.
pub const FLOW_MESSAGES_MAX: usize = 10_000;

/// Consumers of direct replies name this queue. Publishers use a routing key that starts with it.
pub const DIRECT_REPLY: &str = "amq.rabbitmq.reply-to";

/// The owner of the connections of checks, setup commands and readiness probes.
pub const TOOLS: &str = "checks and setup";

/// The recording of a run, shared by all its connections.
pub struct Recorder {
    clock: Box<dyn Fn() -> Time>,
    /// The upper half of every message mark. It distinguishes messages that an earlier run left in a queue.
    run: u32,
    recording: RefCell<Recording>,
}

#[derive(Default)]
pub struct Recording {
    /// Ferret started the cluster, so every client goes through the proxy.
    pub sees_all_clients: bool,
    /// The broker of the latest handshake.
    pub broker: Broker,
    /// The brokers' Unix time at the time 0.
    pub epoch: Duration,
    pub unseen_changes: crate::ledger::unseen_changes::UnseenChanges,
    /// The events, each with the time at which the proxy forwarded its frame, in that order.
    pub seen: Vec<(Nanos, Seen)>,
    /// By position in `seen`: the clients' frames that were held or lost.
    pub passages: BTreeMap<usize, Passage>,
    /// By [`ClientId`]: the name of the scenario's process, or else a unique name for the connection.
    pub clients: Vec<String>,
    pub connections: Vec<Connection>,
    pub channels: Vec<Channel>,
    pub consumers: Vec<Consumer>,
    pub gets: Vec<Get>,
    pub publishes: Vec<Publish>,
    pub deliveries: Vec<Delivery>,
    /// The first settlement with an unknown delivery tag on each channel.
    pub unknown_tags: Vec<UnknownTag>,
    pub requests: Vec<Request>,
    /// The broker's policies, each time that they were read with a new result. Empty if they are not watched.
    pub policy_changes: Vec<PolicyChange>,
    /// By [`QueueId`].
    pub queues: Vec<Name>,
    queue_ids: BTreeMap<Name, QueueId>,
    name_uses: BTreeMap<String, u32>,
    /// The number of TCP connections from the application.
    pub dials: u64,
    /// The attempts to connect that ended before their handshake was complete, in the order of their ends.
    pub failed_dials: Vec<FailedDial>,
    /// In a live run, the last time at which a port was closed. The kernel refuses such attempts unseen.
    pub last_closed_port: Option<Time>,
    /// By the name of the scenario's process, in order.
    pub exits: BTreeMap<String, Vec<Exit>>,
    /// The recording is complete up to this time, even if its last event is older.
    pub observed_until: Time,
    /// The first client that asked for AMQP 1.0.
    pub amqp_1_client: Option<String>,
    /// The result of the latest drain of each queue.
    pub drained: BTreeMap<QueueId, Drained>,
}

pub struct FailedDial {
    /// The name of the process, if it is known.
    pub process: Option<String>,
    pub began: Time,
    pub ended: Time,
}

pub struct UnknownTag {
    pub at: Time,
    pub channel: ChannelId,
    pub tag: u64,
}

/// One attempt to empty a queue.
pub struct Drained {
    /// When the attempt ended.
    pub at: Time,
    pub error: Option<Box<dyn std::error::Error>>,
}

/// An event. An `index` refers to [`Recording::publishes`] or [`Recording::deliveries`].
pub enum Seen {
    Event(EventKind),
    Published { index: usize, client: ClientId, confirms: bool },
    Outcome { index: usize, outcome: PublishOutcome },
    Delivered { index: usize, channel: ChannelId },
}

/// A queue or an exchange.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub vhost: Rc<str>,
    pub name: Rc<str>,
}

impl Name {
    pub fn new(vhost: &str, name: &str) -> Self {
        Self { vhost: vhost.into(), name: name.into() }
    }

    /// Another name in the same virtual host.
    pub fn sibling(&self, name: &str) -> Self {
        Self { vhost: Rc::clone(&self.vhost), name: name.into() }
    }
}

impl std::fmt::Display for Name {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &*self.vhost {
            "/" => f.write_str(&self.name),
            vhost => write!(f, "{} (vhost {vhost})", self.name),
        }
    }
}

/// Why a connection, channel or consumer ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndCause {
    ByClient,
    ConnectionLost,
    ChannelError {
        code: u16,
        text: String,
    },
    /// The broker sent `basic.cancel`.
    Cancelled,
}

impl EndCause {
    /// Returns whether the broker closed the channel because a delivery stayed unacked for too long.
    pub(crate) fn is_consumer_timeout(&self) -> bool {
        matches!(self, Self::ChannelError { code: 406, text } if text.contains("timed out"))
    }
}

/// The end of one life of a scenario's process.
#[derive(Clone, Copy, Debug)]
pub struct Exit {
    pub at: Time,
    /// When Ferret asked the process to stop permanently. Without that, the time of the exit.
    pub working_until: Time,
    pub cause: ExitCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExitCause {
    /// The process exited by itself with status 0.
    Finished,
    /// The process exited by itself with another status, or died of a signal that Ferret did not send.
    Failed,
    /// A step ended the process, and the process did not shut down in order.
    Killed,
    /// A step sent SIGTERM, and the process exited with status 0.
    Stopped,
    /// Ferret stopped the process at the end of the load or of the run.
    Retired,
}

impl ExitCause {
    /// Returns whether the process had no chance to finish its work.
    pub(crate) fn is_abrupt(self) -> bool {
        matches!(self, Self::Failed | Self::Killed)
    }
}

/// The process at the other end of a connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Process {
    /// `None` for a process of the scenario, which stays the same client across its restarts.
    pub pid: Option<u32>,
    pub name: String,
}

impl std::fmt::Display for Process {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)?;
        self.pid.map_or(Ok(()), |pid| write!(f, " (pid {pid})"))
    }
}

#[derive(Default)]
pub struct Connection {
    /// The `connection_name` property.
    pub name: Option<String>,
    pub process: Option<Process>,
    pub login: Login,
    pub node: Option<NodeId>,
    /// The heartbeat interval that the client chose. Zero turns heartbeats off.
    pub heartbeat: Time,
    /// The largest frame that the client chose to accept, in bytes. Zero means no limit.
    pub frame_max: u32,
    /// The time of the client's last frame. It is set when the connection ends.
    pub last_frame: Time,
    /// The connection is Ferret's own.
    pub is_drain: bool,
    pub opened: Time,
    pub end: Option<(Time, EndCause)>,
    /// When the client closed its socket, if a fault held its data then. The connection ends with that fault.
    pub abandoned: Option<Time>,
    /// When a fault dropped the connection silently.
    pub forgotten: Option<Time>,
    /// Intervals in which the broker blocked the connection.
    pub blocked: Vec<(Time, Time)>,
    /// Intervals in which the proxy did not read the broker's socket: the client did not read its own, or a fault held
    /// too much data.
    pub unread: Vec<(Time, Time)>,
}

impl Connection {
    /// Returns whether the connection is the application's, as opposed to the drain's or a check's.
    pub fn is_of_application(&self) -> bool {
        !self.is_drain && self.service() != Some(TOOLS)
    }

    /// Returns the name of the scenario's process that opened the connection.
    pub fn service(&self) -> Option<&str> {
        self.process.as_ref().filter(|process| process.pid.is_none()).map(|process| process.name.as_str())
    }
}

pub struct Channel {
    pub client: ClientId,
    pub opened: Time,
    pub end: Option<(Time, EndCause)>,
    /// Whether a step has closed the channel in the broker's name.
    pub is_ended_by_fault: bool,
    /// The time and prefetch of each `basic.qos` with the `global` flag.
    pub shared_prefetch: Vec<(Time, u16)>,
}

pub struct Consumer {
    pub channel: ChannelId,
    pub queue: QueueId,
    pub prefetch: u16,
    pub no_ack: bool,
    /// Whether it reads only a part of a stream (`x-stream-filter`).
    pub has_filter: bool,
    pub asked: Time,
    pub attached: Option<Time>,
    pub last_delivery: Time,
    pub end: Option<(Time, EndCause)>,
}

impl Consumer {
    pub fn until(&self) -> Time {
        self.end.as_ref().map_or(NEVER, |(at, _)| *at)
    }
}

pub struct Get {
    pub channel: ChannelId,
    pub queue: QueueId,
    pub no_ack: bool,
    pub asked: Time,
    pub answered: Option<Time>,
    pub was_empty: bool,
}

/// An exchange and a routing key.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub exchange: Name,
    pub key: String,
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &*self.exchange.name {
            "" => write!(f, "queue {}", self.exchange.sibling(&self.key)),
            _ => write!(f, "exchange {} with key \"{}\"", self.exchange, self.key),
        }
    }
}

pub struct Publish {
    /// When the client wrote it.
    pub sent: Time,
    /// When the proxy forwarded it. That is later if a fault held it.
    pub at: Time,
    pub channel: ChannelId,
    pub address: Rc<Address>,
    pub mandatory: bool,
    /// The channel uses confirms or transactions.
    pub confirms: bool,
    /// Since when the publisher expects an answer: the publish, or the `tx.commit`.
    pub awaited: Option<Time>,
    pub answer: Option<(Time, Answer)>,
    /// The broker returned the message. The application saw the return only if it set `mandatory`.
    pub returned: bool,
    /// The content properties in wire encoding, without Ferret's id header.
    pub properties: Box<[u8]>,
    pub body: Body,
}

impl Publish {
    /// Returns the id of its task or its `message_id`, or else the hash of its body. A retry keeps that.
    pub fn identity(&self) -> String {
        use ferret_scenario::catalog::celery::{ID_HEADER, TASK_HEADER};
        let crate::ledger::message::Properties { message_id, headers, .. } =
            crate::ledger::message::Properties::decode(&self.properties);
        let task_id = headers.get(TASK_HEADER).and(headers.get(ID_HEADER)).map(ToString::to_string);
        task_id.or(message_id).unwrap_or_else(|| format!("{:016x}", self.body.hash))
    }

    /// Returns the Unix time in its header `x-opt-delivery-time`.
    pub fn delivery_time(&self) -> Option<Duration> {
        const HEADER: &str = "x-opt-delivery-time";

        // Few messages have it, and decoding is slow.
        if !self.properties.windows(HEADER.len()).any(|part| part == HEADER.as_bytes()) {
            return None;
        }
        let headers = crate::ledger::message::Properties::decode(&self.properties).headers;
        headers.get(HEADER)?.as_u64().map(Duration::from_millis)
    }

    /// Returns whether Celery sent this message to coordinate or monitor its workers.
    pub fn is_control_traffic(&self) -> bool {
        ferret_scenario::catalog::celery::is_control_exchange(&self.address.exchange.name)
    }

    /// Returns whether the application received a `basic.return` for this publish.
    pub fn was_returned_to_publisher(&self) -> bool {
        self.returned && self.mandatory
    }

    pub fn confirmed(&self) -> Option<Time> {
        self.answer.filter(|(_, answer)| *answer == Answer::Confirmed).map(|(at, _)| at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// By `basic.ack` or `tx.commit-ok`.
    Confirmed,
    Nacked,
    /// By `tx.rollback`, or because the client closed the channel before a commit.
    RolledBack,
    /// The channel ended before the broker answered.
    Interrupted,
}

#[derive(Default)]
pub struct Body {
    pub hash: u64,
    pub bytes: u64,
    pub preview: Vec<u8>,
    /// A longer beginning, if the message is among those of the run's flow.
    pub head: Vec<u8>,
}

pub struct Delivery {
    /// When it came from the broker.
    pub sent: Time,
    /// When the client got it. That is later if a fault held it.
    pub at: Time,
    pub channel: ChannelId,
    pub queue: QueueId,
    /// Index into [`Recording::publishes`]. `None` for a message of another producer.
    pub publish: Option<usize>,
    pub tag: u64,
    pub redelivered: bool,
    pub no_ack: bool,
    pub by_get: bool,
    /// The `x-death` header, latest first.
    pub deaths: Vec<Death>,
    /// The `x-delivery-count` header.
    pub returns: u64,
    pub settled: Option<(Time, Settlement)>,
    /// The consumer settled it with `basic.nack`.
    pub is_nacked: bool,
}

impl Delivery {
    pub fn acked(&self) -> Option<Time> {
        self.settled.filter(|(_, how)| *how == Settlement::Acked).map(|(at, _)| at)
    }

    /// Returns when the consumer stopped holding the message, or [`NEVER`].
    pub fn until(&self) -> Time {
        self.settled.map_or(NEVER, |(at, _)| at)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settlement {
    Acked,
    Rejected,
    /// By the consumer, or by the end of its channel.
    Requeued,
}

/// A request that changes queues, exchanges or bindings.
pub struct Request {
    pub client: ClientId,
    /// `None` if the request changes nothing, or if the broker refused it.
    pub change: Option<Change>,
    pub asked: Time,
    /// When the broker answered, or [`NEVER`].
    pub answered: Time,
    /// The message count in the answer.
    pub messages: Option<u32>,
}

impl Recorder {
    pub fn new(clock: Box<dyn Fn() -> Time>, run: u32, sees_all_clients: bool) -> Rc<Self> {
        Rc::new(Self { clock, run, recording: RefCell::new(Recording { sees_all_clients, ..Recording::default() }) })
    }

    pub fn now(&self) -> Time {
        (self.clock)()
    }

    pub fn mark_of(&self, publish: usize) -> u64 {
        u64::from(self.run) << 32 | publish as u64
    }

    /// The publish that has this mark, if it is of this run.
    pub fn publish_of(&self, mark: u64) -> Option<usize> {
        (mark >> 32 == u64::from(self.run)).then_some(mark as u32 as usize)
    }

    /// Returns the publish whose mark is in these content properties, if it is of this run.
    pub fn publish_marked_in(&self, properties: &[u8]) -> Option<usize> {
        let (mark, _) = mark::take(properties)?;
        self.publish_of(mark)
    }

    pub fn read(&self) -> Ref<'_, Recording> {
        self.recording.borrow()
    }

    pub fn write(&self) -> RefMut<'_, Recording> {
        self.recording.borrow_mut()
    }
}

impl Recording {
    pub fn is_on_warren(&self) -> bool {
        self.broker == Broker::Warren
    }

    pub fn record(&mut self, at: Time, kind: EventKind) {
        self.seen.push((Nanos(at), Seen::Event(kind)));
    }

    /// Whether the application has begun to publish or consume.
    pub fn is_active(&self) -> bool {
        let has_consumed = !self.consumers.is_empty() || !self.deliveries.is_empty();
        !self.publishes.is_empty() || has_consumed
    }

    pub fn add_connection(&mut self, connection: Connection) -> ClientId {
        let name = connection.service().or(connection.name.as_deref()).unwrap_or("connection");
        let uses = self.name_uses.entry(name.to_owned()).or_default();
        *uses += 1;
        self.clients.push(if *uses == 1 || connection.service().is_some() {
            name.to_owned()
        } else {
            format!("{name}#{uses}")
        });
        self.connections.push(connection);
        ClientId(self.connections.len() as u32 - 1)
    }

    pub fn add_queue(&mut self, name: Name) -> QueueId {
        *self.queue_ids.entry(name).or_insert_with_key(|name| {
            self.queues.push(name.clone());
            QueueId(self.queues.len() as u32 - 1)
        })
    }

    pub(crate) fn find_queue(&self, name: &Name) -> Option<QueueId> {
        self.queue_ids.get(name).copied()
    }

    pub fn queue(&self, queue: QueueId) -> &Name {
        &self.queues[queue.0 as usize]
    }

    pub fn channel(&self, channel: ChannelId) -> &Channel {
        &self.channels[channel.0 as usize]
    }

    pub fn connection(&self, channel: ChannelId) -> &Connection {
        &self.connections[self.channel(channel).client.0 as usize]
    }

    pub fn client_name(&self, channel: ChannelId) -> &str {
        &self.clients[self.channel(channel).client.0 as usize]
    }

    /// The channel's connection and its process, for messages to the user.
    pub fn owner(&self, channel: ChannelId) -> String {
        if let Some(service) = self.connection(channel).service() {
            return service.to_owned();
        }
        let process = self.connection(channel).process.as_ref().map(|process| format!(" of {process}"));
        format!("connection \"{}\"{}", self.client_name(channel), process.unwrap_or_default())
    }

    /// Returns the first exit of the channel's process since `at`.
    pub fn next_exit(&self, channel: ChannelId, at: Time) -> Option<Exit> {
        let exits = self.exits.get(self.connection(channel).service()?)?;
        exits.get(exits.partition_point(|exit| exit.at < at)).copied()
    }

    /// The name of a publish in reports, such as `orders/17`.
    pub fn message_name(&self, publish: usize) -> String {
        format!("{}/{}", self.client_name(self.publishes[publish].channel), publish + 1)
    }

    /// The deliveries to the application, without those to the drain.
    pub fn consumed(&self) -> impl Iterator<Item = &Delivery> {
        self.deliveries.iter().filter(|delivery| !self.connection(delivery.channel).is_drain)
    }
}
