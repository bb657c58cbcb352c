//! Tracks cluster membership over a generated timeline.
//!
//! Node ids are never reused. In step order, the cluster never shrinks below three members. In the actual run a join
//! may not have completed before a removal, so at least two initial members always remain.

use warren_platform::NodeId;

use super::kind::MEMBERS_MIN;

/// The minimum number of initial members that are never removed.
const INITIAL_NODES_KEPT_MIN: u64 = 2;

/// The membership changes generated so far. All times are in milliseconds.
pub(super) struct Members {
    initial_nodes: u64,
    /// Unused node ids. The next id to use is last.
    free: Vec<NodeId>,
    /// The time and node of each `add-member` step.
    joins: Vec<(u64, NodeId)>,
    /// The time and node of each `remove-member` step. The node is `None` if the step targets a role.
    leaves: Vec<(u64, Option<NodeId>)>,
}

impl Members {
    /// Creates a tracker. `free` lists the ids of the nodes that may join.
    pub(super) fn new(initial_nodes: u64, free: Vec<NodeId>) -> Self {
        Self { initial_nodes, free: free.into_iter().rev().collect(), joins: Vec::new(), leaves: Vec::new() }
    }

    /// Records a join at `at` and returns the new node. Returns `None` if no spare is left.
    pub(super) fn join(&mut self, at: u64) -> Option<NodeId> {
        let node = self.free.pop()?;
        self.joins.push((at, node));
        Some(node)
    }

    /// Returns whether a removal at `at` leaves enough members, given all earlier and later removals.
    pub(super) fn can_leave(&self, at: u64) -> bool {
        let mut leaves: Vec<u64> = self.leaves.iter().map(|(at, _)| *at).chain([at]).collect();
        leaves.sort();
        let enough = |(removed, at): (u64, &u64)| self.initial_nodes + self.joined(*at) >= MEMBERS_MIN + removed;
        leaves.len() as u64 + INITIAL_NODES_KEPT_MIN <= self.initial_nodes && (1..).zip(&leaves).all(enough)
    }

    /// Returns whether a node can be removed at `at` if another node joins at `before`.
    pub(super) fn can_be_replaced(&mut self, before: u64, at: u64) -> bool {
        let Some(node) = self.free.last() else { return false };
        self.joins.push((before, *node));
        let can = self.can_leave(at);
        self.joins.pop();
        can
    }

    pub(super) fn leave(&mut self, at: u64, node: Option<NodeId>) {
        self.leaves.push((at, node));
    }

    /// Returns the initial members and the nodes added before `at`, including nodes that were removed since.
    pub(super) fn known_at(&self, at: u64) -> Vec<NodeId> {
        let joined = self.joins.iter().filter(|(joins, _)| *joins < at).map(|(_, node)| *node);
        (1..=self.initial_nodes).map(NodeId).chain(joined).collect()
    }

    /// Returns the nodes known at `at` that no step removes by name.
    pub(super) fn remaining_at(&self, at: u64) -> Vec<NodeId> {
        let mut nodes = self.known_at(at);
        nodes.retain(|node| self.leaves.iter().all(|(_, left)| *left != Some(*node)));
        nodes
    }

    /// Returns the highest node id in use.
    pub(super) fn highest_id(&self) -> u64 {
        self.joins.iter().map(|(_, node)| node.0).max().unwrap_or(self.initial_nodes)
    }

    fn joined(&self, at: u64) -> u64 {
        self.joins.iter().filter(|(joins, _)| *joins < at).count() as u64
    }
}
