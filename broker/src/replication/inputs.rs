//! What a node's driver reacts to, and how the rest of the node tells it.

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
        wire::{WireMessage, Word},
    },
    storage::{DiskId, Members, PagePlace, StorageError},
};

/// What the loop reacts to.
pub(crate) enum Input {
    Peer {
        from: NodeId,
        group: GroupId,
        message: Box<WireMessage>,
    },
    Probation {
        from: NodeId,
        group: GroupId,
        word: Word,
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
    Mail {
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
    /// The pages are durable that were put before the last round of writing began.
    PagesWritten,
    /// A part of a large frame has come from this peer. What is small and urgent waits behind it.
    Moving(NodeId),
    Connected(NodeId),
    Disconnected(NodeId),
    /// The log has commands from here on that only programs of this format understand.
    Format(u8),
    /// The peer's machine says that nobody listens there any more.
    Gone(NodeId),
    Open(OpenGroup),
    Close(GroupId),
    /// The metadata holds everything that was committed when this node started.
    CaughtUp,
    /// This node belongs to a cluster that has begun: to the one of that name, if it is known.
    Belongs(Option<DiskId>),
    /// A peer says that the cluster has removed this node.
    Removed(NodeId),
    Flush,
    Snapshot(GroupId),
    /// The disk is nearly full.
    MakeRoom,
    Operate(Question),
    Persisted(Persisted),
    LogFailed(LogError),
}

/// A group as one of its replicas knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupStatus {
    pub leader: Option<NodeId>,
    pub term: Term,
    pub members: Members,
    /// This node leads it and is about to hand over.
    pub transferring: bool,
    /// A majority would count by these members also if all nodes started again; whoever leads knows.
    pub settled: bool,
    /// How many entries of the log each member lacks, if this node leads.
    pub behind: BTreeMap<NodeId, u64>,
}

/// A question to the driver.
pub(crate) struct Question {
    pub(super) group: GroupId,
    pub(super) ask: Ask,
}

pub(super) enum Ask {
    Status(oneshot::Sender<Option<GroupStatus>>),
    Transfer(NodeId, oneshot::Sender<Result<(), Refusal>>),
    Change(MemberChange, oneshot::Sender<Result<(), Refusal>>),
}

/// Why the log can take nothing more. The node must end: what its disk holds is unknown until it recovers.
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

/// What the log says after each batch.
pub(crate) struct Persisted {
    /// Groups whose old records keep segments alive: a new snapshot of each lets the log shrink.
    pub pinning: Vec<GroupId>,
}

/// How the rest of the node talks to its driver. Inputs are taken in order.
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

    /// Opens a group on this node, with whatever recovery found of it.
    pub fn open(&self, group: OpenGroup) {
        self.input(Input::Open(group));
    }

    /// Closes a group and forgets its data.
    pub fn close(&self, group: GroupId) {
        self.input(Input::Close(group));
    }

    /// Says that the metadata holds everything that was committed when this node started.
    pub(crate) fn caught_up(&self) {
        self.input(Input::CaughtUp);
    }

    /// Says that this node's cluster is called `cluster`: after the disk of its first leader.
    pub fn named(&self, cluster: DiskId) {
        self.input(Input::Belongs(Some(cluster)));
    }

    /// Says that only programs which know `format` may read this node's log from now on.
    pub(crate) fn needs(&self, format: u8) {
        self.input(Input::Format(format));
    }

    /// Says that the host has commands to propose.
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

    /// Asks for whatever lets the log shrink.
    pub(crate) fn make_room(&self) {
        self.input(Input::MakeRoom);
    }

    /// Says that the disk does not do what it must: the node ends.
    pub(crate) fn disk_failed(&self, error: StorageError) {
        self.input(Input::LogFailed(LogError(error)));
    }

    /// A driver that has ended takes nothing: the node is about to end too.
    pub(crate) fn input(&self, input: Input) {
        self.inputs.send(input).ok();
    }
}

/// The driver's end of its handles.
pub struct DriverInputs(pub(super) mpsc::UnboundedReceiver<Input>);
