//! The driver's input events, and the handle through which the rest of the node sends them.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};

use crate::{
    platform::{GroupId, NodeId, Term},
    replication::{
        contacts::NodeHeartbeat,
        hibernation::HibernationMessage,
        host::OpenGroup,
        membership::{MemberChange, Refusal},
        wire::{ProbationMessage, WireMessage},
    },
    storage::{DiskId, Members, PagePlace, StorageError},
};

/// An event for the driver's loop.
pub(crate) enum Input {
    Peer {
        from: NodeId,
        group: GroupId,
        message: Box<WireMessage>,
    },
    Probation {
        from: NodeId,
        group: GroupId,
        message: ProbationMessage,
    },
    NodeHeartbeat {
        from: NodeId,
        heartbeat: NodeHeartbeat,
    },
    Hibernation {
        from: NodeId,
        group: GroupId,
        message: HibernationMessage,
    },
    /// A client waits for the group to elect a leader.
    Wake(GroupId),
    Forwarded {
        group: GroupId,
        command: Bytes,
    },
    HostMessage {
        from: NodeId,
        payload: Bytes,
    },
    /// A follower lacks a page of the snapshot that it was sent.
    PageWanted {
        from: NodeId,
        group: GroupId,
        place: PagePlace,
    },
    /// A page of the snapshot that a leader has sent.
    Page {
        from: NodeId,
        group: GroupId,
        place: PagePlace,
        contents: Bytes,
        index: Bytes,
    },
    /// A page flush has finished: all pages added before it started are durable.
    PagesWritten,
    /// Part of a large frame has arrived from this peer. The peer's heartbeats are queued behind that frame.
    LargeFrameProgress(NodeId),
    Connected(NodeId),
    Disconnected(NodeId),
    /// From now on, reading the log requires support for this storage format.
    Format(u8),
    /// The peer's process has exited: its host refuses connections.
    PeerExited(NodeId),
    Open(OpenGroup),
    Close(GroupId),
    /// This node has applied all metadata committed before it started.
    CaughtUp,
    /// This node belongs to an existing cluster. Carries the cluster id if known.
    ClusterJoined(Option<DiskId>),
    /// A peer says that the cluster has removed this node.
    Removed(NodeId),
    Flush,
    Snapshot(GroupId),
    /// Requests log compaction because the disk is nearly full.
    ReclaimSpace,
    Admin(GroupRequest),
    Persisted(Persisted),
    LogFailed(LogError),
}

/// A group as one of its replicas knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub leader: Option<NodeId>,
    pub term: Term,
    pub members: Members,
    /// Whether this node is transferring leadership of the group.
    pub transferring: bool,
    /// Whether a majority would still use `members` after a restart of all nodes. Only meaningful on the leader.
    pub settled: bool,
    /// How many entries of the log each member lacks, if this node leads.
    pub behind: BTreeMap<NodeId, u64>,
}

/// An administrative request for one group.
pub(crate) struct GroupRequest {
    pub(super) group: GroupId,
    pub(super) kind: GroupRequestKind,
}

pub(super) enum GroupRequestKind {
    Status(oneshot::Sender<Option<GroupStatus>>),
    Transfer(NodeId, oneshot::Sender<Result<(), Refusal>>),
    Change(MemberChange, oneshot::Sender<Result<(), Refusal>>),
}

/// A fatal write-ahead log error. The node must stop, because the state on disk is unknown until recovery.
#[derive(Debug)]
pub struct LogError(pub StorageError);

impl fmt::Display for LogError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            damage @ StorageError::Corrupt { .. } => damage.fmt(f),
            error => write!(f, "the write-ahead log failed: {error}"),
        }
    }
}

impl std::error::Error for LogError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

/// The log writer's report that a batch is durable.
pub(crate) struct Persisted {
    /// Groups whose old records keep segments alive: a new snapshot of each lets the log shrink.
    pub pinning: Vec<GroupId>,
}

/// A handle for sending inputs to the driver, which processes them in order.
#[derive(Clone)]
pub struct DriverHandle {
    pub(super) inputs: mpsc::UnboundedSender<Input>,
}

impl DriverHandle {
    /// A handle, and the inputs for [`Driver::new`](super::Driver::new) to take.
    pub fn channel() -> (Self, DriverInputs) {
        let (sender, receiver) = mpsc::unbounded_channel();
        (Self { inputs: sender }, DriverInputs(receiver))
    }

    /// Opens a group on this node, with its recovered state if any.
    pub fn open(&self, group: OpenGroup) {
        self.input(Input::Open(group));
    }

    /// Closes a group and deletes its data.
    pub fn close(&self, group: GroupId) {
        self.input(Input::Close(group));
    }

    /// Notifies the driver that all metadata committed before startup has been applied.
    pub(crate) fn caught_up(&self) {
        self.input(Input::CaughtUp);
    }

    /// Sets the cluster id, which is the disk id of the cluster's first leader.
    pub fn named(&self, cluster: DiskId) {
        self.input(Input::ClusterJoined(Some(cluster)));
    }

    /// Marks this node's log as readable only by versions that support `format`.
    pub(crate) fn require_format(&self, format: u8) {
        self.input(Input::Format(format));
    }

    /// Notifies the driver that the host has commands to propose.
    pub fn flush(&self) {
        self.input(Input::Flush);
    }

    /// Wakes the group if it hibernates, because a client waits for its leader.
    pub(crate) fn wake(&self, group: GroupId) {
        self.input(Input::Wake(group));
    }

    /// Asks for a new snapshot of the group.
    pub(crate) fn snapshot(&self, group: GroupId) {
        self.input(Input::Snapshot(group));
    }

    /// Asks the driver to take snapshots and free log segments.
    pub(crate) fn reclaim_space(&self) {
        self.input(Input::ReclaimSpace);
    }

    /// Reports a storage failure, which stops the node.
    pub(crate) fn disk_failed(&self, error: StorageError) {
        self.input(Input::LogFailed(LogError(error)));
    }

    /// Sends an input to the driver. The input is dropped if the driver has stopped, since the node is then exiting.
    pub(crate) fn input(&self, input: Input) {
        self.inputs.send(input).ok();
    }
}

/// The receiving end of the channel behind [`DriverHandle`].
pub struct DriverInputs(pub(super) mpsc::UnboundedReceiver<Input>);
