//! Finds elections decided by an amnesiac voter: a node that lost fsynced data and cannot detect the loss.
//!
//! Such a node restarts without votes or entries that it had acknowledged. If it is the only node in the intersection
//! of two majorities, a leader can be elected that lacks committed entries. No broker can prevent this.
//!
//! Violations are excused only if the node votes for the winner, or wins itself, before it has acknowledged the lost
//! entries again. An empty disk is no excuse. The node can detect it (its incarnation counter is reseeded) and must not
//! count as a voter until it is restored.

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::EventKind;
use warren_platform::{GroupId, NodeId, Observation, RecoveredState, Term};

use crate::evidence::ledger::{Ledger, Position};

/// An election decided by a voter that had lost fsynced data without detecting it.
pub(crate) struct Decided {
    pub(crate) group: GroupId,
    pub(crate) term: Term,
    pub(crate) leader: NodeId,
    pub(crate) forgetful: NodeId,
    pub(crate) at: Position,
}

pub(crate) fn decided(ledger: &Ledger<'_>) -> Option<Decided> {
    // For each replica, the highest log index that it acknowledged and the latest term in which it voted.
    let mut promised: BTreeMap<(NodeId, GroupId), (u64, Term)> = BTreeMap::new();
    let mut damaged: BTreeSet<NodeId> = BTreeSet::new();
    let mut forgetful: BTreeSet<(NodeId, GroupId)> = BTreeSet::new();
    let mut sessions: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut votes: BTreeMap<(GroupId, Term, NodeId), NodeId> = BTreeMap::new();
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::SyncedDataLost { node } => {
                damaged.insert(*node);
                continue;
            }
            // Disk damage takes effect at the next start, because a running process still has the data in memory.
            EventKind::NodeUp { node } if damaged.remove(node) => {
                let of_node = promised.range((*node, GroupId(0))..=(*node, GroupId(u64::MAX)));
                forgetful.extend(of_node.map(|(of, _)| *of));
                continue;
            }
            EventKind::Observed { node, observation } => (*node, observation),
            _ => continue,
        };
        match *observation {
            Observation::AppendAcknowledged { group, index, .. } | Observation::Persisted { group, last: index } => {
                let before = promised.entry((node, group)).or_default();
                if index.0 >= before.0 {
                    before.0 = index.0;
                    forgetful.remove(&(node, group));
                }
            }
            Observation::VoteGranted { group, term, candidate } => {
                let before = promised.entry((node, group)).or_default();
                before.1 = before.1.max(term);
                if forgetful.contains(&(node, group)) {
                    votes.insert((group, term, candidate), node);
                }
            }
            Observation::Started { incarnation } => {
                let before = sessions.insert(node, incarnation);
                if before.is_some_and(|before| incarnation != before + 1) {
                    forgetful.retain(|(of, _)| *of != node);
                }
            }
            // If the node recovered its acknowledged log and term, the lost data did not matter.
            Observation::Recovered(ref state) => {
                let RecoveredState { group, term, snapshot, last, .. } = **state;
                let before = promised.get(&(node, group)).copied().unwrap_or_default();
                if last.max(snapshot).0.0 >= before.0 && term >= before.1 {
                    forgetful.remove(&(node, group));
                }
            }
            Observation::BecameLeader { group, term } if !ledger.among_gaps(at) => {
                let voter = votes.get(&(group, term, node)).copied();
                let itself = forgetful.contains(&(node, group)).then_some(node);
                if let Some(forgetful) = itself.or(voter) {
                    return Some(Decided { group, term, leader: node, forgetful, at });
                }
            }
            _ => {}
        }
    }
    None
}
