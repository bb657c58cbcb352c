//! Creates files durably, optionally by recycling an unused file.

use super::StorageError;
use crate::{
    planted::EnabledBug,
    platform::{Disk, OpenMode},
};

/// Creates the file `name` and syncs the directory, so that synced contents cannot be lost with the directory entry. If
/// `spare` is given, that file is renamed instead and keeps its old contents.
pub(super) async fn create<D: Disk>(disk: &D, name: &str, spare: Option<String>) -> Result<D::File, StorageError> {
    create_with(disk, name, spare, EnabledBug::NONE).await
}

/// Like [`create`], with an optional planted bug.
pub(super) async fn create_with<D: Disk>(
    disk: &D,
    name: &str,
    spare: Option<String>,
    bug: EnabledBug,
) -> Result<D::File, StorageError> {
    let mode = match spare {
        Some(spare) => {
            disk.rename(&spare, name).await.map_err(StorageError::io("rename", &spare))?;
            OpenMode::Existing
        }
        None => OpenMode::New,
    };
    let file = disk.open(name, mode).await.map_err(StorageError::io("create", name))?;
    planted!(bug, disk.sync_names().await.map_err(StorageError::io("sync the folder of", name))?, NameUnsynced => {});
    Ok(file)
}
