//! A new file, or in its place one that nobody needs any more.

use super::StorageError;
use crate::platform::{Disk, OpenMode};

/// Begins the file `name`. The name is durable when this returns, so that nothing in it can be synced and then vanish
/// with the name. `spare` is a file to write over: it gets the new name, and holds what it held until then.
pub(super) async fn create<D: Disk>(disk: &D, name: &str, spare: Option<String>) -> Result<D::File, StorageError> {
    create_with(disk, name, spare, false).await
}

/// The same. `unsynced` is a planted bug: the name is not made durable.
pub(super) async fn create_with<D: Disk>(
    disk: &D,
    name: &str,
    spare: Option<String>,
    unsynced: bool,
) -> Result<D::File, StorageError> {
    let mode = match spare {
        Some(spare) => {
            disk.rename(&spare, name).await.map_err(StorageError::io("rename", &spare))?;
            OpenMode::Existing
        }
        None => OpenMode::New,
    };
    let file = disk.open(name, mode).await.map_err(StorageError::io("create", name))?;
    if !unsynced {
        disk.sync_names().await.map_err(StorageError::io("sync the folder of", name))?;
    }
    Ok(file)
}
