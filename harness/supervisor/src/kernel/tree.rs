//! Saves a folder and everything below it, and creates copies.

use std::{
    collections::BTreeMap,
    fs::{self, File, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink},
    path::{Path, PathBuf},
};

use rustix::fs::{
    AtFlags, CWD, FileType, Mode, Timespec, Timestamps, XattrFlags, lgetxattr, llistxattr, lsetxattr, mknodat,
    utimensat,
};
use serde::{Deserialize, Serialize};

use super::{Obstacle, PageStore, pages::Pages};
use crate::{
    guest::{FileId, file_id},
    layer::is_whiteout,
};

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Tree {
    /// In an order of creation that gives the same listings.
    entries: Vec<Entry>,
    /// The first entry of each file.
    by_file: BTreeMap<FileId, usize>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Entry {
    /// Relative to the root.
    path: PathBuf,
    file: FileId,
    attributes: Attributes,
    extended: Vec<ExtendedAttribute>,
    kind: Kind,
}

#[derive(Clone, Serialize, Deserialize)]
struct ExtendedAttribute {
    name: Vec<u8>,
    value: Vec<u8>,
}

#[derive(Clone, Serialize, Deserialize)]
enum Kind {
    Folder,
    File(Contents),
    SymbolicLink(PathBuf),
    /// Another name of the entry with this index.
    HardLink(usize),
    /// A socket or a named pipe.
    Special,
    /// Marks a removal in the upper folder of an overlay.
    Whiteout,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Contents {
    pub size: u64,
    pub pages: Pages,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Attributes {
    mode: u32,
    user: u32,
    group: u32,
    #[serde(with = "crate::stored::timestamps")]
    times: Timestamps,
}

impl Tree {
    /// Copies a folder into an existing one.
    pub fn copy(from: &Path, to: &Path) -> Result<(), Obstacle> {
        let tree = Self::save_in_order(from, &PageStore::new(usize::MAX), list)?;
        let own_attributes = Attributes::of(&to.metadata()?);
        tree.restore_contents(to)?;
        tree.restore_attributes(to)?;
        Ok(own_attributes.apply(to)?)
    }

    pub(super) fn save_in_order(
        root: &Path,
        store: &PageStore,
        children: impl Fn(&Path) -> io::Result<Vec<PathBuf>>,
    ) -> Result<Self, Obstacle> {
        let mut tree = Self::default();
        tree.add(root, root, store)?;
        let mut next = 0;
        while let Some(entry) = tree.entries.get(next) {
            if matches!(entry.kind, Kind::Folder) {
                children(&root.join(&entry.path))?.iter().try_for_each(|child| tree.add(root, child, store))?;
            }
            next += 1;
        }
        Ok(tree)
    }

    /// Returns the path of a file, relative to the root.
    pub(super) fn path_of(&self, file: FileId) -> Option<&Path> {
        Some(&self.entries[*self.by_file.get(&file)?].path)
    }

    /// Replaces the ids of an upper folder's files by those that its overlay shows at `mount_point`.
    pub(super) fn identify_through(&mut self, mount_point: &Path) -> io::Result<()> {
        self.by_file.clear();
        for entry in self.entries.iter_mut().filter(|entry| !matches!(entry.kind, Kind::Whiteout)) {
            entry.file = file_id(&mount_point.join(&entry.path).symlink_metadata()?);
        }
        Ok(())
    }

    /// Drops all entries outside `folder`. The tree must have no hard link, and can then only be restored.
    pub(super) fn keep_below(&mut self, folder: &Path) {
        self.entries.retain(|entry| entry.path.starts_with(folder));
        self.by_file.clear();
    }

    pub(super) fn has_only_root(&self) -> bool {
        self.entries.len() == 1
    }

    fn add(&mut self, root: &Path, path: &Path, store: &PageStore) -> Result<(), Obstacle> {
        let metadata = path.symlink_metadata()?;
        let file = file_id(&metadata);
        let first = *self.by_file.entry(file).or_insert(self.entries.len());
        let kind = match FileType::from_raw_mode(metadata.mode()) {
            _ if is_whiteout(&metadata) => Kind::Whiteout,
            _ if first != self.entries.len() => Kind::HardLink(first),
            FileType::Directory => Kind::Folder,
            FileType::RegularFile => Kind::File(Contents::save(store, path, &metadata)?),
            FileType::Symlink => Kind::SymbolicLink(path.read_link()?),
            FileType::Socket | FileType::Fifo => Kind::Special,
            _ => return Err(Obstacle::Resource("the file of a device")),
        };
        let extended = read_extended_attributes(path)?;
        let path = path.strip_prefix(root).expect("the entry is below the root").to_owned();
        self.entries.push(Entry { path, file, attributes: Attributes::of(&metadata), extended, kind });
        Ok(())
    }

    pub(super) fn restore_contents(&self, root: &Path) -> io::Result<()> {
        for entry in &self.entries {
            let path = &root.join(&entry.path);
            match &entry.kind {
                Kind::Folder => fs::create_dir_all(path)?,
                Kind::File(contents) => contents.create(path)?,
                Kind::SymbolicLink(target) => symlink(target, path)?,
                Kind::HardLink(first) => fs::hard_link(root.join(&self.entries[*first].path), path)?,
                Kind::Special => mknodat(CWD, path, FileType::from_raw_mode(entry.attributes.mode), Mode::RWXU, 0)?,
                Kind::Whiteout => mknodat(CWD, path, FileType::CharacterDevice, Mode::empty(), 0)?,
            }
            for ExtendedAttribute { name, value } in &entry.extended {
                lsetxattr(path, &name[..], value, XattrFlags::empty())?;
            }
        }
        Ok(())
    }

    /// Children come first, because a folder's mode may forbid access to them.
    pub(super) fn restore_attributes(&self, root: &Path) -> io::Result<BTreeMap<FileId, FileId>> {
        let mut ids = BTreeMap::new();
        for entry in self.entries.iter().rev().filter(|entry| !matches!(entry.kind, Kind::Whiteout)) {
            let path = root.join(&entry.path);
            ids.insert(entry.file, file_id(&path.symlink_metadata()?));
            entry.attributes.apply(&path)?;
        }
        Ok(ids)
    }
}

impl Contents {
    pub fn save(store: &PageStore, path: &Path, metadata: &Metadata) -> Result<Self, Obstacle> {
        Ok(Self {
            size: metadata.len(),
            pages: Pages::of_file(store, &open_despite_mode(path, metadata)?, metadata.len())?,
        })
    }

    pub fn create(&self, path: &Path) -> io::Result<()> {
        // A process of the copy may have to execute the file before it gets its own mode.
        let file = File::options().write(true).create_new(true).mode(0o700).open(path)?;
        self.pages.write_to_file(&file, self.size)
    }
}

impl Attributes {
    pub fn of(metadata: &Metadata) -> Self {
        let times = Timestamps {
            last_access: Timespec { tv_sec: metadata.atime(), tv_nsec: metadata.atime_nsec() as _ },
            last_modification: Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() as _ },
        };
        Self { mode: metadata.mode(), user: metadata.uid(), group: metadata.gid(), times }
    }

    pub fn apply(&self, path: &Path) -> io::Result<()> {
        lchown(path, Some(self.user), Some(self.group))?;
        if FileType::from_raw_mode(self.mode) != FileType::Symlink {
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        Ok(utimensat(CWD, path, &self.times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

/// A program can close a file to its own user, as gunicorn does to that of its heartbeat.
fn open_despite_mode(path: &Path, metadata: &Metadata) -> io::Result<File> {
    if metadata.mode() & libc::S_IRUSR != 0 {
        return File::open(path);
    }

    fs::set_permissions(path, Permissions::from_mode(libc::S_IRUSR))?;
    let file = File::open(path);
    fs::set_permissions(path, metadata.permissions()).and(file)
}

pub(super) fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}

/// Leaves out the labels of security modules, which a copy gets from the kernel.
fn read_extended_attributes(path: &Path) -> io::Result<Vec<ExtendedAttribute>> {
    // ext4 has one block for all attributes of a file.
    const BYTES_MAX: usize = 4096;
    let mut buffer = [0_u8; BYTES_MAX];
    let names = match llistxattr(path, &mut buffer) {
        Err(rustix::io::Errno::OPNOTSUPP) => return Ok(Vec::new()),
        length => buffer[..length?].to_vec(),
    };

    let mut attributes = Vec::new();
    for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty() && !name.starts_with(b"security.")) {
        let length = lgetxattr(path, name, &mut buffer)?;
        attributes.push(ExtendedAttribute { name: name.to_vec(), value: buffer[..length].to_vec() });
    }
    Ok(attributes)
}
