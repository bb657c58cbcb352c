//! Consistency checks of the data folder, which run at startup before any file is modified.

use super::{
    PAGE_FILE_PREFIX, RESERVE_FILE, StorageError,
    create::create,
    incarnation,
    manifest::{self, Manifest},
    segment,
};
use crate::platform::{Disk, NodeId};

/// An empty file that marks a folder as an older copy. Without it, repeated starts would hide the rollback.
const ROLLED_BACK: &str = "rolled-back";

/// The file with the log positions of the other nodes.
pub(crate) const PEERS_FILE: &str = "peers";

/// Returns whether a node creates a file of this name in its data folder.
pub(crate) fn is_data_file(name: &str) -> bool {
    // A replacement has this suffix until it is renamed.
    let name = name.strip_suffix(".new").unwrap_or(name);
    let is_page_file = name.strip_prefix(PAGE_FILE_PREFIX).is_some_and(|number| number.parse::<u64>().is_ok());
    let has_fixed_name = [manifest::NAME, incarnation::NAME, PEERS_FILE, RESERVE_FILE, ROLLED_BACK].contains(&name);
    has_fixed_name || is_page_file || segment::number_of(name).is_some()
}

/// Checks that the files of the folder belong together. An empty folder gets its manifest here, as its first file.
pub(crate) async fn check_folder<D: Disk>(disk: &D, node: NodeId) -> Result<(), StorageError> {
    let names = disk.list().await.map_err(StorageError::io("list", "the data folder"))?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    if has(ROLLED_BACK) {
        return Err(rolled_back());
    }
    let segments = segment::list(disk).await?;
    match Manifest::read(disk).await? {
        Some(manifest) => {
            manifest.check(&segments)?;
            if has(incarnation::NAME) && incarnation::read(disk, node).await?.incarnation < manifest.incarnation {
                return Err(StorageError::lost(incarnation::NAME, "the file is older than the manifest"));
            }
        }
        None if segments.is_empty() => {
            if has(incarnation::NAME) || names.iter().any(|name| name.starts_with(PAGE_FILE_PREFIX)) {
                return Err(StorageError::lost(manifest::NAME, "the file is missing, and so are all wal-* files"));
            }
            // A node writes these only after its manifest, so they belong to the user.
            if let Some(name) = [PEERS_FILE, RESERVE_FILE].into_iter().find(|name| has(name)) {
                return Err(StorageError::WouldOverwrite { file: name.to_owned() });
            }
            Manifest::create(disk, 1, 0).await?;
        }
        // Recovery finds out whether the log is of a format without a manifest.
        None => {}
    }
    Ok(())
}

/// Marks the folder as an older copy, and returns the error with which the node stops.
pub(crate) async fn mark_rolled_back<D: Disk>(disk: &D) -> StorageError {
    if let Err(error) = create(disk, ROLLED_BACK, None).await {
        tracing::error!(%error, "cannot mark the data folder as an older copy: do not start this node on it again");
    }
    rolled_back()
}

fn rolled_back() -> StorageError {
    StorageError::lost(
        "the data folder",
        "it is an older copy, or its log has lost its end: the cluster has seen later writes of this node",
    )
}
