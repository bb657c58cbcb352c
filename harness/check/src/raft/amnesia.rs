//! Finds elections decided by an amnesiac voter: a node that lost fsynced data and cannot detect the loss.
//!
//! Such a node restarts without votes or entries that it had acknowledged. If it is the only node in the intersection
//! of two majorities, a leader can be elected that lacks committed entries. No broker can prevent this.
//!
//! Violations are excused only if the node votes for the winner, or wins itself, before it has acknowledged the lost
//! entries again. An empty disk is no excuse. The node can detect it (its incarnation counter is reseeded) and must not
//! count as a voter until it is restored.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation, RecoveredState, Term};

use crate::analysis::ledger::{Ledger, Position};

/// An election decided by a voter that had lost fsynced data without detecting it.
pub(crate) struct AmnesiacElection {
    pub(crate) group: GroupId,
    pub(crate) term: Term,
    pub(crate) leader: NodeId,
    pub(crate) amnesiac: NodeId,
    pub(crate) at: Position,
}

/// Returns the first such election of each group.
pub(crate) fn find_amnesiac_elections(ledger: &Ledger<'_>) -> Vec<AmnesiacElection> {
    let mut elections = BTreeMap::new();
    // For each replica, the highest log index that it acknowledged and the latest term in which it voted.
    let mut acknowledged: BTreeMap<(NodeId, GroupId), (u64, Term)> = BTreeMap::new();
    let mut damaged: BTreeSet<NodeId> = BTreeSet::new();
    let mut amnesiac: BTreeSet<(NodeId, GroupId)> = BTreeSet::new();
    let mut incarnations: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut votes: BTreeMap<(GroupId, Term, NodeId), NodeId> = BTreeMap::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::SyncedDataLost { node } => {
                damaged.insert(*node);
                continue;
            }
            // Disk damage takes effect at the next start, because a running process still has the data in memory.
            EventKind::NodeUp { node } if damaged.remove(node) => {
                let of_node = acknowledged.range((*node, GroupId(0))..=(*node, GroupId(u64::MAX)));
                amnesiac.extend(of_node.map(|(of, _)| *of));
                continue;
            }
            EventKind::Observed { node, observation } => (*node, observation),
            _ => continue,
        };
        match *observation {
            Observation::AppendAcknowledged { group, index, .. } | Observation::Persisted { group, last: index } => {
                let before = acknowledged.entry((node, group)).or_default();
                if index.0 >= before.0 {
                    before.0 = index.0;
                    amnesiac.remove(&(node, group));
                }
            }
            Observation::VoteGranted { group, term, candidate } => {
                let before = acknowledged.entry((node, group)).or_default();
                before.1 = before.1.max(term);
                if amnesiac.contains(&(node, group)) {
                    votes.insert((group, term, candidate), node);
                }
            }
            Observation::Started { incarnation } => {
                let before = incarnations.insert(node, incarnation);
                if before.is_some_and(|before| incarnation != before + 1) {
                    amnesiac.retain(|(of, _)| *of != node);
                }
            }
            // If the node recovered its acknowledged log and term, the lost data did not matter.
            Observation::Recovered(ref state) => {
                let RecoveredState { group, term, snapshot, last, .. } = **state;
                let before = acknowledged.get(&(node, group)).copied().unwrap_or_default();
                if last.max(snapshot).0.0 >= before.0 && term >= before.1 {
                    amnesiac.remove(&(node, group));
                }
            }
            Observation::BecameLeader { group, term } if !ledger.in_pruned_prefix(at) => {
                let voter = votes.get(&(group, term, node)).copied();
                let itself = amnesiac.contains(&(node, group)).then_some(node);
                if let Some(amnesiac) = itself.or(voter) {
                    elections.entry(group).or_insert(AmnesiacElection { group, term, leader: node, amnesiac, at });
                }
            }
            _ => {}
        }
    }
    elections.into_values().collect()
}
