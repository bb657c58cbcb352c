//! The private file system, the layer, the files without a name, and the machine's files that programs have open.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, Metadata},
    io,
    ops::Range,
    os::unix::{fs::MetadataExt, net::UnixStream},
    path::{Path, PathBuf},
};

use rustix::fs::{MemfdFlags, fstat, memfd_create};
use serde::{Deserialize, Serialize};

use super::{
    Obstacle, PageStore, Saver,
    memory::save_resident_pages,
    tree::{Attributes, Contents, Tree, list},
};
use crate::{
    container::CONTAINERS,
    guest::{
        FileId, Tracee,
        exports::EXPORTS,
        file_id,
        launch::{DATA, Init, NoLayer, PRIVATE, TEMPORARY},
    },
    layer::Layer,
};

/// The devices whose files belong to one run: those of pipes, sockets, anonymous files and the private file system.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PrivateDevices(BTreeSet<u64>);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Files {
    pub devices: PrivateDevices,
    tree: Tree,
    /// The upper folder of each overlay, by its mount point.
    overlays: BTreeMap<PathBuf, Tree>,
    /// Deleted files, `memfd`s and shared anonymous memory.
    unnamed: BTreeMap<FileId, Unnamed>,
    /// Files of the machine. A copy is refused if one has changed.
    outside: BTreeMap<PathBuf, Version>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Unnamed {
    contents: Contents,
    /// Known only through a descriptor, which also gives all of the contents.
    attributes: Option<Attributes>,
    /// The parts that were saved through mappings.
    mapped: Vec<Range<u64>>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
struct Version {
    size: u64,
    modified: [i64; 2],
}

impl PrivateDevices {
    pub fn of(init: &Init) -> io::Result<Self> {
        let mut devices = BTreeSet::from_iter([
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

        let mut overlays = BTreeMap::new();
        for overlay in init.layer().iter().flat_map(|layer| layer.overlays()) {
            let mut upper = Tree::save_in_order(&overlay.upper, store, children)?;
            upper.identify_through(&init.reach(&overlay.folder))?;
            overlays.insert(overlay.folder.clone(), upper);
        }
        Ok(Self { devices, tree, overlays, unnamed: BTreeMap::new(), outside: BTreeMap::new() })
    }

    pub fn keep_temporary_files(&mut self) {
        self.tree.keep_below(Path::new(TEMPORARY).strip_prefix(PRIVATE).expect("TMPDIR is private"));
        self.overlays.clear();
    }

    /// Writes the upper folders of a layer that is not mounted yet.
    pub fn fill(&self, layer: &Layer) -> io::Result<()> {
        for (folder, upper) in self.overlays.iter().filter(|(_, upper)| !upper.has_only_root()) {
            let overlay = layer.overlays().iter().find(|overlay| overlay.folder == *folder);
            let overlay = overlay.ok_or_else(|| io::Error::other(format!("`{}` has changed", folder.display())))?;
            upper.restore_contents(&overlay.upper)?;
        }
        Ok(())
    }

    /// Checks that `init` has a layer if the original had one. Otherwise a copy would write to the machine's files.
    pub fn check_layer(&self, init: &Init) -> io::Result<()> {
        if let Some(NoLayer::Overlays(reason)) = init.why_no_layer().filter(|_| !self.overlays.is_empty()) {
            return Err(io::Error::other(reason.clone()));
        }
        match self.overlays.keys().find(|folder| !init.layer().is_some_and(|layer| layer.covers(folder))) {
            Some(folder) => Err(io::Error::other(format!("`{}` has no overlay", folder.display()))),
            None => Ok(()),
        }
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
        // An overlay would not see a change of mode in its upper folder.
        for (folder, upper) in self.overlays.iter().filter(|(folder, _)| init.reach(folder).exists()) {
            ids.extend(upper.restore_attributes(&init.reach(folder))?);
        }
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
        if let Some(path) = files.tree.path_of(file) {
            return Ok(Some(Path::new(PRIVATE).join(path)));
        }
        if name.as_os_str().as_encoded_bytes().ends_with(b" (deleted)") {
            return Ok(None);
        }
        // An unpacked image never changes.
        let of_run = self.init.path_of_run(name);
        let is_saved =
            || of_run.starts_with(CONTAINERS) || self.init.layer().is_some_and(|layer| layer.has_copy(&of_run));
        if !files.devices.contains(file) && !files.outside.contains_key(name) && !is_saved() {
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
        if metadata.nlink() > 0 && !self.state.files.devices.contains(file) {
            return Err(Obstacle::Resource("a removed file that has another name"));
        }

        let unnamed = self.state.files.unnamed.entry(file).or_default();
        if unnamed.attributes.is_none() {
            unnamed.contents = Contents::save(self.store, path, &metadata)?;
            unnamed.attributes = Some(Attributes::of(&metadata));
        }
        Ok(temporary_name(file))
    }

    /// Saves the part of a file without a name that a shared mapping shows.
    pub(super) fn save_unnamed_mapping(&mut self, file: FileId, mapping: &SharedMapping) -> Result<PathBuf, Obstacle> {
        // An overlay shows other ids for a mapping than for a descriptor, so their copies would be two files.
        if !self.state.files.devices.contains(file) {
            return Err(Obstacle::Resource("a shared mapping of a removed file outside FERRET_DATA and TMPDIR"));
        }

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

impl Version {
    fn of(metadata: &Metadata) -> Self {
        Self { size: metadata.len(), modified: [metadata.mtime(), metadata.mtime_nsec()] }
    }
}

fn temporary_name((device, inode): FileId) -> PathBuf {
    format!("{EXPORTS}/unnamed-{device}-{inode}").into()
}
