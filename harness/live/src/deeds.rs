//! Translates timeline steps into operations on real processes and on the proxied links between them.

use std::time::Duration;

use ferret_run::faults::{wording, wording::Named};
use ferret_scenario::{Action, ClientTrouble, Partition, Reset, Trouble, Weather};
use warren_platform::NodeId;

use super::{
    machine::Ailment,
    wires::{CLIENTS, Way},
};

/// A single operation on the cluster or its clients.
#[derive(Clone, Debug, PartialEq)]
pub enum Deed {
    /// Applies a link impairment, such as latency, to these directed links.
    Worsen(Vec<Way>, Weather),
    Clear(Vec<Way>),
    Cut(Vec<Way>),
    Join(Vec<Way>),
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
    Ail(NodeId, Ailment),
    Cure(NodeId, Ailment),
    /// Flips this number of bits in the node's files.
    Rot(NodeId, u64),
    ResetClients(String),
    /// Resets a client group's connections repeatedly, at this interval.
    Churn(String, Duration),
    /// Injects a fault into a client group. `RemoveClientFault` undoes it.
    Trouble(String, ClientTrouble),
    Relieve(String, ClientTrouble),
}

/// Returns the links, in both directions, between each node in `left` and each node in `right`.
fn between(these: &[NodeId], those: &[NodeId]) -> Vec<Way> {
    let pairs = these.iter().flat_map(|one| those.iter().map(move |other| (*one, *other)));
    pairs.filter(|(one, other)| one != other).flat_map(|(one, other)| [(one, other), (other, one)]).collect()
}

fn others(nodes: &[NodeId], inside: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !inside.contains(node)).collect()
}

/// Returns the links between the `inside` nodes and all other nodes and clients, in both directions.
pub fn around(inside: &[NodeId], nodes: &[NodeId]) -> Vec<Way> {
    let mut all = others(nodes, inside);
    all.push(CLIENTS);
    between(inside, &all)
}

/// Returns the directed links that an action cuts or impairs.
pub fn ways(action: &Action<Named>, nodes: &[NodeId]) -> Vec<Way> {
    match action {
        Action::Partition(Partition::Isolate(inside)) | Action::Flap { isolate: inside, .. } => {
            between(&inside.nodes, &others(nodes, &inside.nodes))
        }
        Action::Partition(Partition::Halves(halves)) => {
            let pairs =
                halves.iter().enumerate().flat_map(|(at, one)| halves[at + 1..].iter().map(move |two| (one, two)));
            pairs.flat_map(|(one, two)| between(&one.nodes, &two.nodes)).collect()
        }
        Action::Partition(Partition::Bridge(bridge)) => {
            let [one, two] = wording::halves(bridge, nodes);
            between(&one, &two)
        }
        Action::OneWay { from, to } | Action::Weather { from, to, .. } => {
            let pairs = from.nodes.iter().flat_map(|from| to.nodes.iter().map(move |to| (*from, *to)));
            pairs.filter(|(from, to)| from != to).collect()
        }
        Action::Partition(Partition::Ring) => wording::across_the_ring(nodes),
        Action::BlackHole { node } => around(&node.nodes, nodes),
        _ => Vec::new(),
    }
}

/// Returns the targets and the disk, CPU or clock fault that applies while `action` lasts, if any.
pub fn ailment(action: &Action<Named>) -> Option<(&Named, Ailment)> {
    match action {
        Action::DiskStall { node, what } => Some((node, Ailment::Stall(*what))),
        Action::DiskSlow { node, sync } => Some((node, Ailment::SlowSyncs(*sync))),
        Action::Trouble { trouble: Trouble::BitRot { .. } | Trouble::Misdirect { .. }, .. } => None,
        Action::Trouble { node, trouble } => Some((node, Ailment::Trouble(trouble.clone()))),
        _ => None,
    }
}

/// Returns the operations that implement `action`, each with its offset from the start of the step.
pub fn deeds(action: &Action<Named>, lasts: Option<Duration>, nodes: &[NodeId]) -> Vec<(Duration, Deed)> {
    let now = |deed| (Duration::ZERO, deed);
    let each = |named: &Named, deed: fn(NodeId) -> Deed| named.nodes.iter().map(|node| now(deed(*node))).collect();
    if let Some((node, ailment)) = ailment(action) {
        return node.nodes.iter().map(|node| now(Deed::Ail(*node, ailment.clone()))).collect();
    }
    match action {
        Action::Kill { node } => each(node, Deed::Kill),
        Action::PowerLoss { node } => each(node, Deed::LosePower),
        Action::Trouble { node, trouble: Trouble::BitRot { bits } } => {
            node.nodes.iter().map(|node| now(Deed::Rot(*node, *bits))).collect()
        }
        Action::Reset(Reset::Client(group)) => vec![now(Deed::ResetClients(group.clone()))],
        Action::Client { client, trouble: ClientTrouble::Churn { every } } => {
            vec![now(Deed::Churn(client.clone(), *every))]
        }
        Action::Client { client, trouble } => vec![now(Deed::Trouble(client.clone(), trouble.clone()))],
        Action::Pause { node } => each(node, Deed::Pause),
        Action::Reset(Reset::Node(node)) => each(node, Deed::Reset),
        Action::Wipe { node } => {
            node.nodes.iter().flat_map(|node| [now(Deed::Kill(*node)), now(Deed::Wipe(*node))]).collect()
        }
        Action::Weather { weather, .. } => vec![now(Deed::Worsen(ways(action, nodes), weather.clone()))],
        Action::RollingRestart { node, down, pause, stop } => {
            let turn = |(turn, node): (u32, &NodeId)| {
                let ends = turn * (*down + *pause);
                let end = if *stop { Deed::Stop(*node) } else { Deed::Kill(*node) };
                [(ends, end), (ends + *down, Deed::Start(*node))]
            };
            (0..).zip(&node.nodes).flat_map(turn).collect()
        }
        Action::Flap { period, .. } => {
            let (ways, half) = (ways(action, nodes), (*period / 2).max(Duration::from_millis(10)));
            let turns = lasts.map_or(1, |lasts| (lasts.as_nanos() / half.as_nanos()) as u32 + 1);
            let deed =
                |turn: u32| if turn.is_multiple_of(2) { Deed::Cut(ways.clone()) } else { Deed::Join(ways.clone()) };
            (0..turns).map(|turn| (turn * half, deed(turn))).collect()
        }
        _ => match ways(action, nodes) {
            ways if ways.is_empty() => Vec::new(),
            ways => vec![now(Deed::Cut(ways))],
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(nodes: &[u64]) -> Named {
        Named { nodes: nodes.iter().copied().map(NodeId).collect(), ..Named::default() }
    }

    const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

    #[test]
    fn an_isolated_node_is_cut_from_all_others_both_ways_and_a_one_way_cut_is_one() {
        let cut = ways(&Action::Partition(Partition::Isolate(named(&[2]))), &NODES);
        let of = |ways: &[(u64, u64)]| ways.iter().map(|(one, two)| (NodeId(*one), NodeId(*two))).collect::<Vec<_>>();
        assert_eq!(cut, of(&[(2, 1), (1, 2), (2, 3), (3, 2)]));
        let one_way = Action::OneWay { from: named(&[1]), to: named(&[1, 2, 3]) };
        assert_eq!(ways(&one_way, &NODES), of(&[(1, 2), (1, 3)]));
        let hole = ways(&Action::BlackHole { node: named(&[3]) }, &NODES);
        assert!(hole.contains(&(CLIENTS, NodeId(3))) && hole.contains(&(NodeId(3), CLIENTS)));
    }

    #[test]
    fn a_rolling_restart_takes_one_node_at_a_time() {
        let second = Duration::from_secs(1);
        let action = Action::RollingRestart { node: named(&[1, 2]), down: second, pause: 2 * second, stop: false };
        let expected = [
            (0, Deed::Kill(NodeId(1))),
            (1, Deed::Start(NodeId(1))),
            (3, Deed::Kill(NodeId(2))),
            (4, Deed::Start(NodeId(2))),
        ];
        assert_eq!(deeds(&action, None, &NODES), expected.map(|(after, deed)| (after * second, deed)));
    }
}
