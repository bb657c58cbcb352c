//! A *container* is the root folder and the users of the commands that run from one container image.
//!
//! Its files are a further overlay of the [layer](crate::layer), with the unpacked image as the lower folder. Its
//! processes share the run's namespaces, and have only changed their root. That is no security boundary.
//!
//! - [`view`] translates between the container's paths and those of the run.
//! - [`identity`] emulates users and capabilities, because the run has only one real user.
//! - [`machine`] describes the same machine on every host.

pub(crate) mod identity;
pub(crate) mod machine;
mod view;

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc};

use serde::{Deserialize, Serialize};

pub(crate) use self::view::{CONTAINERS, FILES, MountPoint, ROOTS, TMPFS, View, container_path, is_in_tmpfs};

#[derive(Clone)]
pub struct Container {
    /// Must be usable as the name of a folder.
    pub name: String,
    /// The unpacked image. Its files belong to this process's user, who can read and write them.
    pub image: PathBuf,
    /// The entries of the image that root does not own, or whose mode differs from that on disk.
    pub owners: Arc<BTreeMap<PathBuf, Ownership>>,
    pub user: ContainerUser,
    /// The working directory. It is created if the image lacks it.
    pub folder: PathBuf,
    pub mounts: Vec<Mount>,
    /// Files to create, with their contents.
    pub files: BTreeMap<PathBuf, String>,
    /// Replaces `SIGTERM`.
    pub stop_signal: Option<i32>,
    /// Whether its files have a server's own format, so that they are not compared between runs.
    pub is_server: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ContainerUser {
    pub id: u32,
    pub group: u32,
    pub groups: Vec<u32>,
}

/// The owner of a file, as a container sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub user: u32,
    pub group: u32,
    /// `None` if the file really has its mode.
    pub mode: Option<u32>,
}

#[derive(Clone, Debug)]
pub struct Mount {
    pub source: MountSource,
    pub target: PathBuf,
    pub is_read_only: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub enum MountSource {
    /// An existing path of the machine, without symbolic links. Changes stay in the layer.
    Machine(PathBuf),
    /// A folder that all mounts with this name share. It begins with the contents that an image has at its target.
    Volume(String),
    /// A folder that is emptied when the container's last process ends.
    Tmpfs,
}

/// The files can hold secrets.
impl fmt::Debug for Container {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Container").field("name", &self.name).finish_non_exhaustive()
    }
}
