//! Finds the nodes whose timers fire late because of a fault.

use std::collections::BTreeSet;

use ferret_sim::{ClockRate, MachineId};
use warren_platform::NodeId;

use super::{
    Nemesis,
    holds::{Grip, Holds, Thing},
};

/// The largest clock slowdown, in parts per million, at which a node does not count as slowed. Such a node still meets
/// every deadline that allows twice the nominal time.
const LOSS_MAX: i32 = 250_000;

impl Nemesis {
    /// Returns the nodes that are paused, have a slow CPU, or have a slow or frozen clock.
    pub fn slowed(&self) -> BTreeSet<NodeId> {
        let slowed = |(node, machine): &(&NodeId, &MachineId)| is_slowed(&self.holds, **node, **machine);
        self.nodes.iter().filter(slowed).map(|(node, _)| *node).collect()
    }
}

fn is_slowed(holds: &Holds, node: NodeId, machine: MachineId) -> bool {
    let clock = match holds.in_force(Thing::Clock(machine)) {
        Some(Grip::Rate(ClockRate::Frozen)) => true,
        Some(Grip::Rate(ClockRate::Drift(gain))) => *gain < -LOSS_MAX,
        _ => false,
    };
    clock
        || holds.in_force(Thing::Process(node, machine)).is_some()
        || holds.in_force(Thing::Processor(machine)).is_some()
}
