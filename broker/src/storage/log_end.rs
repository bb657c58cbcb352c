//! The record of how far the log was durable, by which recovery distinguishes a shortened log from a torn tail.
//!
//! It is the third sector of the manifest, which earlier releases neither read nor keep. The node overwrites it
//! periodically without an fsync, and with one at a clean stop. It names only a position that is already durable, so a
//! stale, torn or missing record detects less, but never refuses an intact log.

use std::{io, time::Duration};

use tokio::sync::Notify;

use super::{LogPosition, StorageError, frame::SECTOR_BYTES, manifest, segment};
use crate::platform::{Disk, File, OpenMode, Platform};

/// The offset of the record in the manifest, after the two slots.
pub(super) const OFFSET: usize = 2 * SECTOR_BYTES;

/// After a crash, the record lacks at most the writes of this time.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long a stop waits for the last record. A stalled disk must not keep the node from exiting.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps the record at the position that `synced` returns, until `stop` has completed.
pub(crate) async fn record_log_end_until<P: Platform>(
    platform: &P,
    synced: impl Fn() -> Option<LogPosition>,
    stop: impl Future<Output = ()>,
) {
    let stopped = Notify::new();
    let record = async {
        let mut recorded = None;
        loop {
            tokio::select! {
                biased;
                () = stopped.notified() => break,
                () = platform.sleep(INTERVAL) => {}
            }
            // A failed write is tried again in the next round. The log's own writes report a broken disk.
            if let Some(end) = synced()
                && recorded != Some(end)
                && write(platform.disk(), end, false).await.is_ok()
            {
                recorded = Some(end);
            }
        }
        let Some(end) = synced() else { return Ok(()) };
        write(platform.disk(), end, true).await
    };
    let timeout = async {
        stop.await;
        stopped.notify_one();
        platform.sleep(STOP_TIMEOUT).await;
    };

    let result = tokio::select! {
        biased;
        result = record => result,
        () = timeout => Err(io::ErrorKind::TimedOut.into()),
    };
    if let Err(error) = result {
        tracing::warn!(%error, "cannot record the end of the log in {}", manifest::NAME);
    }
}

/// Checks that a log which ends at `found` includes the `recorded` position.
pub(super) fn check(found: LogPosition, recorded: LogPosition) -> Result<(), StorageError> {
    if found >= recorded {
        return Ok(());
    }
    Err(StorageError::Corrupt {
        file: segment::name(recorded.segment),
        offset: if found.segment == recorded.segment { found.offset } else { 0 },
        detail: format!("the log ends here, but the node had written it up to byte {}", recorded.offset),
    })
}

async fn write<D: Disk>(disk: &D, end: LogPosition, sync: bool) -> io::Result<()> {
    let file = disk.open(manifest::NAME, OpenMode::Existing).await?;
    file.write_pieces(OFFSET as u64, &[encode(end).into()], sync).await
}

/// The segment number and the offset (8 bytes each) and their CRC32C (4 bytes), little endian.
fn encode(end: LogPosition) -> Vec<u8> {
    let mut bytes = [end.segment, end.offset].map(u64::to_le_bytes).concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

/// Returns `None` if the record is missing or torn.
pub(super) fn decode(bytes: &[u8]) -> Option<LogPosition> {
    let (segment, rest) = bytes.split_first_chunk()?;
    let offset = rest.first_chunk()?;
    let end = LogPosition { segment: u64::from_le_bytes(*segment), offset: u64::from_le_bytes(*offset) };
    bytes.starts_with(&encode(end)).then_some(end)
}
