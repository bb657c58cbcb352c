//! Who has lost what it had synced, and whether a majority still has it.

use warren_platform::{GroupId, NodeId};

use super::{BeyondRecovery, Ledger, Position};
use crate::raft::{amnesia, amnesia::Decided};

impl Ledger<'_> {
    /// From when on nothing can be asked of the cluster, if so, because a majority was lost.
    pub(crate) fn majority_lost(&self) -> Option<&BeyondRecovery> {
        self.majority_lost.as_ref()
    }

    /// From when on what breaks could not be kept, if so: a majority lost what it had promised to keep, or a node that
    /// did decided who leads.
    pub(crate) fn beyond_recovery(&self) -> Option<BeyondRecovery> {
        if self.wiped.is_empty() {
            return None;
        }
        let decided = amnesia::decided(self).map(|decided| {
            let Decided { group, term, leader, forgetful, at } = decided;
            let why = format!(
                "{leader} was elected in term {} of {} at {} with the vote of {forgetful}, which had lost what it had \
                 synced: nobody can make up for that",
                term.0,
                self.group(group),
                self.clock(at),
            );
            BeyondRecovery { at, why }
        });
        decided.into_iter().chain(self.majority_lost.clone()).min_by_key(|beyond| beyond.at)
    }

    /// Whether an election was decided by a voter that had forgotten what it promised, and could not see that.
    pub(crate) fn forgetful_election(&self) -> bool {
        amnesia::decided(self).is_some()
    }

    /// From here on, `node` has nothing of what it had synced.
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

    /// A group that cannot form a majority of its voters without `gone` ones: at this point of the history while it is
    /// read, at its end later.
    pub(crate) fn majority_of_voters_among(&self, gone: impl Fn(NodeId, GroupId) -> bool) -> Option<GroupId> {
        let bereft = self.members.iter().find(|(group, (_, [voters, _]))| {
            voters.iter().filter(|node| gone(**node, **group)).count() * 2 >= voters.len()
        });
        bereft.map(|(group, _)| *group)
    }

    /// Whether `node` lost synced data of the group and is not known to be whole again.
    pub(crate) fn lacks(&self, node: NodeId, group: GroupId) -> bool {
        self.lacking.contains(&(node, group))
    }

    /// Which majority lacks, at this point of the reading, what it had promised to keep: of the nodes, or of a group's
    /// voters. One that is whole again before the next one loses its disk does not count.
    pub(super) fn majority_lacks(&self) -> Option<String> {
        let nodes = self.cluster();
        let lacking = nodes.iter().filter(|node| self.lacks(**node, GroupId::META)).count();
        if lacking > 0 && lacking * 2 >= nodes.len() {
            let all = nodes.len();
            return Some(format!(
                "{lacking} of {all} nodes lost data that they had synced: nobody can make up for that"
            ));
        }
        let group = self.group(self.majority_of_voters_among(|node, group| self.lacks(node, group))?);
        Some(format!(
            "half of the voters of {group} or more lost data that they had synced: nobody can make up for that"
        ))
    }
}
