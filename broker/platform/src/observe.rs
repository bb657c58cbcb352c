//! Typed events that a node emits. Production uses them for metrics and tracing, and simulations for white-box checks.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{NodeId, Session};

/// The id of a Raft group. The metadata group is 1, and queues have higher ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct GroupId(pub u64);

impl GroupId {
    pub const META: Self = Self(1);

    /// The bit that marks the id of a transient queue. Raft group ids never grow this large.
    const TRANSIENT: u64 = 1 << 63;

    /// Returns the id of the `number`th transient queue of `session`. The id holds only the low 16 bits of the
    /// incarnation, so ids can collide if a node restarts 65,536 times while another node still tracks its old queues.
    pub fn transient(session: Session, number: u32) -> Self {
        let node = session.node.0 & 0x7fff;
        let incarnation = session.incarnation & 0xffff;
        Self(Self::TRANSIENT | node << 48 | incarnation << 32 | u64::from(number))
    }

    /// Whether the queue lives on one node, without a Raft group.
    pub fn is_transient(self) -> bool {
        self.0 & Self::TRANSIENT != 0
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::META { f.write_str("meta") } else { write!(f, "g{}", self.0) }
    }
}

/// A Raft term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Term(pub u64);

/// A position in a group's Raft log, 1 and up; 0 is "before the first".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogIndex(pub u64);

/// The Raft state of one group that a node recovered from its disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RecoveredState {
    pub group: GroupId,
    pub term: Term,
    /// The candidate that the node voted for in `term`.
    pub vote: Option<NodeId>,
    pub commit: LogIndex,
    /// Index and term of the snapshot the log starts after.
    pub snapshot: (LogIndex, Term),
    /// The index and term of the last log entry, or of the snapshot if the log is empty.
    pub last: (LogIndex, Term),
}

/// A message of Raft, without its contents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SentMessage {
    pub group: GroupId,
    /// With its article, such as "a vote".
    pub kind: &'static str,
}

/// An event inside a node. The platform adds the node id and the time.
///
/// A history holds hundreds of thousands of observations, so rare, large variants are boxed.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Observation {
    /// The node finished recovery and is running. `incarnation` increases with each start.
    Started {
        incarnation: u64,
    },
    /// The state of one group right after recovery, before any Raft activity.
    Recovered(Box<RecoveredState>),
    /// The node opened its replica of a queue's Raft group.
    GroupOpened {
        group: GroupId,
        queue: String,
    },
    GroupClosed {
        group: GroupId,
    },
    /// The queue was deleted, with its messages and consumers; its group closes soon.
    QueueEnded {
        group: GroupId,
    },
    /// The group's membership on this node from the entry at `index` on. Both lists are sorted. Emitted when the group
    /// is opened (`index` is then the applied index), when a snapshot is installed, and on each membership change.
    Members {
        group: GroupId,
        index: LogIndex,
        voters: Box<[NodeId]>,
        learners: Box<[NodeId]>,
    },
    /// The leader appended a membership change to its log.
    ChangeBegan {
        group: GroupId,
        index: LogIndex,
        term: Term,
    },
    BecameLeader {
        group: GroupId,
        term: Term,
    },
    SteppedDown {
        group: GroupId,
        term: Term,
    },
    /// An entry was appended to the node's in-memory log, replacing any entries at or after `index`.
    Appended {
        group: GroupId,
        index: LogIndex,
        term: Term,
        hash: u64,
    },
    /// Everything up to `last` is durable on this node's disk, as far as the node believes.
    Persisted {
        group: GroupId,
        last: LogIndex,
    },
    /// The node is about to send its vote for `candidate` in `term`. The vote must survive a power loss.
    VoteGranted {
        group: GroupId,
        term: Term,
        candidate: NodeId,
    },
    /// The node is about to acknowledge the entries up to `index` to the leader. These entries must survive a power
    /// loss.
    AppendAcknowledged {
        group: GroupId,
        term: Term,
        index: LogIndex,
    },
    /// The commit index rose to `index`.
    Committed {
        group: GroupId,
        index: LogIndex,
        term: Term,
    },
    /// The entry at `index` was applied. `state_hash` covers the resulting state machine and group membership.
    Applied {
        group: GroupId,
        index: LogIndex,
        term: Term,
        hash: u64,
        state_hash: u64,
    },
    /// The state was replaced by a snapshot that covers the log up to `index`.
    SnapshotInstalled {
        group: GroupId,
        index: LogIndex,
        term: Term,
        state_hash: u64,
    },
    /// The log was compacted: it now starts after `index`.
    Compacted {
        group: GroupId,
        index: LogIndex,
        term: Term,
    },
    /// The node entered `term`, its highest term since the process started.
    EnteredTerm {
        group: GroupId,
        term: Term,
    },
    /// The term and commit index are now durable. Recovery must not return a lower value for either.
    HardStatePersisted {
        group: GroupId,
        term: Term,
        commit: LogIndex,
    },
    /// A node with a new disk has regained every entry that it may have acknowledged to the group, and counts towards
    /// the quorum again. Not emitted for a disk that was never new to the group.
    Whole {
        group: GroupId,
        index: LogIndex,
    },
    /// The queue has assigned message numbers up to `last`. The newly numbered messages are now ready.
    Enqueued {
        group: GroupId,
        last: u64,
    },
    /// A consumer on `channel` of node `owner` can now receive messages. `prefetch` limits its unacked messages; `None`
    /// is unlimited.
    ConsumerAttached {
        group: GroupId,
        owner: NodeId,
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
    },
    ConsumerDetached {
        group: GroupId,
        owner: NodeId,
        channel: u64,
        consumer: u64,
    },
    /// The queue declared node `owner` lost because it was unreachable or removed. The queue has just requeued the
    /// channel's unacked messages and detached its consumers, without a request from the client.
    Revoked {
        group: GroupId,
        owner: NodeId,
        channel: u64,
    },
    /// A client opened a channel on this node. `channel` is the node's internal id for it, and `client` is the client's
    /// address.
    ChannelOpened {
        channel: u64,
        client: String,
    },
    /// The message was settled (acked, rejected without requeue, or dispatched without acks): it must never be
    /// delivered again. `message` is its number in the queue.
    Settled {
        group: GroupId,
        message: u64,
    },
    /// The queue assigned the message to `channel` of node `owner`, for `consumer` or, if that is `None`, for a
    /// `basic.get`. In no-ack mode the message is settled immediately.
    Assigned {
        group: GroupId,
        message: u64,
        owner: NodeId,
        channel: u64,
        consumer: Option<u64>,
        /// How often the message was requeued before.
        count: u32,
    },
    /// The node sent the message to the client on `channel`, with delivery tag `tag`. This happens at most once per
    /// assignment.
    Delivered {
        group: GroupId,
        message: u64,
        channel: u64,
        count: u32,
        tag: u64,
    },
    /// The message went back to the queue.
    Requeued {
        group: GroupId,
        message: u64,
    },
    /// The queue discarded the message and will not deliver it again. The message is settled once it has been
    /// dead-lettered.
    GivenUp {
        group: GroupId,
        message: u64,
        reason: Reason,
    },
    /// The message was published with a priority above 0.
    Ranked {
        group: GroupId,
        message: u64,
        priority: u8,
    },
    /// The node hit an unrecoverable error, such as a failed fsync or a corrupt log, and the process exits.
    Fatal {
        reason: String,
    },
    /// The message is about to be requeued without having been sent to the client, because the channel's prefetch limit
    /// was reached. The assignment does not count as a delivery.
    Unseen {
        group: GroupId,
        message: u64,
        owner: NodeId,
        channel: u64,
    },
    /// The consumer's prefetch limit changed. `None` is unlimited.
    ConsumerLimited {
        group: GroupId,
        owner: NodeId,
        channel: u64,
        consumer: u64,
        prefetch: Option<u32>,
    },
}

/// The reason why a queue discarded or dead-lettered a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Reason {
    Rejected,
    Expired,
    /// The queue was full.
    Length,
    /// The message was requeued more often than the delivery limit allows.
    DeliveryLimit,
}
