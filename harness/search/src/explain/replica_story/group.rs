//! Follows the role, the term and the log of each replica of one Raft group.

use std::collections::BTreeMap;

use ferret_record::replica_story::{LogSpan, ReplicaRole, ReplicaState};
use warren_platform::{GroupId, NodeId, Observation};

/// Returns the group of an observation about Raft.
pub(super) fn of(observation: &Observation) -> Option<GroupId> {
    match *observation {
        Observation::Recovered(ref state) => Some(state.group),
        Observation::GroupOpened { group, .. }
        | Observation::GroupClosed { group }
        | Observation::Members { group, .. }
        | Observation::ChangeBegan { group, .. }
        | Observation::BecameLeader { group, .. }
        | Observation::SteppedDown { group, .. }
        | Observation::Appended { group, .. }
        | Observation::Persisted { group, .. }
        | Observation::VoteGranted { group, .. }
        | Observation::AppendAcknowledged { group, .. }
        | Observation::Committed { group, .. }
        | Observation::SnapshotInstalled { group, .. }
        | Observation::Compacted { group, .. }
        | Observation::EnteredTerm { group, .. } => Some(group),
        _ => None,
    }
}

pub(super) struct Group {
    replicas: BTreeMap<NodeId, ReplicaState>,
    /// The state of a node that the history does not list.
    absent: ReplicaState,
    leaders: BTreeMap<u64, NodeId>,
    /// The voters of the latest change of members, and its index.
    voters: (u64, Vec<NodeId>),
}

impl Group {
    pub(super) fn new(nodes: &[NodeId]) -> Self {
        Self {
            replicas: BTreeMap::new(),
            absent: ReplicaState::default(),
            leaders: BTreeMap::new(),
            voters: (0, nodes.to_vec()),
        }
    }

    pub(super) fn replica(&self, node: NodeId) -> &ReplicaState {
        self.replicas.get(&node).unwrap_or(&self.absent)
    }

    pub(super) fn leader_of(&self, term: u64) -> Option<NodeId> {
        self.leaders.get(&term).copied()
    }

    pub(super) fn voters(&self) -> &[NodeId] {
        &self.voters.1
    }

    pub(super) fn end_node(&mut self, node: NodeId) {
        self.replicas.entry(node).and_modify(|replica| replica.role = ReplicaRole::Down);
    }

    pub(super) fn observe(&mut self, node: NodeId, observation: &Observation) {
        let replica = self.replicas.entry(node).or_default();
        if replica.role == ReplicaRole::Absent {
            replica.role = ReplicaRole::Follower;
        }

        match *observation {
            Observation::Recovered(ref state) => {
                let (last, last_term) = state.last.max(state.snapshot);
                replica.role = ReplicaRole::Follower;
                replica.term = state.term.0;
                truncate(replica, last.0);
                // The observations have not shown these entries, or have shown others in their place.
                if replica.last() < last.0 || replica.term_at(last.0).is_some_and(|term| term != last_term.0) {
                    append(replica, last.0, last_term.0);
                }
                compact(replica, state.snapshot.0.0);
                replica.durable = last.0;
                replica.committed = state.commit.0.max(replica.snapshot);
            }
            Observation::GroupClosed { .. } => *replica = ReplicaState::default(),
            Observation::Members { index, ref voters, .. } if index.0 >= self.voters.0 => {
                self.voters = (index.0, voters.to_vec());
            }
            Observation::EnteredTerm { term, .. } => {
                replica.term = term.0;
                replica.role = ReplicaRole::Follower;
            }
            Observation::BecameLeader { term, .. } => {
                replica.term = term.0;
                replica.role = ReplicaRole::Leader;
                self.leaders.insert(term.0, node);
            }
            Observation::SteppedDown { .. } => replica.role = ReplicaRole::Follower,
            Observation::Appended { index, term, .. } => append(replica, index.0, term.0),
            Observation::Persisted { last, .. } => replica.durable = last.0,
            Observation::Committed { index, .. } => replica.committed = index.0,
            Observation::Compacted { index, .. } => compact(replica, index.0),
            Observation::SnapshotInstalled { index, term, .. } => {
                if replica.term_at(index.0) != Some(term.0) {
                    replica.log.clear();
                }
                compact(replica, index.0);
                replica.committed = replica.committed.max(index.0);
            }
            _ => {}
        }
    }
}

fn append(replica: &mut ReplicaState, index: u64, term: u64) {
    truncate(replica, index.saturating_sub(1));
    match replica.log.last_mut() {
        Some(span) if span.term == term => span.last = index,
        _ => replica.log.push(LogSpan { term, first: index, last: index }),
    }
}

/// Removes the entries after `last`.
fn truncate(replica: &mut ReplicaState, last: u64) {
    replica.log.retain(|span| span.first <= last);
    replica.log.iter_mut().for_each(|span| span.last = span.last.min(last));
    replica.durable = replica.durable.min(last);
    replica.snapshot = replica.snapshot.min(last);
}

/// Removes the entries up to `snapshot`.
fn compact(replica: &mut ReplicaState, snapshot: u64) {
    replica.log.retain(|span| span.last > snapshot);
    replica.log.iter_mut().for_each(|span| span.first = span.first.max(snapshot + 1));
    replica.snapshot = snapshot;
    replica.durable = replica.durable.max(snapshot);
}
