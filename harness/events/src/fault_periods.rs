//! The one record of when faults were active and nodes were down. Checkers and findings add their own margins to it.

use std::collections::BTreeMap;

use warren_platform::NodeId;

use crate::{EventKind, History, Nanos, Victim};

#[derive(Debug, Default, PartialEq, Eq)]
pub struct FaultPeriods {
    /// In the order of their starts. A harmless fault is left out.
    pub faults: Vec<ActiveFault>,
    /// In the order of their starts.
    pub downtimes: Vec<Downtime>,
}

#[derive(Debug, PartialEq, Eq)]
pub struct ActiveFault {
    pub fault: u32,
    pub from: Nanos,
    /// `None` if it lasts to the end of the history.
    pub to: Option<Nanos>,
    pub victims: Vec<Victim>,
}

/// A node was down, for any reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Downtime {
    pub node: NodeId,
    pub from: Nanos,
    /// `None` if it is still down at the end of the history.
    pub to: Option<Nanos>,
}

impl FaultPeriods {
    pub fn of(history: &History) -> Self {
        let mut periods = Self::default();
        // The index of each period that has not ended.
        let mut active: BTreeMap<u32, usize> = BTreeMap::new();
        let mut down: BTreeMap<NodeId, usize> = BTreeMap::new();

        for event in history.events.iter().filter(|event| !history.conditions.is_of_harmless_fault(&event.kind)) {
            match event.kind {
                EventKind::FaultBegan { fault } => {
                    active.insert(fault, periods.faults.len());
                    periods.faults.push(ActiveFault { fault, from: event.at, to: None, victims: Vec::new() });
                }
                EventKind::FaultHits { fault, victim } => {
                    if let Some(&index) = active.get(&fault) {
                        periods.faults[index].victims.push(victim);
                    }
                }
                EventKind::FaultEnded { fault } => {
                    if let Some(index) = active.remove(&fault) {
                        periods.faults[index].to = Some(event.at);
                    }
                }
                // A node that is down can also lose its power.
                EventKind::NodeDown { node, .. } if !down.contains_key(&node) => {
                    down.insert(node, periods.downtimes.len());
                    periods.downtimes.push(Downtime { node, from: event.at, to: None });
                }
                EventKind::NodeUp { node } => {
                    if let Some(index) = down.remove(&node) {
                        periods.downtimes[index].to = Some(event.at);
                    }
                }
                _ => {}
            }
        }
        periods
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Event, NodeDown};

    #[test]
    fn a_downtime_lasts_from_the_first_failure_of_a_node_to_its_start() {
        let node = NodeId(1);
        let events = [
            (1, EventKind::NodeDown { node, how: NodeDown::Killed }),
            (2, EventKind::NodeDown { node, how: NodeDown::PowerLost }),
            (3, EventKind::NodeUp { node }),
            (4, EventKind::NodeDown { node, how: NodeDown::Killed }),
        ];
        let events = events.into_iter().map(|(at, kind)| Event { at: Nanos(at), kind }).collect();

        let downtimes = FaultPeriods::of(&History { events, ..History::default() }).downtimes;
        let expected = [(1, Some(Nanos(3))), (4, None)].map(|(from, to)| Downtime { node, from: Nanos(from), to });
        assert_eq!(downtimes, expected);
    }
}
