//! Copies the files and folders of other owners into the layer.
//!
//! An overlay copies a file and its folders before the first change. In a user namespace that fails with `EOVERFLOW` if
//! one of them has another user or group, as `/var/tmp` does. The supervisor then makes the copy. It belongs to the
//! user, and gives the user the same access as the original.
//!
//! A folder is created directly in the upper folder, and the overlay is remounted to drop its cached names. The
//! kernel's documentation leaves the effect of such a change undefined.

use std::{
    fs::{self, Metadata, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, lchown},
    path::Path,
};

use rustix::{
    fs::{Access, AtFlags, CWD, Timespec, Timestamps, access, utimensat},
    process::{getegid, geteuid},
};

use super::Layer;

/// The id that the kernel shows for one that the supervisor's own user namespace lacks.
const UNMAPPED_ID: u32 = 65_534;
const OWNER_BITS: u32 = 0o700;

impl Layer {
    /// Lets a program change the entries of `folder`, if it may do so on the machine.
    pub fn prepare_folder(&self, folder: &Path) -> io::Result<()> {
        if self.has_copy(folder) || !self.covers(folder) || !self.is_writable(folder) || !self.reach(folder).is_dir() {
            return Ok(());
        }
        self.copy_foreign_folders(folder)
    }

    /// Lets a program change the contents or the name of `path`, if it may do so on the machine.
    pub fn prepare_file(&self, path: &Path) -> io::Result<()> {
        let reached = self.reach(path);
        let Ok(metadata) = reached.symlink_metadata() else { return Ok(()) };
        if metadata.is_dir() {
            return self.prepare_folder(path);
        }
        let may_change = self.is_writable(path) || metadata.uid() == geteuid().as_raw();
        if !metadata.is_file() || !may_change || self.has_copy(path) {
            return Ok(());
        }

        let folder = path.parent().unwrap_or(path);
        self.copy_foreign_folders(folder)?;
        if !self.is_foreign(&metadata) {
            return Ok(());
        }

        // Replacing a file needs no copy of it.
        let copy = reached.with_file_name(".ferret-copy");
        with_write_access(&self.reach(folder), || {
            fs::copy(&reached, &copy)?;
            self.imitate(&reached, &copy)?;
            fs::rename(&copy, &reached)
        })
    }

    /// Makes the overlay copy `path` now. A copy can have another inode than the original.
    pub fn copy_up(&self, path: &Path) -> io::Result<()> {
        let reached = self.reach(path);
        let metadata = reached.symlink_metadata()?;
        if metadata.is_symlink() { Ok(()) } else { fs::set_permissions(reached, metadata.permissions()) }
    }

    /// Gives `copy` the times of `original`, and its owner and mode as far as possible. Both are paths of the
    /// supervisor.
    pub(super) fn imitate(&self, original: &Path, copy: &Path) -> io::Result<()> {
        let metadata = original.metadata()?;
        let modified = Timespec { tv_sec: metadata.mtime(), tv_nsec: metadata.mtime_nsec() as _ };
        utimensat(CWD, copy, &Timestamps { last_access: modified, last_modification: modified }, AtFlags::empty())?;

        let has_same_owner =
            !self.has_user_namespace && lchown(copy, Some(metadata.uid()), Some(metadata.gid())).is_ok();
        let mut mode = metadata.mode();
        if !has_same_owner {
            mode &= !OWNER_BITS;
            // A snapshot must be able to list each folder that can have changes.
            for (kind, bits) in [(Access::READ_OK, 0o400), (Access::WRITE_OK, 0o200), (Access::EXEC_OK, 0o500)] {
                if access(original, kind).is_ok() {
                    mode |= bits;
                }
            }
        }
        fs::set_permissions(copy, Permissions::from_mode(mode))
    }

    /// Copies each folder of another owner on the way to `folder`.
    fn copy_foreign_folders(&self, folder: &Path) -> io::Result<()> {
        let missing: Vec<&Path> = folder.ancestors().take_while(|folder| !self.has_copy(folder)).collect();
        for folder in missing.into_iter().rev() {
            if !self.is_foreign(&self.reach(folder).metadata()?) {
                continue;
            }

            let parent = folder.parent().unwrap_or(folder);
            self.copy_up(parent)?;
            let copy = self.upper_path(folder);
            with_write_access(&self.upper_path(parent), || fs::create_dir(&copy))?;
            self.imitate(folder, &copy)?;
            self.drop_cached_names(self.overlay_of(folder))?;
        }
        Ok(())
    }

    fn is_foreign(&self, metadata: &Metadata) -> bool {
        let owner = [metadata.uid(), metadata.gid()];
        let is_own = owner == [geteuid().as_raw(), getegid().as_raw()];
        !is_own && (self.has_user_namespace || owner.contains(&UNMAPPED_ID))
    }

    fn is_writable(&self, path: &Path) -> bool {
        access(self.reach(path), Access::WRITE_OK).is_ok()
    }
}

fn with_write_access(folder: &Path, change: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let permissions = folder.metadata()?.permissions();
    fs::set_permissions(folder, Permissions::from_mode(permissions.mode() | OWNER_BITS))?;
    let result = change();
    fs::set_permissions(folder, permissions).and(result)
}
