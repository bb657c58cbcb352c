//! Describes the present state of the replicas in the terms by which a swarm chooses its next fault.

use ferret_events::Nanos;
use ferret_scenario::chain::{ReplicaState, Situation};

use super::{Replicas, replica::Replica, report::Role};

/// A healthy replica is rarely this many entries behind.
const BACKLOG_MIN: u64 = 6;
/// An election, a truncation or a start is recent for this long.
const RECENT: Nanos = Nanos(500_000_000);

impl Replicas {
    /// Returns the states of the running replicas. A replica may be in several.
    pub fn situations(&self, now: Nanos) -> Vec<Situation> {
        let mut situations = Vec::new();
        for group in self.group_by_queue.values() {
            let replicas = self.running.values().filter(|replica| replica.group == *group);
            let leader = replicas.clone().filter(|it| it.elected_at.is_some()).max_by_key(|it| it.status.term);
            for replica in replicas {
                for state in states(replica, leader, now) {
                    situations.push(Situation { state, node: replica.node, leader: leader.map(|it| it.node) });
                }
            }
        }
        situations
    }

    /// Returns whether a leader holds dead letters that their target has not confirmed, or `None` if that is unknown.
    /// The probe sees neither a long queue nor one of RabbitMQ 3.13.
    pub fn has_pending_dead_letters(&self) -> Option<bool> {
        let leaders = || self.running.values().filter(|replica| replica.elected_at.is_some());
        if leaders().any(|leader| leader.state.is_some_and(|state| state.dead_letters > 0)) {
            return Some(true);
        }
        leaders().all(|leader| leader.state.is_some()).then_some(false)
    }
}

fn states(replica: &Replica, leader: Option<&Replica>, now: Nanos) -> Vec<ReplicaState> {
    let status = &replica.status;
    let is_recent = |at: Nanos| now.since(at) < RECENT;
    let uncommitted = status.last.index.0.saturating_sub(replica.applied.0);
    let unsynced = status.last.index.0.saturating_sub(status.synced.index.0);

    let mut conditions = vec![
        (ReplicaState::Candidate, status.role == Role::Candidate),
        (ReplicaState::Truncated, replica.truncated_at.is_some_and(is_recent)),
        (ReplicaState::ReceivingSnapshot, status.role == Role::ReceiveSnapshot),
        (ReplicaState::Unsynced, unsynced >= BACKLOG_MIN),
        (ReplicaState::Recovering, is_recent(replica.started_at)),
    ];
    match leader {
        Some(leader) if leader.node == replica.node => {
            let is_new = replica.elected_at.is_some_and(is_recent);
            conditions.extend([
                (ReplicaState::UncommittedTail, uncommitted >= BACKLOG_MIN),
                (ReplicaState::NewLeader, is_new),
                (ReplicaState::NewLeaderWithUnacked, is_new && replica.state.is_some_and(|it| it.unacked > 0)),
                (ReplicaState::PendingDeadLetters, replica.state.is_some_and(|it| it.dead_letters > 1)),
            ]);
        }
        Some(leader) => conditions.extend([
            (ReplicaState::Follower, true),
            (ReplicaState::DeposedLeader, replica.elected_at.is_some() && uncommitted > 0),
            (ReplicaState::Lagging, status.last.index.0 + BACKLOG_MIN <= leader.applied.0),
            (ReplicaState::BehindSnapshot, status.last.index < leader.status.snapshot.index),
        ]),
        None => {}
    }
    conditions.into_iter().filter(|(_, holds)| *holds).map(|(state, _)| state).collect()
}
