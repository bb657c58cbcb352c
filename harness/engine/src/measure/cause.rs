//! Finds the fault from whose end the recovery of an outage counts.
//!
//! The cause is the fault that began when the queue stopped serving. Another fault replaces it only if that fault is
//! known to keep the queue from serving: it holds the same nodes, a majority of the replicas, or every node that the
//! clients can use. In doubt the earlier end counts, so a recovery can be too long but not too short.

use std::collections::BTreeSet;

use ferret_events::{QueueId, conditions::Impact};
use ferret_record::Service;
use warren_platform::NodeId;

use super::{demand::Demand, faults::Fault, waiters::Gap};

/// Replies that are in flight still arrive after a fault has begun, and requests in flight are older than the fault.
pub(super) const IN_FLIGHT_NS: u64 = 100_000_000;

/// The nodes on which one service of one queue depends.
pub(super) struct Dependencies {
    /// The queue may stop if this many nodes do.
    may_stop_at: usize,
    /// The queue stops if this many nodes do, wherever its replicas are.
    stops_at: usize,
    entry_nodes: Option<BTreeSet<NodeId>>,
}

impl Dependencies {
    pub(super) fn of(demand: &Demand, queue: QueueId, service: Service) -> Self {
        let replicas = demand.replicas(queue) as usize;
        let majority = replicas / 2 + 1;
        Self {
            may_stop_at: (replicas + 1).saturating_sub(majority),
            stops_at: (demand.nodes as usize + 1).saturating_sub(majority).max(1),
            entry_nodes: demand.entry_nodes(queue, service),
        }
    }

    /// Returns the fault that caused the gap, unless it outlasted the gap. `faults` has at least those that were active
    /// between the previous service and the end of the gap, and none that ended earlier.
    pub(super) fn ended_cause<'a>(&self, gap: Gap, faults: &[&'a Fault]) -> Option<&'a Fault> {
        let faults: Vec<&Fault> = faults.iter().copied().filter(|fault| fault.began <= gap.to).collect();
        if !gap.is_served && self.is_stopped_by(&stopped_nodes(&faults, gap.to)) {
            return None;
        }

        let trigger = self.trigger(gap, &faults).map(|fault| last_holder(fault, &faults));
        let unblocks = |fault: &&Fault| {
            fault.ended <= gap.to
                && stopped_by(fault).is_some()
                && self.is_stopped_by(&stopped_nodes(&faults, fault.ended.saturating_sub(1)))
                && !self.is_stopped_by(&stopped_nodes(&faults, fault.ended))
        };
        let unblocking = faults.iter().copied().filter(unblocks);
        unblocking.chain(trigger.filter(|fault| fault.ended <= gap.to)).max_by_key(|fault| fault.ended)
    }

    /// Returns the fault that started the gap. Of several equally likely ones, it returns the first to end.
    fn trigger<'a>(&self, gap: Gap, faults: &[&'a Fault]) -> Option<&'a Fault> {
        let onset = gap.to.min(gap.from + IN_FLIGHT_NS);
        let is_new = |fault: &&Fault| {
            fault.impact != Impact::None && fault.began + IN_FLIGHT_NS >= gap.served_before && fault.began <= onset
        };
        let new = faults.iter().copied().filter(is_new);
        let new = new.min_by_key(|fault| (mildness(fault), fault.ended < gap.from, fault.ended));
        let ended = faults.iter().copied().filter(|fault| fault.ended <= gap.to);
        let Some(new) = new else { return ended.min_by_key(|fault| (mildness(fault), fault.ended)) };

        // The queue has served under each older fault, so none of them stops it alone. With the new fault, it can.
        let may_add_up = self.may_stop_at > 1 && stopped_nodes(faults, onset).len() >= self.may_stop_at;
        let contributes = |fault: &&Fault| {
            let holds_nodes_at_onset = stopped_by(fault).is_some() && fault.began <= onset && onset < fault.ended;
            fault.number == new.number || may_add_up && holds_nodes_at_onset
        };
        ended.filter(contributes).min_by_key(|fault| fault.ended)
    }

    fn is_stopped_by(&self, nodes: &BTreeSet<NodeId>) -> bool {
        nodes.len() >= self.stops_at || self.entry_nodes.as_ref().is_some_and(|entries| entries.is_subset(nodes))
    }
}

/// Orders faults from the most to the least likely cause of an outage.
fn mildness(fault: &Fault) -> u8 {
    match fault.impact {
        Impact::StopsNodes(_) => 0,
        Impact::Degrades | Impact::BlocksPublishers(_) => 1,
        Impact::StopsClients | Impact::None => 2,
    }
}

fn stopped_by(fault: &Fault) -> Option<&BTreeSet<NodeId>> {
    match &fault.impact {
        Impact::StopsNodes(nodes) if !nodes.is_empty() => Some(nodes),
        _ => None,
    }
}

fn stopped_nodes(faults: &[&Fault], at: u64) -> BTreeSet<NodeId> {
    let active = faults.iter().filter(|fault| fault.began <= at && at < fault.ended);
    active.filter_map(|fault| stopped_by(fault)).flatten().copied().collect::<BTreeSet<_>>()
}

/// Returns the fault whose end releases the first of the nodes that `first` has stopped.
fn last_holder<'a>(first: &'a Fault, faults: &[&'a Fault]) -> &'a Fault {
    let Some(nodes) = stopped_by(first) else { return first };
    let mut holder = first;
    while nodes.is_subset(&stopped_nodes(faults, holder.ended)) {
        let continues = |fault: &&Fault| {
            fault.began <= holder.ended
                && fault.ended > holder.ended
                && stopped_by(fault).is_some_and(|own| !own.is_disjoint(nodes))
        };
        let next = faults.iter().copied().filter(continues).min_by_key(|fault| fault.ended);
        holder = next.expect("an active fault holds the nodes");
    }
    holder
}
