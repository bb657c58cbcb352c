//! Chooses the voters and learners of a new queue's Raft group.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::platform::NodeId;

/// The default number of voters of a queue, as in RabbitMQ.
pub const DEFAULT_GROUP_SIZE: u32 = 3;

/// The voters and learners of a queue. Both lists are sorted, and every cluster node is in exactly one of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub voters: Vec<NodeId>,
    pub learners: Vec<NodeId>,
}

impl Placement {
    /// Returns the placement without the `removed` nodes, or unchanged if no voter would remain.
    pub(super) fn without(&self, removed: &BTreeSet<NodeId>) -> Self {
        let left = |nodes: &[NodeId]| nodes.iter().copied().filter(|node| !removed.contains(node)).collect();
        let placement = Self { voters: left(&self.voters), learners: left(&self.learners) };
        if placement.voters.is_empty() { self.clone() } else { placement }
    }
}

/// Places a new queue on `nodes`. The client's node, `declaring`, and the next nodes in ring order become voters, up to
/// `group_size`. All other nodes become learners, so that every node can serve the queue's clients.
pub fn place(nodes: &[NodeId], declaring: NodeId, group_size: u32) -> Placement {
    place_avoiding(nodes, &BTreeSet::new(), declaring, group_size)
}

/// Like [`place`], but `unreachable` nodes become voters only if there are too few other nodes. A queue with two
/// voters, one of them down, could not elect a leader.
pub(crate) fn place_avoiding(
    nodes: &[NodeId],
    unreachable: &BTreeSet<NodeId>,
    declaring: NodeId,
    group_size: u32,
) -> Placement {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    nodes.dedup();
    let start = nodes.iter().position(|node| *node == declaring).unwrap_or(0);
    nodes.rotate_left(start);
    nodes.sort_by_key(|node| unreachable.contains(node));
    let voting = (group_size.max(1) as usize).min(nodes.len());
    let mut learners = nodes.split_off(voting);
    nodes.sort_unstable();
    learners.sort_unstable();
    Placement { voters: nodes, learners }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_declaring_node_votes_and_every_node_has_a_replica() {
        let nodes: Vec<_> = (1..=5).map(NodeId).collect();
        let placement = place(&nodes, NodeId(4), 3);
        assert_eq!(placement.voters, [NodeId(1), NodeId(4), NodeId(5)]);
        assert_eq!(placement.learners, [NodeId(2), NodeId(3)]);
    }

    #[test]
    fn unreachable_nodes_become_voters_only_as_a_last_resort() {
        let nodes: Vec<_> = (1..=4).map(NodeId).collect();
        let unreachable = BTreeSet::from([NodeId(4)]);
        assert_eq!(place_avoiding(&nodes, &unreachable, NodeId(3), 2).voters, [NodeId(1), NodeId(3)]);
        assert_eq!(place_avoiding(&nodes, &unreachable, NodeId(3), 4).voters, nodes);
    }

    #[test]
    fn a_group_is_never_larger_than_the_cluster_nor_empty() {
        assert_eq!(place(&[NodeId(1)], NodeId(1), 3).voters, [NodeId(1)]);
        assert_eq!(place(&[NodeId(1), NodeId(2)], NodeId(2), 0).voters, [NodeId(2)]);
    }
}
