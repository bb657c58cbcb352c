//! Gives each command name a separate machine, which can lose power while the others keep running.
//!
//! Processes that share a file would really share a machine. To undo the writes of only one of them could leave a state
//! that no real failure leaves. So a file loses nothing unless all of its users lose power together.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::disk::{Inode, Machine};

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Machines {
    /// Decides what each power loss undoes.
    pub seed: u64,
    /// Indexed by [`Machine`].
    names: Vec<String>,
    /// The machines that have opened or changed each file.
    users: BTreeMap<Inode, BTreeSet<Machine>>,
}

impl Machines {
    pub fn new(seed: u64) -> Self {
        Self { seed, names: Vec::new(), users: BTreeMap::new() }
    }

    pub fn of(&mut self, command: &str) -> Machine {
        Machine(self.names.iter().position(|name| name == command).unwrap_or_else(|| {
            self.names.push(command.to_owned());
            self.names.len() - 1
        }))
    }

    pub fn note_use(&mut self, file: Inode, machine: Machine) {
        self.users.entry(file).or_default().insert(machine);
    }

    /// Returns whether no other machine has used the file.
    pub fn is_private(&self, file: Inode, machines: &BTreeSet<Machine>) -> bool {
        self.users.get(&file).is_none_or(|users| users.is_subset(machines))
    }

    /// Returns the names of the other machines that share one of `files` with `machines`.
    pub fn sharers(&self, files: impl Iterator<Item = Inode>, machines: &BTreeSet<Machine>) -> BTreeSet<String> {
        let shared = files.filter_map(|file| self.users.get(&file)).filter(|users| !users.is_disjoint(machines));
        shared
            .flat_map(|users| users.difference(machines))
            .map(|other| self.names[other.0].clone())
            .collect::<BTreeSet<_>>()
    }
}
