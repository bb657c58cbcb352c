//! What may be asked of the metadata, and what comes of it.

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
    /// Changes nothing. Once it is applied on the asking node, that node's metadata holds everything that was
    /// committed before it was asked: only then is "there is no such queue" true.
    Barrier,
    /// [`MetaOperation::DeclareExchange`] as formats 1 and 2 said it.
    DeclareExchange2 {
        name: String,
        spec: ExchangeSpec2,
    },
    /// `if_unused`: refuse while it has bindings.
    DeleteExchange {
        name: String,
        if_unused: bool,
    },
    /// [`MetaOperation::DeclareQueue`] as formats 1 and 2 said it.
    DeclareQueue2 {
        name: String,
        spec: QueueSpec2,
        placement: Placement,
    },
    /// Deletes the queue only if its group is still `group`, so that a queue deleted and declared anew meanwhile is
    /// left alone. Whether it may be deleted, its own log has decided.
    DeleteQueue {
        name: String,
        group: GroupId,
    },
    /// What formats 1 and 2 said for [`MetaOperation::Bind`].
    Bind2 {
        exchange: String,
        queue: String,
        routing_key: String,
    },
    /// What formats 1 and 2 said for [`MetaOperation::Unbind`].
    Unbind2 {
        exchange: String,
        queue: String,
        routing_key: String,
    },
    /// The node, which awaits the others at `address`, belongs to the cluster from now on.
    AddMember {
        node: NodeId,
        address: String,
    },
    /// The node does not belong to the cluster any more, and never will again.
    RemoveMember {
        node: NodeId,
    },
    /// Names the cluster, if it has no name yet.
    Name {
        cluster: u64,
    },
    DeclareExchange {
        name: String,
        spec: ExchangeSpec,
    },
    /// A replicated queue. `placement` is the proposer's choice and counts only if the queue does not exist yet.
    DeclareQueue {
        name: String,
        spec: QueueSpec,
        placement: Placement,
    },
    /// A queue that lives on the session's node alone, where it is there already, and goes with the session.
    DeclareTransient {
        name: String,
        spec: QueueSpec,
        /// The session's own choice.
        group: GroupId,
        /// The connection that it is exclusive to.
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
    /// The session's node was silent for too long: what lives with the session is gone.
    GiveUp {
        lost: Session,
    },
    /// Makes the exchanges that every virtual host begins with.
    AddVhost {
        name: String,
    },
    /// Deletes the virtual host with all that is in it.
    RemoveVhost {
        name: String,
    },
    /// `None` deletes the policy.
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
    /// What a node must understand to apply it: see [`crate::level`].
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

/// What became of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MetaOutcome {
    Done,
    /// The queue exists, equivalent to what was asked.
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

/// What applying a command asks of the world. The same on every replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaEffect {
    /// Operation `sequence` of `session` has been applied, with this result.
    Outcome { session: Session, sequence: u64, outcome: MetaOutcome },
    /// Every node opens the queue's group: `voters` vote, `learners` follow. Policies have had their say in `spec`.
    QueueCreated { group: GroupId, name: String, spec: QueueSpec, placement: Placement },
    /// Every node closes the queue's group and forgets its data, if it has any.
    QueueDeleted { group: GroupId },
    /// The queue went with the session that it lived with.
    QueueLost { group: GroupId },
    /// Every node connects to the new one.
    MemberAdded { node: NodeId, address: String },
    /// The cluster is called like this, for ever.
    Named { cluster: u64 },
    /// The session is over: a later one of its node has begun, or the node was removed.
    SessionEnded { session: Session },
}
