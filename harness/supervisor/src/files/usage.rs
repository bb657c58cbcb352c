//! Records the files that the programs depend on. The caller uses them to detect stale results.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::container::{CONTAINERS, container_path};

/// A runtime opens thousands of files in these folders, and every snapshot would have to keep their paths.
const SYSTEM_FOLDERS: [&str; 8] =
    [CONTAINERS, "/dev", "/lib", "/proc", "/sys", "/usr/lib", "/usr/local/lib", "/usr/share"];
const LIBRARY_FOLDERS: [&str; 3] = ["__pycache__", "node_modules", "site-packages"];

/// Absolute paths outside the data folder, the system's folders and installed libraries. They may contain `..` and
/// symbolic links. Snapshots share the sets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileUsage {
    /// The paths that were opened, executed, or looked for without success.
    #[serde(with = "crate::stored::shared")]
    pub read: Arc<BTreeSet<PathBuf>>,
    /// The paths that were created, removed, or opened for writing.
    #[serde(with = "crate::stored::shared")]
    pub changed: Arc<BTreeSet<PathBuf>>,
    /// Like `read`, for the files of images: the name of the container, and the path within it.
    #[serde(with = "crate::stored::shared")]
    pub read_in_images: Arc<BTreeSet<(String, PathBuf)>>,
}

impl FileUsage {
    pub(super) fn note_read(&mut self, path: &Path) {
        let Some((container, inner)) = container_path(path) else { return insert(&mut self.read, path) };
        if is_installed(&inner) {
            return;
        }

        let file = (container.to_owned(), inner);
        if !self.read_in_images.contains(&file) {
            Arc::make_mut(&mut self.read_in_images).insert(file);
        }
    }

    pub(super) fn note_change(&mut self, path: &Path) {
        insert(&mut self.changed, path);
    }

    /// Adds the paths of saved programs, which do not repeat the calls of their start-up.
    pub(super) fn adopt(&mut self, saved: &Self) {
        if *self == Self::default() {
            return self.clone_from(saved);
        }

        saved.read.iter().for_each(|path| self.note_read(path));
        saved.changed.iter().for_each(|path| self.note_change(path));
        if !saved.read_in_images.is_subset(&self.read_in_images) {
            Arc::make_mut(&mut self.read_in_images).extend(saved.read_in_images.iter().cloned());
        }
    }
}

/// Returns whether `path` belongs to the system or to an installed library.
pub(super) fn is_installed(path: &Path) -> bool {
    SYSTEM_FOLDERS.iter().any(|folder| path.starts_with(folder))
        || path.iter().any(|name| LIBRARY_FOLDERS.iter().any(|folder| name == *folder))
}

fn insert(paths: &mut Arc<BTreeSet<PathBuf>>, path: &Path) {
    if !is_installed(path) && !paths.contains(path) {
        Arc::make_mut(paths).insert(path.to_owned());
    }
}
