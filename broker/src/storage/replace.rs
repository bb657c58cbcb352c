//! A file that is replaced as a whole: after a power loss at any moment, the old one is there or the new one.

use std::io;

use super::StorageError;
use crate::platform::{Disk, File, OpenMode};

/// Puts `bytes` in the place of the file `name`, with zeros up to the length `len` behind them. Durable when it
/// returns. `unsynced` is a planted bug: there is no sync of the contents.
pub(super) async fn replace<D: Disk>(
    disk: &D,
    name: &str,
    bytes: &[u8],
    len: u64,
    unsynced: bool,
) -> Result<(), StorageError> {
    let copy = format!("{name}.new");
    // If power was lost during an earlier rename, both names may lead to the same file. So the copy is never written
    // over: that would destroy what it is to replace.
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
    if !unsynced {
        file.sync().await.map_err(StorageError::io("sync", &copy))?;
    }
    disk.rename(&copy, name).await.map_err(StorageError::io("rename to", name))?;
    disk.sync_names().await.map_err(StorageError::io("sync the folder of", name))
}
