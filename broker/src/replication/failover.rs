//! Starts an election without waiting for the timeout when the leader's process has exited.
//!
//! A partition or power loss can be detected only by a timeout. But after a process exits, its host refuses
//! connections. A false detection is safe: it only starts an election, which a live leader with a majority wins or
//! survives.

use super::{driver::Driver, host::Host};
use crate::platform::{GroupId, NodeId, Platform};

/// Ticks until the first follower campaigns. By then the others have also detected the exit, and will grant their
/// votes.
const FIRST_CAMPAIGN_TICKS: usize = 2;
/// Ticks until each further follower campaigns, in case the earlier candidates' logs are out of date.
const CAMPAIGN_STAGGER_TICKS: usize = 2;

impl<P: Platform, H: Host> Driver<P, H> {
    /// Starts early elections in the groups led by `peer`, whose process has exited.
    pub(super) fn on_peer_exit(&mut self, peer: NodeId) {
        // Hibernating groups detect the exit when they wake.
        self.contacts.forget(peer);
        let led: Vec<GroupId> =
            self.awake_groups().filter(|(_, group)| group.election.leader() == Some(peer)).map(|(id, _)| id).collect();
        for id in led {
            self.start_early_election(id, peer);
        }
    }

    /// Starts an early election in a group whose leader's process has exited.
    pub(super) fn start_early_election(&mut self, id: GroupId, leader: NodeId) {
        let group = self.groups.get_mut(&id).expect("the caller found the group open");
        let Some(rank) = campaign_rank(&group.members().voters, leader, self.config.node, id) else { return };
        if group.installing > 0 || group.probation.is_some() {
            return;
        }
        // Clear the leader, because a follower refuses to vote while it has a current leader.
        let raft = &mut group.node.raft;
        raft.become_follower(raft.term, raft::INVALID_ID);
        group.election.shorten_election_timeout(&mut group.node, FIRST_CAMPAIGN_TICKS + rank * CAMPAIGN_STAGGER_TICKS);
        self.after_step(id);
    }
}

/// Returns the position of `node` in the order in which voters campaign to replace `exited`, or `None` if it is not one
/// of them. The order varies by group to spread leadership.
fn campaign_rank(voters: &[NodeId], exited: NodeId, node: NodeId, group: GroupId) -> Option<usize> {
    let others: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != exited).collect();
    let place = others.iter().position(|voter| *voter == node)?;
    Some((place + group.0 as usize) % others.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_campaign_order_varies_by_group() {
        let voters = [1, 2, 3].map(NodeId);
        let turns = |group| [1, 2, 3].map(|node| campaign_rank(&voters, NodeId(2), NodeId(node), GroupId(group)));
        assert_eq!(turns(4), [Some(0), None, Some(1)]);
        assert_eq!(turns(5), [Some(1), None, Some(0)]);
        assert_eq!(campaign_rank(&voters, NodeId(2), NodeId(4), GroupId(4)), None, "a learner");
    }
}
