//! Tracks the events that can rightly change the answers in an exercise.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{EventKind, Nanos, Victim};
use warren_platform::{NodeId, Observation};

#[derive(Default)]
pub struct Disturbances {
    active_faults: BTreeSet<u32>,
    /// The nodes that are down, and since when.
    pub(super) down: BTreeMap<NodeId, Nanos>,
    /// The nodes that any fault has targeted.
    pub(super) hit: BTreeSet<NodeId>,
    last: Option<Nanos>,
    has_lost_data: bool,
}

impl Disturbances {
    pub fn track(&mut self, at: Nanos, event: &EventKind) {
        use Observation::{Revoked, SnapshotInstalled, SteppedDown};
        match *event {
            EventKind::FaultBegan { fault } => _ = self.active_faults.insert(fault),
            EventKind::FaultEnded { fault } => _ = self.active_faults.remove(&fault),
            EventKind::FaultHits { victim: Victim::Node(node), .. } => _ = self.hit.insert(node),
            EventKind::NodeDown { node, .. } => _ = self.down.entry(node).or_insert(at),
            EventKind::NodeUp { node } if self.down.remove(&node).is_some() => {}
            EventKind::SyncedDataLost { .. } => self.has_lost_data = true,
            EventKind::Observed {
                observation: Revoked { .. } | SnapshotInstalled { .. } | SteppedDown { .. }, ..
            } => {}
            _ => return,
        }
        self.last = Some(at);
    }

    pub(super) fn has_down_node(&self) -> bool {
        !self.down.is_empty()
    }

    pub(super) fn any_since(&self, since: Nanos) -> bool {
        self.has_lost_data || self.has_down_node() || !self.active_faults.is_empty() || self.last >= Some(since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_excuses_only_the_exercises_that_began_before_its_end() {
        let mut disturbances = Disturbances::default();
        disturbances.track(Nanos(0), &EventKind::NodeUp { node: NodeId(1) });
        assert!(!disturbances.any_since(Nanos(0)));
        disturbances.track(Nanos(10), &EventKind::FaultBegan { fault: 0 });
        assert!(disturbances.any_since(Nanos(15)));
        disturbances.track(Nanos(20), &EventKind::FaultEnded { fault: 0 });
        assert!(disturbances.any_since(Nanos(20)) && !disturbances.any_since(Nanos(21)));
    }
}
