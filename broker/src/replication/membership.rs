//! Single-server membership changes, replicated through the group's own log.
//!
//! Each replica uses the new membership from the moment it applies the change. This is safe under two conditions
//! (Ongaro, "Consensus: Bridging Theory and Practice", 4.1). The old and new majorities must overlap, which changing
//! one voter guarantees. And a change must not start until the previous one is applied. A new leader must also first
//! commit an entry of its current term, because an earlier leader may have left an unfinished change (Ongaro, "bug in
//! single-server membership changes", 2015).
//!
//! After a restart, a replica starts from the membership in its snapshot, or the initial one, and reapplies later
//! changes. It does not campaign while it has committed changes left to apply. It knows of them because a commit index
//! is written no later than the entries that it arrived with.

use std::{
    fmt,
    hash::{Hash, Hasher},
};

use protobuf::Message as _;
use raft::eraftpb::{ConfChangeSingle, ConfChangeType, ConfChangeV2, Entry, EntryType};
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::Xxh3Default;

use crate::{platform::NodeId, storage::Members};

/// A node's new role in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    Voter(NodeId),
    /// The node has a replica but does not vote.
    Learner(NodeId),
    /// The node is removed from the group.
    Gone(NodeId),
}

/// The reason why a leadership transfer or membership change was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// This node has no such group.
    NoGroup,
    /// This node is not the group's leader.
    NotLeader,
    /// The leader has not yet committed an entry in its term.
    Unsettled,
    /// Another change, or a transfer, is under way.
    Busy,
    NotAMember(NodeId),
    /// The node has a replica and no vote.
    NotAVoter(NodeId),
    LeadsAlready(NodeId),
    VotesAlready(NodeId),
    FollowsAlready(NodeId),
    /// The node is the group's only voter.
    LastVoter(NodeId),
    /// Without the node, no majority of the remaining voters would be reachable and past probation.
    NoMajorityWithout(NodeId),
    /// The replica lags by `entries`. Relying on it would reduce the group's availability.
    Behind {
        node: NodeId,
        entries: u64,
    },
    Silent(NodeId),
    /// The node has a new disk, and the end of its probation is not yet durable.
    OnProbation(NodeId),
}

impl Refusal {
    /// Returns whether the refusal is temporary, so that a retry on this or another node may succeed.
    pub fn passes(self) -> bool {
        matches!(
            self,
            Self::NotLeader
                | Self::Unsettled
                | Self::Busy
                | Self::Behind { .. }
                | Self::Silent(_)
                | Self::OnProbation(_)
                | Self::NoMajorityWithout(_)
        )
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoGroup => write!(f, "this node has no such group"),
            Self::NotLeader => write!(f, "this node does not lead it"),
            Self::Unsettled => write!(f, "its leader is new and has committed nothing yet"),
            Self::Busy => write!(f, "another change is under way"),
            Self::NotAMember(node) => write!(f, "{node} has no replica of it"),
            Self::NotAVoter(node) => write!(f, "{node} has no vote in it: let it grow by {node} first"),
            Self::LeadsAlready(node) => write!(f, "{node} leads it already"),
            Self::VotesAlready(node) => write!(f, "{node} votes in it already"),
            Self::FollowsAlready(node) => write!(f, "{node} follows it without a vote already"),
            Self::LastVoter(node) => write!(f, "{node} is its last voter: let it grow by another node first"),
            Self::NoMajorityWithout(node) => {
                write!(f, "without {node}, too few of its voters answer the leader and have its log")
            }
            Self::Behind { node, entries } => write!(f, "{node} is {entries} entries behind its leader"),
            Self::OnProbation(node) => write!(f, "{node} has not yet reported that its disk has the whole log"),
            Self::Silent(node) => write!(f, "{node} does not answer its leader"),
        }
    }
}

impl MemberChange {
    pub fn node(self) -> NodeId {
        match self {
            Self::Voter(node) | Self::Learner(node) | Self::Gone(node) => node,
        }
    }

    /// Returns the reason why this change is invalid for `members`, if any.
    pub(crate) fn refusal(self, members: &Members) -> Option<Refusal> {
        let node = self.node();
        let votes = members.voters.contains(&node);
        let follows = members.learners.contains(&node);
        match self {
            Self::Voter(_) if votes => Some(Refusal::VotesAlready(node)),
            Self::Voter(_) | Self::Learner(_) | Self::Gone(_) if !votes && !follows => Some(Refusal::NotAMember(node)),
            Self::Learner(_) if follows => Some(Refusal::FollowsAlready(node)),
            Self::Learner(_) | Self::Gone(_) if members.voters == [node] => Some(Refusal::LastVoter(node)),
            Self::Voter(_) | Self::Learner(_) | Self::Gone(_) => None,
        }
    }

    /// Converts the change to Raft's representation.
    pub(crate) fn to_raft(self) -> ConfChangeV2 {
        let kind = match self {
            Self::Voter(_) => ConfChangeType::AddNode,
            Self::Learner(_) => ConfChangeType::AddLearnerNode,
            Self::Gone(_) => ConfChangeType::RemoveNode,
        };
        let single = ConfChangeSingle { change_type: kind, node_id: self.node().0, ..Default::default() };
        ConfChangeV2 { changes: vec![single].into(), ..Default::default() }
    }

    /// Returns the membership change in a Raft entry, or `None` if the entry is a command.
    pub(crate) fn of_entry(entry: &Entry) -> Option<Self> {
        (entry.entry_type != EntryType::EntryNormal).then(|| Self::decode(&entry.data)).flatten()
    }

    /// Decodes protobuf data produced in this process by [`Self::encode`] or by Raft. Bytes from peers or the disk
    /// never reach this parser.
    fn decode(data: &[u8]) -> Option<Self> {
        let change = ConfChangeV2::parse_from_bytes(data).ok()?;
        let [single] = change.get_changes() else { return None };
        let node = NodeId(single.node_id);
        match single.change_type {
            ConfChangeType::AddNode => Some(Self::Voter(node)),
            ConfChangeType::AddLearnerNode => Some(Self::Learner(node)),
            ConfChangeType::RemoveNode => Some(Self::Gone(node)),
        }
    }

    /// Encodes the change as the protobuf data of an in-memory Raft entry.
    pub(crate) fn encode(self) -> Vec<u8> {
        self.to_raft().write_to_bytes().expect("a change in memory always encodes")
    }
}

/// Combines a state machine's hash with the group's membership, for comparing replicas at one log index.
pub(crate) fn replica_hash(state: u64, members: &Members) -> u64 {
    let mut hasher = Xxh3Default::new();
    (state, &members.voters, &members.learners).hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);
    const N9: NodeId = NodeId(9);

    #[test]
    fn a_change_round_trips_through_the_raft_encoding() {
        for change in [MemberChange::Voter(N1), MemberChange::Learner(N9), MemberChange::Gone(N2)] {
            assert_eq!(MemberChange::decode(&change.encode()), Some(change));
        }
        assert_eq!(MemberChange::decode(b"no change"), None);
    }

    #[test]
    fn redundant_and_invalid_changes_are_refused() {
        let members = Members { voters: vec![N1], learners: vec![N2] };
        assert_eq!(MemberChange::Voter(N2).refusal(&members), None);
        assert_eq!(MemberChange::Voter(N1).refusal(&members), Some(Refusal::VotesAlready(N1)));
        assert_eq!(MemberChange::Voter(N9).refusal(&members), Some(Refusal::NotAMember(N9)));
        assert_eq!(MemberChange::Learner(N2).refusal(&members), Some(Refusal::FollowsAlready(N2)));
        assert_eq!(MemberChange::Learner(N1).refusal(&members), Some(Refusal::LastVoter(N1)));
    }

    #[test]
    fn the_replica_hash_depends_on_the_membership() {
        let hash = |voters: &[NodeId], learners: &[NodeId]| {
            replica_hash(7, &Members { voters: voters.to_vec(), learners: learners.to_vec() })
        };
        assert_eq!(hash(&[N1], &[N2]), hash(&[N1], &[N2]));
        assert_ne!(hash(&[N1, N2], &[]), hash(&[N1], &[N2]));
    }
}
