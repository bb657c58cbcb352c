//! What followers do when their leader's process has ended: they know at once, and need not lose patience first.
//!
//! A machine that is cut off or without power says nothing; there only an election timeout helps. But a machine whose
//! process has ended answers that nobody listens. To take that for the leader's end is safe, whoever is wrong: it only
//! begins an election, which a living leader of a majority wins or survives.

use super::{driver::Driver, host::Host};
use crate::platform::{GroupId, NodeId, Platform};

/// Ticks until the first of the followers asks for votes: by then the others know, too, and grant them.
const FIRST: usize = 2;
/// Ticks until the next one does, should the log of those before it lack something.
const NEXT: usize = 2;

impl<P: Platform, H: Host> Driver<P, H> {
    /// Nobody listens any more where `peer` did.
    pub(super) fn succeed(&mut self, peer: NodeId) {
        // Hibernating groups follow when they wake.
        self.contacts.forget(peer);
        let led: Vec<GroupId> =
            self.awake_groups().filter(|(_, group)| group.election.leader() == Some(peer)).map(|(id, _)| id).collect();
        for id in led {
            self.succeed_in(id, peer);
        }
    }

    /// Starts an early election in a group whose leader's process has exited.
    pub(super) fn succeed_in(&mut self, id: GroupId, leader: NodeId) {
        let group = self.groups.get_mut(&id).expect("the caller found the group open");
        let Some(turn) = turn(&group.members().voters, leader, self.config.node, id) else { return };
        if group.installing > 0 || group.probation.is_some() {
            return;
        }
        // Without a leader it grants votes, which it would refuse for as long as it trusts one.
        let raft = &mut group.node.raft;
        raft.become_follower(raft.term, raft::INVALID_ID);
        group.election.hasten(&mut group.node, FIRST + turn * NEXT);
        self.look(id);
    }
}

/// Which of the other voters `node` is, in the order in which they try to succeed `gone`. It differs from group to
/// group, so that not one of them leads all. `None`: it does not vote.
fn turn(voters: &[NodeId], gone: NodeId, node: NodeId, group: GroupId) -> Option<usize> {
    let others: Vec<NodeId> = voters.iter().copied().filter(|voter| *voter != gone).collect();
    let place = others.iter().position(|voter| *voter == node)?;
    Some((place + group.0 as usize) % others.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn successors_take_turns_and_groups_begin_with_different_ones() {
        let voters = [1, 2, 3].map(NodeId);
        let turns = |group| [1, 2, 3].map(|node| turn(&voters, NodeId(2), NodeId(node), GroupId(group)));
        assert_eq!(turns(4), [Some(0), None, Some(1)]);
        assert_eq!(turns(5), [Some(1), None, Some(0)]);
        assert_eq!(turn(&voters, NodeId(2), NodeId(4), GroupId(4)), None, "a learner");
    }
}
