//! Finds the nodes whose timers fire late because of a fault.

use std::collections::BTreeSet;

use ferret_sim::{ClockRate, MachineId};
use warren_platform::NodeId;

use super::{
    Nemesis,
    impairments::Impairments,
    resources::{FaultResource, Impairment},
};

/// The largest clock slowdown, in parts per million, at which a node does not count as slowed. Such a node still meets
/// every deadline that allows twice the nominal time.
const SLOWDOWN_PPM_MAX: i32 = 250_000;

impl Nemesis {
    /// Returns the nodes that are paused, have a slow CPU, or have a slow or frozen clock.
    pub fn slowed(&self) -> BTreeSet<NodeId> {
        let slowed = |(node, machine): &(&NodeId, &MachineId)| is_slowed(&self.impairments, **node, **machine);
        self.nodes.iter().filter(slowed).map(|(node, _)| *node).collect::<BTreeSet<_>>()
    }
}

fn is_slowed(impairments: &Impairments, node: NodeId, machine: MachineId) -> bool {
    let clock = match impairments.current(FaultResource::Clock(machine)) {
        Some(Impairment::Rate(ClockRate::Frozen)) => true,
        Some(Impairment::Rate(ClockRate::Drift(gain))) => *gain < -SLOWDOWN_PPM_MAX,
        _ => false,
    };
    clock
        || impairments.current(FaultResource::Process(node, machine)).is_some()
        || impairments.current(FaultResource::Processor(machine)).is_some()
}
