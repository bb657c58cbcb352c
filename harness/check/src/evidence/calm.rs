//! The time intervals in which faults affected each node and client. Checkers attribute failures outside these
//! intervals to the broker.
//!
//! A fault affects the nodes and clients that it targets ([`EventKind::FaultHits`]) from its start to its end. A node
//! also counts as affected while it is down, for any reason.

use std::collections::BTreeMap;

use ferret_history::{ClientId, EventKind, History, Victim};
use warren_platform::NodeId;

/// The intervals in which a fault was active or a node was down, in virtual nanoseconds.
#[derive(Default)]
pub(crate) struct Calm {
    /// The (start, end) intervals in which each node or client was affected, sorted by start.
    harms: BTreeMap<Victim, Vec<(u64, u64)>>,
    /// The intervals in which any fault was active or any node was down, merged and sorted.
    disturbed: Vec<(u64, u64)>,
}

impl Calm {
    /// Collects the intervals from `history`. Set `is_partial` if the run is still in progress, so a node that is down
    /// may yet restart.
    pub(crate) fn new(history: &History, goes_on: bool) -> Self {
        let mut calm = Self::default();
        let mut faults: BTreeMap<u32, (u64, Vec<Victim>)> = BTreeMap::new();
        let mut down: BTreeMap<NodeId, u64> = BTreeMap::new();
        let mut all: Vec<(u64, u64)> = Vec::new();
        for event in &history.events {
            let now = event.at.0;
            match event.kind {
                EventKind::FaultBegan { fault } => drop(faults.insert(fault, (now, Vec::new()))),
                EventKind::FaultHits { fault, victim } => {
                    if let Some((_, victims)) = faults.get_mut(&fault) {
                        victims.push(victim);
                    }
                }
                EventKind::FaultEnded { fault } => {
                    if let Some((began, victims)) = faults.remove(&fault) {
                        calm.harm(victims, (began, now));
                        all.push((began, now));
                    }
                }
                EventKind::NodeDown { node, .. } => drop(down.entry(node).or_insert(now)),
                EventKind::NodeUp { node } => {
                    if let Some(since) = down.remove(&node) {
                        calm.harm([Victim::Node(node)], (since, now));
                        all.push((since, now));
                    }
                }
                _ => {}
            }
        }
        for (began, victims) in faults.into_values() {
            calm.harm(victims, (began, u64::MAX));
            all.push((began, u64::MAX));
        }
        // The cluster must tolerate the permanent loss of a node. The outage counts as an ongoing fault only if no
        // majority is left or the run is still in progress.
        let for_good = goes_on || down.len() * 2 >= history.nodes.len();
        for (node, since) in down {
            calm.harm([Victim::Node(node)], (since, u64::MAX));
            all.push((since, if for_good { u64::MAX } else { since }));
        }
        all.sort_unstable();
        for (from, to) in all {
            match calm.disturbed.last_mut() {
                Some(last) if from <= last.1 => last.1 = last.1.max(to),
                _ => calm.disturbed.push((from, to)),
            }
        }
        calm.harms.values_mut().for_each(|spells| spells.sort_unstable());
        calm
    }

    fn harm(&mut self, victims: impl IntoIterator<Item = Victim>, spell: (u64, u64)) {
        for victim in victims {
            self.harms.entry(victim).or_default().push(spell);
        }
    }

    /// Returns whether a fault may have affected the client or the node between `from` and `to`.
    pub(crate) fn harmed(&self, client: ClientId, node: NodeId, from: u64, to: u64) -> bool {
        self.hit(Victim::Client(client), from, to) || self.harmed_node(node, from, to)
    }

    /// Returns whether the node was down or targeted by a fault between `from` and `to`.
    pub(crate) fn harmed_node(&self, node: NodeId, from: u64, to: u64) -> bool {
        self.hit(Victim::Node(node), from, to)
    }

    fn hit(&self, victim: Victim, from: u64, to: u64) -> bool {
        self.harms.get(&victim).into_iter().flatten().any(|&(began, ended)| began <= to && ended >= from)
    }

    /// Returns the time, no earlier than `from`, since which no fault has affected the client or the node. Returns
    /// `None` if either is still affected at `to`.
    pub(crate) fn left_alone_since(&self, client: ClientId, node: NodeId, from: u64, to: u64) -> Option<u64> {
        let of = |victim| self.harms.get(&victim).into_iter().flatten();
        let harms = of(Victim::Client(client)).chain(of(Victim::Node(node)));
        let last = harms.filter(|&&(began, _)| began <= to).map(|&(_, ended)| ended).max().unwrap_or(0);
        (last < to).then(|| last.max(from))
    }

    /// Returns whether any fault was active, or any node was down, between `from` and `to`.
    pub(crate) fn disturbed(&self, from: u64, to: u64) -> bool {
        let next = self.disturbed.partition_point(|&(_, ended)| ended < from);
        self.disturbed.get(next).is_some_and(|&(began, _)| began <= to)
    }

    /// Returns the deadline for an operation that started at `since`: the end of the first fault-free period of length
    /// `timeout`.
    pub(crate) fn due(&self, since: u64, patience: u64) -> u64 {
        let next = self.disturbed.partition_point(|&(_, ended)| ended < since);
        let mut quiet_since = since;
        for &(began, ended) in &self.disturbed[next..] {
            if quiet_since.saturating_add(patience) < began {
                break;
            }
            quiet_since = ended;
        }
        quiet_since.saturating_add(patience)
    }
}

#[cfg(test)]
mod tests {
    use ferret_history::{Event, Nanos, NodeDown};

    use super::*;

    const N1: NodeId = NodeId(1);
    const N2: NodeId = NodeId(2);

    fn calm(events: Vec<(u64, EventKind)>) -> Calm {
        let events = events.into_iter().map(|(at, kind)| Event { at: Nanos(at), kind }).collect();
        Calm::new(&History { events, nodes: vec![N1, N2, NodeId(3)], ..History::default() }, false)
    }

    #[test]
    fn whom_a_fault_names_it_harms_from_begin_to_end_and_a_node_that_is_down_is_harmed() {
        let calm = calm(vec![
            (10, EventKind::FaultBegan { fault: 0 }),
            (10, EventKind::FaultHits { fault: 0, victim: Victim::Node(N1) }),
            (20, EventKind::FaultEnded { fault: 0 }),
            (50, EventKind::NodeDown { node: N2, how: NodeDown::Killed }),
        ]);
        let client = ClientId(0);
        assert!(calm.harmed(client, N1, 20, 30) && calm.harmed(client, N1, 0, 10));
        assert!(!calm.harmed(client, N1, 21, 100) && !calm.harmed(client, N2, 0, 49));
        assert!(calm.harmed(client, N2, 90, 100));
        let since = |node, from, to| calm.left_alone_since(client, node, from, to);
        assert_eq!([since(N1, 5, 100), since(N1, 30, 100), since(N1, 5, 15)], [Some(20), Some(30), None]);
        assert_eq!([since(N2, 5, 100), since(N2, 5, 40), since(NodeId(3), 5, 40)], [None, Some(5), Some(5)]);
        assert!(calm.disturbed(0, 10) && !calm.disturbed(21, 49) && calm.disturbed(50, 80));
        assert!(!calm.disturbed(51, 80), "the cluster tolerates the loss of one node of three");
    }

    #[test]
    fn what_is_asked_for_is_due_after_the_first_quiet_time_that_is_long_enough() {
        let fault = |fault, from, to| [(from, EventKind::FaultBegan { fault }), (to, EventKind::FaultEnded { fault })];
        let calm = calm([fault(0, 10, 20), fault(1, 23, 30)].concat());
        assert_eq!(calm.due(0, 5), 5);
        assert_eq!(calm.due(0, 12), 42, "the periods before and between the faults are too short");
        assert_eq!(calm.due(12, 2), 22);
        assert_eq!(calm.due(40, 7), 47);
    }
}
