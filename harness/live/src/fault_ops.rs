//! Translates timeline steps into operations on real processes and on the proxied links between them.

use std::time::Duration;

use ferret_engine::targets;
use ferret_scenario::{Action, ClientFault, LinkFault, MachineFault, Partition, Reset, faults::ResolvedTargets};
use warren_platform::NodeId;

use super::{
    machine::PreloadFault,
    proxy::{CLIENTS, LinkDirection},
};

/// A single operation on the cluster or its clients.
#[derive(Clone, Debug, PartialEq)]
pub enum FaultOp {
    /// Applies a link impairment, such as latency, to these directed links.
    ImpairLinks(Vec<LinkDirection>, LinkFault),
    ClearImpairment(Vec<LinkDirection>),
    Cut(Vec<LinkDirection>),
    Reconnect(Vec<LinkDirection>),
    /// Cuts the links if they are connected and reconnects them otherwise, repeatedly at this interval.
    Flap(Vec<LinkDirection>, Duration),
    Kill(NodeId),
    /// Requests a graceful shutdown, which may take some time.
    Stop(NodeId),
    /// Emulates a power loss: unsynced writes are lost, and peers do not see the connections close.
    LosePower(NodeId),
    Wipe(NodeId),
    Start(NodeId),
    Pause(NodeId),
    Resume(NodeId),
    Reset(NodeId),
    /// Injects a disk, CPU or clock fault into the node. `Remove` undoes it.
    Inject(NodeId, PreloadFault),
    Remove(NodeId, PreloadFault),
    /// Flips this number of bits in the node's files.
    FlipBits(NodeId, u64),
    ResetClients(String),
    /// Resets a client group's connections repeatedly, at this interval.
    Churn(String, Duration),
    /// Injects a fault into a client group. `RemoveClientFault` undoes it.
    InjectClientFault(String, ClientFault),
    RemoveClientFault(String, ClientFault),
}

impl FaultOp {
    /// Returns the node that the operation acts on, if it has one.
    pub fn node(&self) -> Option<NodeId> {
        match *self {
            Self::Kill(node)
            | Self::Stop(node)
            | Self::LosePower(node)
            | Self::Wipe(node)
            | Self::Start(node)
            | Self::Pause(node)
            | Self::Resume(node)
            | Self::Reset(node)
            | Self::Inject(node, _)
            | Self::Remove(node, _)
            | Self::FlipBits(node, _) => Some(node),
            Self::ImpairLinks(..)
            | Self::ClearImpairment(_)
            | Self::Cut(_)
            | Self::Reconnect(_)
            | Self::Flap(..)
            | Self::ResetClients(_)
            | Self::Churn(..)
            | Self::InjectClientFault(..)
            | Self::RemoveClientFault(..) => None,
        }
    }
}

/// Returns the links, in both directions, between each node in `left` and each node in `right`.
fn links_between(left: &[NodeId], right: &[NodeId]) -> Vec<LinkDirection> {
    let pairs = left.iter().flat_map(|one| right.iter().map(move |other| (*one, *other)));
    pairs
        .filter(|(one, other)| one != other)
        .flat_map(|(one, other)| [LinkDirection::new(one, other), LinkDirection::new(other, one)])
        .collect()
}

fn others(nodes: &[NodeId], inside: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !inside.contains(node)).collect()
}

/// Returns the links between the `inside` nodes and all other nodes and clients, in both directions.
pub fn boundary_links(inside: &[NodeId], nodes: &[NodeId]) -> Vec<LinkDirection> {
    let mut all = others(nodes, inside);
    all.push(CLIENTS);
    links_between(inside, &all)
}

/// Returns the directed links that an action cuts or impairs.
pub fn affected_links(action: &Action<ResolvedTargets>, nodes: &[NodeId]) -> Vec<LinkDirection> {
    match action {
        Action::Partition(Partition::Isolate(inside)) | Action::Flap { isolate: inside, .. } => {
            links_between(&inside.nodes, &others(nodes, &inside.nodes))
        }
        Action::Partition(Partition::Halves(halves)) => {
            let pairs =
                halves.iter().enumerate().flat_map(|(at, one)| halves[at + 1..].iter().map(move |two| (one, two)));
            pairs.flat_map(|(one, two)| links_between(&one.nodes, &two.nodes)).collect()
        }
        Action::Partition(Partition::Bridge(bridge)) => {
            let [one, two] = bridge.other_halves(nodes);
            links_between(&one, &two)
        }
        Action::OneWay { from, to } | Action::Weather { from, to, .. } => {
            let pairs =
                from.nodes.iter().flat_map(|from| to.nodes.iter().map(move |to| LinkDirection::new(*from, *to)));
            pairs.filter(|link| link.from != link.to).collect()
        }
        Action::Partition(Partition::Ring) => {
            targets::ring_partition_links(nodes).into_iter().map(|(from, to)| LinkDirection::new(from, to)).collect()
        }
        Action::BlackHole { node } => boundary_links(&node.nodes, nodes),
        _ => Vec::new(),
    }
}

/// Returns the targets and the disk, CPU or clock fault that applies while `action` lasts, if any.
pub fn machine_fault(action: &Action<ResolvedTargets>) -> Option<(&ResolvedTargets, PreloadFault)> {
    match action {
        Action::DiskStall { node, what } => Some((node, PreloadFault::Stall(*what))),
        Action::DiskSlow { node, sync } => Some((node, PreloadFault::SlowSyncs(*sync))),
        Action::Trouble { trouble: MachineFault::BitRot { .. } | MachineFault::Misdirect { .. }, .. } => None,
        Action::Trouble { node, trouble } => Some((node, PreloadFault::Trouble(trouble.clone()))),
        _ => None,
    }
}

/// Returns the operations that implement `action`, each with its offset from the start of the step.
pub fn plan(action: &Action<ResolvedTargets>, nodes: &[NodeId]) -> Vec<(Duration, FaultOp)> {
    let now = |op| (Duration::ZERO, op);
    let each =
        |named: &ResolvedTargets, op: fn(NodeId) -> FaultOp| named.nodes.iter().map(|node| now(op(*node))).collect();
    if let Some((node, fault)) = machine_fault(action) {
        return node.nodes.iter().map(|node| now(FaultOp::Inject(*node, fault.clone()))).collect();
    }
    match action {
        Action::Kill { node } => each(node, FaultOp::Kill),
        Action::PowerLoss { node } => each(node, FaultOp::LosePower),
        Action::Trouble { node, trouble: MachineFault::BitRot { bits } } => {
            node.nodes.iter().map(|node| now(FaultOp::FlipBits(*node, *bits))).collect()
        }
        Action::Reset(Reset::Client(group)) => vec![now(FaultOp::ResetClients(group.clone()))],
        Action::Client { client, trouble: ClientFault::Churn { every } } => {
            vec![now(FaultOp::Churn(client.clone(), *every))]
        }
        Action::Client { client, trouble } => vec![now(FaultOp::InjectClientFault(client.clone(), trouble.clone()))],
        Action::Pause { node } => each(node, FaultOp::Pause),
        Action::Reset(Reset::Node(node)) => each(node, FaultOp::Reset),
        Action::Wipe { node, .. } => {
            node.nodes.iter().flat_map(|node| [now(FaultOp::Kill(*node)), now(FaultOp::Wipe(*node))]).collect()
        }
        Action::Weather { weather: impairment, .. } => {
            vec![now(FaultOp::ImpairLinks(affected_links(action, nodes), impairment.clone()))]
        }
        Action::RollingRestart { node, down, pause, stop } => {
            let turn = |turn: u32, node: &NodeId| {
                let ends = turn * (*down + *pause);
                let end = if *stop { FaultOp::Stop(*node) } else { FaultOp::Kill(*node) };
                [(ends, end), (ends + *down, FaultOp::Start(*node))]
            };
            (0..).zip(&node.nodes).flat_map(|(number, node)| turn(number, node)).collect()
        }
        Action::Flap { period, .. } => {
            let half = (*period / 2).max(Duration::from_millis(10));
            vec![now(FaultOp::Flap(affected_links(action, nodes), half))]
        }
        _ => match affected_links(action, nodes) {
            links if links.is_empty() => Vec::new(),
            links => vec![now(FaultOp::Cut(links))],
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(nodes: &[u64]) -> ResolvedTargets {
        ResolvedTargets { nodes: nodes.iter().copied().map(NodeId).collect(), ..ResolvedTargets::default() }
    }

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    #[test]
    fn isolation_cuts_both_directions_and_one_way_cuts_only_one() {
        let cut = affected_links(&Action::Partition(Partition::Isolate(named(&[2]))), &NODES);
        let of = |links: &[(u64, u64)]| {
            links.iter().map(|(one, two)| LinkDirection::new(NodeId(*one), NodeId(*two))).collect::<Vec<_>>()
        };
        assert_eq!(cut, of(&[(2, 1), (1, 2), (2, 3), (3, 2)]));
        let one_way = Action::OneWay { from: named(&[1]), to: named(&[1, 2, 3]) };
        assert_eq!(affected_links(&one_way, &NODES), of(&[(1, 2), (1, 3)]));
        let hole = affected_links(&Action::BlackHole { node: named(&[3]) }, &NODES);
        assert!(hole.contains(&LinkDirection::new(CLIENTS, NodeId(3))));
        assert!(hole.contains(&LinkDirection::new(NodeId(3), CLIENTS)));
    }

    #[test]
    fn a_rolling_restart_takes_one_node_at_a_time() {
        let second = Duration::from_secs(1);
        let action = Action::RollingRestart { node: named(&[1, 2]), down: second, pause: 2 * second, stop: false };
        let expected = [
            (0, FaultOp::Kill(NodeId(1))),
            (1, FaultOp::Start(NodeId(1))),
            (3, FaultOp::Kill(NodeId(2))),
            (4, FaultOp::Start(NodeId(2))),
        ];
        assert_eq!(plan(&action, &NODES), expected.map(|(after, op)| (after * second, op)));
    }
}
