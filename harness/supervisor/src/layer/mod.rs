//! The *layer*: a copy-on-write view of the machine's files. It keeps all changes of one run in memory.
//!
//! In a user namespace, the kernel refuses an overlay on a folder that has a mount point below it. So the programs get
//! a new root. Its *skeleton* repeats those folders, and each of their subfolders has an overlay of its own.
//!
//! - [`plan`] decides how each entry of the skeleton is provided.
//! - [`mount`] builds the root, and [`containers`] those of the containers.
//! - [`owners`] and [`rename`] make the changes that an overlay would refuse.
//!
//! A new hard link between two overlays, such as those of `/tmp` and `/home`, fails with `EXDEV`.

mod containers;
mod mount;
mod owners;
mod plan;
mod rename;

use std::{
    fs::{self, Metadata},
    io,
    os::unix::{
        ffi::OsStrExt,
        fs::{FileTypeExt, MetadataExt},
    },
    path::{Path, PathBuf},
    rc::Rc,
};

pub(crate) use self::plan::read_mount_table;
use crate::{
    container::View,
    guest::{Caller, exports::through_root_of},
};

/// The size limit of the changed files of a run.
const BYTES_MAX: u64 = 4 << 30;
/// The file system with the skeleton and the changes.
const STORAGE: &str = "/dev/shm/.ferret/layer";

pub(crate) struct Layer {
    init: Caller,
    /// Whether only the user's own user id and group id exist for the programs.
    has_user_namespace: bool,
    /// The first is that of the skeleton. The others do not contain each other.
    overlays: Vec<Overlay>,
    /// The machine's own mounts and files, which have no overlay.
    shared: Vec<PathBuf>,
    views: Vec<Rc<View>>,
    /// The machine's mounts, which have decided the overlays.
    pub mount_table: Vec<u8>,
}

pub(crate) struct Overlay {
    /// The mount point, for the programs.
    pub folder: PathBuf,
    /// The folder with its changes, for the supervisor.
    pub upper: PathBuf,
    /// The machine's folder that it shows.
    original: PathBuf,
}

/// All paths are those of the programs. They are absolute, and have no symbolic link.
impl Layer {
    pub fn overlays(&self) -> &[Overlay] {
        &self.overlays
    }

    /// Returns whether a change of `path` stays in the layer.
    pub fn covers(&self, path: &Path) -> bool {
        // This runs for most calls on files, and comparing bytes is much cheaper than comparing components.
        let is_below = |shared: &PathBuf| {
            matches!(path.as_os_str().as_bytes().strip_prefix(shared.as_os_str().as_bytes()), Some([] | [b'/', ..]))
        };
        path.is_absolute() && !self.shared.iter().any(is_below)
    }

    /// Returns whether the layer has its own version of `path`.
    pub fn has_copy(&self, path: &Path) -> bool {
        self.covers(path) && self.upper_path(path).symlink_metadata().is_ok()
    }

    /// Lists the entries of which the layer has its own version, sorted.
    pub fn entries(&self) -> Vec<PathBuf> {
        let mut entries = Vec::new();
        let mut folders: Vec<PathBuf> = self.overlays.iter().map(|overlay| overlay.folder.clone()).collect();
        while let Some(folder) = folders.pop() {
            // A program may have closed a folder to its own user.
            for child in fs::read_dir(self.upper_path(&folder)).into_iter().flatten().flatten() {
                let Ok(metadata) = child.metadata() else { continue };
                let path = folder.join(child.file_name());
                if metadata.is_dir() {
                    folders.push(path.clone());
                }
                if !is_whiteout(&metadata) {
                    entries.push(path);
                }
            }
        }
        entries.sort();
        entries
    }

    /// Returns whether `bytes` more fit into the layer.
    pub fn has_room(&self, bytes: u64) -> io::Result<bool> {
        let status = rustix::fs::statvfs(self.reach(STORAGE))?;
        Ok(status.f_bavail * status.f_frsize >= bytes)
    }

    /// Translates a path for the supervisor.
    pub fn reach(&self, path: impl AsRef<Path>) -> PathBuf {
        through_root_of(self.init.pid, path.as_ref())
    }

    fn overlay_of(&self, path: &Path) -> &Overlay {
        self.overlays.iter().rfind(|overlay| path.starts_with(&overlay.folder)).unwrap_or(&self.overlays[0])
    }

    fn upper_path(&self, path: &Path) -> PathBuf {
        let overlay = self.overlay_of(path);
        overlay.upper.join(path.strip_prefix(&overlay.folder).unwrap_or(path))
    }
}

/// Why a change cannot be kept in the layer. The run then ends, because the program would see an error that it would
/// not see on the machine.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LayerError {
    #[error(
        "`{}` does not fit into the {} GiB that a run has for changed files. Put large files into FERRET_DATA",
        .0.display(),
        BYTES_MAX >> 30
    )]
    Full(PathBuf),
    #[error(
        "the run cannot get its own copy of `{}`, because that or its folder has another user or group. Give them \
         your user and your primary group",
        .0.display()
    )]
    ForeignOwner(PathBuf),
    #[error("the run cannot replace the folder `{}` before Linux 6.6. Remove it before the run", .0.display())]
    OldKernel(PathBuf),
}

/// Returns whether an entry of an upper folder marks a removal.
pub(crate) fn is_whiteout(metadata: &Metadata) -> bool {
    metadata.file_type().is_char_device() && metadata.rdev() == 0
}
