//! Part of `liveness`: finds nodes that exited and are down at the end without a fault to explain it.
//!
//! A node reports a reason for every fatal error, such as a failed fsync, a corrupt log or an unreadable snapshot. A
//! reported reason therefore does not excuse the exit. A node may permanently refuse to start only if a fault destroyed
//! its fsynced data. All other faults end at the heal, which starts every node.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, NodeDown};
use warren_platform::{NodeId, Observation};

use crate::analysis::ledger::{Ledger, Position};

/// How long after the heal a node may still exit because of an error injected before the heal, in nanoseconds.
const EXIT_GRACE_NS: u64 = 1_000_000_000;

/// An exit of a node that was not killed or stopped.
pub(crate) struct NodeExit<'h> {
    pub(crate) at: Position,
    /// The fatal error that the node reported, if any.
    pub(crate) reason: Option<&'h str>,
}

/// Returns the nodes that exited on their own and are down at the end without a fault to explain it.
///
/// An exit is explained if the node lost fsynced data, or if it immediately follows the heal. An exit before the heal
/// is no explanation, because the heal restarts the node.
pub(crate) fn unexplained_exits<'h>(
    ledger: &Ledger<'h>,
    running: &BTreeMap<NodeId, Option<Position>>,
    healed: Position,
) -> BTreeMap<NodeId, NodeExit<'h>> {
    let mut lost: BTreeSet<NodeId> = BTreeSet::new();
    let mut started: BTreeMap<NodeId, Position> = BTreeMap::new();
    let mut reasons: BTreeMap<NodeId, &str> = BTreeMap::new();
    let mut exits = BTreeMap::new();
    let healed_at = ledger.time(healed).0;
    for (at, event) in ledger.history.events.iter().enumerate() {
        match &event.kind {
            EventKind::SyncedDataLost { node } => drop(lost.insert(*node)),
            EventKind::NodeUp { node } => {
                started.insert(*node, at);
                reasons.remove(node);
                exits.remove(node);
            }
            EventKind::Observed { node, observation: Observation::Fatal { reason } } => {
                reasons.insert(*node, reason);
            }
            EventKind::NodeDown { node, how: NodeDown::Exited } if !lost.contains(node) => {
                let before_heal = started.get(node).is_none_or(|since| ledger.time(*since).0 < healed_at);
                let just_after = at > healed && event.at.0 <= healed_at.saturating_add(EXIT_GRACE_NS);
                if !(before_heal && just_after) {
                    exits.insert(*node, NodeExit { at, reason: reasons.get(node).copied() });
                }
            }
            EventKind::NodeDown { node, .. } => drop(exits.remove(node)),
            _ => {}
        }
    }
    exits.retain(|node, _| running.get(node).is_some_and(Option::is_none));
    exits
}
