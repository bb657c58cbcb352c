//! The faults that an exploration tries, which are the columns of its matrix.

use crate::Situation::{self, *};

/// The fault of a failure point.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum PointFault {
    KillBefore,
    KillAfter,
    KillLater,
    Reset,
    LoseConfirm,
    LoseAck,
    Nack,
    Block,
    Cancel,
    Stop,
    KillNode,
    LoseRequest,
    LoseReply,
    DelayReply,
    FailRequest,
    Hold,
    KillServer,
    KillServerLong,
    Situation(Situation),
    /// A fault at a step of the broker.
    Node(NodeFault),
}

/// The faults that an exploration of the broker tries on the node that has made a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum NodeFault {
    PowerLoss,
    Kill,
    Partition,
    DiskStall,
    KillErlangProcess,
}

impl NodeFault {
    /// In the order of their columns.
    pub const ALL: [Self; 5] = [Self::PowerLoss, Self::Kill, Self::Partition, Self::DiskStall, Self::KillErlangProcess];

    /// Each name differs from those of an application's faults.
    fn name(self) -> &'static str {
        match self {
            Self::PowerLoss => "power loss of node",
            Self::Kill => "kill of node",
            Self::Partition => "partition",
            Self::DiskStall => "disk-stall",
            Self::KillErlangProcess => "kill-erlang-process",
        }
    }

    fn description(self) -> &'static str {
        match self {
            Self::PowerLoss => "the node loses power and its unsynced writes, and starts again after a second",
            Self::Kill => "the node is killed, and starts again after a second",
            Self::Partition => "the node is cut off from the others, until they have had time to elect a leader",
            Self::DiskStall => "the node's fsyncs hang for 3 s",
            Self::KillErlangProcess => {
                "the Erlang process that made the step is killed, and its supervisor restarts it"
            }
        }
    }
}

impl PointFault {
    /// The faults at AMQP events. The first two are also tried at requests.
    const OF_EVENTS: [Self; 11] = [
        Self::KillBefore,
        Self::KillAfter,
        Self::KillLater,
        Self::Reset,
        Self::LoseConfirm,
        Self::LoseAck,
        Self::Nack,
        Self::Block,
        Self::Cancel,
        Self::Stop,
        Self::KillNode,
    ];

    /// The faults that only a request has, in the order of their columns.
    pub const OF_REQUESTS: [Self; 7] = [
        Self::LoseRequest,
        Self::LoseReply,
        Self::DelayReply,
        Self::FailRequest,
        Self::Hold,
        Self::KillServer,
        Self::KillServerLong,
    ];

    pub fn all() -> impl Iterator<Item = Self> {
        Self::of_applications().chain(NodeFault::ALL.map(Self::Node))
    }

    pub fn of_applications() -> impl Iterator<Item = Self> {
        Self::OF_EVENTS.into_iter().chain(Situation::ALL.map(Self::Situation)).chain(Self::OF_REQUESTS)
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::all().find(|fault| fault.name() == name)
    }

    /// Returns whether the fault kills the process whose event or request triggers it.
    pub fn kills_client(self) -> bool {
        matches!(self, Self::KillBefore | Self::KillAfter | Self::KillLater)
    }

    /// Returns the name that users read. It is the key of the step, with a qualifier if several faults share that key.
    pub fn name(self) -> &'static str {
        match self {
            Self::KillBefore => "kill before",
            Self::KillAfter => "kill after",
            Self::KillLater => "kill later",
            Self::Reset => "reset",
            Self::LoseConfirm => "lose-confirm",
            Self::LoseAck => "lose-ack",
            Self::Nack => "nack",
            Self::Block => "block",
            Self::Cancel => "cancel",
            Self::Stop => "stop",
            Self::KillNode => "kill node",
            Self::LoseRequest => "lose-request",
            Self::LoseReply => "lose-reply",
            Self::DelayReply => "delay-reply",
            Self::FailRequest => "fail-request",
            Self::Hold => "hold",
            Self::KillServer => "kill server",
            Self::KillServerLong => "kill server 5s",
            Self::Situation(Outage) => "refuse",
            Self::Situation(LongOutage) => "long refuse",
            Self::Situation(Silence) => "black-hole",
            Self::Situation(Balancer) => "close-on-accept",
            Self::Situation(NoDns) => "fail-dns",
            Self::Situation(SecondCut) => "second reset",
            Self::Situation(Forgotten) => "forget",
            Self::Situation(SlowJob) => "slow job",
            Self::Situation(Deploy) => "deploy",
            Self::Situation(PowerLoss) => "power-loss",
            Self::Situation(LongNack) => "long nack",
            Self::Situation(LongBlock) => "long block",
            Self::Situation(BlockedCut) => "blocked reset",
            Self::Situation(SlowQueue) => "delay-publish",
            Self::Situation(NoConfirm) => "long delay-publish",
            Self::Situation(HalfOpen) => "client reset",
            Self::Situation(OldConnection) => "late refuse",
            Self::Situation(NodeDown) => "long kill node",
            Self::Situation(ServerDown) => "kill server 30s",
            Self::Situation(LongServerDown) => "long kill server",
            Self::Situation(ServerErrors) => "long fail-request",
            Self::Node(fault) => fault.name(),
        }
    }

    /// Returns the text for a legend.
    pub fn description(self) -> &'static str {
        match self {
            Self::KillBefore => "the process is killed before its frame or request is forwarded",
            Self::KillAfter => "the process is killed just after the event",
            Self::KillLater => "the process is killed during the work that follows the event",
            Self::Reset => "the connections break; a publish is lost with them, and a delivery arrives first",
            Self::LoseConfirm => "the connection breaks before the confirm arrives",
            Self::LoseAck => "the connection breaks before the ack reaches the broker",
            Self::Nack => "the broker refuses the message",
            Self::Block => "the broker blocks the connection for a second",
            Self::Cancel => "the broker cancels the consumer",
            Self::Stop => "the process gets SIGTERM during the work",
            Self::KillNode => "the node of the connection is killed for a second",
            Self::LoseRequest => "the connection breaks before the request arrives",
            Self::LoseReply => "the connection breaks after the request took effect, before its reply",
            Self::DelayReply => "the reply comes after the client's timeout, or after 35 s",
            Self::FailRequest => "the server answers with an error such as 503, a deadlock or LOADING",
            Self::Hold => "the request waits while other work goes on",
            Self::KillServer => "the server is killed and restarts at once",
            Self::KillServerLong => "the server is down for 5 s",
            Self::Situation(Outage) => "the connections break, and new ones are refused for 30 s",
            Self::Situation(LongOutage) => "the connections break, and new ones are refused for 5 min",
            Self::Situation(Silence) => "no data passes for 4 min, so heartbeats time out",
            Self::Situation(Balancer) => "the connections break, and for 12 s each new one is accepted and closed",
            Self::Situation(NoDns) => "the connections break, and for 12 s no host name resolves",
            Self::Situation(SecondCut) => "the connection breaks, and again during or just after the reconnect",
            Self::Situation(Forgotten) => "the network forgets the idle connection, without a sign to the process",
            Self::Situation(SlowJob) => {
                "a hold or a disk-stall makes a job outlast a reset, a consumer-timeout or three heartbeats"
            }
            Self::Situation(Deploy) => "a new process starts, and the old one gets SIGTERM at once or after 2 s",
            Self::Situation(PowerLoss) => {
                "the process, or a server, loses power and its unsynced writes just after an ack or a publish"
            }
            Self::Situation(LongNack) => "the broker refuses every message for 3 s",
            Self::Situation(LongBlock) => "the broker blocks the connection for 30 s",
            Self::Situation(BlockedCut) => "the connection breaks while the broker blocks it",
            Self::Situation(NoConfirm) => "one publish gets no confirm for minutes, on a healthy connection",
            Self::Situation(SlowQueue) => {
                "a later publish to another queue is confirmed first, with and without a reset"
            }
            Self::Situation(HalfOpen) => {
                "only the client's side of each connection ends, and the broker waits for its heartbeat timeout"
            }
            Self::Situation(OldConnection) => {
                "the connections break when they are old, and new ones are refused for 2 s"
            }
            Self::Situation(NodeDown) => "one node is down for 5 min, while the others serve",
            Self::Situation(ServerDown) => "the server is down for 30 s",
            Self::Situation(LongServerDown) => "the server is down for 5 min",
            Self::Situation(ServerErrors) => "the server answers each request with an error for 5 min",
            Self::Node(fault) => fault.description(),
        }
    }
}

impl PointFault {
    /// Returns the name in the JSON field `fault` and in JUnit cases. It must not change.
    pub fn alias(self) -> &'static str {
        use Situation::*;

        match self {
            Self::KillBefore => "crash before",
            Self::KillAfter => "crash after",
            Self::KillLater => "crash later",
            Self::Reset | Self::LoseConfirm | Self::LoseAck => "cut",
            Self::Nack => "nack",
            Self::Block => "block",
            Self::Cancel => "cancel",
            Self::Stop => "stop",
            Self::KillNode => "node",
            Self::LoseRequest => "lose request",
            Self::LoseReply => "lose reply",
            Self::DelayReply => "late reply",
            Self::FailRequest => "error",
            Self::Hold => "hold",
            Self::KillServer => "restart",
            Self::KillServerLong => "down",
            Self::Situation(Outage) => "outage",
            Self::Situation(LongOutage) => "long outage",
            Self::Situation(Silence) => "silence",
            Self::Situation(Balancer) => "balancer",
            Self::Situation(NoDns) => "no DNS",
            Self::Situation(SecondCut) => "second cut",
            Self::Situation(Forgotten) => "idle cut",
            Self::Situation(SlowJob) => "slow job",
            Self::Situation(Deploy) => "deploy",
            Self::Situation(PowerLoss) => "power loss",
            Self::Situation(LongNack) => "long nack",
            Self::Situation(LongBlock) => "long block",
            Self::Situation(BlockedCut) => "blocked cut",
            Self::Situation(SlowQueue) => "slow queue",
            Self::Situation(NoConfirm) => "no confirm",
            Self::Situation(HalfOpen | OldConnection | NodeDown | ServerDown | LongServerDown | ServerErrors)
            | Self::Node(_) => self.name(),
        }
    }

    /// Returns the last part of the name of a run's folder.
    pub fn slug(self) -> String {
        self.alias().replace(' ', "-")
    }
}
