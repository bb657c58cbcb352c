//! Sets of time intervals, and the times at which faults disturbed the cluster.

use ferret_events::{
    History,
    fault_periods::{Downtime, FaultPeriods},
};
use ferret_record::{FaultEffect, FaultRecord};
use rangemap::RangeInclusiveSet;
use warren_platform::NodeId;

use crate::ledger::recording::{Connection, NEVER, SECOND, Time};

/// Without a fault, the broker and the proxy see the same event at most this far apart.
pub(crate) const TRANSIT_TIME_MAX: Time = SECOND;
/// The effects of a fault, such as an election, can last this long after its end.
const RECOVERY_TIME: Time = 5 * SECOND;

/// Closed intervals, sorted and merged.
#[derive(Default)]
pub struct Intervals(RangeInclusiveSet<Time>);

impl FromIterator<(Time, Time)> for Intervals {
    fn from_iter<T: IntoIterator<Item = (Time, Time)>>(intervals: T) -> Self {
        Self(intervals.into_iter().map(|(from, to)| from..=to).filter(|range| !range.is_empty()).collect())
    }
}

impl Intervals {
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Time, Time)> {
        self.0.iter().map(|range| (*range.start(), *range.end()))
    }

    pub fn overlapping(&self, from: Time, to: Time) -> impl Iterator<Item = (Time, Time)> {
        self.0.overlapping(from..=to).map(|range| (*range.start(), *range.end()))
    }

    pub(crate) fn around(&self, at: Time) -> Option<(Time, Time)> {
        self.overlapping(at, at).next()
    }

    /// The parts of `from..to` that no interval covers.
    pub(crate) fn gaps(&self, from: Time, to: Time) -> impl Iterator<Item = (Time, Time)> {
        let mut free = from;
        let gaps = self
            .overlapping(from, to)
            .chain([(to, to)])
            .map(move |(start, end)| (std::mem::replace(&mut free, end), start));
        gaps.filter(|(from, to)| from < to)
    }

    pub(crate) fn longest_gap(&self, from: Time, to: Time) -> Time {
        self.gaps(from, to).map(|(from, to)| to - from).max().unwrap_or(0)
    }
}

/// An interval in which one node was down or cut off, and no other fault was active.
#[derive(Clone, Copy)]
pub struct Outage {
    pub node: NodeId,
    pub from: Time,
    pub to: Time,
    /// The node was running, and only partitioned from other nodes.
    pub is_partition: bool,
}

pub struct NodeFailure {
    pub node: NodeId,
    pub at: Time,
    /// When the node was up again, or [`NEVER`].
    pub until: Time,
}

#[derive(Default)]
pub struct Disturbances {
    /// The intervals in which a fault was active or a node was down.
    pub active: Intervals,
    /// `active`, extended by the time that the cluster needs to recover.
    pub felt: Intervals,
    /// The part of `felt` that concerns nodes, as opposed to the application's processes and connections.
    pub of_cluster: Intervals,
    /// Empty if the cluster is too small to work without one node.
    pub outages: Vec<Outage>,
    /// Each time at which a node stopped or lost power.
    pub node_failures: Vec<NodeFailure>,
    /// The start times of the faults that the application requested through the control API.
    pub requested: Vec<Time>,
    /// How much too early messages can expire, because faults have moved the nodes' clocks.
    pub clock_error: Time,
}

impl Disturbances {
    pub fn during(active: Intervals) -> Self {
        let felt = active.iter().map(|(from, to)| (from, to + RECOVERY_TIME)).collect();
        Self { active, felt, ..Self::default() }
    }

    pub fn of(faults: &[FaultRecord], history: &History) -> Self {
        let mut active: Vec<_> = faults.iter().filter_map(interval).collect();
        let mut of_cluster: Vec<_> = faults.iter().filter(|it| !it.nodes.is_empty()).filter_map(interval).collect();
        let mut node_failures = Vec::new();
        for Downtime { node, from, to } in FaultPeriods::of(history).downtimes {
            let until = to.map_or(NEVER, |to| to.0);
            active.push((from.0, until));
            of_cluster.push((from.0, until));
            node_failures.push(NodeFailure { node, at: from.0, until });
        }

        let has_unknown_clock_fault = history.conditions.clock_faults.is_none()
            && faults.iter().any(|fault| fault.kind.effect() == FaultEffect::SkewsClock);
        Self {
            of_cluster: of_cluster.into_iter().map(|(from, to)| (from, to + RECOVERY_TIME)).collect(),
            outages: outages(faults, &history.nodes),
            node_failures,
            requested: faults
                .iter()
                .filter(|fault| fault.written_at().is_none())
                .filter_map(|fault| fault.began_ns)
                .collect(),
            clock_error: if has_unknown_clock_fault { NEVER } else { history.clock_error_ns() },
            ..Self::during(active.into_iter().collect())
        }
    }

    /// Returns when the connection's node first went down. After a power loss, the proxy sees the connection end only
    /// when the client writes to it again.
    pub(crate) fn node_failure(&self, connection: &Connection) -> Option<Time> {
        let is_own = |failure: &&NodeFailure| Some(failure.node) == connection.node && failure.at > connection.opened;
        self.node_failures.iter().find(is_own).map(|failure| failure.at)
    }

    /// The earliest time at which the broker can have seen the end of a connection that the proxy saw `at`.
    pub(crate) fn earliest(&self, at: Time) -> Time {
        self.felt.around(at).map_or(at, |(from, _)| from).saturating_sub(TRANSIT_TIME_MAX)
    }

    /// The time by which the broker has acted on an event that the proxy saw `at`.
    pub(crate) fn latest(&self, at: Time) -> Time {
        self.felt.overlapping(at, at + TRANSIT_TIME_MAX).next().map_or(at, |(_, to)| to) + TRANSIT_TIME_MAX
    }
}

fn interval(fault: &FaultRecord) -> Option<(Time, Time)> {
    Some((fault.began_ns?, fault.ended_ns.unwrap_or(NEVER)))
}

fn outages(faults: &[FaultRecord], nodes: &[NodeId]) -> Vec<Outage> {
    use FaultEffect::*;
    let mut outages = Vec::new();
    let survives_one_failure = nodes.len() >= 3;
    let takes_node_out = |fault: &FaultRecord| match fault.kind.effect() {
        Stops | Drains | Pauses | Partitions => fault.bit,
        CutsLinks | DelaysWrites | SkewsClock | BlocksConnecting | Other => false,
    };
    for fault in faults.iter().filter(|fault| survives_one_failure && takes_node_out(fault)) {
        let [name] = &fault.nodes[..] else { continue };
        let Some(&node) = nodes.iter().find(|node| node.to_string() == *name) else { continue };
        let Some((from, to)) = interval(fault) else { continue };
        // A fault of an instant, such as a reset, does not keep a client from moving to another node.
        let others = faults.iter().filter(|other| !std::ptr::eq(*other, fault)).filter_map(interval);
        let others: Intervals = others.filter(|(from, to)| to.saturating_sub(*from) > TRANSIT_TIME_MAX).collect();
        let is_partition = fault.kind.effect() == Partitions;
        outages.extend(others.gaps(from, to).map(|(from, to)| Outage { node, from, to, is_partition }));
    }
    outages
}
