//! Part of `liveness`: a node that is asked to stop exits in time. This also applies before the heal.
//!
//! During a graceful shutdown, the node transfers leadership and its clients reconnect elsewhere. That is normally
//! quick, but takes ten seconds if a peer or client is unresponsive. A longer shutdown delays restarts and upgrades
//! while the node accepts no connections. Time counts only while no other fault is active and no node is down or
//! slowed.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::EventKind;
use warren_platform::NodeId;

use crate::analysis::{
    ledger::{Ledger, Position},
    verdict::{Tally, Witness, seconds},
};

/// Maximum duration of a graceful shutdown, in virtual nanoseconds.
const SHUTDOWN_MAX_NS: u64 = 13_000_000_000;

struct Stopping {
    fault: u32,
    requested_at: Position,
    /// The time since the stop request during which no other fault was active, in virtual nanoseconds.
    fault_free_ns: u64,
}

/// Returns the number of stop requests, and a witness for the first node that did not exit in time.
pub(crate) fn check_shutdown_time(ledger: &Ledger<'_>) -> Tally {
    let mut stopping: BTreeMap<NodeId, Stopping> = BTreeMap::new();
    let mut faults: BTreeSet<u32> = BTreeSet::new();
    let (mut down, mut slow): (BTreeSet<NodeId>, BTreeSet<NodeId>) = Default::default();
    let mut checked = 0;
    let mut before = 0;
    for (at, event) in ledger.events_without_harmless_faults() {
        let passed = event.at.0.saturating_sub(before);
        before = event.at.0;
        for (node, stopping) in &mut stopping {
            let is_only_fault =
                down.is_empty() && slow.is_empty() && faults.iter().all(|fault| *fault == stopping.fault);
            if is_only_fault {
                stopping.fault_free_ns += passed;
            }
            if stopping.fault_free_ns > SHUTDOWN_MAX_NS {
                let explanation = format!(
                    "{node} was asked to stop at {}, and was still running {} later",
                    ledger.clock(stopping.requested_at),
                    seconds(event.at.0.saturating_sub(ledger.time(stopping.requested_at).0))
                );
                return Tally::violated(checked, Witness::new(explanation, vec![stopping.requested_at, at]));
            }
        }
        match event.kind {
            EventKind::FaultBegan { fault } => drop(faults.insert(fault)),
            EventKind::FaultEnded { fault } => drop(faults.remove(&fault)),
            EventKind::AskedToStop { node, fault } if !down.contains(&node) => {
                checked += 1;
                stopping.insert(node, Stopping { fault, requested_at: at, fault_free_ns: 0 });
            }
            EventKind::NodeDown { node, .. } => {
                stopping.remove(&node);
                down.insert(node);
            }
            EventKind::Slowed { node } => drop(slow.insert(node)),
            EventKind::UpToSpeed { node } => drop(slow.remove(&node)),
            EventKind::NodeUp { node } => {
                down.remove(&node);
                slow.remove(&node);
            }
            _ => {}
        }
    }
    Tally::holds(checked)
}
