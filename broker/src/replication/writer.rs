//! The task that owns the write-ahead log. It writes, syncs and reports one batch at a time.

use std::time::Duration;

use tokio::sync::mpsc;

use crate::{
    platform::{Chaos, Disk, Platform},
    replication::{
        Links,
        inputs::{Input, LogError, Persisted},
    },
    storage::{Pages, Record, StorageError, Wal},
};

/// The maximum fsync delay added by a chaos point. Far below the limit for a stalled disk.
const FLUSH_DELAY_MAX: Duration = Duration::from_millis(100);

/// Limits how often all groups are scanned for pinned segments. Each batch earns credit for this many groups, plus one
/// per `BYTES_PER_SCANNED_GROUP` written. So the cost per batch does not grow with the number of idle groups.
const GROUPS_SCANNED_PER_BATCH: usize = 32;
const BYTES_PER_SCANNED_GROUP: usize = 256;

/// Writes the batches that arrive on `batches`, and reports each one's sync, until the first error.
pub(crate) async fn run<P: Platform>(
    platform: P,
    mut wal: Wal<P::Disk>,
    pages: Pages<P::Disk>,
    mut batches: mpsc::UnboundedReceiver<Vec<Record>>,
    inputs: mpsc::UnboundedSender<Input>,
    links: Links,
) {
    let mut scan_credit = 0;
    while let Some(mut records) = batches.recv().await {
        if platform.chance(Chaos::BatchSplit)
            && let Some(rest) = split_after_first_group(&mut records)
        {
            if let Err(error) = wal.write_and_sync(&records).await {
                return report(&inputs, Input::LogFailed(LogError(error)));
            }
            records = rest;
        }
        let durable_before = wal.synced_position();
        let late = platform.chance(Chaos::FlushLate);
        let synced = if planted!(platform, late, ConfirmBeforeSync | SkipSync => true) {
            let written = wal.write(&records).await;
            planted!(
                platform,
                {},
                ConfirmBeforeSync if written.is_ok() => super::planted_bugs::report_persisted(&inputs, &wal)
            );
            if written.is_ok() { sync(&platform, &wal, late).await } else { written }
        } else {
            wal.write_and_sync(&records).await
        };
        let released = if synced.is_ok() { release_pages(&platform, &pages, &records).await } else { Ok(()) };
        let reclaimed = if synced.is_ok() { reclaim_space(&mut wal, &pages).await } else { Ok(()) };
        match synced.and(released).and(reclaimed).inspect(|()| links.set_synced(wal.synced_position())) {
            Ok(()) => {
                assert!(wal.synced_position() >= durable_before, "the durable position never moves back");
                planted!(platform, {}, ConfirmBeforeSync => continue);
                let short = pages.free_space().is_short();
                scan_credit += GROUPS_SCANNED_PER_BATCH
                    + records.iter().map(Record::bytes).sum::<usize>() / BYTES_PER_SCANNED_GROUP;
                let is_due = scan_credit >= wal.group_count() || records.is_empty();
                let pinning = match (is_due, short) {
                    (false, _) => Vec::new(),
                    (true, true) => wal.pinning_groups_on_low_disk(),
                    (true, false) => wal.pinning_groups(),
                };
                if is_due {
                    scan_credit = 0;
                }
                report(&inputs, Input::Persisted(Persisted { pinning }));
            }
            Err(error) => return report(&inputs, Input::LogFailed(LogError(error))),
        }
    }
}

/// Syncs the log, after a random delay if `late` is set.
async fn sync<P: Platform>(platform: &P, wal: &Wal<P::Disk>, late: bool) -> Result<(), StorageError> {
    if late {
        platform.sleep(Chaos::random_delay(platform, FLUSH_DELAY_MAX)).await;
    }
    planted!(platform, wal.sync().await, SkipSync => Ok(()))
}

/// Releases the pages of superseded snapshots and deleted groups once `records` are durable, and frees unused page
/// files.
async fn release_pages<P: Platform>(
    platform: &P,
    pages: &Pages<P::Disk>,
    records: &[Record],
) -> Result<(), StorageError> {
    let mut changed = false;
    for record in records {
        match record {
            Record::Snapshot(group, snapshot) => {
                planted!(platform, pages.named(*group, snapshot.index), PagesRemovedEarly => pages.forget(*group))
            }
            Record::Forget(group) => pages.forget(*group),
            _ => continue,
        }
        changed = true;
    }
    if changed { pages.sweep().await } else { Ok(()) }
}

/// Rolls an oversized segment, so that a restart needs little space. If the disk is nearly full, also deletes unused
/// and spare files.
async fn reclaim_space<D: Disk>(wal: &mut Wal<D>, pages: &Pages<D>) -> Result<(), StorageError> {
    if pages.free_space().is_limited() {
        wal.roll_if_oversized().await?;
    }
    if pages.free_space().is_short() {
        wal.give_back().await?;
        pages.remove_spare_files().await?;
    }
    Ok(())
}

/// Splits off the records that follow those of the first group, if any. Groups are independent, but the records of one
/// `Ready` must be written atomically.
fn split_after_first_group(records: &mut Vec<Record>) -> Option<Vec<Record>> {
    let first = records.first()?.group();
    let border = records.iter().position(|record| record.group() != first)?;
    Some(records.split_off(border))
}

/// Sends `input` to the driver, unless the driver has stopped.
fn report(inputs: &mpsc::UnboundedSender<Input>, input: Input) {
    inputs.send(input).ok();
}
