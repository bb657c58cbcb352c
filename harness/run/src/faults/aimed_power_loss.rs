//! Chooses the moments of `aimed-power-loss`.
//!
//! Rolling, reusing or replacing a file takes several steps with fsyncs between them. They last milliseconds, so a
//! power loss at a random time rarely interrupts them.

use std::time::Duration;

use ferret_sim::{MachineId, World, stable_hash};
use warren_platform::NodeId;

pub(super) const DOWN_TIME: Duration = Duration::from_millis(100);
/// At most this many fsyncs complete between the change and the cut.
const SYNCS_MAX: u64 = 3;
/// A starting node changes several files. If each change caused a cut, the node would never finish starting.
const START_NS: u64 = 500_000_000;
const CHANGES_PER_CUT_AT_START: u64 = 16;

pub(super) struct FileWatch(Vec<WatchedDisk>);

struct WatchedDisk {
    node: NodeId,
    machine: MachineId,
    changes: u64,
    /// The disk's fsync count at which the next cut is due.
    cut_at_syncs: Option<u64>,
    starting_until_ns: u64,
}

impl FileWatch {
    pub(super) fn new(world: &World, nodes: impl Iterator<Item = (NodeId, MachineId)>) -> Self {
        let watch = |(node, machine)| WatchedDisk {
            node,
            machine,
            changes: world.disk(machine).file_changes(),
            cut_at_syncs: None,
            starting_until_ns: 0,
        };
        Self(nodes.map(watch).collect())
    }

    /// Returns the node that must lose power now. Call it after each tick, except for [`DOWN_TIME`] after a cut.
    pub(super) fn poll(&mut self, world: &World) -> Option<NodeId> {
        let node = self.0.iter_mut().find_map(|disk| disk.is_due(world).then_some(disk.node))?;
        // The changes that the next poll finds are too old to aim at.
        self.0.iter_mut().for_each(|disk| (disk.changes, disk.cut_at_syncs) = (u64::MAX, None));
        Some(node)
    }
}

impl WatchedDisk {
    fn is_due(&mut self, world: &World) -> bool {
        let disk = world.disk(self.machine);
        let now = world.now().0;
        let syncs = disk.counters().syncs;
        let draw = |bound| stable_hash(&(world.seed(), now, self.node, bound)) % bound;
        let has_changed = std::mem::replace(&mut self.changes, disk.file_changes()) < self.changes;
        // While the node starts, only some changes cause a cut.
        let is_aimed_at = || now >= self.starting_until_ns || draw(CHANGES_PER_CUT_AT_START) == 0;
        if !world.is_running(self.machine) {
            self.cut_at_syncs = None;
        } else if has_changed && is_aimed_at() {
            self.cut_at_syncs.get_or_insert(syncs + draw(SYNCS_MAX + 1));
        }
        let is_due = self.cut_at_syncs.is_some_and(|due| syncs >= due);
        if is_due {
            self.starting_until_ns = now + START_NS;
        }
        is_due
    }
}
