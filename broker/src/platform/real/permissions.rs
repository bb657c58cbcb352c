//! Keeps other users of the machine out of a node's files, which hold messages and password hashes.

use std::{fs, io, os::unix::fs::PermissionsExt, path::Path};

use super::disk::LOCK;
use crate::storage::is_data_file;

/// The mode of a new file: only its owner reads and writes it.
pub(super) const FILE_MODE: u32 = 0o600;

/// The permissions of the group and of all other users.
const OTHERS: u32 = 0o077;

/// The bit that marks a folder in which all users keep files, such as `/tmp`.
const STICKY: u32 = 0o1000;

/// Makes a data folder and the node's files in it private. Earlier releases created them readable by all.
///
/// A folder that also serves another purpose keeps its mode, because others may need it. A mode that cannot be changed,
/// as that of a volume which belongs to root, is logged and does not stop the node.
pub(super) fn make_private(folder: &Path) -> io::Result<()> {
    let mut is_shared = fs::metadata(folder)?.permissions().mode() & STICKY != 0;
    let mut own = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if name == LOCK || is_data_file(&name) {
            own.push(entry.path());
        } else if !name.starts_with('.') && name != "lost+found" {
            // Hidden files are those of a service's home folder, and `lost+found` belongs to the file system.
            is_shared = true;
        }
    }
    if !is_shared {
        own.push(folder.to_owned());
    }

    for path in own {
        if let Err(error) = remove_access_of_others(&path) {
            let path = path.display();
            tracing::warn!("cannot make {path} private ({error}): as its owner, run chmod go= {path}");
        }
    }
    Ok(())
}

pub(super) fn remove_access_of_others(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(mode & !OTHERS))
}
