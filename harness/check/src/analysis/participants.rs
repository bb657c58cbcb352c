//! Finds the nodes and clients involved in a witness, so that unrelated faults can be left out of it.

use std::collections::BTreeSet;

use ferret_events::{ClientId, Victim};
use ferret_record::Subjects;

use crate::analysis::ledger::{FaultWindow, Ledger};

/// The display name of the Raft group that stores queue definitions and cluster membership.
pub const METADATA: &str = "meta";

/// Returns whether any of a fault's `victims` is among `participants`. An empty list means unknown and always matches.
pub fn affects_any(victims: &[Victim], participants: &BTreeSet<Victim>) -> bool {
    victims.is_empty() || participants.is_empty() || victims.iter().any(|victim| participants.contains(victim))
}

impl Ledger<'_> {
    /// Returns the nodes and clients among `subjects`.
    pub fn participants(&self, subjects: &Subjects) -> BTreeSet<Victim> {
        let nodes = self.history.nodes.iter().filter(|node| subjects.nodes.contains(&node.to_string()));
        let clients =
            (0..).map(ClientId).zip(&self.history.clients).filter(|(_, name)| subjects.clients.contains(*name));
        nodes
            .copied()
            .map(Victim::Node)
            .chain(clients.map(|(client, _)| Victim::Client(client)))
            .collect::<BTreeSet<_>>()
    }

    /// Returns whether `fault` is an operator action on a queue that is not among `subjects`.
    pub(crate) fn targets_other_queues(&self, fault: &FaultWindow, subjects: &Subjects) -> bool {
        let Some(queue) = self.history.conditions.operated_queues.get(&fault.fault) else { return false };
        fault.victims.is_empty() && !subjects.queues.is_empty() && !subjects.queues.contains(queue)
    }
}
