//! Extends timeouts for messages of many megabytes.
//!
//! A slow transfer must not be mistaken for a stalled disk, a failed leader or a lost command. Each such mistake would
//! resend the same data.

use std::{collections::BTreeSet, time::Duration};

use raft::{
    StateRole,
    eraftpb::{Message, MessageType},
};

use super::group::Group;
use crate::platform::NodeId;

/// Writes up to this size get no extra time.
const USUAL_BYTES: usize = 1 << 20;

/// The assumed write rate of a slow disk.
const DISK_BYTES_PER_MICROSECOND: u64 = 16;

/// The assumed rate of replication to all followers over a slow network, including their disk writes.
const CLUSTER_BYTES_PER_MICROSECOND: u64 = 4;

/// Returns the extra time allowed for writing `bytes` to disk.
pub(super) fn extra_write_time(bytes: usize) -> Duration {
    Duration::from_micros(bytes.saturating_sub(USUAL_BYTES) as u64 / DISK_BYTES_PER_MICROSECOND)
}

/// Returns the extra time allowed for committing `bytes`.
pub(crate) fn extra_commit_time(bytes: usize) -> Duration {
    Duration::from_micros(bytes.saturating_sub(USUAL_BYTES) as u64 / CLUSTER_BYTES_PER_MICROSECOND)
}

impl Group {
    /// Treats a partly received large frame from the leader as a heartbeat, and responds to it. The real heartbeats are
    /// queued behind that frame.
    pub(super) fn on_large_frame_progress(&mut self, own: NodeId, senders: &BTreeSet<NodeId>) {
        let raft = &mut self.node.raft;
        let is_receiving_from_leader = raft.state != StateRole::Leader && senders.contains(&NodeId(raft.leader_id));
        if !is_receiving_from_leader || self.probation.is_some() {
            return;
        }
        raft.election_elapsed = 0;
        let commit = raft.raft_log.committed;
        let kind = MessageType::MsgHeartbeatResponse;
        let response =
            Message { msg_type: kind, from: own.0, to: raft.leader_id, term: raft.term, commit, ..Message::default() };
        raft.msgs.push(response);
    }
}
