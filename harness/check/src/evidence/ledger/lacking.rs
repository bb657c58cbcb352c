//! Tracks which nodes have lost fsynced data, and whether a majority still has that data.

use warren_platform::{GroupId, NodeId};

use super::{BeyondRecovery, Ledger, Position};
use crate::raft::{amnesia, amnesia::Decided};

impl Ledger<'_> {
    /// Returns the first point at which data loss left no intact majority. No progress is required of the cluster after
    /// that point.
    pub(crate) fn majority_lost(&self) -> Option<&BeyondRecovery> {
        self.majority_lost.as_ref()
    }

    /// Returns the first loss that no broker could recover from: either no majority kept its fsynced data, or a node
    /// that had lost such data decided an election.
    pub(crate) fn beyond_recovery(&self) -> Option<BeyondRecovery> {
        if self.wiped.is_empty() {
            return None;
        }
        let decided = amnesia::decided(self).map(|decided| {
            let Decided { group, term, leader, forgetful, at } = decided;
            let why = format!(
                "{leader} was elected in term {} of {} at {} with the vote of {forgetful}, which had lost fsynced data: no broker can recover from that",
                term.0,
                self.group(group),
                self.clock(at),
            );
            BeyondRecovery { at, why }
        });
        decided.into_iter().chain(self.majority_lost.clone()).min_by_key(|beyond| beyond.at)
    }

    /// Returns whether an election was decided by a voter that had lost fsynced data and could not detect the loss.
    pub(crate) fn forgetful_election(&self) -> bool {
        amnesia::decided(self).is_some()
    }

    /// Records that `node` has lost its fsynced data for all groups at `at`.
    pub(super) fn loses(&mut self, node: NodeId, at: Position) {
        self.lacking.extend(self.members.keys().map(|group| (node, *group)));
        self.lacking.insert((node, GroupId::META));
        if self.founders.contains(&node) && self.founders.iter().all(|founder| self.lacks(*founder, GroupId::META)) {
            self.founders_lost.push(at);
        }
        if self.majority_lost.is_none() {
            self.majority_lost = self.majority_lacks().map(|why| BeyondRecovery { at, why });
        }
    }

    /// Returns a group that has no majority of voters left once the nodes matching `unavailable` are excluded.
    ///
    /// During indexing this uses the current membership, and afterwards the final membership.
    pub(crate) fn majority_of_voters_among(&self, gone: impl Fn(NodeId, GroupId) -> bool) -> Option<GroupId> {
        let bereft = self.members.iter().find(|(group, (_, [voters, _]))| {
            voters.iter().filter(|node| gone(**node, **group)).count() * 2 >= voters.len()
        });
        bereft.map(|(group, _)| *group)
    }

    /// Returns whether `node` lost fsynced data of the group and has not reported being restored.
    pub(crate) fn lacks(&self, node: NodeId, group: GroupId) -> bool {
        self.lacking.contains(&(node, group))
    }

    /// Returns a description if, at this point of the indexing, at least half of the nodes or of a group's voters are
    /// missing fsynced data. Nodes that have since been restored do not count.
    pub(super) fn majority_lacks(&self) -> Option<String> {
        let nodes = self.cluster();
        let lacking = nodes.iter().filter(|node| self.lacks(**node, GroupId::META)).count();
        if lacking > 0 && lacking * 2 >= nodes.len() {
            let all = nodes.len();
            return Some(format!("{lacking} of {all} nodes lost fsynced data: no broker can recover from that"));
        }
        let group = self.group(self.majority_of_voters_among(|node, group| self.lacks(node, group))?);
        Some(format!("at least half of the voters of {group} lost fsynced data: no broker can recover from that"))
    }
}
