//! The validated scenario model. All names are resolved and all numbers are in range.
//!
//! Queues are referred to by index into [`Scenario::queues`]. Durations are in virtual time, and sizes are in bytes.

use std::{ops::Range, time::Duration};

use ferret_events::QueueRules;
use warren_platform::{NodeId, Sabotage};

use super::{
    Action, ConsumerBehavior, DeadLetterStrategy, DefinitionsSource, Exchange, Expect, Repeat, Repro, Routing,
    SimulatedBroker, Swarm, Target, Trigger,
    application::Application,
    rabbitmq::{ExportedQueue, RabbitMqSetup},
};

/// A scenario, ready to be run with any seed.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    pub name: String,
    pub description: String,
    pub tags: Vec<String>,
    /// The path of the scenario file, as given on the command line.
    pub path: String,
    /// The file's text, for records, hashes and edited copies. The other fields have everything that it says.
    pub text: String,
    /// The planted bug that the scenario enables.
    pub sabotage: Option<Sabotage>,
    /// A planted bug that this scenario must detect. It is enabled only by `--sabotage matching`.
    pub matching_sabotage: Option<Sabotage>,
    pub run: Run,
    pub cluster: Cluster,
    /// The broker of simulated runs. Change it with [`Scenario::with_broker`], which also changes the text.
    pub broker: SimulatedBroker,
    /// Whether the text has the key `broker`.
    pub names_broker: bool,
    /// The older Warren version that the nodes start with. See `ferret_run::Release`.
    pub from: Option<String>,
    /// Lines for the `rabbitmq.conf` of nodes that run RabbitMQ.
    pub rabbitmq_conf: String,
    pub rabbitmq: RabbitMqSetup,
    pub definitions: DefinitionsSource,
    /// Empty only if there are no built-in clients.
    pub queues: Vec<Queue>,
    pub exchanges: Vec<Exchange>,
    pub publishers: Vec<Publishers>,
    pub consumers: Vec<Consumers>,
    pub getters: Vec<Getters>,
    pub lockers: Vec<Lockers>,
    pub subscribers: Vec<super::Subscribers>,
    pub admins: Vec<Admins>,
    pub application: Application,
    /// The timeline steps in file order. [`Scenario::draw`] sorts them by time.
    pub steps: Vec<Step>,
    /// The settings for generating random faults from each seed. See [`Scenario::drawn_by_swarm`].
    pub swarm: Option<Swarm>,
    pub expect: Expect,
    /// The expected failure, if the file is a reproducer.
    pub repro: Option<Repro>,
}

/// The longest name that a scenario, a queue or a group of clients may have.
pub const NAME_BYTES_MAX: usize = 100;

/// Run settings: duration, seeds, and baseline network and disk behavior.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    /// How long clients publish. Ferret then heals all faults, drains the queues and checks the history.
    pub duration: Duration,
    /// The timeout for the final drain.
    pub drain: Duration,
    pub seeds: Seeds,
    /// The resolution of virtual time: how far the simulation steps at once.
    pub tick: Duration,
    pub client: ClientKind,
    pub net: Net,
    pub disk: DiskSpeed,
    /// A multiplier for the probability of Warren's chaos points. 0 disables them.
    pub chaos: f64,
    /// The key `record-steps`. [`Scenario::records_steps`] also considers the triggers.
    pub records_steps: bool,
    /// The time within which the cluster must recover after the last fault is healed.
    pub liveness: Duration,
    /// How long a publisher waits for a confirm before it records the outcome as unknown.
    pub publish_timeout: Duration,
}

/// The seeds that a scenario runs with unless the command line names others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    pub from: u64,
    /// The number of seeds, at least 1.
    pub count: u64,
}

impl Seeds {
    pub fn iter(self) -> impl Iterator<Item = u64> {
        (0..self.count).map(move |offset| self.from.wrapping_add(offset))
    }
}

/// The AMQP client library that the workload uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// Ferret's own thin client: full speed, recorded at frame level.
    Native,
    /// The unmodified `lapin` crate, run in lock-step with the simulation.
    Lapin,
}

impl ClientKind {
    pub const ALL: [Self; 2] = [Self::Native, Self::Lapin];

    pub fn name(self) -> &'static str {
        match self {
            Self::Native => "native",
            Self::Lapin => "lapin",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// The network between any two hosts, per datagram and direction.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Net {
    /// The one-way latency. It is random for each datagram, so datagrams can be reordered.
    pub latency: Spread<Duration>,
    /// Probability that a datagram is lost, 0 to 1.
    pub loss: f64,
    /// Probability that a datagram arrives twice, 0 to 1.
    pub duplicate: f64,
}

/// The behavior of each node's disk when no fault is active.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DiskSpeed {
    /// The range from which the duration of each fsync is chosen.
    pub sync: Spread<Duration>,
    /// The sector size in bytes. A power loss during a write destroys the whole sector, including its old data.
    pub sector: u64,
    /// The capacity in bytes.
    pub size: u64,
}

/// The default disk capacity, which no run can fill.
pub const DISK_UNLIMITED: u64 = u64::MAX;

/// The minimum disk capacity in bytes: enough for a node's initial files, plus a margin.
pub const DISK_MIN: u64 = 16 << 20;

/// The default sector size in bytes, typical of modern disks.
pub const SECTOR: u64 = 4096;

/// An inclusive range from which values are chosen at random. A fixed value has `min == max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Spread<T> {
    pub min: T,
    pub max: T,
}

impl<T: Copy> Spread<T> {
    /// Returns a range that contains only `value`.
    pub fn exactly(value: T) -> Self {
        Self { min: value, max: value }
    }
}

/// The maximum number of spare nodes.
pub const SPARES_MAX: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// The number of initial nodes, 1 to 7. They are named `n1`, `n2`, ….
    pub nodes: u64,
    /// The number of extra nodes that stay stopped until a step adds them to the cluster.
    pub spares: u64,
    /// The number of applied entries after which a Raft group takes a snapshot and compacts its log. A quarter as many
    /// entries are retained for slow followers.
    pub compact_after: u64,
    /// The limit on pending publishes for a queue on a node, in bytes. Above it, the node blocks the queue's
    /// publishers.
    pub backlog: u64,
    /// The memory limit for messages on each node, in bytes. Above it, publishers are blocked.
    pub memory: Option<u64>,
    /// How long a delivery may stay unsettled before the broker closes the channel. Zero disables the timeout.
    pub consumer_timeout: Duration,
}

/// The default of [`Cluster::consumer_timeout`].
pub const CONSUMER_TIMEOUT: Duration = warren_platform::defaults::CONSUMER_TIMEOUT;

/// The default of [`Cluster::backlog`], in bytes.
pub const BACKLOG: u64 = warren_platform::defaults::BACKLOG_MAX as u64;

impl Cluster {
    /// Returns the ids of the initial members, without the spares.
    pub fn node_ids(self) -> impl Iterator<Item = NodeId> {
        (1..=self.nodes).map(NodeId)
    }

    pub fn spare_ids(self) -> impl Iterator<Item = NodeId> {
        (self.nodes + 1..=self.nodes + self.spares).map(NodeId)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Queue {
    pub name: String,
    pub kind: QueueKind,
    /// Voting replicas: 1 up to the number of nodes.
    pub group_size: u64,
    pub rules: QueueRules,
    /// As the scenario has it. See [`Self::dead_letter_strategy`] for the one in effect.
    pub strategy: DeadLetterStrategy,
    /// Whether the queue may lose confirmed messages with the power of its nodes.
    pub may_lose_unsynced: bool,
    /// Its entries in the user's definitions, if they agree with `rules`. See [`Scenario::exported`].
    pub exported: Option<ExportedQueue>,
    /// Whether its delivery limit is the nodes' default, which no client declares. [`Scenario::on_releases`] sets it.
    pub has_default_limit: bool,
    /// How long it can hold back a returned message. [`Scenario::on_releases`] sets it.
    pub retry_delay: Duration,
}

impl Queue {
    /// Returns a queue without rules.
    pub fn new(name: String, kind: QueueKind, group_size: u64) -> Self {
        let strategy = DeadLetterStrategy::default();
        Self {
            name,
            kind,
            group_size,
            rules: QueueRules::default(),
            strategy,
            may_lose_unsynced: false,
            exported: None,
            has_default_limit: false,
            retry_delay: Duration::ZERO,
        }
    }

    pub fn is_stream(&self) -> bool {
        self.kind == QueueKind::Stream
    }

    /// Returns the strategy that is in effect on RabbitMQ. Warren forwards dead letters at least once with either.
    pub fn dead_letter_strategy(&self) -> DeadLetterStrategy {
        let has_destination = self.rules.dead_letters.is_some() || self.rules.letter_exchange.is_some();
        if has_destination { self.strategy } else { DeadLetterStrategy::AtMostOnce }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum QueueKind {
    /// RabbitMQ stores the queue on one node. Warren still replicates it.
    #[default]
    Classic,
    /// A classic queue that RabbitMQ mirrors to all nodes.
    Mirrored,
    /// Replicated by Raft.
    Quorum,
    /// A log with a replica on each node. Only RabbitMQ has it.
    Stream,
}

impl QueueKind {
    pub const ALL: [Self; 4] = [Self::Quorum, Self::Classic, Self::Mirrored, Self::Stream];

    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Classic => "classic",
            Self::Mirrored => "mirrored",
            Self::Stream => "stream",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }

    /// A mirrored queue is a classic queue with a policy.
    pub fn is_classic(self) -> bool {
        matches!(self, Self::Classic | Self::Mirrored)
    }

    /// Returns the value of `x-queue-type`.
    pub fn declared_name(self) -> &'static str {
        if self.is_classic() { Self::Classic.name() } else { self.name() }
    }
}

/// Selects the node that a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Assigns clients to nodes round-robin. After losing its connection, a client tries the next node.
    Spread,
    /// Connects to a node of the target, which is resolved at connection time.
    At(Target),
}

/// A group of identically configured publishers.
#[derive(Clone, Debug, PartialEq)]
pub struct Publishers {
    /// The clients are called `name-1`, `name-2`, ….
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Index into [`Scenario::exchanges`]; `None` is the default exchange.
    pub exchange: Option<usize>,
    /// The routing key and headers of the messages.
    pub routing: Routing,
    /// The per-message TTL.
    pub expires: Option<Duration>,
    /// How long a delayed exchange holds each message before routing it.
    pub delay: Option<Duration>,
    /// Whether messages carry properties and headers, which must arrive as they were sent.
    pub properties: bool,
    /// The message priority. With `properties`, messages get a generated priority instead.
    pub priority: u8,
    /// Whether the broker returns unroutable messages.
    pub mandatory: bool,
    /// Whether each client declares the queue whenever it opens a channel.
    pub declare: bool,
    /// Whether publisher confirms are on.
    pub confirms: bool,
    /// Whether each message is published in a transaction instead of with a confirm.
    pub transactions: bool,
    /// Whether the routing key is in a BCC header.
    pub bcc: bool,
    /// How many channels each client's connection has.
    pub channels: u32,
    /// Messages per virtual second, per client.
    pub rate: f64,
    /// The maximum number of messages that each client publishes. `None` is unlimited.
    pub messages: Option<u64>,
    /// The range from which each body size is chosen, in bytes.
    pub body: Spread<u64>,
    /// The maximum number of unconfirmed publishes. With 1, the client waits for each confirm.
    pub in_flight: u32,
    /// Whether a publish is sent again after a nack or an unknown outcome.
    pub retry: bool,
    /// When publishing starts, relative to the start of the load.
    pub start: Option<Duration>,
    /// The time over which the publish rate ramps up from 10% to 100% of `rate`.
    pub ramp: Option<Duration>,
    /// When publishing stops, relative to the start of the load. `None` means at the end of the load.
    pub until: Option<Duration>,
    pub node: Placement,
}

/// A group of identically configured consumers.
#[derive(Clone, Debug, PartialEq)]
pub struct Consumers {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Whether each client declares the queue whenever it opens a channel.
    pub declare: bool,
    pub ack: AckMode,
    /// The maximum number of unacked deliveries per consumer. 0 is unlimited.
    pub prefetch: u16,
    /// The processing time between a delivery and its ack, chosen at random for each delivery.
    pub work: Spread<Duration>,
    /// The fraction of first deliveries that is nacked with requeue, 0 to 1.
    pub requeue: f64,
    /// The fraction of first deliveries that is rejected without requeue, 0 to 1.
    pub reject: f64,
    /// The fraction of poison messages, which are requeued on every delivery, 0 to 1.
    pub poison: f64,
    /// When the consumers stop, relative to the start of the load. `None` means at the final drain.
    pub until: Option<Duration>,
    /// How many channels each client's connection has, with a consumer on each.
    pub channels: u32,
    /// Additional queues that each channel consumes from, as indices into [`Scenario::queues`]. The channel's consumers
    /// then share one `prefetch` limit.
    pub also: Vec<usize>,
    pub habits: ConsumerBehavior,
    pub node: Placement,
}

/// A group of identically configured clients that poll with `basic.get`.
#[derive(Clone, Debug, PartialEq)]
pub struct Getters {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Whether each client declares the queue whenever it opens a channel.
    pub declare: bool,
    /// `basic.get` calls per virtual second, per client.
    pub rate: f64,
    pub ack: AckMode,
    /// When polling stops, relative to the start of the load. `None` means at the final drain.
    pub until: Option<Duration>,
    pub node: Placement,
}

/// A group of clients that change queues and bindings while other clients use them.
#[derive(Clone, Debug, PartialEq)]
pub struct Admins {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Index into [`Scenario::exchanges`], for requests that bind or unbind.
    pub exchange: Option<usize>,
    /// Requests per virtual second, per client.
    pub rate: f64,
    /// The requests that each client sends in a loop. Never empty.
    pub requests: Vec<Request>,
    /// When the requests stop, relative to the start of the load. `None` means at the end of the load.
    pub until: Option<Duration>,
    pub node: Placement,
}

/// A request that an admin client sends to the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Request {
    Declare,
    Delete,
    DeleteIfEmpty,
    DeleteIfUnused,
    Purge,
    Bind,
    Unbind,
    DeleteExchange,
    /// Declares the exchange and restores its initial bindings.
    DeclareExchange,
}

impl Request {
    pub const ALL: [Self; 9] = [
        Self::Declare,
        Self::Delete,
        Self::DeleteIfEmpty,
        Self::DeleteIfUnused,
        Self::Purge,
        Self::Bind,
        Self::Unbind,
        Self::DeleteExchange,
        Self::DeclareExchange,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Declare => "declare",
            Self::Delete => "delete",
            Self::DeleteIfEmpty => "delete-if-empty",
            Self::DeleteIfUnused => "delete-if-unused",
            Self::Purge => "purge",
            Self::Bind => "bind",
            Self::Unbind => "unbind",
            Self::DeleteExchange => "delete-exchange",
            Self::DeclareExchange => "declare-exchange",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|request| request.name() == name)
    }

    /// Returns whether this request can delete a queue.
    pub(crate) fn deletes(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteIfEmpty | Self::DeleteIfUnused)
    }

    /// Returns whether this request changes bindings.
    pub(crate) fn binds(self) -> bool {
        matches!(self, Self::Bind | Self::Unbind | Self::DeleteExchange | Self::DeclareExchange)
    }
}

/// A group of clients that use a queue with one message as a lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Lockers {
    pub name: String,
    pub count: u32,
    /// The lock queue, as an index into [`Scenario::queues`]. Only lockers use it.
    pub queue: usize,
    pub take: AcquireMode,
    /// How long a client holds the lock.
    pub hold: Spread<Duration>,
    /// The delay between attempts to acquire the lock with `basic.get`.
    pub retry: Spread<Duration>,
    pub node: Placement,
}

/// How a locker receives the message that represents the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcquireMode {
    /// Polls with `basic.get` until the message is available.
    Get,
    /// Subscribes with a prefetch of 1.
    Consume,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckMode {
    Manual,
    /// `no-ack`: the broker settles a message when it sends it.
    Auto,
}

/// One step of the timeline.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// The name by which [`Trigger::Finished`] refers to the step.
    pub name: Option<String>,
    /// 1-based position in the file.
    pub number: u32,
    /// 1-based line in the file.
    pub line: u32,
    /// The step's byte range in [`Scenario::text`].
    pub span: Range<usize>,
    /// The start time, relative to the start of the load or to the trigger.
    pub at: Spread<Duration>,
    /// The condition that the step waits for before the delay `at` starts.
    pub trigger: Option<Trigger>,
    /// The schedule on which the step repeats, if any.
    pub repeat: Option<Repeat>,
    /// The duration (`for` in the file). With `None`, the fault lasts until a `heal`, a `restart` or the end of the
    /// load.
    pub lasts: Option<Spread<Duration>>,
    /// Whether the run can pass even if this step has no effect.
    pub may_miss: bool,
    /// Whether the timeline ends with this step.
    pub is_last: bool,
    /// Whether the fault lasts for its whole duration, even past the end of the load.
    pub outlasts_load: bool,
    /// The fault ends early when a message has been retried this often through the broker.
    pub max_retries: Option<u64>,
    pub action: Action<Vec<Target>>,
}

impl Step {
    /// Returns whether the step's fault or trigger refers to the user's application.
    pub(crate) fn needs_application(&self) -> bool {
        let has_its_trigger = self.trigger.as_ref().and_then(Trigger::of_application).is_some();
        matches!(self.action, Action::Process(_)) || has_its_trigger || self.outlasts_load
    }
}
