//! Tracks leader changes and makes election timeouts deterministic.
//!
//! The `raft` crate draws election timeouts from a generator that cannot be seeded. So the timeout is overwritten after
//! every call that may have drawn one. The replacement comes from the platform's generator, and changes with the role
//! or term.

use raft::{RawNode, StateRole};

use crate::{
    platform::{Chaos, GroupId, NodeId, Observation, Platform, Term},
    replication::log::GroupLog,
};

/// A group's last observed role, term and leader, and its seeded election timeout.
pub(crate) struct Election {
    role: StateRole,
    term: u64,
    leader: u64,
    /// The election timeout, in ticks.
    timeout: usize,
}

/// A group's leader and term after either has changed.
pub(crate) struct LeaderChange {
    pub leader: Option<NodeId>,
    pub term: Term,
}

impl Election {
    pub(crate) fn new<P: Platform>(platform: &P, node: &mut RawNode<GroupLog>) -> Self {
        let raft = &mut node.raft;
        let timeout = random_timeout(platform, raft.election_timeout());
        raft.set_randomized_election_timeout(timeout);
        Self { role: raft.state, term: raft.term, leader: raft.leader_id, timeout }
    }

    /// Reports role changes and restores the seeded timeout. Call after anything that may change the role, term or
    /// leader. Returns `Some` if the leader or term changed.
    pub(crate) fn update<P: Platform>(
        &mut self,
        platform: &P,
        group: GroupId,
        node: &mut RawNode<GroupLog>,
    ) -> Option<LeaderChange> {
        let raft = &mut node.raft;
        let role = raft.state;
        let term = raft.term;
        let leader = raft.leader_id;
        let role_or_term_changed = role != self.role || term != self.term;
        if role_or_term_changed {
            self.timeout = random_timeout(platform, raft.election_timeout());
        }
        // Overwrite the timeout that `raft` drew from system entropy.
        planted!(platform, raft.set_randomized_election_timeout(self.timeout), UnseededElection => {});
        if term != self.term {
            platform.observe(Observation::EnteredTerm { group, term: Term(term) });
        }
        if self.role == StateRole::Leader && role_or_term_changed {
            tracing::info!(%group, term = self.term, "stepped down as leader of {group}");
            platform.observe(Observation::SteppedDown { group, term: Term(self.term) });
        }
        if role == StateRole::Leader && role_or_term_changed {
            tracing::info!(%group, term, "became leader of {group}");
            platform.observe(Observation::BecameLeader { group, term: Term(term) });
        }
        let changed = (leader, term) != (self.leader, self.term);
        self.role = role;
        self.term = term;
        self.leader = leader;
        changed.then_some(LeaderChange { leader: (leader != 0).then_some(NodeId(leader)), term: Term(term) })
    }

    /// Makes the follower's election timeout expire in `ticks` ticks.
    pub(crate) fn shorten_election_timeout(&self, node: &mut RawNode<GroupLog>, ticks: usize) {
        node.raft.election_elapsed = self.timeout.saturating_sub(ticks);
    }

    pub(crate) fn leader(&self) -> Option<NodeId> {
        (self.leader != 0).then_some(NodeId(self.leader))
    }
}

/// An election timeout between `base` and twice that, in ticks.
fn random_timeout<P: Platform>(platform: &P, base: usize) -> usize {
    if platform.chance(Chaos::ElectionHasty) {
        return base;
    }
    base + (platform.random() % base as u64) as usize
}
