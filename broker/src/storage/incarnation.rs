//! The `incarnation` file: the data folder's node id, disk id and start counter. Each start is a new session with every
//! group.
//!
//! The disk id is chosen at random when the folder is initialized. A changed id shows peers that the node has lost its
//! data.
//!
//! An empty disk must not reuse the previous disk's session ids, or groups would drop new operations as duplicates. So
//! the counter is seeded from the wall clock, followed by random bits in case the clock repeats itself. If the
//! cluster's metadata has a higher value, the node raises its counter above it ([`raise_incarnation`]).

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{StorageError, replace::replace, segment};
use crate::{
    planted::EnabledBug,
    platform::{Disk, File, NodeId, OpenMode},
};

pub(super) const NAME: &str = "incarnation";
/// The file size: counter, node id and disk id (8 bytes each, little-endian), then their CRC32C (4 bytes).
const LEN: usize = 28;

/// The random id of a data folder. A folder gets a new id after it is emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskId(pub u64);

/// The incarnation number and disk id of one start of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Start {
    pub incarnation: u64,
    pub disk: DiskId,
}

impl Start {
    /// Returns the first start of an empty disk, whose id is `random`.
    ///
    /// The counter begins with the wall-clock time in milliseconds, which grows faster than a node can restart. Its
    /// lowest `random_bits` are random, so that two disks differ even if the clock shows the same time for both.
    pub fn first(time_of_day: Duration, random: u64, random_bits: u32) -> Self {
        let scale = 1_u64 << random_bits;
        // Leave half of the range for later starts, however far ahead the clock is.
        let millis = u64::try_from(time_of_day.as_millis()).unwrap_or(u64::MAX).clamp(1, u64::MAX / 2 / scale);
        Self { incarnation: millis * scale + random % scale, disk: DiskId(random) }
    }
}

/// Durably increments the incarnation counter of `node`, and returns it with the disk id.
///
/// An empty disk begins with `first`.
///
/// # Errors
/// - [`StorageError::Corrupt`] if the file is damaged, or is missing although a log exists. Guessing could reuse a
///   session id, whose operations would be dropped as duplicates.
/// - [`StorageError::Foreign`] if the folder belongs to another node.
pub async fn next_start<D: Disk>(disk: &D, node: NodeId, first: Start) -> Result<Start, StorageError> {
    let names = disk.list().await.map_err(StorageError::io("list", "the data folder"))?;
    let next = if names.iter().any(|name| name == NAME) {
        let last = read(disk, node).await?;
        Start { incarnation: last.incarnation + 1, ..last }
    } else if let Some(log) = names.iter().find(|name| segment::number_of(name).is_some()) {
        return Err(corrupt(format!("the file is missing, although this node has already written {log}")));
    } else {
        first
    };
    replace(disk, NAME, &encode(next, node), LEN as u64, EnabledBug::NONE).await?;
    Ok(next)
}

/// The source of the error of [`raise_incarnation`].
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster knows session {used} of this node, and this start has only {own}. The counter is now corrected, and the \
     node has to start again"
)]
pub(crate) struct SessionTooLow {
    used: u64,
    own: u64,
}

/// Makes the next start count from above `used`, an incarnation of an earlier disk. Returns the error with which the
/// node stops: its present session can never be admitted.
pub(crate) async fn raise_incarnation<D: Disk>(disk: &D, node: NodeId, start: Start, used: u64) -> StorageError {
    // The earlier disk may have had further starts that the metadata has not recorded.
    const MARGIN: u64 = 1000;
    let raised = Start { incarnation: used + MARGIN, ..start };
    if let Err(error) = replace(disk, NAME, &encode(raised, node), LEN as u64, EnabledBug::NONE).await {
        return error;
    }
    StorageError::Io {
        operation: "use the session number in",
        file: NAME.to_owned(),
        source: std::io::Error::other(SessionTooLow { used, own: start.incarnation }),
    }
}

pub(super) async fn read<D: Disk>(disk: &D, node: NodeId) -> Result<Start, StorageError> {
    let file = disk.open(NAME, OpenMode::Existing).await.map_err(StorageError::io("open", NAME))?;
    let bytes = file.read_at(0, LEN).await.map_err(StorageError::io("read", NAME))?;
    let number = |at: usize| bytes[at..].first_chunk::<8>().map_or(0, |bytes| u64::from_le_bytes(*bytes));
    let is_complete = bytes.len() == LEN;
    let [incarnation, owner, id] = if is_complete { [number(0), number(8), number(16)] } else { [0; 3] };
    let start = Start { incarnation, disk: DiskId(id) };
    let owner = NodeId(owner);
    if bytes != encode(start, owner) {
        return Err(corrupt("the count of starts does not match its checksum".to_owned()));
    }
    if owner != node {
        return Err(StorageError::Foreign { node, owner });
    }
    Ok(start)
}

fn corrupt(detail: String) -> StorageError {
    StorageError::Corrupt { file: NAME.to_owned(), offset: 0, detail }
}

fn encode(start: Start, node: NodeId) -> [u8; LEN] {
    let mut bytes = [0; LEN];
    bytes[..8].copy_from_slice(&start.incarnation.to_le_bytes());
    bytes[8..16].copy_from_slice(&node.0.to_le_bytes());
    bytes[16..24].copy_from_slice(&start.disk.0.to_le_bytes());
    let crc = crc32c::crc32c(&bytes[..24]);
    bytes[24..].copy_from_slice(&crc.to_le_bytes());
    bytes
}
