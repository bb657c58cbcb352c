//! Applies layers to a tree in memory, as the OCI layer specification describes, and then writes that tree.
//!
//! The parent of each node is a folder of the tree, and each path is created once. So no write passes through a link.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs,
    ops::Bound,
    os::unix::{ffi::OsStrExt, fs::symlink},
    path::{Path, PathBuf},
};

use crate::images::{
    cache::{set_mode, set_time},
    error::{Problem, Result, WithPath},
    image::Attributes,
    layer::{Entry, Kind, WHITEOUT_PREFIX, content_path},
    limits::Usage,
    paths,
};

pub(crate) struct Tree {
    /// Paths are ordered by their parts, so a folder is directly followed by its descendants.
    nodes: BTreeMap<PathBuf, Node>,
    /// The number of the layer that is being applied, from 1.
    layer: usize,
    pub usage: Usage,
}

#[derive(Clone)]
struct Node {
    content: Content,
    attributes: Attributes,
    modified_s: i64,
    /// The last layer that wrote this node or a descendant. That layer's whiteouts do not remove it.
    written_by: usize,
    /// The last layer that removed the lower descendants. Without it, repeated whiteouts would take quadratic time.
    cleared_by: usize,
}

#[derive(Clone, PartialEq, Eq)]
enum Content {
    Folder,
    /// The unpacked file in the cache.
    File(PathBuf),
    Symlink(PathBuf),
    Pipe,
    Device,
}

/// A folder that has no entry of its own.
const IMPLIED_FOLDER: Node = Node {
    content: Content::Folder,
    attributes: Attributes { user: 0, group: 0, mode: 0o755 },
    modified_s: 0,
    written_by: 0,
    cleared_by: 0,
};

impl Tree {
    pub fn new() -> Self {
        Self { nodes: BTreeMap::from_iter([("/".into(), IMPLIED_FOLDER)]), layer: 0, usage: Usage::default() }
    }

    /// Applies the next layer, whose files are in `folder`.
    pub fn apply(&mut self, entries: &[Entry], folder: &Path) -> Result<()> {
        self.layer += 1;
        for (index, entry) in entries.iter().enumerate() {
            let path = self.resolve_parent(Path::new(&entry.path))?;
            self.usage.add_entry(path.as_os_str().len(), entry.size)?;

            match &entry.kind {
                Kind::File => self.create(path, Content::File(content_path(folder, index)), entry)?,
                Kind::Folder => self.create(path, Content::Folder, entry)?,
                Kind::Symlink(target) => self.create(path, Content::Symlink(target.into()), entry)?,
                Kind::Pipe => self.create(path, Content::Pipe, entry)?,
                Kind::Device => self.create(path, Content::Device, entry)?,
                Kind::HardLink(target) => self.link(path, Path::new(target))?,
                Kind::Whiteout(name) => self.hide(&path.with_file_name(name)),
                Kind::OpaqueWhiteout => self.hide_descendants(path.parent().expect("a whiteout has a file name")),
            }
        }
        Ok(())
    }

    /// Creates the folder `root`. Returns the attributes that differ from those on disk, with the user taken as root.
    pub fn write(&self, root: &Path) -> Result<BTreeMap<OsString, Attributes>> {
        let mut differing = BTreeMap::new();
        let mut folders = Vec::new();

        for (path, node) in &self.nodes {
            if path.iter().any(|name| name.as_bytes().starts_with(WHITEOUT_PREFIX)) {
                continue;
            }
            let on_disk = paths::below(root, path);
            let Some(mode) = node.write(&on_disk)? else { continue };

            if node.attributes != (Attributes { user: 0, group: 0, mode }) {
                differing.insert(path.into(), node.attributes);
            }
            if node.content == Content::Folder {
                folders.push((on_disk, node.modified_s));
            }
        }

        // Each new entry has changed the time of its folder.
        for (folder, modified_s) in folders {
            set_time(&folder, modified_s)?;
        }
        Ok(differing)
    }

    /// Follows the links in all parts of `path` but the last.
    fn resolve_parent(&self, path: &Path) -> Result<PathBuf> {
        let Some((parent, name)) = path.parent().zip(path.file_name()) else { return Ok(path.to_owned()) };
        if self.nodes.get(parent).is_some_and(|node| node.content == Content::Folder) {
            return Ok(path.to_owned());
        }

        let parent = paths::follow_links(parent, &|link| match &self.nodes.get(link)?.content {
            Content::Symlink(target) => Some(target.clone()),
            _ => None,
        });
        let resolved = parent.ok_or_else(|| Problem::refused(path, "its path has a loop of links"))?.join(name);
        paths::check(&resolved)?;
        Ok(resolved)
    }

    fn create(&mut self, path: PathBuf, content: Content, entry: &Entry) -> Result<()> {
        self.insert(
            path,
            Node { content, attributes: entry.attributes, modified_s: entry.modified_s, ..IMPLIED_FOLDER },
        )
    }

    fn link(&mut self, path: PathBuf, target: &Path) -> Result<()> {
        match self.nodes.get(&self.resolve_parent(target)?) {
            Some(node) if node.content != Content::Folder => self.insert(path, node.clone()),
            _ => Err(Problem::refused(&path, "it is a hard link to no file of the image")),
        }
    }

    fn insert(&mut self, path: PathBuf, mut node: Node) -> Result<()> {
        if path.parent().is_none() && node.content != Content::Folder {
            return Err(Problem::refused(&path, "the root must be a folder"));
        }
        self.create_ancestors(&path)?;

        if node.content != Content::Folder {
            self.remove_descendants(&path, |_| true);
        }
        if let Content::Symlink(target) = &node.content {
            node.attributes.mode = 0o777;
            self.usage.name_bytes += target.as_os_str().len() as u64;
        }

        node.written_by = self.layer;
        node.cleared_by = self.nodes.get(&path).map_or(0, |replaced| replaced.cleared_by);
        self.nodes.insert(path, node);
        Ok(())
    }

    fn create_ancestors(&mut self, path: &Path) -> Result<()> {
        for ancestor in path.ancestors().skip(1) {
            match self.nodes.get_mut(ancestor) {
                Some(node) if node.content != Content::Folder => {
                    return Err(Problem::refused(path, "a part of its path is not a folder"));
                }
                Some(node) if node.written_by == self.layer => break,
                Some(node) => node.written_by = self.layer,
                None => {
                    self.usage.add_entry(ancestor.as_os_str().len(), 0)?;
                    self.nodes.insert(ancestor.to_owned(), Node { written_by: self.layer, ..IMPLIED_FOLDER });
                }
            }
        }
        Ok(())
    }

    fn hide(&mut self, path: &Path) {
        self.hide_descendants(path);
        if self.nodes.get(path).is_some_and(|node| node.written_by < self.layer) {
            self.nodes.remove(path);
        }
    }

    fn hide_descendants(&mut self, path: &Path) {
        let layer = self.layer;
        if let Some(folder) = self.nodes.get_mut(path)
            && folder.cleared_by < layer
        {
            folder.cleared_by = layer;
            self.remove_descendants(path, |node| node.written_by < layer);
        }
    }

    fn remove_descendants(&mut self, folder: &Path, is_removed: impl Fn(&Node) -> bool) {
        let following = self.nodes.range::<Path, _>((Bound::Excluded(folder), Bound::Unbounded));
        let descendants = following.take_while(|(path, _)| path.starts_with(folder));
        let removed: Vec<_> = descendants.filter(|(_, node)| is_removed(node)).map(|(path, _)| path.clone()).collect();

        for path in removed {
            self.nodes.remove(&path);
        }
    }
}

impl Node {
    /// Returns the mode on disk, or `None` if the node is omitted. Fails if `path` exists, as it can on a file system
    /// that ignores case.
    fn write(&self, path: &Path) -> Result<Option<u32>> {
        let mut mode = self.attributes.file_mode_on_disk();
        match &self.content {
            Content::Folder => {
                mode = self.attributes.mode | 0o700;
                fs::create_dir(path).in_cache(path)?;
                set_mode(path, mode)?;
            }
            Content::File(unpacked) => fs::hard_link(unpacked, path).in_cache(path)?,
            Content::Symlink(target) => {
                symlink(target, path).in_cache(path)?;
                set_time(path, self.modified_s)?;
            }
            #[cfg(target_os = "linux")]
            Content::Pipe => {
                rustix::fs::mkfifoat(rustix::fs::CWD, path, rustix::fs::Mode::empty()).in_cache(path)?;
                set_mode(path, mode)?;
                set_time(path, self.modified_s)?;
            }
            #[cfg(not(target_os = "linux"))]
            Content::Pipe => return Ok(None),
            Content::Device => return Ok(None),
        }
        Ok(Some(mode))
    }
}
