//! Atomic file replacement: after a power loss, either the old or the new contents exist.

use std::io;

use super::StorageError;
use crate::{
    planted::EnabledBug,
    platform::{Disk, File, OpenMode},
};

/// Atomically and durably replaces the file `name` with `bytes`, padded with zeros to `len`.
pub(super) async fn replace<D: Disk>(
    disk: &D,
    name: &str,
    bytes: &[u8],
    len: u64,
    bug: EnabledBug,
) -> Result<(), StorageError> {
    assert!(len >= bytes.len() as u64, "the contents of {name} exceed its length");
    let copy = format!("{name}.new");
    // After a power loss during a rename, both names may refer to the same file. So remove an old copy first:
    // overwriting it could destroy the original.
    match disk.remove(&copy).await {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(StorageError::io("remove", &copy)(error)),
        _ => {}
    }
    let file = disk.open(&copy, OpenMode::New).await.map_err(StorageError::io("create", &copy))?;
    if let Err(error) = file.write_at(0, bytes).await {
        // A partial copy would keep a full disk full. If this fails too, the next attempt removes it.
        file.set_len(0).await.ok();
        disk.remove(&copy).await.ok();
        return Err(StorageError::io("write", &copy)(error));
    }
    if len > bytes.len() as u64 {
        file.set_len(len).await.map_err(StorageError::io("extend", &copy))?;
    }
    planted!(bug, file.sync().await.map_err(StorageError::io("sync", &copy))?, CopyUnsynced => {});
    disk.rename(&copy, name).await.map_err(StorageError::io("rename to", name))?;
    disk.sync_names().await.map_err(StorageError::io("sync the folder of", name))
}
