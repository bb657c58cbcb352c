//! What replication asks of the layer above it, and what that tells it to begin with.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;

use crate::{
    platform::{GroupId, NodeId, Term},
    storage::{DiskId, Members, RecoveredGroup},
};

/// What replication asks of the layer that owns the state machines. Called from the driver's loop, never while an
/// await is pending in it; a host must not call back into the driver except through its `DriverHandle`.
pub trait Host: 'static {
    /// Applies one committed command, behind which are 8 bytes with the time of day at which its leader took it, in
    /// milliseconds, little-endian. (In format 2 there was no time.) Called once per entry and replica, in log order.
    ///
    /// # Errors
    /// If it does not understand the command. To leave it out would make this replica differ from the others, so the
    /// node cannot go on.
    fn apply(&self, group: GroupId, command: &Bytes) -> Result<(), String>;

    /// The hash of the group's state machine, equal on all replicas that applied the same log. `None`: there is none
    /// any more, and the group is about to be closed.
    fn state_hash(&self, group: GroupId) -> Option<u64>;

    /// The group's whole state, for [`Host::restore`].
    fn snapshot(&self, group: GroupId) -> Bytes;

    /// Replaces the group's state by a snapshot, made by this node earlier or by another replica.
    ///
    /// # Errors
    /// What is wrong with the snapshot; the node cannot go on.
    fn restore(&self, group: GroupId, snapshot: &Bytes) -> Result<(), String>;

    /// Every group that exists, as far as this node's metadata tells.
    fn groups(&self) -> BTreeSet<GroupId>;

    /// Whether that group is among them.
    fn has(&self, group: GroupId) -> bool {
        self.groups().contains(&group)
    }

    /// The nodes of the cluster, as far as this node's metadata tells. Every one of them has a replica of each group.
    fn members(&self) -> BTreeSet<NodeId>;

    /// The nodes that were taken out of the cluster, for good.
    fn removed(&self) -> BTreeSet<NodeId>;

    /// Who leads the group from now on, as far as this node knows.
    fn leader_changed(&self, group: GroupId, leader: Option<NodeId>, term: Term);

    /// The stream to `peer` is new: what was sent before may have been lost.
    fn connected(&self, peer: NodeId);

    /// Commands that wait to be proposed, in order within each group. Asked for after `DriverHandle::flush`.
    fn take_commands(&self) -> Vec<(GroupId, Bytes)>;

    /// Mail has come from another node's host.
    fn take_mail(&self, from: NodeId, payload: &Bytes);

    /// The group's replica cannot catch up, for lack of room on the disk. Called again as long as that lasts.
    fn stays_behind(&self, _group: GroupId) {}

    /// Pages that were in memory are on disk.
    fn pages_written(&self) {}

    /// Bytes of applied entries that the logs of all groups may keep in memory together.
    fn memory_for_logs(&self) -> u64 {
        u64::MAX
    }

    /// Whether other nodes may transfer leadership to this node unasked. False while it is drained or stopping.
    fn can_lead(&self) -> bool {
        true
    }

    /// Whether other nodes should stop publishing to the transient queues of this node.
    fn has_memory_alarm(&self) -> bool {
        false
    }

    /// A peer has reported its [`Self::has_memory_alarm`].
    fn peer_memory_alarm(&self, _peer: NodeId, _is_raised: bool) {}

    /// One tick has passed.
    fn tick(&self);
}

/// When a group's log is cut off behind a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// Applied entries since the last snapshot.
    pub entries: u64,
    /// Bytes of applied entries since the last snapshot.
    pub bytes: u64,
    /// Entries kept in memory behind a snapshot, so that a follower that is only a little late needs no snapshot.
    pub tail: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { entries: 4096, bytes: 8 << 20, tail: 1024 }
    }
}

/// How the groups of a node keep time and space.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationConfig {
    pub node: NodeId,
    /// The disk that the node runs on.
    pub disk: DiskId,
    /// Who began the cluster.
    pub founders: Vec<NodeId>,
    /// Raft's unit of time.
    pub tick: Duration,
    /// A follower that hears nothing for this many ticks, or up to twice as many, starts an election.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    /// A leader whose oldest sync takes longer than this steps down: its followers have the majority without it. What
    /// is large is given more time.
    pub stall_limit: Duration,
    pub compaction: Compaction,
}

/// What recovery found of all groups.
pub type Recovered = BTreeMap<GroupId, RecoveredGroup>;

/// A group to open on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenGroup {
    pub group: GroupId,
    /// For logs and observers.
    pub name: String,
    pub members: Members,
    /// Start an election at once: this node is the one whose client waits for the group.
    pub campaign: bool,
}
