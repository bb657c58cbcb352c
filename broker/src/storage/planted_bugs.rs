//! The wrong code of planted bugs in log recovery.

use std::collections::BTreeMap;

use super::{LogEntry, RecoveredGroup, StorageError, Wal, WalConfig, manifest::Manifest, segment};
use crate::platform::{Disk, GroupId};

type Opened<D> = Result<(Wal<D>, BTreeMap<GroupId, RecoveredGroup>), StorageError>;

/// Replaces a corrupt log with an empty one, which loses all votes and acknowledged entries.
pub(crate) async fn discard_if_corrupt<D: Disk>(disk: &D, config: WalConfig, opened: Opened<D>) -> Opened<D> {
    let Err(StorageError::Corrupt { .. }) = opened else { return opened };
    for number in segment::list(disk).await? {
        segment::remove(disk, number).await?;
    }
    Manifest::create(disk, 1, 0).await?;
    Wal::open(disk.clone(), config).await
}

/// Rewrites the manifest to list only the segments that exist.
pub(crate) async fn forget_missing_segments<D: Disk>(disk: &D) -> Result<(), StorageError> {
    let segments = segment::list(disk).await?;
    Manifest::create(disk, segments.first().copied().unwrap_or(1), segments.last().copied().unwrap_or(0))
        .await
        .map(drop)
}

/// Extends an append with the later entries of `log`, which it should have truncated.
pub(super) fn with_old_tail(mut entries: Vec<LogEntry>, log: &mut Vec<LogEntry>) -> Vec<LogEntry> {
    if let Some(last) = entries.last().map(|entry| entry.index) {
        entries.extend(log.split_off(log.partition_point(|entry| entry.index <= last)));
    }
    entries
}
