//! Part of `durability`: a node with a new disk counts as a voter again only when it has regained the committed entries
//! that its earlier disks acknowledged.
//!
//! If it counts earlier, one more failure can elect a leader that lacks those entries. That takes rare timing, so this
//! check reports the cause instead of waiting for the loss.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::{GroupId, NodeId, Observation};

use crate::analysis::{
    ledger::{Ledger, Position},
    subjects::Subject,
    verdict::Witness,
};

/// A log index that a node acknowledged, and the position of the acknowledgement.
#[derive(Clone, Copy)]
struct Acknowledged {
    index: u64,
    at: Position,
}

#[derive(Default)]
struct Node {
    incarnation: Option<u64>,
    /// The highest entry of each group that the current disk has acknowledged.
    acknowledged: BTreeMap<GroupId, Acknowledged>,
    /// The highest committed entry of each group that an earlier disk acknowledged.
    lost: BTreeMap<GroupId, Acknowledged>,
}

/// Finds the first replica that ended its probation without the committed entries of its lost disk.
pub(super) fn find_early_end(ledger: &Ledger<'_>) -> Option<Witness> {
    if ledger.wiped.is_empty() {
        return None;
    }
    // After such a loss, the entries may exist nowhere.
    let end = ledger.unrecoverable_loss().map_or(ledger.history.events.len(), |loss| loss.at);
    let mut nodes: BTreeMap<NodeId, Node> = BTreeMap::new();
    let mut damaged: BTreeSet<NodeId> = BTreeSet::new();
    let mut committed: BTreeMap<GroupId, u64> = BTreeMap::new();
    for (at, event) in ledger.history.events[..end].iter().enumerate() {
        if let EventKind::SyncedDataLost { node } = event.kind {
            damaged.insert(node);
        }
        let EventKind::Observed { node: id, observation } = &event.kind else { continue };
        let node = nodes.entry(*id).or_default();
        match *observation {
            Observation::Committed { group, index, .. } => {
                let highest = committed.entry(group).or_default();
                *highest = index.0.max(*highest);
            }
            Observation::AppendAcknowledged { group, index, .. } | Observation::Persisted { group, last: index } => {
                raise(&mut node.acknowledged, group, Acknowledged { index: index.0, at });
            }
            Observation::Started { incarnation } => {
                // An empty disk seeds the counter from the clock. A damaged or restored disk does not skip ahead.
                let skips_ahead = node.incarnation.replace(incarnation).is_some_and(|last| incarnation > last + 1);
                if damaged.remove(id) && skips_ahead {
                    node.lose_disk(&committed);
                }
            }
            Observation::Whole { group, index } if !ledger.in_pruned_prefix(at) => {
                let Some(lost) = node.lost.remove(&group).filter(|lost| index.0 < lost.index) else { continue };
                let explanation = format!(
                    "{id} lost a disk that had acknowledged the committed entry {} of {}, and counted as a voter again \
                     at {} with the log only up to {}",
                    lost.index,
                    ledger.group(group),
                    ledger.clock(at),
                    index.0
                );
                return Some(
                    Witness::new(explanation, vec![lost.at, at]).about(Subject::Entry(group, lost.index, None)),
                );
            }
            _ => {}
        }
    }
    None
}

impl Node {
    /// Records the loss of the current disk. `committed` is the highest commit index of each group.
    fn lose_disk(&mut self, committed: &BTreeMap<GroupId, u64>) {
        for (group, Acknowledged { index, at }) in std::mem::take(&mut self.acknowledged) {
            let index = index.min(committed.get(&group).copied().unwrap_or(0));
            raise(&mut self.lost, group, Acknowledged { index, at });
        }
    }
}

fn raise(highest: &mut BTreeMap<GroupId, Acknowledged>, group: GroupId, entry: Acknowledged) {
    let known = highest.entry(group).or_insert(entry);
    if known.index < entry.index {
        *known = entry;
    }
}
