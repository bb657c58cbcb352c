//! Disk space set aside in a file, so that a node can start on a full disk and write the acks that free space.

use std::{io, time::Duration};

use crate::platform::{Disk, File, OpenMode, Platform};

/// The name of the file that holds the reserved space.
pub const RESERVE_FILE: &str = "reserve";

/// The reserve is this fraction of `--disk-free-limit`, up to [`BYTES_MAX`].
const LIMIT_DIVISOR: u64 = 16;
const BYTES_MAX: u64 = 16 << 20;

/// How often a node without a reserve checks whether there is space for one.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Deletes the reserve file if the free space is less than the file's size.
pub(crate) async fn release_if_full<D: Disk>(disk: &D) -> io::Result<()> {
    let Some(free) = disk.free().await? else { return Ok(()) };
    let file = match disk.open(RESERVE_FILE, OpenMode::Existing).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    if free < file.size().await? {
        tracing::warn!("the disk is full: using the reserved space to start and serve consumers");
        // Truncation frees the space at once; removal frees it in the background.
        file.set_len(0).await?;
        disk.remove(RESERVE_FILE).await?;
        disk.sync_names().await?;
    }
    Ok(())
}

/// Creates the reserve as soon as that leaves `disk_min` bytes free.
pub(crate) async fn establish<P: Platform>(platform: P, disk_min: u64) {
    let bytes = (disk_min / LIMIT_DIVISOR).min(BYTES_MAX);
    while bytes > 0 && !matches!(try_establish(platform.disk(), bytes, disk_min).await, Ok(true)) {
        platform.sleep(RETRY_INTERVAL).await;
    }
}

/// Returns `false` if there is not enough space yet.
async fn try_establish<D: Disk>(disk: &D, bytes: u64, disk_min: u64) -> io::Result<bool> {
    let Some(free) = disk.free().await? else { return Ok(true) };
    if free < disk_min.saturating_add(bytes) {
        return Ok(false);
    }
    let file = disk.open(RESERVE_FILE, OpenMode::CreateIfMissing).await?;
    if file.size().await? < bytes {
        file.write_at(0, &vec![0; bytes as usize]).await?;
        file.sync().await?;
    }
    Ok(true)
}
