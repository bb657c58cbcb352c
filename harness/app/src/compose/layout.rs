//! Maps paths inside a container to the files on the host that they come from.

use std::path::{Path, PathBuf};

use crate::compose::files::{entries, join, parent};

/// A file or folder of the host that is copied or mounted into a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Mapping {
    pub(crate) inside: PathBuf,
    /// It need not exist, if a step of the build creates it.
    pub(crate) host: PathBuf,
}

/// A named volume.
#[derive(Clone, Debug)]
pub(crate) struct Volume {
    pub(crate) inside: PathBuf,
    pub(crate) name: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Layout {
    /// In the order of the Dockerfile.
    pub(crate) copies: Vec<Mapping>,
    pub(crate) mounts: Vec<Mapping>,
}

impl Mapping {
    fn apply(&self, path: &Path) -> Option<PathBuf> {
        Some(join(&self.host, path.strip_prefix(&self.inside).ok()?))
    }
}

impl Layout {
    /// Returns the place of `path` on the host. The file there may still have to be built.
    pub(crate) fn host_path(&self, path: &Path) -> Option<PathBuf> {
        let mounts = self.mounts.iter().filter(|mount| path.starts_with(&mount.inside));
        if let Some(innermost) = mounts.max_by_key(|mount| mount.inside.components().count()) {
            return innermost.apply(path);
        }
        // Copies into one folder add up, so the last one that has the file wins.
        let copies = || self.copies.iter().rev();
        let existing = copies().filter_map(|copy| copy.apply(path)).find(|host| host.exists());
        // Below a copy to the root, a missing file is more likely one of the base image.
        existing.or_else(|| copies().filter(|copy| copy.inside != Path::new("/")).find_map(|copy| copy.apply(path)))
    }

    /// Returns the folder of the host that best stands for `folder`: the one that was copied or mounted there, or else
    /// the one from which files were.
    pub(crate) fn host_folder(&self, folder: &Path) -> Option<PathBuf> {
        // A mount beside the copied code usually has data, and can come from anywhere.
        let children = self.mounts.iter().chain(&self.copies).rev().filter(|it| it.inside.parent() == Some(folder));
        let same_name = children.filter(|it| it.inside.file_name() == it.host.file_name());
        let parents = same_name.map(|it| parent(&it.host).to_owned());
        self.host_path(folder).into_iter().chain(parents).find(|host| host.is_dir())
    }

    /// Returns whether a copy or a mount has exactly this target.
    pub(crate) fn is_target(&self, path: &Path) -> bool {
        self.copies.iter().chain(&self.mounts).any(|mapping| mapping.inside == path)
    }

    /// Returns the files directly in `folder`, in the order of their names in the container.
    pub(crate) fn files_in(&self, folder: &Path) -> Vec<Mapping> {
        let all = || self.copies.iter().chain(&self.mounts);
        let of_folders = all().filter_map(|it| it.apply(folder)).flat_map(|host| entries(&host));
        let of_folders = of_folders.filter_map(|host| Some(folder.join(host.file_name()?)));
        let single = all().filter(|it| it.inside.parent() == Some(folder)).map(|it| it.inside.clone());
        let mut paths: Vec<PathBuf> = of_folders.chain(single).collect();
        paths.sort();
        paths.dedup();
        let mappings = paths.into_iter().filter_map(|inside| Some(Mapping { host: self.host_path(&inside)?, inside }));
        mappings.filter(|mapping| mapping.host.is_file()).collect()
    }
}
