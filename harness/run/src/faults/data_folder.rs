//! Faults that change a node's data folder from outside: bit rot, a deleted file, a backup and a restore.

use ferret_events::{EventKind, NodeDown};
use warren_platform::{NodeId, Observation};

use super::{nemesis::Nemesis, resources::FaultResource};

impl Nemesis {
    pub(super) fn flip_bits(&mut self, fault: u32, nodes: &[NodeId], bits: u64) -> Vec<FaultResource> {
        for node in nodes {
            let flipped = self.world.disk(self.nodes[node]).rot(bits);
            self.impairments.effect(fault).hits += flipped;
            if flipped > 0 {
                self.recorder.record(EventKind::SyncedDataLost { node: *node });
            }
        }
        Vec::new()
    }

    pub(super) fn lose_file(&mut self, fault: u32, nodes: &[NodeId], prefix: &str) -> Vec<FaultResource> {
        for node in nodes {
            if let Some(name) = self.world.disk(self.nodes[node]).lose_file(prefix) {
                let effect = self.impairments.effect(fault);
                effect.hits += 1;
                effect.notes.push(format!("{node} lost {name}"));
                self.missing_files.entry(*node).or_default().push(name);
            }
        }
        Vec::new()
    }

    /// Whether the node's last process gave a deleted file as the reason for its exit.
    pub(super) fn exited_for_lost_file(&self, node: NodeId) -> bool {
        let Some(files) = self.missing_files.get(&node) else { return false };
        self.recorder.read(|history| {
            let kinds = history.events.iter().rev().map(|event| &event.kind);
            kinds.take_while(|kind| **kind != EventKind::NodeUp { node }).any(|kind| {
                matches!(kind, EventKind::Observed { node: exited, observation: Observation::Fatal { reason } }
                    if *exited == node && files.iter().any(|file| reason.contains(file)))
            })
        })
    }

    pub(super) fn back_up(&mut self, fault: u32, nodes: &[NodeId]) -> Vec<FaultResource> {
        for node in nodes {
            let copy = self.world.disk(self.nodes[node]).copy_folder();
            self.impairments.effect(fault).hits += copy.files();
            self.backups.insert(*node, copy);
        }
        Vec::new()
    }

    /// Powers off each node and restores its latest backup. Nodes without a backup are skipped.
    pub(super) fn restore(&mut self, fault: u32, nodes: &[NodeId]) -> Vec<FaultResource> {
        let nodes: Vec<NodeId> = nodes.iter().copied().filter(|node| self.backups.contains_key(node)).collect();
        let resources = self.take_down(fault, &nodes, NodeDown::PowerLost);
        for node in nodes {
            let copy = &self.backups[&node];
            self.world.disk(self.nodes[&node]).restore_folder(copy);
            self.impairments.effect(fault).hits += copy.files();
            self.recorder.record(EventKind::SyncedDataLost { node });
        }
        resources
    }
}
