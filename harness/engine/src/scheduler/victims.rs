//! Determines which nodes and clients a step may affect. The checkers require full service from all others.
//!
//! The set errs on the large side: a partition affects every node that it names, and a ring affects all nodes. Admin
//! actions other than removing a member affect no node, because a correct cluster keeps serving during them.

use std::{collections::BTreeSet, time::Duration};

use ferret_events::{
    ClientId, History, Victim,
    conditions::{ClockFault, Impact, Reach},
};
use ferret_scenario::{
    Action, AdminAction, ClientFault, LinkFault, MachineFault, Partition, Reset, faults::ResolvedTargets,
};
use warren_platform::NodeId;

use crate::targets::target_nodes;

/// Returns the nodes and clients that `action` may affect. `cluster` lists the current members.
pub fn victims(action: &Action<ResolvedTargets>, cluster: &[NodeId], history: &History) -> BTreeSet<Victim> {
    match action {
        Action::Reset(Reset::Client(group)) | Action::Client { client: group, .. } => clients(group, history),
        Action::Partition(Partition::Ring | Partition::Bridge(_)) => {
            cluster.iter().copied().map(Victim::Node).collect::<BTreeSet<_>>()
        }
        Action::Operate { admin_action, .. } if *admin_action != AdminAction::RemoveMember => BTreeSet::new(),
        Action::Heal | Action::Restart { .. } | Action::Trouble { trouble: MachineFault::BackUp, .. } => {
            BTreeSet::new()
        }
        action => target_nodes(action).into_iter().map(Victim::Node).collect::<BTreeSet<_>>(),
    }
}

/// Returns whether `action` is within the range of an ordinary network, disk or clock. A correct broker then keeps all
/// of its guarantees.
pub(super) fn is_mild(action: &Action<ResolvedTargets>) -> bool {
    const DELAY_MAX: Duration = Duration::from_millis(10);
    const LOSS_MAX: f64 = 0.001;
    const DRIFT_PPM_MAX: u32 = 10_000;

    match action {
        Action::Weather { weather, .. } => match weather {
            LinkFault::Latency(delay) | LinkFault::Reorder { delay, .. } => delay.max <= DELAY_MAX,
            LinkFault::Loss(share) => *share <= LOSS_MAX,
            LinkFault::Duplicate(_) => true,
            LinkFault::Bandwidth { .. } => false,
        },
        Action::DiskSlow { sync, .. } => sync.max <= DELAY_MAX,
        Action::Trouble { trouble: MachineFault::ClockDrift { gain }, .. } => gain.unsigned_abs() <= DRIFT_PPM_MAX,
        Action::Trouble { trouble: MachineFault::ClockJump { by_nanos }, .. } => {
            Duration::from_nanos(by_nanos.unsigned_abs()) <= DELAY_MAX
        }
        _ => false,
    }
}

/// Returns what `action` takes out of service. `cluster` lists the current members, and `disk_bytes` is the capacity of
/// each one's disk.
pub(super) fn impact(action: &Action<ResolvedTargets>, cluster: &[NodeId], disk_bytes: u64) -> Impact {
    if is_mild(action) {
        return Impact::None;
    }

    let all_except =
        |part: &[NodeId]| cluster.iter().copied().filter(|node| !part.contains(node)).collect::<BTreeSet<_>>();
    let is_all = |targets: &ResolvedTargets| cluster.iter().all(|node| targets.nodes.contains(node));
    match action {
        Action::Heal | Action::Restart { .. } | Action::Trouble { trouble: MachineFault::BackUp, .. } => Impact::None,
        Action::OneWay { from, to } if is_all(to) => {
            Impact::StopsNodes(from.nodes.iter().copied().collect::<BTreeSet<_>>())
        }
        Action::OneWay { from, to } if is_all(from) => {
            Impact::StopsNodes(to.nodes.iter().copied().collect::<BTreeSet<_>>())
        }
        // A node raises its disk alarm while less than a quarter of its disk is free.
        Action::Trouble { node, trouble: MachineFault::DiskFill { bytes } }
            if is_all(node) && disk_bytes.saturating_sub(*bytes) < disk_bytes / 4 =>
        {
            Impact::BlocksPublishers(cluster.iter().copied().collect::<BTreeSet<_>>())
        }
        Action::Partition(Partition::Isolate(part)) if 2 * part.nodes.len() > cluster.len() => {
            Impact::StopsNodes(all_except(&part.nodes))
        }
        Action::Partition(Partition::Halves(parts)) => {
            let largest = parts.iter().map(|part| &part.nodes[..]).max_by_key(|nodes| nodes.len());
            Impact::StopsNodes(all_except(largest.unwrap_or(cluster)))
        }
        Action::Partition(Partition::Isolate(node))
        | Action::Kill { node }
        | Action::PowerLoss { node }
        | Action::Wipe { node, .. }
        | Action::Pause { node }
        | Action::DiskStall { node, .. }
        | Action::BlackHole { node } => Impact::StopsNodes(node.nodes.iter().copied().collect::<BTreeSet<_>>()),
        Action::Partition(Partition::Ring | Partition::Bridge(_))
        | Action::OneWay { .. }
        | Action::Flap { .. }
        | Action::RollingRestart { .. } => Impact::StopsNodes(BTreeSet::new()),
        Action::Client { trouble: ClientFault::Crash, .. } => Impact::StopsClients,
        Action::Client { .. }
        | Action::DiskSlow { .. }
        | Action::Reset(_)
        | Action::Weather { .. }
        | Action::FrameLoss { .. }
        | Action::Trouble { .. }
        | Action::Operate { .. }
        | Action::Runbook { .. }
        | Action::Process(_) => Impact::Degrades,
    }
}

/// Returns how far `action` moves clocks, if it does.
pub(super) fn clock_fault(action: &Action<ResolvedTargets>) -> Option<ClockFault> {
    let Action::Trouble { trouble, .. } = action else { return None };
    match trouble {
        MachineFault::ClockJump { by_nanos } => Some(ClockFault::Jump { nanos: by_nanos.unsigned_abs() }),
        MachineFault::ClockDrift { gain } => Some(ClockFault::Drift { parts_per_million: gain.unsigned_abs().into() }),
        MachineFault::ClockFreeze { .. } => Some(ClockFault::Drift { parts_per_million: 1_000_000 }),
        _ => None,
    }
}

/// Returns whose consumers `action` can disconnect from their queues.
pub(super) fn reach(action: &Action<ResolvedTargets>) -> Reach {
    match action {
        Action::Kill { .. }
        | Action::PowerLoss { .. }
        | Action::Wipe { .. }
        | Action::Restart { .. }
        | Action::RollingRestart { .. }
        | Action::DiskStall { .. }
        | Action::DiskSlow { .. }
        | Action::Operate { .. }
        | Action::Heal
        | Action::Client { .. }
        | Action::Process(_)
        | Action::Trouble { trouble: MachineFault::AimedPowerLoss, .. } => Reach::Targets,
        // A node that was paused or slow, or whose clock jumped, may consider the others lost.
        Action::Partition(_)
        | Action::OneWay { .. }
        | Action::Reset(_)
        | Action::Pause { .. }
        | Action::Weather { .. }
        | Action::FrameLoss { .. }
        | Action::BlackHole { .. }
        | Action::Flap { .. }
        | Action::Runbook { .. }
        | Action::Trouble { .. } => Reach::Links,
    }
}

/// Returns the clients of a group, such as `con-1` and `con-2` for `con`.
fn clients(group: &str, history: &History) -> BTreeSet<Victim> {
    let of_group = |name: &String| name.rsplit_once('-').is_some_and(|(of, _)| of == group);
    let found = (0..).map(ClientId).zip(&history.clients).filter(|(_, name)| of_group(name));
    found.map(|(client, _)| Victim::Client(client)).collect::<BTreeSet<_>>()
}

#[cfg(test)]
mod tests {
    use ferret_scenario::ClientFault;

    use super::*;

    fn named(nodes: &[u64]) -> ResolvedTargets {
        ResolvedTargets { nodes: nodes.iter().copied().map(NodeId).collect(), ..ResolvedTargets::default() }
    }

    #[test]
    fn a_fault_affects_its_targets_and_an_admin_action_only_a_removed_node() {
        let names = ["pub-1", "con-1", "con-2", "con-old-1"].map(str::to_owned);
        let history = History { clients: names.into(), ..History::default() };
        let harmed = |action| victims(&action, &[1, 2, 3].map(NodeId), &history).into_iter().collect::<Vec<_>>();
        let nodes = |nodes: &[u64]| nodes.iter().map(|node| Victim::Node(NodeId(*node))).collect::<Vec<_>>();
        assert_eq!(harmed(Action::Partition(Partition::Isolate(named(&[2])))), nodes(&[2]));
        assert_eq!(harmed(Action::Partition(Partition::Ring)), nodes(&[1, 2, 3]));
        assert_eq!(harmed(Action::Operate { node: named(&[3]), admin_action: AdminAction::Shrink { queue: 0 } }), []);
        assert_eq!(harmed(Action::Operate { node: named(&[3]), admin_action: AdminAction::RemoveMember }), nodes(&[3]));
        let crash = Action::Client { client: "con".into(), trouble: ClientFault::Crash };
        assert_eq!(harmed(crash), [1, 2].map(|client| Victim::Client(ClientId(client))));
    }
}
