//! The three names of a file that a container sees.
//!
//! | Name | Example | Used by |
//! |---|---|---|
//! | inner path | `/app/main.py` | the container's programs |
//! | mounted path | `/.containers/roots/api/app/main.py` | the links of `/proc`, when the supervisor reads them |
//! | path of the run | `/srv/shop/main.py`, or `/.containers/files/api/etc/passwd` | the supervisor's records |
//!
//! A file has one path of the run, however many containers have mounted it. Outside a container, all three are equal.

use std::path::{Path, PathBuf};

use super::Container;
use crate::{
    files::Root,
    guest::{Pid, Tracee, exports::through_root_of},
};

pub(crate) const CONTAINERS: &str = "/.containers";
/// Has the overlay of each container, without any mount below it.
pub(crate) const FILES: &str = "/.containers/files";
/// Has the root folder of each container.
pub(crate) const ROOTS: &str = "/.containers/roots";
/// The folder of an overlay that has the container's [`Tmpfs`](super::MountSource::Tmpfs) mounts.
pub(crate) const TMPFS: &str = "/.tmpfs";

/// A container whose files have been mounted.
pub(crate) struct View {
    pub container: Container,
    pub init: Pid,
    /// The mounted path of its root folder.
    pub mounted_root: PathBuf,
    pub root: Root,
    /// In the order of mounting. The first is that of the root folder.
    pub mounts: Vec<MountPoint>,
}

pub(crate) struct MountPoint {
    /// An inner path without symbolic links.
    pub target: PathBuf,
    /// A path of the run.
    pub source: PathBuf,
}

impl View {
    /// `inner` has no symbolic link.
    pub fn path_of_run(&self, inner: &Path) -> PathBuf {
        let found = self.mounts.iter().rev().find_map(|mount| rebase(inner, &mount.target, &mount.source));
        found.unwrap_or_else(|| inner.to_owned())
    }

    /// Returns the inner path for a path of the run, if the container has mounted that.
    pub fn find(&self, path: &Path) -> Option<PathBuf> {
        self.mounts.iter().rev().find_map(|mount| rebase(path, &mount.source, &mount.target))
    }

    /// Returns the inner path for a mounted path of this container.
    pub fn inner_path(&self, mounted: &Path) -> Option<PathBuf> {
        rebase(mounted, &self.mounted_root, Path::new("/"))
    }
}

impl Tracee {
    /// Returns the path at which the process itself finds a mounted path.
    pub fn inner_path(&self, mounted: PathBuf) -> PathBuf {
        self.view.as_ref().and_then(|view| view.inner_path(&mounted)).unwrap_or(mounted)
    }

    /// Translates an inner path, without following its symbolic links.
    pub fn path_of_run(&self, inner: PathBuf) -> PathBuf {
        match &self.view {
            Some(view) => view.path_of_run(&inner),
            None => inner,
        }
    }

    /// Translates a mounted path or a path of the run for the supervisor.
    pub fn reach_in_run(&self, path: &Path) -> PathBuf {
        through_root_of(self.view.as_ref().map_or(self.tid, |view| view.init), path)
    }
}

/// Divides a path of the run into the name of a container and the path in its image.
pub(crate) fn container_path(path: &Path) -> Option<(&str, PathBuf)> {
    let mut parts = path.strip_prefix(FILES).ok()?.iter();
    Some((parts.next()?.to_str()?, Path::new("/").join(parts.as_path())))
}

pub(crate) fn is_in_tmpfs(path: &Path) -> bool {
    container_path(path).is_some_and(|(_, inner)| inner.starts_with(TMPFS))
}

fn rebase(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    let rest = path.strip_prefix(from).ok()?;
    // Joining an empty path would add a slash.
    Some(if rest.as_os_str().is_empty() { to.to_owned() } else { to.join(rest) })
}
