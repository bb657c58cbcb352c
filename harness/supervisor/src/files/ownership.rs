//! The owners and modes that a [container](crate::container) sees. Nothing enforces them.
//!
//! Every file really belongs to the run's one user, who keeps the right to read and write it. The records are kept by
//! path, because an overlay changes the inode of a file. They outlive their file, since a power loss can bring it back.

use std::{
    collections::BTreeMap,
    fs::{self, Permissions},
    io,
    os::unix::fs::{MetadataExt, PermissionsExt},
    path::{Path, PathBuf},
    sync::Arc,
};

use super::{Files, Place};
use crate::{
    container::{
        Ownership,
        identity::{Identity, given_or},
    },
    guest::{call::NewOwner, failure},
    programs::Context,
};

/// The entries that containers have created or changed. Snapshots share the map.
pub(super) type Owners = Arc<BTreeMap<PathBuf, Ownership>>;

impl Files {
    /// A pipe or a mounted file of the machine belongs to whichever user asks, as in Docker Desktop.
    pub(super) fn owner_for(&self, identity: &Identity, path: Option<&Path>) -> Ownership {
        path.and_then(|path| self.recorded_owner(path)).unwrap_or(own_file(identity))
    }

    /// Returns the result of a container's `chown`.
    pub(super) fn change_owner(&mut self, identity: &Identity, path: Option<&Path>, new: NewOwner) -> i64 {
        let Some(path) = path.filter(|path| self.place_of(path) != Place::Kernel) else { return 0 };
        if let Err(error) = self.root.reach(path).symlink_metadata() {
            return failure(error.raw_os_error().unwrap_or(libc::ENOENT));
        }

        let old = self.owner_for(identity, Some(path));
        let new = Ownership { user: given_or(new.user, old.user), group: given_or(new.group, old.group), ..old };
        if new.user != old.user && !identity.is_privileged {
            return failure(libc::EPERM);
        }
        if new != old {
            self.changed.entries.insert(path.to_owned());
            Arc::make_mut(&mut self.owners).insert(path.to_owned(), new);
        }
        0
    }

    pub(super) fn note_new_owner(&mut self, context: &Context, path: &Path) {
        if let Some(identity) = context.identity() {
            // If the file is gone, it needs no owner.
            let _ = self.record_owner(path, own_file(identity));
        }
    }

    pub(super) fn note_new_mode(&mut self, context: &Context, path: &Path) {
        if let Some(identity) = context.identity() {
            let _ = self.record_owner(path, self.owner_for(identity, Some(path)));
        }
    }

    /// Gives the new name of a file or folder the records of its old one.
    pub(super) fn copy_owners(&mut self, from: &Path, to: &Path) {
        let Some(own) = self.recorded_owner(from) else { return };
        let later = self.owners.range(from.to_owned()..);
        let below = Vec::from_iter(later.map_while(|(path, it)| Some((to.join(path.strip_prefix(from).ok()?), *it))));

        let owners = Arc::make_mut(&mut self.owners);
        owners.insert(to.to_owned(), own);
        owners.extend(below);
    }

    fn recorded_owner(&self, path: &Path) -> Option<Ownership> {
        self.owners.get(path).copied().or_else(|| self.layer.as_ref()?.owner_in_image(path))
    }

    fn record_owner(&mut self, path: &Path, owner: Ownership) -> io::Result<()> {
        if self.place_of(path) != Place::Layer {
            return Ok(());
        }

        // The container's root must be able to write a file such as /etc/shadow, whatever its mode is.
        let reached = self.root.reach(path);
        let metadata = reached.symlink_metadata()?;
        let needed = if metadata.is_dir() { 0o700 } else { 0o600 };
        let mut mode = None;
        if metadata.mode() & needed != needed {
            fs::set_permissions(reached, Permissions::from_mode(metadata.mode() | needed))?;
            mode = Some(metadata.mode() & !libc::S_IFMT);
        }

        Arc::make_mut(&mut self.owners).insert(path.to_owned(), Ownership { mode, ..owner });
        Ok(())
    }
}

fn own_file(identity: &Identity) -> Ownership {
    Ownership { user: identity.user.effective, group: identity.group.effective, mode: None }
}
