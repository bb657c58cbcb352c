//! The time intervals in which faults affected each node and client. Checkers attribute failures outside these
//! intervals to the broker.
//!
//! A fault affects the nodes and clients that it targets from its start to its end. A node
//! also counts as affected while it is down, for any reason. A harmless fault has no victims.

use std::collections::BTreeMap;

use ferret_events::{
    ClientId, History, Victim,
    fault_periods::{Downtime, FaultPeriods},
};
use rangemap::RangeInclusiveSet;
use warren_platform::NodeId;

/// The intervals in which a fault was active or a node was down, in virtual nanoseconds.
#[derive(Default)]
pub(crate) struct FaultIntervals {
    /// The (start, end) intervals in which each node or client was affected, sorted by start.
    by_victim: BTreeMap<Victim, Vec<(u64, u64)>>,
    /// The intervals in which any fault was active or any node was down, merged and sorted.
    any_fault: RangeInclusiveSet<u64>,
}

impl FaultIntervals {
    /// Collects the intervals from `history`. Set `is_partial` if the run is still in progress, so a node that is down
    /// may yet restart.
    pub(crate) fn new(history: &History, is_partial: bool) -> Self {
        let mut intervals = Self::default();
        let FaultPeriods { faults, downtimes } = FaultPeriods::of(history);
        let mut all: Vec<(u64, u64)> = Vec::new();
        for fault in faults {
            let to = fault.to.map_or(u64::MAX, |to| to.0);
            intervals.add_interval(fault.victims, fault.from.0, to);
            all.push((fault.from.0, to));
        }

        // The cluster must tolerate the permanent loss of a node. The outage counts as an ongoing fault only if no
        // majority is left or the run is still in progress.
        let stays_down = |node: &NodeId| downtimes.iter().any(|down| down.node == *node && down.to.is_none());
        let is_ongoing = is_partial || history.members().filter(stays_down).count() * 2 >= history.members().count();
        for &Downtime { node, from, to } in &downtimes {
            let end = to.map_or(u64::MAX, |to| to.0);
            intervals.add_interval([Victim::Node(node)], from.0, end);
            all.push((from.0, if to.is_some() || is_ongoing { end } else { from.0 }));
        }

        intervals.any_fault = all.into_iter().map(|(from, to)| from..=to.max(from)).collect();
        intervals.by_victim.values_mut().for_each(|ranges| ranges.sort_unstable());
        intervals
    }

    fn add_interval(&mut self, victims: impl IntoIterator<Item = Victim>, from_ns: u64, to_ns: u64) {
        for victim in victims {
            self.by_victim.entry(victim).or_default().push((from_ns, to_ns));
        }
    }

    /// Returns whether a fault may have affected the client or the node between `from` and `to`.
    pub(crate) fn affects(&self, client: ClientId, node: NodeId, from: u64, to: u64) -> bool {
        self.affects_victim(Victim::Client(client), from, to) || self.affects_node(node, from, to)
    }

    /// Returns whether the node was down or targeted by a fault between `from` and `to`.
    pub(crate) fn affects_node(&self, node: NodeId, from: u64, to: u64) -> bool {
        self.affects_victim(Victim::Node(node), from, to)
    }

    fn affects_victim(&self, victim: Victim, from: u64, to: u64) -> bool {
        self.by_victim.get(&victim).into_iter().flatten().any(|&(began, ended)| began <= to && ended >= from)
    }

    /// Returns the time, no earlier than `from`, since which no fault has affected the client or the node. Returns
    /// `None` if either is still affected at `to`.
    pub(crate) fn fault_free_since(&self, client: ClientId, node: NodeId, from: u64, to: u64) -> Option<u64> {
        let of = |victim| self.by_victim.get(&victim).into_iter().flatten();
        let ranges = of(Victim::Client(client)).chain(of(Victim::Node(node)));
        let last = ranges.filter(|&&(began, _)| began <= to).map(|&(_, ended)| ended).max().unwrap_or(0);
        (last < to).then(|| last.max(from))
    }

    /// Returns whether any fault was active, or any node was down, between `from` and `to`.
    pub(crate) fn any_fault(&self, from: u64, to: u64) -> bool {
        self.any_fault.overlaps(&(from..=to))
    }

    /// Returns the deadline for an operation that started at `since`: the end of the first fault-free period of length
    /// `timeout`.
    pub(crate) fn deadline(&self, since: u64, timeout: u64) -> u64 {
        let mut quiet_since = since;
        for interval in self.any_fault.overlapping(since..=u64::MAX) {
            if quiet_since.saturating_add(timeout) < *interval.start() {
                break;
            }
            quiet_since = *interval.end();
        }
        quiet_since.saturating_add(timeout)
    }
}

#[cfg(test)]
mod tests {
    use ferret_events::{Event, EventKind, Nanos, NodeDown};

    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);

    fn intervals_of(events: Vec<(u64, EventKind)>) -> FaultIntervals {
        let events = events.into_iter().map(|(at, kind)| Event { at: Nanos(at), kind }).collect();
        FaultIntervals::new(&History { events, nodes: vec![N1, N2, NodeId(3)], ..History::default() }, false)
    }

    #[test]
    fn fault_targets_and_down_nodes_count_as_affected() {
        let intervals = intervals_of(vec![
            (10, EventKind::FaultBegan { fault: 0 }),
            (10, EventKind::FaultHits { fault: 0, victim: Victim::Node(N1) }),
            (20, EventKind::FaultEnded { fault: 0 }),
            (50, EventKind::NodeDown { node: N2, how: NodeDown::Killed }),
        ]);
        let client = ClientId(0);
        assert!(intervals.affects(client, N1, 20, 30) && intervals.affects(client, N1, 0, 10));
        assert!(!intervals.affects(client, N1, 21, 100) && !intervals.affects(client, N2, 0, 49));
        assert!(intervals.affects(client, N2, 90, 100));
        let since = |node, from, to| intervals.fault_free_since(client, node, from, to);
        assert_eq!([since(N1, 5, 100), since(N1, 30, 100), since(N1, 5, 15)], [Some(20), Some(30), None]);
        assert_eq!([since(N2, 5, 100), since(N2, 5, 40), since(NodeId(3), 5, 40)], [None, Some(5), Some(5)]);
        assert!(intervals.any_fault(0, 10) && !intervals.any_fault(21, 49) && intervals.any_fault(50, 80));
        assert!(!intervals.any_fault(51, 80), "the cluster tolerates the loss of one node of three");
    }

    #[test]
    fn deadline_is_the_end_of_the_first_long_enough_fault_free_period() {
        let fault = |fault, from, to| [(from, EventKind::FaultBegan { fault }), (to, EventKind::FaultEnded { fault })];
        let intervals = intervals_of([fault(0, 10, 20), fault(1, 23, 30)].concat());
        assert_eq!(intervals.deadline(0, 5), 5);
        assert_eq!(intervals.deadline(0, 12), 42, "the periods before and between the faults are too short");
        assert_eq!(intervals.deadline(12, 2), 22);
        assert_eq!(intervals.deadline(40, 7), 47);
    }
}
