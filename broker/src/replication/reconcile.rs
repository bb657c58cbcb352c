//! Keeps each group's membership in line with the cluster's. The group's leader adds nodes that joined and drops nodes
//! that were removed.
//!
//! Each step depends only on the current state, so a new leader continues where the last one stopped. A node joins as a
//! learner, and the metadata group promotes it once it has caught up. If a group has an odd number of voters, a learner
//! is promoted before a voter is removed. An even group tolerates as many failures with one voter fewer. A leader
//! transfers leadership before it is removed.
//!
//! A removed node remains a learner of the metadata group until it has left all queues. It may be the only node that
//! can hand over a queue, so it needs the current membership. Its links are then closed, and it learns of its removal
//! when it reconnects.

use std::collections::BTreeSet;

use crate::{
    platform::{GroupId, NodeId, Platform},
    replication::{
        admin::is_responsive,
        driver::Driver,
        group::Group,
        host::Host,
        membership::{MemberChange, Refusal},
    },
    storage::Members,
};

/// Driver ticks between membership checks.
const CHECK_INTERVAL_TICKS: u64 = 10;

/// One action that moves a group's membership towards the cluster's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Change(MemberChange),
    Transfer(NodeId),
}

/// A replica's status as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Health {
    Unreachable,
    Behind,
    Ready,
}

/// Returns the next step towards the `wanted` membership, if one is possible now.
///
/// `own` is the leader. With `all_vote`, every wanted learner is promoted. Nodes in `needed` remain as learners even if
/// they are not wanted.
fn next_step(
    members: &Members,
    wanted: &BTreeSet<NodeId>,
    needed: &BTreeSet<NodeId>,
    own: NodeId,
    all_vote: bool,
    health: impl Fn(NodeId) -> Health,
) -> Option<Step> {
    let Members { voters, learners } = members;
    let missing = wanted.iter().find(|node| !voters.contains(node) && !learners.contains(node));
    if let Some(&node) = missing {
        return Some(Step::Change(MemberChange::Learner(node)));
    }
    let followers = || learners.iter().copied().filter(|node| wanted.contains(node));
    let ready = || followers().find(|node| health(*node) == Health::Ready);
    if all_vote && let Some(node) = ready() {
        return Some(Step::Change(MemberChange::Voter(node)));
    }
    if let Some(&node) = learners.iter().find(|node| !wanted.contains(node) && !needed.contains(node)) {
        return Some(Step::Change(MemberChange::Gone(node)));
    }
    let mut removed: Vec<NodeId> = voters.iter().copied().filter(|node| !wanted.contains(node)).collect();
    // Remove the leader last.
    removed.sort_by_key(|node| *node == own);
    let &node = removed.first()?;
    if !voters.len().is_multiple_of(2) {
        if let Some(successor) = ready() {
            return Some(Step::Change(MemberChange::Voter(successor)));
        }
        // Wait for a learner that is still catching up.
        if followers().any(|node| health(node) == Health::Behind) {
            return None;
        }
    }
    if node == own {
        let is_successor = |node: &NodeId| wanted.contains(node) && health(*node) == Health::Ready;
        return voters.iter().copied().find(is_successor).map(Step::Transfer);
    }
    Some(Step::Change(if needed.contains(&node) { MemberChange::Learner(node) } else { MemberChange::Gone(node) }))
}

impl<P: Platform, H: Host> Driver<P, H> {
    /// Takes the next membership step in every group that this node leads. Called on every tick.
    pub(super) fn reconcile(&mut self) {
        if !self.ticks.is_multiple_of(CHECK_INTERVAL_TICKS) {
            return;
        }
        let wanted = self.host.members();
        if wanted != self.cluster_members {
            self.cluster_members.clone_from(&wanted);
            self.schedule_wake(Group::leads);
        }
        let links = self.links.clone();
        let is_reachable = |node| is_responsive(&links, node);
        let led: Vec<GroupId> = self.awake_groups().filter(|(_, group)| group.leads()).map(|(id, _)| id).collect();
        for id in led {
            let Members { voters, learners } = self.groups[&id].members();
            let has_removed = voters.iter().chain(learners).any(|node| !wanted.contains(node));
            let needed = if id == GroupId::META && has_removed { self.queue_members() } else { BTreeSet::new() };
            let group = self.groups.get_mut(&id).expect("listed a moment ago");
            let all_vote = id == GroupId::META;
            let health = |node: NodeId| match group.check_caught_up(node, is_reachable) {
                Ok(()) => Health::Ready,
                Err(Refusal::Behind { .. }) => Health::Behind,
                Err(_) => Health::Unreachable,
            };
            let Some(step) = next_step(group.members(), &wanted, &needed, self.config.node, all_vote, health) else {
                continue;
            };
            let taken = match step {
                Step::Change(change) => group.begin_change(&self.platform, change, is_reachable),
                Step::Transfer(to) => group.transfer(to, is_reachable),
            };
            match taken {
                Ok(()) => tracing::info!(group = %id, ?step, "reconciling the group's membership"),
                Err(refusal) => {
                    tracing::debug!(group = %id, ?step, %refusal, "cannot reconcile the group's membership yet")
                }
            }
            self.after_step(id);
        }
        self.disconnect_removed();
    }

    /// Returns the nodes that have a replica of any queue. Includes all metadata members while some queues are not open
    /// yet.
    fn queue_members(&self) -> BTreeSet<NodeId> {
        let all_open = self.unopened.is_empty();
        let queues = self.groups.iter().filter(|(id, _)| **id != GroupId::META || !all_open);
        let members = queues.map(|(_, group)| group.members());
        members.flat_map(|Members { voters, learners }| voters.iter().chain(learners)).copied().collect::<BTreeSet<_>>()
    }

    fn disconnect_removed(&self) {
        for node in self.host.removed() {
            // A removed node stays a metadata learner only for the queues' sake, so that role does not keep its link
            // open.
            let has = |(id, group): (&GroupId, &Group)| {
                let Members { voters, learners } = group.members();
                let is_queue_learner = *id != GroupId::META && learners.contains(&node);
                voters.contains(&node) || is_queue_learner
            };
            let is_in_no_group = || self.unopened.is_empty() && !self.groups.iter().any(has);
            if node != self.config.node && is_in_no_group() {
                self.links.dismiss(&self.platform, node);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: &[u64]) -> Vec<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    /// Returns the next step of leader n1. Nodes in `ready` are caught up, and all others are unreachable.
    fn next(voters: &[u64], learners: &[u64], wanted: &[u64], ready: &[u64], all_vote: bool) -> Option<Step> {
        let members = Members { voters: nodes(voters), learners: nodes(learners) };
        let health = |node: NodeId| if ready.contains(&node.0) { Health::Ready } else { Health::Unreachable };
        next_step(&members, &nodes(wanted).into_iter().collect(), &BTreeSet::new(), NodeId(1), all_vote, health)
    }

    const fn voter(node: u64) -> Option<Step> {
        Some(Step::Change(MemberChange::Voter(NodeId(node))))
    }

    const fn gone(node: u64) -> Option<Step> {
        Some(Step::Change(MemberChange::Gone(NodeId(node))))
    }

    #[test]
    fn a_new_node_joins_as_a_learner_and_votes_in_the_metadata_once_caught_up() {
        let learner = Some(Step::Change(MemberChange::Learner(NodeId(4))));
        assert_eq!(next(&[1, 2, 3], &[], &[1, 2, 3, 4], &[], true), learner);
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3, 4], &[], true), None);
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3, 4], &[4], true), voter(4));
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3, 4], &[4], false), None);
    }

    #[test]
    fn a_removed_voter_is_replaced_to_preserve_fault_tolerance() {
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 4], &[2, 4], false), voter(4));
        assert_eq!(next(&[1, 2, 3, 4], &[], &[1, 2, 4], &[2, 4], false), gone(3));
        assert_eq!(next(&[1, 2, 3], &[], &[1, 2], &[2], false), gone(3));
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 4], &[2], false), gone(3), "an unreachable learner is not awaited");
        assert_eq!(next(&[1, 2], &[3], &[1, 3], &[3], false), gone(2), "two voters tolerate no more failures than one");
    }

    #[test]
    fn a_removed_leader_transfers_leadership_to_a_remaining_voter() {
        assert_eq!(next(&[1], &[2], &[2], &[2], false), voter(2));
        assert_eq!(next(&[1, 2], &[], &[2], &[2], false), Some(Step::Transfer(NodeId(2))));
        assert_eq!(next(&[1, 2], &[], &[2], &[], false), None);
        assert_eq!(next(&[1], &[], &[], &[], false), None, "the last one stays");
        assert_eq!(next(&[1, 2, 3, 4], &[], &[2, 4], &[2, 4], false), gone(3), "others go first");
    }

    #[test]
    fn a_removed_node_stays_a_learner_while_a_queue_needs_it() {
        let next = |voters: &[u64], learners: &[u64], needed: &[u64]| {
            let members = Members { voters: nodes(voters), learners: nodes(learners) };
            let set = |numbers| nodes(numbers).into_iter().collect();
            next_step(&members, &set(&[1, 2, 3]), &set(needed), NodeId(1), true, |_| Health::Ready)
        };
        let learner = Some(Step::Change(MemberChange::Learner(NodeId(4))));
        assert_eq!(next(&[1, 2, 3, 4], &[], &[1, 2, 3, 4]), learner);
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3, 4]), None);
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3]), gone(4));
    }

    #[test]
    fn a_matching_membership_needs_no_step() {
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3, 4], &[2, 3, 4], false), None);
        assert_eq!(next(&[1, 2, 3], &[4], &[1, 2, 3], &[2, 3, 4], false), gone(4));
    }
}
