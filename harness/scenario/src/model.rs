//! A scenario that has been checked: every name resolved, every number in range.
//!
//! Names of queues are indices into [`Scenario::queues`] from here on; durations are virtual time; bodies are bytes.

use std::{ops::Range, time::Duration};

use ferret_history::QueueRules;
use warren_platform::{NodeId, Sabotage};

use super::{Action, Exchange, Expect, Habits, Repeat, Repro, Routing, Swarm, Target, Trigger};

/// A scenario, ready to be run with any seed.
#[derive(Clone, Debug, PartialEq)]
pub struct Scenario {
    pub name: String,
    pub description: String,
    pub tags: Vec<String>,
    /// The file, as it was named on the command line.
    pub path: String,
    /// The file's text.
    pub text: String,
    /// The planted bug that the scenario itself switches on.
    pub sabotage: Option<Sabotage>,
    /// A planted bug of the kind that the scenario is about; it is off unless asked for, and the run must find it.
    pub matching_sabotage: Option<Sabotage>,
    pub run: Run,
    pub cluster: Cluster,
    /// The older Warren that its nodes begin with: see [`ferret_run::Release`].
    pub from: Option<String>,
    /// Lines for the `rabbitmq.conf` of nodes that run RabbitMQ.
    pub rabbitmq_conf: String,
    /// At least one.
    pub queues: Vec<Queue>,
    pub exchanges: Vec<Exchange>,
    pub publishers: Vec<Publishers>,
    pub consumers: Vec<Consumers>,
    pub getters: Vec<Getters>,
    pub lockers: Vec<Lockers>,
    pub subscribers: Vec<super::Subscribers>,
    pub admins: Vec<Admins>,
    /// In the order of the file, which need not be that of time: see [`Scenario::draw`].
    pub steps: Vec<Step>,
    /// What is drawn into the timeline, for each seed anew: see [`Scenario::drawn_by_swarm`].
    pub swarm: Option<Swarm>,
    pub expect: Expect,
    /// What the file reproduces, if it was written for that.
    pub repro: Option<Repro>,
}

/// The longest name that a scenario, a queue or a group of clients may have.
pub const NAME_BYTES_MAX: usize = 100;

/// How long, how often, and in which weather.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    /// Clients publish for this long; then faults are healed, the queues are drained, the history is judged.
    pub duration: Duration,
    /// The most that the final drain may take.
    pub drain: Duration,
    pub seeds: Seeds,
    /// The resolution of virtual time: how far the simulation steps at once.
    pub tick: Duration,
    pub client: ClientKind,
    pub net: Net,
    pub disk: DiskSpeed,
    /// How often Warren's chaos points take their turns: a factor to their likelihoods; 0 is never.
    pub chaos: f64,
    /// After the last fault is healed, the time within which all must be well again.
    pub liveness: Duration,
    /// A publish without an answer for this long has an unknown outcome.
    pub publish_timeout: Duration,
}

/// The seeds that a scenario runs with unless the command line names others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seeds {
    pub from: u64,
    /// At least 1.
    pub count: u64,
}

impl Seeds {
    pub fn iter(self) -> impl Iterator<Item = u64> {
        (0..self.count).map(move |offset| self.from.wrapping_add(offset))
    }
}

/// The client library that the workload speaks through.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClientKind {
    /// Ferret's own thin client: full speed, recorded at frame level.
    Native,
    /// The unmodified `lapin` crate, in lock-step.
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
    /// Drawn for each datagram, so datagrams overtake each other.
    pub latency: Spread<Duration>,
    /// Probability that a datagram is lost, 0 to 1.
    pub loss: f64,
    /// Probability that a datagram arrives twice, 0 to 1.
    pub duplicate: f64,
}

/// Every node's disk while nothing is wrong with it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DiskSpeed {
    /// How long one sync takes, drawn for each.
    pub sync: Spread<Duration>,
    /// Bytes that are lost together when the power fails while they are written: the new and the old.
    pub sector: u64,
    /// Bytes that it holds.
    pub size: u64,
}

/// What a disk holds unless a scenario says so: more than any run writes.
pub const BOUNDLESS: u64 = u64::MAX;

/// A node needs its first files, with some to spare.
pub const DISK_MIN: u64 = 16 << 20;

/// The sector size of most disks of today, in bytes.
pub const SECTOR: u64 = 4096;

/// A closed interval to draw from; a single value has both ends equal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spread<T> {
    pub min: T,
    pub max: T,
}

impl<T: Copy> Spread<T> {
    /// Always `value`.
    pub fn exactly(value: T) -> Self {
        Self { min: value, max: value }
    }
}

/// The most nodes that can wait to be added.
pub const SPARES_MAX: u64 = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cluster {
    /// 1 to 7. Nodes are called `n1`, `n2`, ….
    pub nodes: u64,
    /// Nodes beyond those, which do not run and are no members until a step adds them.
    pub spares: u64,
    /// Applied entries after which a group's log is cut behind a snapshot; a quarter as many stay for slow followers.
    pub compact_after: u64,
    /// Bytes that may wait for a queue at a node before the node stops the queue's publishers.
    pub backlog: u64,
    /// Bytes that messages may take of a node's memory before publishers have to wait, if there is a limit.
    pub memory: Option<u64>,
    /// How long a client may keep a message before its channel is closed; zero: for ever.
    pub consumer_timeout: Duration,
}

/// The same unless the file says otherwise.
pub const CONSUMER_TIMEOUT: Duration = warren_platform::defaults::CONSUMER_TIMEOUT;

/// The backlog of a cluster whose file names none, in bytes.
pub const BACKLOG: u64 = warren_platform::defaults::BACKLOG_MAX as u64;

impl Cluster {
    /// Those that begin the cluster.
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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueKind {
    /// Replicated by Raft.
    Quorum,
    /// On one node, as RabbitMQ has it. Warren replicates it all the same.
    Classic,
    /// A classic queue that RabbitMQ mirrors to all nodes.
    Mirrored,
}

impl QueueKind {
    pub const ALL: [Self; 3] = [Self::Quorum, Self::Classic, Self::Mirrored];

    pub fn name(self) -> &'static str {
        match self {
            Self::Quorum => "quorum",
            Self::Classic => "classic",
            Self::Mirrored => "mirrored",
        }
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.name() == name)
    }
}

/// Where a client connects to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placement {
    /// Clients are dealt out over the nodes in turn; after a loss, the next node is tried.
    Spread,
    /// To a node that the target names at the moment of connecting.
    At(Target),
}

/// A group of equal publishers.
#[derive(Clone, Debug, PartialEq)]
pub struct Publishers {
    /// The clients are called `name-1`, `name-2`, ….
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Index into [`Scenario::exchanges`]; `None` is the default exchange.
    pub exchange: Option<usize>,
    /// What the exchange routes their messages by.
    pub routing: Routing,
    /// How long their messages live.
    pub expires: Option<Duration>,
    /// How long the exchange is to keep them first.
    pub delay: Option<Duration>,
    /// Whether messages carry properties and headers, which must arrive as they were sent.
    pub properties: bool,
    /// The priority of their messages; those with `properties` have one of their own.
    pub priority: u8,
    /// Whether what cannot be routed comes back.
    pub mandatory: bool,
    /// Whether each client declares the queue whenever it opens a channel.
    pub declare: bool,
    /// Whether publisher confirms are on.
    pub confirms: bool,
    /// Whether each message is a transaction instead.
    pub transactions: bool,
    /// Whether the routing key is in a BCC header.
    pub bcc: bool,
    /// How many channels each client's connection has.
    pub channels: u32,
    /// Messages per virtual second, each.
    pub rate: f64,
    /// The most messages that each of them publishes, whatever is left of the load; `None` is no limit.
    pub messages: Option<u64>,
    /// Bytes per message, drawn for each.
    pub body: Spread<u64>,
    /// The most publishes without an outcome at a time; 1 publishes in lock-step.
    pub in_flight: u32,
    /// Whether a publish of unknown outcome is tried again, as a new attempt.
    pub retry: bool,
    /// So long into the load they begin.
    pub start: Option<Duration>,
    /// For so long from then on their rate grows, from a tenth to the whole.
    pub ramp: Option<Duration>,
    /// So long into the load they stop; `None`: they work to its end.
    pub until: Option<Duration>,
    pub node: Placement,
}

/// A group of equal consumers.
#[derive(Clone, Debug, PartialEq)]
pub struct Consumers {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Whether each client declares the queue whenever it opens a channel.
    pub declare: bool,
    pub ack: AckMode,
    /// Unacknowledged deliveries that the broker may have under way to one consumer; 0 is unlimited.
    pub prefetch: u16,
    /// Time from a delivery to its ack, drawn for each.
    pub work: Spread<Duration>,
    /// The fraction of first deliveries that is nacked with requeue, 0 to 1.
    pub requeue: f64,
    /// The fraction of first deliveries that is rejected for good, 0 to 1.
    pub reject: f64,
    /// The fraction of messages that nobody can process: they are put back each time, 0 to 1.
    pub poison: f64,
    /// So long into the load they stop; `None`: they work until the drain.
    pub until: Option<Duration>,
    /// How many channels each client's connection has, with a consumer on each.
    pub channels: u32,
    /// Indices into [`Scenario::queues`]: each channel consumes from these as well, and `prefetch` is for all of its
    /// consumers together.
    pub also: Vec<usize>,
    pub habits: Habits,
    pub node: Placement,
}

/// A group of equal clients that poll with `basic.get`.
#[derive(Clone, Debug, PartialEq)]
pub struct Getters {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Whether each client declares the queue whenever it opens a channel.
    pub declare: bool,
    /// Gets per virtual second, each.
    pub rate: f64,
    pub ack: AckMode,
    /// So long into the load they stop; `None`: they work until the drain.
    pub until: Option<Duration>,
    pub node: Placement,
}

/// A group of equal clients that change queues and bindings while others use them.
#[derive(Clone, Debug, PartialEq)]
pub struct Admins {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`].
    pub queue: usize,
    /// Index into [`Scenario::exchanges`], for requests that bind or unbind.
    pub exchange: Option<usize>,
    /// Requests per virtual second, each.
    pub rate: f64,
    /// One after the other, over and over. At least one.
    pub requests: Vec<Request>,
    /// So long into the load they ask for changes; `None`: to its end.
    pub until: Option<Duration>,
    pub node: Placement,
}

/// What an admin asks of the broker.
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
    /// With all bindings that it had at the start.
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

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|request| request.name() == name)
    }

    /// Whether it may take a queue away.
    pub fn deletes(self) -> bool {
        matches!(self, Self::Delete | Self::DeleteIfEmpty | Self::DeleteIfUnused)
    }

    /// Whether it is about bindings.
    pub fn binds(self) -> bool {
        matches!(self, Self::Bind | Self::Unbind | Self::DeleteExchange | Self::DeclareExchange)
    }
}

/// A group of equal clients that use a queue of one message as a lock.
#[derive(Clone, Debug, PartialEq)]
pub struct Lockers {
    pub name: String,
    pub count: u32,
    /// Index into [`Scenario::queues`]; nobody but lockers uses that queue.
    pub queue: usize,
    pub take: Take,
    /// From taking the lock to giving it back.
    pub hold: Spread<Duration>,
    /// The pause before the next try, for those that take it with gets.
    pub retry: Spread<Duration>,
    pub node: Placement,
}

/// How a locker takes the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Take {
    /// With `basic.get`, again and again until it is there.
    Get,
    /// Through a consumer with a prefetch of 1.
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
    /// 1-based position in the file.
    pub number: u32,
    /// 1-based line in the file.
    pub line: u32,
    /// The step's bytes in [`Scenario::text`].
    pub span: Range<usize>,
    /// Since the start of the load, or since the trigger.
    pub at: Spread<Duration>,
    /// What it waits for before that.
    pub trigger: Option<Trigger>,
    /// It is done again and again.
    pub repeat: Option<Repeat>,
    /// `for`: how long it lasts. Without it, until a later step (`heal`, `restart`) or the end of the load.
    pub lasts: Option<Spread<Duration>>,
    /// The step may turn out to have had no effect.
    pub may_miss: bool,
    pub action: Action<Vec<Target>>,
}
