//! The data folder as a value, and the model of a power loss. Nothing here accesses a real file.
//!
//! - [`journal`] keeps the changes that are not yet durable, and decides when they are.
//! - [`loss`] draws the changes that a power loss undoes.
//!
//! `docs/design/supervisor.md` has the model and its limits.

mod journal;
mod loss;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};

pub(crate) use self::{
    journal::{COMMIT_INTERVAL, Change, Journal, Machine, Origin, Removed, Scope, Write},
    loss::{Extent, Undo},
};
use crate::clock::{Nanos, capped};

const FOLDER_MODE: u32 = 0o755;

/// The contents of a data folder, with the changes that are not yet durable. Clones share the files' bytes.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    /// By the path below the data folder. A folder comes before its entries.
    pub(crate) entries: BTreeMap<PathBuf, Inode>,
    pub(crate) nodes: BTreeMap<Inode, Node>,
    pub(crate) journal: Journal,
    /// No file of the disk or of its journal has a greater number.
    pub(crate) last_inode: Inode,
}

/// How a held fsync ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SyncOutcome {
    /// It succeeds. The changes that it covers, from before its beginning, are durable.
    Done,
    /// It succeeds, but makes nothing durable.
    Skipped,
    /// It fails with `EIO`, and makes nothing durable.
    Failed,
}

/// The effect of a power loss on the data folder of running programs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PowerLoss {
    /// The number of written bytes that were lost.
    pub bytes: u64,
    /// The number of creations, renames, removals and truncations that were undone.
    pub changes: u64,
    /// Files with unsynced writes were kept, because these other commands use them too.
    pub shared_with: BTreeSet<String>,
    /// For each of the commands that has changed the machine's own files, the first of those. They were kept.
    pub outside: BTreeMap<String, PathBuf>,
    /// A file with a shared mapping, whose unsynced writes are not known. They were kept.
    pub mapped: Option<PathBuf>,
}

/// Identifies a file whatever its names are. Unlike a real inode number, it is the same in every run.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Inode(u64);

/// A regular file, a folder or a symbolic link.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Node {
    pub contents: Contents,
    /// The permission bits.
    pub mode: u32,
    /// `None` for a node that has never been in a data folder.
    pub attributes: Option<Attributes>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Contents {
    Folder,
    File(#[serde(with = "crate::stored::shared")] Arc<Vec<u8>>),
    SymbolicLink(PathBuf),
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub user: u32,
    pub group: u32,
    pub times: NodeTimes,
}

/// Times of the virtual wall clock.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeTimes {
    pub accessed: Nanos,
    pub modified: Nanos,
    pub changed: Nanos,
}

impl Disk {
    /// Adds or replaces a file, and creates its parent folders. A power loss does not affect it.
    pub fn add_file(&mut self, relative_path: &str, mode: u32, contents: &[u8]) {
        let path = Path::new(relative_path);
        assert!(path.is_relative(), "{relative_path} is not a relative path");
        self.journal.keep_entry(path, None);
        for folder in path.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty()) {
            if !self.entries.contains_key(folder) {
                self.insert(folder, Contents::Folder, FOLDER_MODE);
            }
        }
        self.take_tree(path);
        self.insert(path, Contents::File(Arc::new(contents.to_vec())), mode);
        self.drop_unnamed_nodes();
    }

    /// Returns the contents of a regular file, including its unsynced writes. Symbolic links are not followed.
    pub fn read(&self, relative_path: &str) -> Option<&[u8]> {
        let node = self.nodes.get(self.entries.get(Path::new(relative_path))?)?;
        let Contents::File(bytes) = &node.contents else { return None };
        Some(bytes)
    }

    /// Returns the total size of the regular files.
    pub fn stored_bytes(&self) -> u64 {
        self.nodes.values().map(Node::size).sum()
    }

    /// Undoes a part of the changes that are not durable at `wall`, the time since the Unix epoch. The seed chooses the
    /// part, and the rest becomes durable. Returns the number of written bytes that were lost.
    pub fn lose_power(&mut self, seed: u64, wall: Duration) -> u64 {
        let mut random = Pcg64Mcg::seed_from_u64(seed);
        let extent = if random.random_bool(0.5) { Extent::Everything } else { Extent::Part };
        let loss = self.journal.lose_power(extent, &mut random, capped(wall));
        loss.steps.into_iter().for_each(|step| self.undo(step));
        self.drop_unnamed_nodes();
        loss.bytes
    }

    fn undo(&mut self, step: Undo) {
        match step {
            Undo::Remove(path) => _ = self.take_tree(&path),
            Undo::Restore(path, Removed { inode, node }) => {
                self.nodes.entry(inode).or_insert(node);
                self.entries.insert(path, inode);
            }
            Undo::Move { from, to } => {
                for (path, inode) in self.take_tree(&from) {
                    let below = path.strip_prefix(&from).expect("the entry is in the tree");
                    self.entries.insert(to.iter().chain(below).collect(), inode);
                }
            }
            Undo::Resize { file, size } => {
                self.bytes_mut(file).into_iter().for_each(|bytes| bytes.resize(size as usize, 0));
            }
            Undo::Write { file, offset, bytes: old } => {
                let Some(bytes) = self.bytes_mut(file) else { return };
                bytes.iter_mut().skip(offset as usize).zip(old).for_each(|(byte, old)| *byte = old);
            }
        }
    }

    fn insert(&mut self, path: &Path, contents: Contents, mode: u32) {
        let inode = self.last_inode.advance();
        self.entries.insert(path.to_owned(), inode);
        self.nodes.insert(inode, Node { contents, mode, attributes: None });
    }

    /// Removes the entry `root` and those below it.
    fn take_tree(&mut self, root: &Path) -> Vec<(PathBuf, Inode)> {
        self.entries.extract_if(root.to_owned().., |path, _| path.starts_with(root)).collect()
    }

    fn drop_unnamed_nodes(&mut self) {
        self.nodes = self.entries.values().map(|inode| (*inode, self.nodes[inode].clone())).collect::<BTreeMap<_, _>>();
    }

    fn bytes_mut(&mut self, file: Inode) -> Option<&mut Vec<u8>> {
        let Contents::File(bytes) = &mut self.nodes.get_mut(&file)?.contents else { return None };
        Some(Arc::make_mut(bytes))
    }
}

/// Shows the size of each entry.
impl fmt::Debug for Disk {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter
            .debug_map()
            .entries(self.entries.iter().map(|(path, inode)| (path, self.nodes[inode].size())))
            .finish()
    }
}

impl Inode {
    /// Moves on to the next number, and returns it.
    pub fn advance(&mut self) -> Self {
        self.0 += 1;
        *self
    }
}

impl Node {
    fn size(&self) -> u64 {
        match &self.contents {
            Contents::File(bytes) => bytes.len() as u64,
            Contents::Folder | Contents::SymbolicLink(_) => 0,
        }
    }
}
