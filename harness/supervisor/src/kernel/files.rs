//! The private file system, the files without a name, and the files of the machine that programs have open or mapped.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File, Metadata, Permissions},
    io,
    ops::Range,
    os::unix::{
        fs::{MetadataExt, OpenOptionsExt, PermissionsExt, lchown, symlink},
        net::UnixStream,
    },
    path::{Path, PathBuf},
};

use rustix::fs::{
    AtFlags, CWD, FileType, MemfdFlags, Mode, Timespec, Timestamps, fstat, memfd_create, mknodat, utimensat,
};

use super::{Obstacle, PageStore, Saver, memory::save_resident_pages, pages::Pages};
use crate::guest::{
    FileId, Tracee,
    exports::EXPORTS,
    file_id,
    launch::{DATA, Init, PRIVATE, TEMPORARY},
};

/// The devices whose files belong to one run: those of pipes, sockets, anonymous files and the private file system.
#[derive(Clone)]
pub(crate) struct PrivateDevices(BTreeSet<u64>);

#[derive(Clone)]
pub(super) struct Files {
    pub devices: PrivateDevices,
    tree: Tree,
    /// Deleted files, `memfd`s and shared anonymous memory.
    unnamed: BTreeMap<FileId, Unnamed>,
    /// Files of the machine. A copy is refused if one has changed.
    outside: BTreeMap<PathBuf, Version>,
}

/// A folder and everything below it.
#[derive(Clone, Default)]
pub(crate) struct Tree {
    /// In an order of creation that gives the same listings.
    entries: Vec<Entry>,
    /// The first entry of each file.
    by_file: BTreeMap<FileId, usize>,
}

#[derive(Clone)]
struct Entry {
    /// Relative to the root.
    path: PathBuf,
    file: FileId,
    attributes: Attributes,
    kind: Kind,
}

#[derive(Clone)]
enum Kind {
    Folder,
    File(Contents),
    SymbolicLink(PathBuf),
    /// Another name of the entry with this index.
    HardLink(usize),
    /// A socket or a named pipe.
    Special,
}

#[derive(Clone, Default)]
struct Contents {
    size: u64,
    pages: Pages,
}

#[derive(Clone)]
struct Attributes {
    mode: u32,
    user: u32,
    group: u32,
    times: Timestamps,
}

#[derive(Clone, Default)]
struct Unnamed {
    contents: Contents,
    /// Known only through a descriptor, which also gives all of the contents.
    attributes: Option<Attributes>,
    /// The parts that were saved through mappings.
    mapped: Vec<Range<u64>>,
}

#[derive(Clone, PartialEq)]
struct Version {
    file: FileId,
    size: u64,
    modified: [i64; 2],
}

impl PrivateDevices {
    pub fn of(init: &Init) -> io::Result<Self> {
        let mut devices = BTreeSet::from([
            fstat(io::pipe()?.0)?.st_dev,
            fstat(UnixStream::pair()?.0)?.st_dev,
            fstat(memfd_create("device", MemfdFlags::CLOEXEC)?)?.st_dev,
        ]);
        if init.has_namespaces {
            devices.insert(init.reach(PRIVATE).metadata()?.dev());
        }
        Ok(Self(devices))
    }

    pub fn contains(&self, (device, _): FileId) -> bool {
        self.0.contains(&device)
    }
}

impl Files {
    pub fn save(init: &Init, store: &PageStore) -> Result<Self, Obstacle> {
        let devices = PrivateDevices::of(init)?;
        if !devices.contains(file_id(&init.reach(DATA).metadata()?)) {
            return Err(Obstacle::DataOnDisk);
        }
        // The order of a listing depends on the kernel's version. The data folder is the older of these two.
        let root = init.reach(PRIVATE);
        let listing = list(&root)?;
        let position = |folder| listing.iter().position(|path| *path == init.reach(folder));
        let lists_newest_first = position(TEMPORARY) < position(DATA);
        let children = |folder: &Path| {
            let mut children = list(folder)?;
            children.retain(|path| *path != init.reach(EXPORTS));
            if lists_newest_first {
                children.reverse();
            }
            Ok(children)
        };
        let tree = Tree::save_in_order(&root, store, children)?;
        Ok(Self { devices, tree, unnamed: BTreeMap::new(), outside: BTreeMap::new() })
    }

    pub fn forget_tree(&mut self) {
        self.tree = Tree::default();
    }

    /// Creates the files. Those without a name get one, until [`Self::restore_attributes`].
    pub fn restore_contents(&self, init: &Init) -> io::Result<()> {
        for (path, version) in &self.outside {
            if Version::of(&init.reach(path).metadata()?) != *version {
                return Err(io::Error::other(format!("`{}` has changed", path.display())));
            }
        }
        self.tree.restore_contents(&init.reach(PRIVATE))?;
        for (file, unnamed) in &self.unnamed {
            unnamed.contents.create(&init.reach(temporary_name(*file)))?;
        }
        Ok(())
    }

    /// Finishes the files once they are open and mapped. Returns the id of each file's copy.
    pub fn restore_attributes(&self, init: &Init) -> io::Result<BTreeMap<FileId, FileId>> {
        let mut ids = self.tree.restore_attributes(&init.reach(PRIVATE))?;
        for (file, unnamed) in &self.unnamed {
            let path = init.reach(temporary_name(*file));
            ids.insert(*file, file_id(&path.metadata()?));
            unnamed.attributes.iter().try_for_each(|attributes| attributes.apply(&path))?;
            fs::remove_file(path)?;
        }
        Ok(ids)
    }
}

/// These return the path at which a copy finds a file.
impl Saver<'_> {
    /// `name` is the path that `/proc` shows. Returns `None` if the file has no name.
    pub(super) fn locate(&mut self, file: FileId, name: &Path) -> io::Result<Option<PathBuf>> {
        let files = &mut self.state.files;
        if let Some(index) = files.tree.by_file.get(&file) {
            return Ok(Some(Path::new(PRIVATE).join(&files.tree.entries[*index].path)));
        }
        if name.as_os_str().as_encoded_bytes().ends_with(b" (deleted)") {
            return Ok(None);
        }
        if !files.devices.contains(file) && !files.outside.contains_key(name) {
            let metadata = self.init.reach(name).metadata()?;
            if metadata.is_file() && !name.starts_with("/sys") {
                files.outside.insert(name.to_owned(), Version::of(&metadata));
            }
        }
        Ok(Some(name.to_owned()))
    }

    /// Saves a file without a name, which the supervisor can open at `path`.
    pub(super) fn save_unnamed_file(&mut self, path: &Path) -> Result<PathBuf, Obstacle> {
        let metadata = path.metadata()?;
        let file = file_id(&metadata);
        let unnamed = self.state.files.unnamed.entry(file).or_default();
        if unnamed.attributes.is_none() {
            unnamed.contents = Contents::save(self.store, path, &metadata)?;
            unnamed.attributes = Some(Attributes::of(&metadata));
        }
        Ok(temporary_name(file))
    }

    /// Saves the part of a file without a name that a shared mapping shows.
    pub(super) fn save_unnamed_mapping(&mut self, file: FileId, mapping: &SharedMapping) -> Result<PathBuf, Obstacle> {
        let part = mapping.offset..mapping.offset + (mapping.addresses.end - mapping.addresses.start);
        let unnamed = self.state.files.unnamed.entry(file).or_default();
        if unnamed.attributes.is_none() && !unnamed.mapped.contains(&part) {
            save_resident_pages(&mut unnamed.contents.pages, self.store, mapping)?;
            unnamed.contents.size = unnamed.contents.size.max(part.end);
            unnamed.mapped.push(part);
        }
        Ok(temporary_name(file))
    }
}

/// A shared mapping in the process of `tracee`.
pub(super) struct SharedMapping<'a> {
    pub tracee: &'a Tracee,
    pub addresses: Range<u64>,
    /// The position of the first address in the file.
    pub offset: u64,
    pub has_swapped_pages: bool,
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

    fn save_in_order(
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

    fn add(&mut self, root: &Path, path: &Path, store: &PageStore) -> Result<(), Obstacle> {
        let metadata = path.symlink_metadata()?;
        let file = file_id(&metadata);
        let first = *self.by_file.entry(file).or_insert(self.entries.len());
        let kind = match FileType::from_raw_mode(metadata.mode()) {
            _ if first != self.entries.len() => Kind::HardLink(first),
            FileType::Directory => Kind::Folder,
            FileType::RegularFile => Kind::File(Contents::save(store, path, &metadata)?),
            FileType::Symlink => Kind::SymbolicLink(path.read_link()?),
            FileType::Socket | FileType::Fifo => Kind::Special,
            _ => return Err(Obstacle::Resource("a device in FERRET_DATA")),
        };
        let path = path.strip_prefix(root).expect("the entry is below the root").to_owned();
        self.entries.push(Entry { path, file, attributes: Attributes::of(&metadata), kind });
        Ok(())
    }

    fn restore_contents(&self, root: &Path) -> io::Result<()> {
        for entry in &self.entries {
            let path = root.join(&entry.path);
            match &entry.kind {
                Kind::Folder => fs::create_dir_all(path)?,
                Kind::File(contents) => contents.create(&path)?,
                Kind::SymbolicLink(target) => symlink(target, path)?,
                Kind::HardLink(first) => fs::hard_link(root.join(&self.entries[*first].path), path)?,
                Kind::Special => mknodat(CWD, path, FileType::from_raw_mode(entry.attributes.mode), Mode::RWXU, 0)?,
            }
        }
        Ok(())
    }

    /// Children come first, because a folder's mode may forbid access to them.
    fn restore_attributes(&self, root: &Path) -> io::Result<BTreeMap<FileId, FileId>> {
        let mut ids = BTreeMap::new();
        for entry in self.entries.iter().rev() {
            let path = root.join(&entry.path);
            ids.insert(entry.file, file_id(&path.symlink_metadata()?));
            entry.attributes.apply(&path)?;
        }
        Ok(ids)
    }
}

impl Contents {
    fn save(store: &PageStore, path: &Path, metadata: &Metadata) -> Result<Self, Obstacle> {
        Ok(Self { size: metadata.len(), pages: Pages::of_file(store, &File::open(path)?, metadata.len())? })
    }

    fn create(&self, path: &Path) -> io::Result<()> {
        // A process of the copy may have to execute the file before it gets its own mode.
        let file = File::options().write(true).create_new(true).mode(0o700).open(path)?;
        self.pages.write_to_file(&file, self.size)
    }
}

impl Attributes {
    fn of(metadata: &Metadata) -> Self {
        let times = Timestamps {
            last_access: Timespec { tv_sec: metadata.atime(), tv_nsec: metadata.atime_nsec() as _ },
            last_modification: Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() as _ },
        };
        Self { mode: metadata.mode(), user: metadata.uid(), group: metadata.gid(), times }
    }

    fn apply(&self, path: &Path) -> io::Result<()> {
        lchown(path, Some(self.user), Some(self.group))?;
        if FileType::from_raw_mode(self.mode) != FileType::Symlink {
            fs::set_permissions(path, Permissions::from_mode(self.mode))?;
        }
        Ok(utimensat(CWD, path, &self.times, AtFlags::SYMLINK_NOFOLLOW)?)
    }
}

impl Version {
    fn of(metadata: &Metadata) -> Self {
        Self { file: file_id(metadata), size: metadata.len(), modified: [metadata.mtime(), metadata.mtime_nsec()] }
    }
}

fn temporary_name((device, inode): FileId) -> PathBuf {
    format!("{EXPORTS}/unnamed-{device}-{inode}").into()
}

fn list(folder: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect()
}
