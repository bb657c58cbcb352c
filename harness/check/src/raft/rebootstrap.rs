//! Part of `committed-stays`: a group is not bootstrapped again while a reachable node still has its data. The loss of
//! a majority does not excuse this.
//!
//! Initial voters with empty disks cannot know whether the cluster is new, but a running member that reaches them can
//! inform them. The group must then stay unavailable, because that member holds the only remaining copy.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::{
    ledger::{Ledger, Position},
    verdict::{Judgement, Witness},
};

/// A node that restarted with an empty disk.
struct WipedNode {
    since: Position,
    /// The groups for which the node has received entries or a snapshot since that restart.
    filled: BTreeSet<GroupId>,
}

/// Finds the first node that became leader with an empty log after a disk wipe, although a node with committed entries
/// could reach it throughout.
pub(crate) fn find_rebootstrap(ledger: &Ledger<'_>) -> Option<Judgement> {
    let mut incarnations: BTreeMap<NodeId, u64> = BTreeMap::new();
    let mut wiped: BTreeMap<NodeId, WipedNode> = BTreeMap::new();
    // The position of the last `Applied` event of each replica that still has its data.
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
            // A jump in the incarnation counter means that the node started with an empty disk.
            Observation::Started { incarnation } => {
                let before = incarnations.insert(node, incarnation);
                if before.is_some_and(|before| incarnation != before + 1) {
                    wiped.insert(node, WipedNode { since: at, filled: BTreeSet::new() });
                }
            }
            Observation::Appended { group, .. } | Observation::SnapshotInstalled { group, .. } => {
                wiped.entry(node).and_modify(|wiped| _ = wiped.filled.insert(group));
            }
            Observation::Applied { group, .. } => _ = holders.insert((group, node), at),
            Observation::GroupClosed { group } => _ = holders.remove(&(group, node)),
            Observation::BecameLeader { group, .. } if !ledger.in_pruned_prefix(at) => {
                elections += 1;
                let Some(empty) = wiped.get(&node).filter(|empty| !empty.filled.contains(&group)) else { continue };
                // Add 1 ns, because the fault that wiped the disk may end at the instant of the restart.
                let from = ledger.time(empty.since).0 + 1;
                let to = event.at.0;
                let is_healthy = |node: NodeId| !ledger.fault_intervals().affects_node(node, from, to);
                let mut others = holders.range((group, NodeId(0))..).take_while(|((of, _), _)| *of == group);
                if is_healthy(node)
                    && let Some((&(_, holder), &applied)) = others.find(|((_, other), _)| is_healthy(*other))
                {
                    let explanation = format!(
                        "{node} started on an empty disk at {} and bootstrapped {} again as its leader at {}, although \
                         {holder} had committed entries of it, was running and could reach {node} all that time",
                        ledger.clock(empty.since),
                        ledger.group(group),
                        ledger.clock(at)
                    );
                    let witness = Witness::new(explanation, vec![applied, empty.since, at]);
                    return Some(Judgement::violated(elections, witness));
                }
            }
            _ => {}
        }
    }
    None
}
