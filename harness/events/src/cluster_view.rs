//! Tracks the leader and members of each Raft group, as the nodes report them. Targets such as `leader:Q` are resolved
//! against this view.

use std::collections::BTreeMap;

use warren_platform::{GroupId, GroupMembers, LogIndex, NodeId, Observation, Term};

/// The leaders and members of all Raft groups, merged from the reports of all nodes.
#[derive(Default)]
pub struct ClusterView {
    groups: BTreeMap<String, GroupId>,
    /// Each group's leader with the highest term. The entry is removed when the leader steps down or its node goes
    /// down.
    leaders: BTreeMap<GroupId, (Term, NodeId)>,
    /// Each group's newest membership on any replica: the log index at which it takes effect, the voters and the
    /// learners.
    members: BTreeMap<GroupId, (LogIndex, [Vec<NodeId>; 2])>,
}

impl ClusterView {
    pub fn observe(&mut self, node: NodeId, observation: &Observation) {
        match observation {
            Observation::GroupOpened { group, queue } => {
                self.groups.insert(queue.clone(), *group);
            }
            Observation::BecameLeader { group, term } => {
                let newest = self.leaders.get(group).is_none_or(|(known, _)| known < term);
                if newest {
                    self.leaders.insert(*group, (*term, node));
                }
            }
            Observation::SteppedDown { group, .. } => {
                self.leaders.retain(|led, (_, leader)| led != group || *leader != node);
            }
            Observation::Members { group, index, voters, learners } => {
                let newest = self.members.get(group).is_none_or(|(known, _)| known < index);
                if newest {
                    self.members.insert(*group, (*index, [voters.to_vec(), learners.to_vec()]));
                }
            }
            _ => {}
        }
    }

    /// Updates leaders and members from the reply to an admin status request.
    pub fn update_from_status(&mut self, groups: &[GroupMembers]) {
        for GroupMembers { queue, leader, term, members } in groups {
            let next = GroupId(GroupId::META.0 + 1 + self.groups.len() as u64);
            let group = queue.as_ref().map_or(GroupId::META, |queue| *self.groups.entry(queue.clone()).or_insert(next));
            match leader {
                Some(leader) if self.leaders.get(&group).is_none_or(|(known, _)| known <= term) => {
                    self.leaders.insert(group, (*term, *leader));
                }
                _ => {}
            }
            self.members.insert(group, (LogIndex(0), [members.voters.clone(), members.learners.clone()]));
        }
    }

    pub fn node_down(&mut self, node: NodeId) {
        self.leaders.retain(|_, (_, leader)| *leader != node);
    }

    /// Returns the voters and the learners of queue `name`, or `None` before the queue is declared.
    pub fn members(&self, name: &str) -> Option<[Vec<NodeId>; 2]> {
        self.members.get(self.groups.get(name)?).map(|(_, members)| members.clone())
    }

    /// Returns the cluster's members, sorted, or `None` before any node has reported them.
    pub fn cluster(&self) -> Option<Vec<NodeId>> {
        let (_, [voters, learners]) = self.members.get(&GroupId::META)?;
        let mut nodes: Vec<NodeId> = voters.iter().chain(learners).copied().collect();
        nodes.sort();
        Some(nodes)
    }

    /// Returns the names of all queues.
    pub fn queues(&self) -> impl Iterator<Item = &str> {
        self.groups.iter().filter(|(_, group)| **group != GroupId::META).map(|(name, _)| name.as_str())
    }

    /// Returns the current leader of queue `name`, if any.
    pub fn leader(&self, name: &str) -> Option<NodeId> {
        self.leaders.get(self.groups.get(name)?).map(|(_, leader)| *leader)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_with_the_highest_term_replaces_a_stale_leader() {
        let mut view = ClusterView::default();
        let group = GroupId(2);
        view.observe(NodeId(1), &Observation::GroupOpened { group, queue: "orders".into() });
        view.observe(NodeId(1), &Observation::BecameLeader { group, term: Term(1) });
        view.observe(NodeId(2), &Observation::BecameLeader { group, term: Term(2) });
        view.observe(NodeId(1), &Observation::SteppedDown { group, term: Term(1) });
        assert_eq!(view.leader("orders"), Some(NodeId(2)));
        view.node_down(NodeId(2));
        assert_eq!(view.leader("orders"), None);
    }
}
