//! The part of `committed-stays` that no lost majority excuses: a group is not begun anew beside a node that has it.
//!
//! Founders on empty disks cannot see whether their cluster is new. But a member that runs and reaches them can say so,
//! and then the group has to stand still: what that member has is all that is left of it.

use std::collections::{BTreeMap, BTreeSet};

use ferret_history::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::evidence::{
    ledger::{Ledger, Position},
    verdict::{Judgement, Witness},
};

/// A node that began again on an empty disk.
struct Emptied {
    since: Position,
    /// The groups of which it has got entries since.
    filled: BTreeSet<GroupId>,
}

/// The first node that led a group with an empty log, although one with committed entries could reach it all the time
/// since it started on its empty disk.
pub(crate) fn begun_anew(ledger: &Ledger<'_>) -> Option<Judgement> {
    let mut sessions: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut emptied: BTreeMap<NodeId, Emptied> = BTreeMap::new();
    // Where each node last applied an entry that it still has.
    let mut holders: BTreeMap<(GroupId, NodeId), Position> = BTreeMap::new();
    let mut elections = 0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        let (node, observation) = match &event.kind {
            EventKind::SyncedDataLost { node } => {
                holders.retain(|(_, of), _| of != node);
                continue;
            }
            EventKind::Observed { node, observation } => (*node, observation),
            _ => continue,
        };
        match *observation {
            // The sessions of an empty disk begin anew.
            Observation::Started { incarnation } => {
                let before = sessions.insert(node, incarnation);
                if before.is_some_and(|before| incarnation != before + 1) {
                    emptied.insert(node, Emptied { since: at, filled: BTreeSet::new() });
                }
            }
            Observation::Appended { group, .. } | Observation::SnapshotInstalled { group, .. } => {
                emptied.entry(node).and_modify(|emptied| _ = emptied.filled.insert(group));
            }
            Observation::Applied { group, .. } => _ = holders.insert((group, node), at),
            Observation::GroupClosed { group } => _ = holders.remove(&(group, node)),
            Observation::BecameLeader { group, .. } if !ledger.among_gaps(at) => {
                elections += 1;
                let Some(empty) = emptied.get(&node).filter(|empty| !empty.filled.contains(&group)) else { continue };
                // The fault that emptied the disk may end at the very moment of the start.
                let (from, to) = (ledger.time(empty.since).0 + 1, event.at.0);
                let is_well = |node: NodeId| !ledger.calm().harmed_node(node, from, to);
                let mut others = holders.range((group, NodeId(0))..).take_while(|((of, _), _)| *of == group);
                if is_well(node)
                    && let Some((&(_, holder), &applied)) = others.find(|((_, other), _)| is_well(*other))
                {
                    let sentence = format!(
                        "{node} started on an empty disk at {} and began {} anew as its leader at {}, although \
                         {holder} had committed entries of it, ran and could reach {node} all that time",
                        ledger.clock(empty.since),
                        ledger.group(group),
                        ledger.clock(at)
                    );
                    let witness = Witness { sentence, events: vec![applied, empty.since, at] };
                    return Some(Judgement::violated(elections, "elections", witness));
                }
            }
            _ => {}
        }
    }
    None
}
