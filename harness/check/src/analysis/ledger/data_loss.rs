//! Tracks which nodes have lost fsynced data, and whether a majority still has that data.
//!
//! A node can detect that its disk is empty, so empty disks do not excuse `one-leader-per-term`. Terms may start over
//! only if all founding members lose their disks. After `lose-file`, a node may refuse to start, but must not start
//! with fsynced data missing.

use std::collections::BTreeSet;

use ferret_events::QueueId;
use ferret_record::{ByWord, Excuse};
use warren_platform::{GroupId, NodeId};

use super::{Ledger, Position, UnrecoverableLoss};
use crate::raft::amnesia::{self, AmnesiacElection};

impl Ledger<'_> {
    /// Returns the first point at which data loss left no intact majority. No progress is required of the cluster after
    /// that point.
    pub(crate) fn majority_lost(&self) -> Option<&UnrecoverableLoss> {
        self.majority_losses.first()
    }

    /// Returns the first loss that no broker could recover from: either no majority kept its fsynced data, or a node
    /// that had lost such data decided an election.
    pub(crate) fn unrecoverable_loss(&self) -> Option<UnrecoverableLoss> {
        self.memoize(all_unrecoverable_losses).first().cloned()
    }

    /// Returns the groups that have had such a loss.
    pub(crate) fn damaged_groups(&self) -> BTreeSet<GroupId> {
        self.memoize(all_unrecoverable_losses).iter().map(|loss| loss.group).collect()
    }

    /// Returns the excuse for damage that no broker can tolerate.
    ///
    /// # Errors
    /// The reason and the line to add, if the scenario does not accept the losses of each damaged queue.
    pub(crate) fn excuse_damage(&self, reason: &str) -> Result<Excuse, String> {
        let all = (0..).map(QueueId).take(self.history.queues.len());
        let mut queues: BTreeSet<QueueId> =
            all.clone().filter(|it| self.unrecoverable_loss_of(*it).is_some()).collect();
        if queues.is_empty() {
            // The damage is to the nodes, or to a group that every queue can need.
            queues.extend(all);
        }

        let unaccepted = &queues - &self.history.conditions.accepted_losses;
        if unaccepted.is_empty() {
            return Ok(ByWord::Unrecoverable.because(reason));
        }
        Err(format!("{reason}. {}", self.how_to_accept_losses(unaccepted)))
    }

    pub(crate) fn how_to_accept_losses(&self, queues: BTreeSet<QueueId>) -> String {
        ferret_record::how_to_accept("lost", queues.into_iter().map(|queue| self.queue(queue)))
    }

    /// Returns the first such loss that can have destroyed messages of `queue`.
    pub(crate) fn unrecoverable_loss_of(&self, queue: QueueId) -> Option<UnrecoverableLoss> {
        let losses = self.memoize(all_unrecoverable_losses);
        let affects_queue = |loss: &&UnrecoverableLoss| match self.groups.get(&loss.group) {
            Some(name) if loss.group != GroupId::META => self.history.queues.get(queue.0 as usize) == Some(name),
            // Every queue depends on the metadata, and a group without a name can be that of any queue.
            _ => true,
        };
        losses.iter().find(affects_queue).cloned()
    }

    /// Returns the first such loss in a group that is none of the scenario's queues, such as a delayed exchange.
    pub(crate) fn unrecoverable_loss_outside_queues(&self) -> Option<UnrecoverableLoss> {
        let losses = self.memoize(all_unrecoverable_losses);
        losses.iter().find(|loss| self.queue_of_group(loss.group).is_none()).cloned()
    }

    /// Returns whether an election was decided by a voter that had lost fsynced data and could not detect the loss.
    pub(crate) fn has_amnesiac_election(&self) -> bool {
        !amnesia::find_amnesiac_elections(self).is_empty()
    }

    /// Records that `node` has lost its fsynced data for all groups at `at`.
    pub(super) fn record_data_loss(&mut self, node: NodeId, at: Position) {
        self.missing_data.extend(self.members.keys().map(|group| (node, *group)));
        self.missing_data.insert((node, GroupId::META));
        if self.initial_voters.contains(&node)
            && self.initial_voters.iter().all(|voter| self.is_missing_data(*voter, GroupId::META))
        {
            self.initial_voters_lost.push(at);
        }

        for loss in self.find_majority_losses(at) {
            if self.majority_losses.iter().all(|known| known.group != loss.group) {
                self.majority_losses.push(loss);
            }
        }
    }

    /// Returns a group that has no majority of voters left once the nodes matching `unavailable` are excluded.
    ///
    /// During indexing this uses the current membership, and afterwards the final membership.
    pub(crate) fn group_without_quorum(&self, unavailable: impl Fn(NodeId, GroupId) -> bool) -> Option<GroupId> {
        self.groups_without_quorum(unavailable).next()
    }

    fn groups_without_quorum(&self, unavailable: impl Fn(NodeId, GroupId) -> bool) -> impl Iterator<Item = GroupId> {
        let without_quorum = self.members.iter().filter(move |(group, (_, [voters, _]))| {
            voters.iter().filter(|node| unavailable(**node, **group)).count() * 2 >= voters.len()
        });
        without_quorum.map(|(group, _)| *group)
    }

    /// Returns whether `node` lost fsynced data of the group and has not reported being restored.
    pub(crate) fn is_missing_data(&self, node: NodeId, group: GroupId) -> bool {
        self.missing_data.contains(&(node, group))
    }

    /// Returns a loss if, at this point of the indexing, at least half of the nodes are missing fsynced data, and one
    /// for each group with at least half of its voters among them. Nodes that have since been restored do not count.
    fn find_majority_losses(&self, at: Position) -> Vec<UnrecoverableLoss> {
        let mut losses = Vec::new();

        let nodes = self.cluster();
        let lacking = nodes.iter().filter(|node| self.is_missing_data(**node, GroupId::META)).count();
        if lacking > 0 && lacking * 2 >= nodes.len() {
            let all = nodes.len();
            let reason = format!("{lacking} of {all} nodes lost fsynced data: no broker can recover from that");
            losses.push(UnrecoverableLoss { at, group: GroupId::META, reason });
        }

        for group in self.groups_without_quorum(|node, group| self.is_missing_data(node, group)) {
            let name = self.group(group);
            let reason =
                format!("at least half of the voters of {name} lost fsynced data: no broker can recover from that");
            losses.push(UnrecoverableLoss { at, group, reason });
        }
        losses
    }
}

/// Returns the losses in the order of their positions.
fn all_unrecoverable_losses(ledger: &Ledger<'_>) -> Vec<UnrecoverableLoss> {
    if ledger.wiped.is_empty() {
        return Vec::new();
    }

    let mut losses = ledger.majority_losses.clone();
    for AmnesiacElection { group, term, leader, amnesiac, at } in amnesia::find_amnesiac_elections(ledger) {
        let reason = format!(
            "{leader} was elected in term {} of {} at {} with the vote of {amnesiac}, which had lost fsynced data: no \
             broker can recover from that",
            term.0,
            ledger.group(group),
            ledger.clock(at),
        );
        losses.push(UnrecoverableLoss { at, group, reason });
    }
    losses.sort_by_key(|loss| loss.at);
    losses
}
