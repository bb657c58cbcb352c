//! The actions that a timeline step can perform, and their targets.

use std::time::Duration;

use super::{
    Spread,
    application::ProcessAction,
    faults::{
        Fault, client, clock, cluster, disk, frames, network, process,
        runbook::{self, RunbookLine},
    },
};

/// The action of a timeline step. `N` is the target type: [`super::Target`]s as written in the file, or
/// [`super::DrawnTarget`]s after the random choices are made.
#[derive(Clone, Debug, PartialEq)]
pub enum Action<N> {
    Partition(Partition<N>),
    /// Datagrams from each `from` to each `to` are dropped; the other direction works.
    OneWay {
        from: N,
        to: N,
    },
    /// Kills the process immediately. The machine keeps running, so unsynced writes survive.
    Kill {
        node: N,
    },
    /// The machine loses power. Unsynced data is lost.
    PowerLoss {
        node: N,
    },
    /// Disk operations do not return until the step ends.
    DiskStall {
        node: N,
        what: StallScope,
    },
    /// Adds a random delay from the range `sync` to each fsync.
    DiskSlow {
        node: N,
        sync: Spread<Duration>,
    },
    /// Established connections are reset.
    Reset(Reset<N>),
    /// Suspends the process, like SIGSTOP. None of its tasks is polled.
    Pause {
        node: N,
    },
    /// Ends all active faults and starts the nodes that are down.
    Heal,
    /// Starts nodes that a kill or a power loss took down.
    Restart {
        node: N,
    },
    /// Impairs the links from each `from` node to each `to` node. The reverse direction is unaffected.
    Weather {
        from: N,
        to: N,
        weather: LinkFault,
    },
    /// Each `from` node drops the fraction `share` of its frames for each `to` node. The connections stay open.
    FrameLoss {
        from: N,
        to: N,
        share: f64,
    },
    /// Silently drops all traffic to and from these nodes, including client traffic.
    BlackHole {
        node: N,
    },
    /// Repeatedly isolates these nodes for half of `period`, then reconnects them for the other half.
    Flap {
        isolate: N,
        period: Duration,
    },
    /// Restarts the nodes one at a time. Each node is killed or stopped, and is started again after `down`.
    RollingRestart {
        node: N,
        down: Duration,
        /// The time between starting one node and stopping the next.
        pause: Duration,
        /// Whether each node shuts down gracefully instead of being killed.
        stop: bool,
    },
    /// The machine loses power and restarts with an empty disk.
    Wipe {
        node: N,
        /// Whether Ferret then replaces the node as an operator of RabbitMQ would.
        replace: bool,
    },
    /// Injects a CPU, disk or clock fault into the node's machine.
    Trouble {
        node: N,
        trouble: MachineFault,
    },
    /// Injects a fault into every client of the named group.
    Client {
        client: String,
        trouble: ClientFault,
    },
    /// An operator asks the cluster to change its members, or a queue's leader or voters.
    Operate {
        node: N,
        admin_action: AdminAction,
    },
    /// An operator runs a line with RabbitMQ's tools on the machine of this node.
    Runbook {
        node: N,
        line: RunbookLine,
    },
    /// A fault of one of the application's processes, or of its connections. The workload injects it, not the backend.
    Process(ProcessAction),
}

/// An operator's request to the cluster. Queues are indices into [`super::Scenario::queues`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdminAction {
    /// Makes the node the leader of the queue.
    TransferLeader { queue: usize },
    /// Promotes the node from learner to voter of the queue.
    Grow { queue: usize },
    /// Removes the node from the voters of the queue.
    Shrink { queue: usize },
    /// Starts a spare node and adds it to the cluster.
    AddMember,
    /// Removes the node from the cluster permanently.
    RemoveMember,
}

impl AdminAction {
    /// Returns the affected queue, or `None` for a change of cluster membership.
    pub fn queue(self) -> Option<usize> {
        match self {
            Self::TransferLeader { queue } | Self::Grow { queue } | Self::Shrink { queue } => Some(queue),
            Self::AddMember | Self::RemoveMember => None,
        }
    }

    /// Returns this request with its queue replaced by `queue`.
    #[must_use]
    pub fn with_queue(self, queue: usize) -> Self {
        match self {
            Self::TransferLeader { .. } => Self::TransferLeader { queue },
            Self::Grow { .. } => Self::Grow { queue },
            Self::Shrink { .. } => Self::Shrink { queue },
            Self::AddMember | Self::RemoveMember => self,
        }
    }
}

/// An impairment of the datagrams on a network link.
#[derive(Clone, Debug, PartialEq)]
pub enum LinkFault {
    /// Extra latency, chosen at random from this range for each datagram.
    Latency(Spread<Duration>),
    /// The probability (0 to 1) that a datagram is dropped, in addition to the baseline loss.
    Loss(f64),
    /// The probability (0 to 1) that a datagram is duplicated, in addition to the baseline duplication.
    Duplicate(f64),
    /// Delays the fraction `share` of datagrams by `delay`, so that later datagrams overtake them.
    Reorder {
        share: f64,
        delay: Spread<Duration>,
    },
    Bandwidth {
        bytes_per_second: u64,
        queue_bytes: u64,
    },
}

/// A CPU, disk or clock fault on a node's machine.
#[derive(Clone, Debug, PartialEq)]
pub enum MachineFault {
    /// Each poll of a task occupies the CPU for the duration `poll`.
    SlowCpu {
        poll: Duration,
    },
    DiskError(DiskError),
    /// Flips `bits` bits in synced data.
    BitRot {
        bits: u64,
    },
    /// The next `writes` fsyncs each write a sector to the wrong offset.
    Misdirect {
        writes: u64,
    },
    /// Shifts the wall clock by `by_nanos` nanoseconds.
    ClockJump {
        by_nanos: i64,
    },
    /// The wall clock, the monotonic clock and timers run fast by `gain` parts per million (slow if negative).
    ClockDrift {
        gain: i32,
    },
    /// Stops the wall clock. Unless `wall_only` is set, the monotonic clock and timers stop too.
    ClockFreeze {
        wall_only: bool,
    },
    /// Deletes a random file whose name starts with `prefix`.
    LoseFile {
        prefix: String,
    },
    /// Copies the data folder for a later [`MachineFault::Restore`].
    BackUp,
    /// The machine loses power, and its data folder is replaced with the latest copy.
    Restore,
    /// Another process occupies `bytes` bytes of the disk.
    DiskFill {
        bytes: u64,
    },
    /// The machine loses power shortly after it creates, renames, truncates or removes a file.
    AimedPowerLoss,
    /// An operator takes the node out of service for maintenance.
    Drain,
    /// Kills the Erlang process that has made the step of the trigger.
    KillErlangProcess,
}

impl MachineFault {
    /// Returns whether this fault destroys synced data.
    pub fn loses_data(&self) -> bool {
        matches!(self, Self::BitRot { .. } | Self::Misdirect { .. } | Self::LoseFile { .. } | Self::Restore)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskError {
    /// Each fsync fails with `EIO` and discards the pending writes.
    Sync,
    /// Reads fail with `EIO`.
    Read,
    /// Writes fail with `ENOSPC`.
    NoSpace,
}

#[derive(Clone, Debug, PartialEq)]
pub enum ClientFault {
    /// Each poll of the client occupies its CPU for the duration `poll`, so the client reads and settles late.
    Slow { poll: Duration },
    /// Kills the client processes without an AMQP close handshake. They restart when the step ends.
    Crash,
    /// Breaks all connections of the group at the interval `every`.
    Churn { every: Duration },
    /// Closes the publishers' channels at the interval `every`, right after a publish that is still unconfirmed.
    ChannelClose { how: ChannelEnd, every: Duration },
    /// Publishers ignore `connection.blocked` and their own in-flight limit.
    IgnoreFlow,
}

/// How the `channel-close` fault closes a publisher's channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelEnd {
    /// The client closes the channel and reopens it on the same connection.
    Clean,
    /// The client refers to a missing queue, so the broker closes the channel and discards later frames on it. The
    /// client reopens the channel on the same connection.
    Error,
    /// The client closes the channel in the middle of a message. This violates AMQP, so the broker must close the
    /// connection.
    Half,
}

impl ChannelEnd {
    pub const ALL: [Self; 3] = [Self::Clean, Self::Error, Self::Half];

    /// Returns the name used in scenario files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Clean => "clean",
            Self::Error => "error",
            Self::Half => "half",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|end| end.name() == name)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub enum Partition<N> {
    /// Cuts these nodes off, as one group, from the other nodes. Clients still reach every node.
    Isolate(N),
    /// No datagram passes between nodes of different parts.
    Halves(Vec<N>),
    /// Splits the other nodes into two halves that cannot reach each other. The given nodes reach both halves.
    Bridge(N),
    /// Arranges the nodes in a ring where only nearby nodes are connected, so each node reaches a different majority.
    Ring,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Reset<N> {
    /// Resets all client and peer connections of these nodes.
    Node(N),
    /// Resets all connections of the named client group.
    Client(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StallScope {
    /// Only fsyncs stall.
    Sync,
    /// Reads, writes and fsyncs stall.
    All,
}

impl<N> Action<N> {
    /// Returns whether this action requires the native client.
    pub fn is_native_only(&self) -> bool {
        use ClientFault::{ChannelClose, Crash, IgnoreFlow};
        matches!(self, Self::Client { trouble: Crash | ChannelClose { .. } | IgnoreFlow, .. })
    }

    /// Returns whether this action also affects a node that is down, because it starts the node or acts on its stored
    /// data.
    pub fn applies_to_down_nodes(&self) -> bool {
        match self {
            Self::Restart { .. } | Self::Wipe { .. } => true,
            Self::Trouble { trouble, .. } => trouble.loses_data() || *trouble == MachineFault::BackUp,
            _ => false,
        }
    }

    /// Returns the fault of a process, if this action is one.
    pub fn of_process(&self) -> Option<&ProcessAction> {
        if let Self::Process(action) = self { Some(action) } else { None }
    }

    /// Returns the action's key in scenario files.
    pub fn kind(&self) -> &'static str {
        self.descriptor().key()
    }

    /// Returns the descriptor of this kind of action.
    pub fn descriptor(&self) -> &'static Fault {
        match self {
            Self::Partition(_) => &network::PARTITION,
            Self::OneWay { .. } => &network::ONE_WAY,
            Self::Kill { .. } => &process::KILL,
            Self::PowerLoss { .. } => &process::POWER_LOSS,
            Self::DiskStall { .. } => &disk::DISK_STALL,
            Self::DiskSlow { .. } => &disk::DISK_SLOW,
            Self::Reset(_) => &network::RESET,
            Self::Pause { .. } => &process::PAUSE,
            Self::Heal => &cluster::HEAL,
            Self::Restart { .. } => &process::RESTART,
            Self::Weather { weather, .. } => match weather {
                LinkFault::Latency(_) => &network::LATENCY,
                LinkFault::Loss(_) => &network::LOSS,
                LinkFault::Duplicate(_) => &network::DUPLICATE,
                LinkFault::Reorder { .. } => &network::REORDER,
                LinkFault::Bandwidth { .. } => &network::BANDWIDTH,
            },
            Self::FrameLoss { .. } => &frames::FRAME_LOSS,
            Self::BlackHole { .. } => &network::BLACK_HOLE,
            Self::Flap { .. } => &network::FLAP,
            Self::RollingRestart { .. } => &process::ROLLING_RESTART,
            Self::Wipe { .. } => &process::WIPE,
            Self::Trouble { trouble, .. } => match trouble {
                MachineFault::SlowCpu { .. } => &process::SLOW_CPU,
                MachineFault::DiskError(_) => &disk::DISK_ERROR,
                MachineFault::BitRot { .. } => &disk::BIT_ROT,
                MachineFault::Misdirect { .. } => &disk::MISDIRECT,
                MachineFault::ClockJump { .. } => &clock::CLOCK_JUMP,
                MachineFault::ClockDrift { .. } => &clock::CLOCK_DRIFT,
                MachineFault::ClockFreeze { .. } => &clock::CLOCK_FREEZE,
                MachineFault::LoseFile { .. } => &disk::LOSE_FILE,
                MachineFault::BackUp => &disk::BACK_UP,
                MachineFault::Restore => &disk::RESTORE,
                MachineFault::AimedPowerLoss => &disk::AIMED_POWER_LOSS,
                MachineFault::KillErlangProcess => &process::KILL_ERLANG_PROCESS,
                MachineFault::Drain => &cluster::DRAIN,
                MachineFault::DiskFill { .. } => &disk::DISK_FILL,
            },
            Self::Client { trouble: ClientFault::Slow { .. }, .. } => &client::SLOW_CONSUMER,
            Self::Client { trouble: ClientFault::Crash, .. } => &client::CLIENT_CRASH,
            Self::Client { trouble: ClientFault::Churn { .. }, .. } => &client::CHURN,
            Self::Client { trouble: ClientFault::ChannelClose { .. }, .. } => &client::CHANNEL_CLOSE,
            Self::Client { trouble: ClientFault::IgnoreFlow, .. } => &client::IGNORE_FLOW,
            Self::Operate { admin_action: AdminAction::TransferLeader { .. }, .. } => &cluster::TRANSFER_LEADER,
            Self::Operate { admin_action: AdminAction::Grow { .. }, .. } => &cluster::GROW,
            Self::Operate { admin_action: AdminAction::Shrink { .. }, .. } => &cluster::SHRINK,
            Self::Operate { admin_action: AdminAction::AddMember, .. } => &cluster::ADD_MEMBER,
            Self::Operate { admin_action: AdminAction::RemoveMember, .. } => &cluster::REMOVE_MEMBER,
            Self::Runbook { .. } => &runbook::RUNBOOK,
            Self::Process(action) => &action.fault.descriptor().fault,
        }
    }

    /// Returns this action with each target mapped by `replace`. Targets are visited in file order (`from` before
    /// `to`).
    pub fn map<M>(&self, mut replace: impl FnMut(&N) -> M) -> Action<M> {
        match self {
            Self::Partition(Partition::Isolate(nodes)) => Action::Partition(Partition::Isolate(replace(nodes))),
            Self::Partition(Partition::Halves(halves)) => {
                Action::Partition(Partition::Halves(halves.iter().map(replace).collect()))
            }
            Self::Partition(Partition::Bridge(nodes)) => Action::Partition(Partition::Bridge(replace(nodes))),
            Self::Partition(Partition::Ring) => Action::Partition(Partition::Ring),
            Self::OneWay { from, to } => {
                let from = replace(from);
                Action::OneWay { from, to: replace(to) }
            }
            Self::Kill { node } => Action::Kill { node: replace(node) },
            Self::PowerLoss { node } => Action::PowerLoss { node: replace(node) },
            Self::DiskStall { node, what } => Action::DiskStall { node: replace(node), what: *what },
            Self::DiskSlow { node, sync } => Action::DiskSlow { node: replace(node), sync: *sync },
            Self::Reset(Reset::Node(nodes)) => Action::Reset(Reset::Node(replace(nodes))),
            Self::Reset(Reset::Client(name)) => Action::Reset(Reset::Client(name.clone())),
            Self::Pause { node } => Action::Pause { node: replace(node) },
            Self::Heal => Action::Heal,
            Self::Restart { node } => Action::Restart { node: replace(node) },
            Self::Weather { from, to, weather } => {
                let from = replace(from);
                Action::Weather { from, to: replace(to), weather: weather.clone() }
            }
            Self::FrameLoss { from, to, share } => {
                let from = replace(from);
                Action::FrameLoss { from, to: replace(to), share: *share }
            }
            Self::BlackHole { node } => Action::BlackHole { node: replace(node) },
            Self::Flap { isolate, period } => Action::Flap { isolate: replace(isolate), period: *period },
            Self::RollingRestart { node, down, pause, stop } => {
                Action::RollingRestart { node: replace(node), down: *down, pause: *pause, stop: *stop }
            }
            Self::Wipe { node, replace: is_replaced } => Action::Wipe { node: replace(node), replace: *is_replaced },
            Self::Trouble { node, trouble } => Action::Trouble { node: replace(node), trouble: trouble.clone() },
            Self::Client { client, trouble } => Action::Client { client: client.clone(), trouble: trouble.clone() },
            Self::Operate { node, admin_action } => {
                Action::Operate { node: replace(node), admin_action: *admin_action }
            }
            Self::Runbook { node, line } => Action::Runbook { node: replace(node), line: line.clone() },
            Self::Process(action) => Action::Process(action.clone()),
        }
    }
}
