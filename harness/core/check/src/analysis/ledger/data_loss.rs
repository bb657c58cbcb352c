//! Tracks which nodes have lost fsynced data, and whether a majority still has that data.
//!
//! A node can detect that its disk is empty, so empty disks do not excuse `one-leader-per-term`. Terms may start over
//! only if all founding members lose their disks. After `lose-file`, a node may refuse to start, but must not start
//! with fsynced data missing.

use warren_platform::{GroupId, NodeId};

use super::{Ledger, Position, UnrecoverableLoss};
use crate::raft::amnesia::{self, AmnesiacElection};

impl Ledger<'_> {
    /// Returns the first point at which data loss left no intact majority. No progress is required of the cluster after
    /// that point.
    pub(crate) fn majority_lost(&self) -> Option<&UnrecoverableLoss> {
        self.majority_lost.as_ref()
    }

    /// Returns the first loss that no broker could recover from: either no majority kept its fsynced data, or a node
    /// that had lost such data decided an election.
    pub(crate) fn unrecoverable_loss(&self) -> Option<UnrecoverableLoss> {
        if self.wiped.is_empty() {
            return None;
        }
        let election = amnesia::find_amnesiac_election(self).map(|election| {
            let AmnesiacElection { group, term, leader, amnesiac: forgetful, at } = election;
            let reason = format!(
                "{leader} was elected in term {} of {} at {} with the vote of {forgetful}, which had lost fsynced \
                 data: no broker can recover from that",
                term.0,
                self.group(group),
                self.clock(at),
            );
            UnrecoverableLoss { at, reason }
        });
        election.into_iter().chain(self.majority_lost.clone()).min_by_key(|loss| loss.at)
    }

    /// Returns whether an election was decided by a voter that had lost fsynced data and could not detect the loss.
    pub(crate) fn has_amnesiac_election(&self) -> bool {
        amnesia::find_amnesiac_election(self).is_some()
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
        if self.majority_lost.is_none() {
            self.majority_lost = self.describe_majority_loss().map(|reason| UnrecoverableLoss { at, reason });
        }
    }

    /// Returns a group that has no majority of voters left once the nodes matching `unavailable` are excluded.
    ///
    /// During indexing this uses the current membership, and afterwards the final membership.
    pub(crate) fn group_without_quorum(&self, unavailable: impl Fn(NodeId, GroupId) -> bool) -> Option<GroupId> {
        let without_quorum = self.members.iter().find(|(group, (_, [voters, _]))| {
            voters.iter().filter(|node| unavailable(**node, **group)).count() * 2 >= voters.len()
        });
        without_quorum.map(|(group, _)| *group)
    }

    /// Returns whether `node` lost fsynced data of the group and has not reported being restored.
    pub(crate) fn is_missing_data(&self, node: NodeId, group: GroupId) -> bool {
        self.missing_data.contains(&(node, group))
    }

    /// Returns a description if, at this point of the indexing, at least half of the nodes or of a group's voters are
    /// missing fsynced data. Nodes that have since been restored do not count.
    pub(super) fn describe_majority_loss(&self) -> Option<String> {
        let nodes = self.cluster();
        let lacking = nodes.iter().filter(|node| self.is_missing_data(**node, GroupId::META)).count();
        if lacking > 0 && lacking * 2 >= nodes.len() {
            let all = nodes.len();
            return Some(format!("{lacking} of {all} nodes lost fsynced data: no broker can recover from that"));
        }
        let group = self.group(self.group_without_quorum(|node, group| self.is_missing_data(node, group))?);
        Some(format!("at least half of the voters of {group} lost fsynced data: no broker can recover from that"))
    }
}
