//! The commands, outcomes and effects of the metadata state machine.

use serde::{Deserialize, Serialize};

use super::{
    AccessChange, Binding, ExchangeSpec, Placement, Policy, PolicyKey, QueueSpec, QueueType, Refusal,
    formats::{ExchangeSpec2, QueueSpec2},
};
use crate::{
    platform::{GroupId, NodeId},
    session::Session,
};

/// One log entry of the metadata group: consecutive operations of one session, numbered from `first`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetaCommand {
    pub session: Session,
    pub first: u64,
    pub operations: Vec<MetaOperation>,
}

/// A change of the metadata. Each is idempotent, as AMQP's own declarations are.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaOperation {
    /// The session's first operation. The metadata holds nothing on a session's behalf, so it changes nothing else.
    Start,
    /// A no-op used as a read barrier. Once the proposing node has applied it, that node's metadata includes everything
    /// committed before the proposal. Only then can the node report that a queue does not exist.
    Barrier,
    /// The encoding of [`MetaOperation::DeclareExchange`] in formats 1 and 2.
    DeclareExchange2 {
        name: String,
        spec: ExchangeSpec2,
    },
    /// Deletes an exchange. With `if_unused`, fails if the exchange has bindings.
    DeleteExchange {
        name: String,
        if_unused: bool,
    },
    /// The encoding of [`MetaOperation::DeclareQueue`] in formats 1 and 2.
    DeclareQueue2 {
        name: String,
        spec: QueueSpec2,
        placement: Placement,
    },
    /// Deletes the queue only if its group is still `group`, so that a newer queue with the same name is unaffected.
    /// The conditions for deletion were already checked through the queue's own log.
    DeleteQueue {
        name: String,
        group: GroupId,
    },
    /// The encoding of [`MetaOperation::Bind`] in formats 1 and 2.
    Bind2 {
        exchange: String,
        queue: String,
        routing_key: String,
    },
    /// The encoding of [`MetaOperation::Unbind`] in formats 1 and 2.
    Unbind2 {
        exchange: String,
        queue: String,
        routing_key: String,
    },
    /// Adds a node to the cluster. `address` is the address on which it accepts peer connections.
    AddMember {
        node: NodeId,
        address: String,
    },
    /// Removes a node from the cluster permanently.
    RemoveMember {
        node: NodeId,
    },
    /// Sets the cluster id, if it is not set yet.
    Name {
        cluster: u64,
    },
    DeclareExchange {
        name: String,
        spec: ExchangeSpec,
    },
    /// Declares a replicated queue. The proposer chooses `placement`, which is ignored if the queue exists.
    DeclareQueue {
        name: String,
        spec: QueueSpec,
        placement: Placement,
    },
    /// Registers a transient queue that the session's node has already created locally. The queue is deleted when the
    /// session ends.
    DeclareTransient {
        name: String,
        spec: QueueSpec,
        /// The queue's id, chosen by the declaring session.
        group: GroupId,
        /// The owning connection, if the queue is exclusive.
        connection: Option<u64>,
    },
    Bind {
        exchange: String,
        binding: Binding,
    },
    Unbind {
        exchange: String,
        binding: Binding,
    },
    /// Deletes the transient queues of the session `lost`, whose node has been unreachable for too long.
    GiveUp {
        lost: Session,
    },
    /// Adds a virtual host by creating its predeclared exchanges.
    AddVhost {
        name: String,
    },
    /// Deletes the virtual host with all that is in it.
    RemoveVhost {
        name: String,
    },
    /// Creates or replaces a policy. `None` deletes it.
    SetPolicy {
        key: PolicyKey,
        policy: Option<Policy>,
    },
    Access(AccessChange),
    /// Sets the type of the queues that are later declared without one in the virtual host.
    SetDefaultQueueType {
        vhost: String,
        kind: QueueType,
    },
}

impl MetaOperation {
    /// Returns the feature level that a node needs to apply this operation. See [`crate::level`].
    pub(crate) fn level(&self) -> u32 {
        match self {
            Self::Access(AccessChange::User { user: Some(user), .. }) => user.level(),
            Self::SetPolicy { key, policy: Some(policy) } => policy.level(key.operator),
            Self::SetDefaultQueueType { .. } => crate::level::DEFAULT_QUEUE_TYPE,
            Self::DeclareQueue { spec, .. } if spec.has_quorum_defaults() => crate::level::QUORUM_DEFAULTS,
            _ => 0,
        }
    }
}

/// The result of a metadata operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaOutcome {
    Done,
    /// The queue was created, or already existed with an equivalent declaration.
    Queue {
        group: GroupId,
        created: bool,
    },
    /// Nothing was changed, for this reason.
    Refused(Refusal),
    /// The operation was applied, but its result was in a part of the log this node never saw (it received a
    /// snapshot instead). Operations are idempotent: ask again.
    Missed,
}

/// An output of applying a metadata command. All replicas produce the same effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaEffect {
    /// Operation `sequence` of `session` has been applied, with this result.
    Outcome { session: Session, sequence: u64, outcome: MetaOutcome },
    /// A replicated queue was created, and every node opens its Raft group with `placement`. Policies are already
    /// applied to `spec`.
    QueueCreated { group: GroupId, name: String, spec: QueueSpec, placement: Placement },
    /// Every node closes the queue's group and forgets its data, if it has any.
    QueueDeleted { group: GroupId },
    /// A transient queue was deleted because its session ended or was declared lost.
    QueueLost { group: GroupId },
    /// A node joined the cluster. Every other node connects to it.
    MemberAdded { node: NodeId, address: String },
    /// The cluster was assigned its permanent id.
    Named { cluster: u64 },
    /// The session ended because its node restarted or was removed.
    SessionEnded { session: Session },
}
