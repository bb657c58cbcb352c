//! The data folder and the layer: finds their entries from a program's paths, and converts files to and from [`Node`]s.
//!
//! An entry of the data folder is a relative path, and one of the layer is absolute.

use std::{
    fs::{self, File, Metadata, Permissions},
    io,
    os::{
        fd::AsRawFd,
        unix::fs::{MetadataExt, PermissionsExt, lchown, symlink},
    },
    path::{Path, PathBuf},
    rc::Rc,
    sync::Arc,
};

use rustix::fs::{Mode, OFlags, ResolveFlags, open, openat2};

use super::{absolute, bytecode::is_bytecode, reach, read_path, root::name_of_link, times::FileTimes};
use crate::{
    assertions::ASSERTION_FILE,
    clock::Nanos,
    container::is_in_tmpfs,
    disk::{Attributes, Contents, Node},
    guest::{Caller, FileId, call::PathAt, file_id},
    layer::Layer,
};

pub(super) struct Volume {
    /// The data folder's path for the programs.
    pub shown: PathBuf,
    /// Its path for the supervisor.
    pub reached: PathBuf,
    pub layer: Option<Rc<Layer>>,
}

/// A file or folder that the supervisor has looked up for a program.
pub(super) struct Resolved(File);

impl Volume {
    /// Returns the entry that `at` names, without links. It need not exist.
    pub fn entry(&self, caller: &Caller, at: PathAt) -> Option<PathBuf> {
        let path = absolute(caller, at.base, &read_path(caller, at).ok()?);
        let folder = Resolved::find(caller, path.parent()?)?;
        Some(self.entry_of_descriptor(&folder.path())?.join(path.file_name()?)).filter(|entry| is_covered(entry))
    }

    /// Returns the entry through which a descriptor was opened. `link` is its path in `/proc`.
    pub fn entry_of_descriptor(&self, link: &Path) -> Option<PathBuf> {
        let mut path = name_of_link(link)?;
        if let Some(layer) = &self.layer {
            path = layer.path_of_run(path);
        }

        let entry = match path.strip_prefix(&self.shown) {
            Ok(relative) => relative.to_owned(),
            Err(_) if self.layer.as_ref()?.covers(&path) => path,
            Err(_) => return None,
        };
        is_covered(&entry).then_some(entry)
    }

    /// Returns the path of an entry for the supervisor.
    pub fn reach(&self, entry: &Path) -> PathBuf {
        match &self.layer {
            Some(layer) if entry.is_absolute() => layer.reach(entry),
            _ => self.reached.join(entry),
        }
    }

    /// Returns whether the entry is still the machine's own file.
    pub fn is_unchanged(&self, entry: &Path) -> bool {
        entry.is_absolute() && self.layer.as_ref().is_some_and(|layer| !layer.has_copy(entry))
    }

    /// Lists the entries of which the layer has its own version.
    pub fn list_layer(&self) -> Vec<(PathBuf, Metadata)> {
        let entries = self.layer.iter().flat_map(|layer| layer.entries());
        entries.filter_map(|entry| self.metadata(&entry).map(|metadata| (entry, metadata))).collect()
    }

    pub fn metadata(&self, entry: &Path) -> Option<Metadata> {
        self.reach(entry).symlink_metadata().ok()
    }

    /// Lists the data folder. A folder comes before its own entries, and names are sorted.
    pub fn list(&self) -> io::Result<Vec<(PathBuf, Metadata)>> {
        let mut entries = Vec::new();
        let mut folders = vec![PathBuf::new()];
        while let Some(folder) = folders.pop() {
            for child in fs::read_dir(self.reach(&folder))? {
                let child = child?;
                let entry = folder.join(child.file_name());
                let metadata = child.metadata()?;
                folders.extend(metadata.is_dir().then(|| entry.clone()));
                entries.push((entry, metadata));
            }
        }
        entries.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(entries)
    }

    /// Returns `None` for a socket, a named pipe or a device.
    pub fn load(&self, entry: &Path, metadata: &Metadata, times: &FileTimes) -> io::Result<Option<Node>> {
        let path = self.reach(entry);
        let contents = match metadata.file_type() {
            kind if kind.is_dir() => Contents::Folder,
            kind if kind.is_file() => Contents::File(Arc::new(fs::read(path)?)),
            kind if kind.is_symlink() => Contents::SymbolicLink(path.read_link()?),
            _ => return Ok(None),
        };
        let attributes = Attributes { user: metadata.uid(), group: metadata.gid(), times: times.export(metadata) };
        Ok(Some(Node { contents, mode: metadata.mode() & !libc::S_IFMT, attributes: Some(attributes) }))
    }

    /// Creates an entry, or replaces it unless both are folders. It still needs [`Self::set_permissions`].
    pub fn store(&self, entry: &Path, node: &Node, times: &mut FileTimes, now: Nanos) -> io::Result<FileId> {
        let path = self.reach(entry);
        if node.contents != Contents::Folder || !self.metadata(entry).is_some_and(|old| old.is_dir()) {
            self.remove(entry)?;
        }
        match &node.contents {
            Contents::Folder => fs::create_dir_all(&path)?,
            Contents::File(bytes) => fs::write(&path, &**bytes)?,
            Contents::SymbolicLink(target) => symlink(target, &path)?,
        }
        let file = file_id(&path.symlink_metadata()?);
        match node.attributes {
            Some(attributes) => times.import(file, attributes.times),
            None => times.note_creation(file, now),
        }
        Ok(file)
    }

    pub fn set_permissions(&self, entry: &Path, node: &Node) -> io::Result<()> {
        let path = self.reach(entry);
        if let Some(Attributes { user, group, .. }) = node.attributes {
            lchown(&path, Some(user), Some(group))?;
        }
        match node.contents {
            Contents::SymbolicLink(_) => Ok(()),
            Contents::Folder | Contents::File(_) => fs::set_permissions(path, Permissions::from_mode(node.mode)),
        }
    }

    /// Makes `entry` another name of the file `existing`.
    pub fn link(&self, existing: &Path, entry: &Path) -> io::Result<()> {
        self.remove(entry)?;
        fs::hard_link(self.reach(existing), self.reach(entry))
    }

    /// Removes an entry and those below it, if it exists.
    pub fn remove(&self, entry: &Path) -> io::Result<()> {
        match self.metadata(entry) {
            Some(metadata) if metadata.is_dir() => fs::remove_dir_all(self.reach(entry)),
            Some(_) => fs::remove_file(self.reach(entry)),
            None => Ok(()),
        }
    }
}

impl Resolved {
    /// Follows an absolute path of the caller. An absolute symbolic link starts at the caller's root.
    pub fn find(caller: &Caller, path: &Path) -> Option<Self> {
        let flags = OFlags::PATH | OFlags::CLOEXEC;
        let root = open(format!("/proc/{}/root", caller.tid), flags, Mode::empty()).ok()?;
        let found = match openat2(root, path, flags, Mode::empty(), ResolveFlags::IN_ROOT) {
            Err(rustix::io::Errno::NOENT) => return None,
            // Some containers refuse the call.
            Err(_) => open(reach(caller, libc::AT_FDCWD, path), flags, Mode::empty()),
            found => found,
        };
        found.ok().map(|descriptor| Self(descriptor.into()))
    }

    /// Returns a path at which the supervisor can open it.
    pub fn path(&self) -> PathBuf {
        format!("/proc/self/fd/{}", self.0.as_raw_fd()).into()
    }
}

/// The file of assertions belongs to Ferret, and bytecode to Python. A power loss affects neither, nor a tmpfs.
fn is_covered(entry: &Path) -> bool {
    entry != Path::new(ASSERTION_FILE) && !is_bytecode(entry) && !is_in_tmpfs(entry)
}
