//! The interface between replication and the state machines, and the replication settings.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use bytes::Bytes;

use crate::{
    platform::{GroupId, NodeId, Term},
    storage::{DiskId, Members, RecoveredGroup},
};

/// The state machines that replication drives.
///
/// The driver calls these methods synchronously from its event loop. A host must call back into the driver only through
/// its `DriverHandle`.
pub trait Host: 'static {
    /// Applies one committed command. Called once per entry and replica, in log order.
    ///
    /// The last 8 bytes are the leader's wall-clock time at proposal, in milliseconds, little-endian. Format 2 has no
    /// timestamp.
    ///
    /// # Errors
    /// Fails if the command cannot be decoded. This stops the node, because skipping the command would make replicas
    /// diverge.
    fn apply(&self, group: GroupId, command: &Bytes) -> Result<(), String>;

    /// Returns a hash of the group's state, equal on all replicas that applied the same log. Returns `None` if the
    /// group was deleted and is about to close.
    fn state_hash(&self, group: GroupId) -> Option<u64>;

    /// Serializes the group's state for [`Host::restore`].
    fn snapshot(&self, group: GroupId) -> Bytes;

    /// Replaces the group's state with a snapshot from this node or another replica.
    ///
    /// # Errors
    /// Fails if the snapshot is invalid. This stops the node.
    fn restore(&self, group: GroupId, snapshot: &Bytes) -> Result<(), String>;

    /// Returns all groups in the local metadata.
    fn groups(&self) -> BTreeSet<GroupId>;

    /// Returns whether `group` exists in the local metadata.
    fn has(&self, group: GroupId) -> bool {
        self.groups().contains(&group)
    }

    /// Returns the cluster members in the local metadata. Each member has a replica of every group.
    fn members(&self) -> BTreeSet<NodeId>;

    /// Returns the nodes that were permanently removed from the cluster.
    fn removed(&self) -> BTreeSet<NodeId>;

    /// Called when this node sees the group's leader or term change.
    fn leader_changed(&self, group: GroupId, leader: Option<NodeId>, term: Term);

    /// Called when a connection to `peer` is established. Earlier messages may have been lost.
    fn connected(&self, peer: NodeId);

    /// Returns the commands to propose, in order within each group. Called after `DriverHandle::flush`.
    fn take_commands(&self) -> Vec<(GroupId, Bytes)>;

    /// Handles an opaque message from another node's host.
    fn take_mail(&self, from: NodeId, payload: &Bytes);

    /// Called repeatedly while the group's replica lacks the disk space to catch up.
    fn stays_behind(&self, _group: GroupId) {}

    /// Called after buffered pages have been written to disk.
    fn pages_written(&self) {}

    /// Bytes of applied entries that the logs of all groups may keep in memory together.
    fn memory_for_logs(&self) -> u64 {
        u64::MAX
    }

    /// Returns whether peers may automatically transfer leadership to this node. False while it is drained or stopping.
    fn can_lead(&self) -> bool {
        true
    }

    /// Whether other nodes should stop publishing to the transient queues of this node.
    fn has_memory_alarm(&self) -> bool {
        false
    }

    /// A peer has reported its [`Self::has_memory_alarm`].
    fn peer_memory_alarm(&self, _peer: NodeId, _is_raised: bool) {}

    /// Returns the time until [`Self::tick`] has work to do, unless the state changes before.
    fn next_work(&self) -> Duration {
        Duration::ZERO
    }

    /// Called on every driver tick.
    fn tick(&self);
}

/// Thresholds for taking a snapshot and trimming a group's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compaction {
    /// A snapshot is due after this many applied entries.
    pub entries: u64,
    /// A snapshot is due after this many bytes of applied entries.
    pub bytes: u64,
    /// How many entries covered by a snapshot stay in memory, so that a slightly lagging follower needs no snapshot.
    pub tail: u64,
}

impl Default for Compaction {
    fn default() -> Self {
        Self { entries: 4096, bytes: 8 << 20, tail: 1024 }
    }
}

/// Identity, timing and compaction settings for a node's Raft groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicationConfig {
    pub node: NodeId,
    /// The id of the node's data folder.
    pub disk: DiskId,
    /// The initial members of the cluster.
    pub founders: Vec<NodeId>,
    /// Raft's unit of time.
    pub tick: Duration,
    /// The minimum election timeout, in ticks. The actual timeout is random, up to twice this value.
    pub election_ticks: usize,
    pub heartbeat_ticks: usize,
    /// A leader steps down if an fsync takes longer than this, because its followers can form a majority without it.
    /// Large writes get extra time.
    pub stall_limit: Duration,
    pub compaction: Compaction,
}

/// The state of each group as recovered from disk.
pub type Recovered = BTreeMap<GroupId, RecoveredGroup>;

/// A group to open on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenGroup {
    pub group: GroupId,
    /// The name shown in logs and observations.
    pub name: String,
    pub members: Members,
    /// Whether to start an election immediately, because a client of this node is waiting for the group.
    pub campaign: bool,
}
