//! Changes to the data folder from outside the process, as made by an operator or a backup tool. They are durable
//! immediately.

use std::{cell::RefCell, collections::BTreeMap, rc::Rc};

use super::{Contents, Inode, NameChange, SimDiskControl};

/// The operation number of a removal in the trace.
const REMOVAL: u64 = 3;

/// A point-in-time copy of all files in a folder, including unsynced data.
pub struct FolderCopy(BTreeMap<String, Contents>);

impl FolderCopy {
    /// The number of files.
    pub fn files(&self) -> u64 {
        self.0.len() as u64
    }
}

impl SimDiskControl {
    /// Deletes a random file whose name begins with `prefix`, and returns its name. An open file stays usable.
    pub fn lose_file(&self, prefix: &str) -> Option<String> {
        let disk = &self.0;
        let mut names: Vec<String> =
            disk.names.borrow().keys().filter(|name| name.starts_with(prefix)).cloned().collect();
        if names.is_empty() {
            return None;
        }
        let name = names.swap_remove(disk.rng.borrow_mut().below(names.len() as u64) as usize);
        disk.change_names(REMOVAL, NameChange::Remove(name.clone()));
        let changes = disk.name_changes.take();
        disk.name_changes_synced.set(disk.name_changes_synced.get() + changes.len() as u64);
        changes.into_iter().for_each(|change| change.apply(&mut disk.durable_names.borrow_mut()));
        Some(name)
    }

    /// Copies the folder atomically, as a file system snapshot does.
    pub fn copy_folder(&self) -> FolderCopy {
        let durable = |inode: &Inode| {
            let mut contents = inode.contents.borrow().clone();
            contents.lose_power(|| true);
            contents
        };
        FolderCopy(
            self.0
                .names
                .borrow()
                .iter()
                .map(|(name, inode)| (name.clone(), durable(inode)))
                .collect::<BTreeMap<_, _>>(),
        )
    }

    /// Replaces the folder with `copy`.
    ///
    /// # Panics
    /// If the machine's process runs.
    pub fn restore_folder(&self, copy: &FolderCopy) {
        let disk = &self.0;
        disk.wipe();
        for (name, contents) in &copy.0 {
            disk.inodes.set(disk.inodes.get() + 1);
            let inode = Rc::new(Inode { number: disk.inodes.get(), contents: RefCell::new(contents.clone()) });
            disk.names.borrow_mut().insert(name.clone(), Rc::clone(&inode));
            disk.durable_names.borrow_mut().insert(name.clone(), inode);
        }
    }
}
