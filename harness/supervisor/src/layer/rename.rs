//! Makes the renames that the machine allows and that the layer refuses with `EXDEV`: those of a folder from before the
//! run, and those between two overlays.
//!
//! No program runs meanwhile, so the rename is atomic. A file that moves between overlays is copied, so a descriptor
//! that is open keeps the old file.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, symlink},
    path::Path,
};

use super::Layer;
use crate::container::CONTAINERS;

impl Layer {
    /// Returns whether the machine has both paths in one file system.
    pub fn can_rename(&self, from: &Path, to: &Path) -> bool {
        // Docker refuses these renames too.
        if from.starts_with(CONTAINERS) || to.starts_with(CONTAINERS) {
            return false;
        }

        let device = |path: &Path| path.ancestors().skip(1).find_map(|it| it.metadata().ok()).map(|it| it.dev());
        self.covers(from) && self.covers(to) && device(from) == device(to) && !to.starts_with(from)
    }

    pub fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.prepare_file(from)?;
        let source = self.reach(from);
        let target = self.reach(to);
        match fs::rename(&source, &target) {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {}
            result => return result,
        }

        let metadata = source.symlink_metadata()?;
        let remove = |path| if metadata.is_dir() { fs::remove_dir(path) } else { fs::remove_file(path) };
        if target.symlink_metadata().is_ok() {
            remove(&target)?;
        }

        if metadata.is_dir() {
            fs::create_dir(&target)?;
            let children = fs::read_dir(&source)?.collect::<io::Result<Vec<_>>>()?;
            for name in children.iter().map(fs::DirEntry::file_name) {
                self.rename(&from.join(&name), &to.join(&name))?;
            }
            self.imitate(&source, &target)?;
        } else if metadata.is_file() {
            fs::copy(&source, &target)?;
            self.imitate(&source, &target)?;
        } else {
            symlink(source.read_link()?, &target)?;
        }
        remove(&source)
    }
}
