//! Recovers the log after a shutdown, crash or power loss.
//!
//! - Every segment except the last was fully durable before the next was created. Damage there is corruption, and
//!   recovery fails.
//! - The last segment may have a torn tail. Any subset of the sectors written since the last fsync may survive a power
//!   loss, leaving zeros, partial frames and valid frames after a gap. The tail starts at the first invalid frame. Each
//!   frame records how far the segment was synced when it was written. If a later valid frame shows that the damaged
//!   offset was synced, recovery fails. Otherwise the whole tail is discarded: none of it was reported as durable, and
//!   frames after a gap depend on the missing ones.
//! - A recycled file may have stale frames after its last frame. They carry an older segment number.
//! - Corruption therefore goes undetected in one case only: it affects the final frames of the last segment, and
//!   neither a later frame nor [the manifest](super::log_end) shows that they were synced. This is indistinguishable
//!   from a power loss before the fsync.
//!
//! A segment is never appended to after a restart. It is replaced by a synced copy without the tail, and a new segment
//! is started. So remains of a discarded tail cannot line up with new frames, and a power loss during recovery leaves
//! the segment intact. Overwriting synced frames in place, even with the same bytes, could tear them.

use std::collections::BTreeMap;

use super::{
    DiskId, HardState, Home, LogEntry, LogPosition, RecoveredGroup, Snapshot, StorageError,
    compaction::{Extent, SnapshotRule},
    frame::{Frame, Stored, is_unwritten, was_synced},
    log_end,
    manifest::{self, Manifest},
    pages,
    replace::replace,
    segment::{self, Segment},
};
use crate::{
    format,
    planted::EnabledBug,
    platform::{Disk, File, GroupId, LogIndex, NodeId, OpenMode},
};

/// The recovered log, all of which is durable.
pub(super) struct Recovered {
    pub(super) segments: Vec<Segment>,
    pub(super) manifest: Manifest,
    /// The number to give the first segment if the log has no segments.
    pub(super) number_first: u64,
    /// The checksum of the last frame.
    pub(super) previous: u32,
    pub(super) extents: BTreeMap<GroupId, Extent>,
    pub(super) groups: BTreeMap<GroupId, RecoveredGroup>,
    pub(super) founder_disks: BTreeMap<NodeId, DiskId>,
    pub(super) home: Option<Home>,
}

/// Replays and validates the log, and discards any torn tail.
pub(super) async fn recover<D: Disk>(disk: &D, bug: EnabledBug) -> Result<Recovered, StorageError> {
    let numbers = segment::list(disk).await?;
    let (listed, recorded_end) = Manifest::read_with_log_end(disk).await?.unzip();
    if let Some(manifest) = &listed {
        manifest.check(&numbers)?;
    }
    let mut tail = None;
    let mut replay = Replay { bug, ..Replay::default() };
    let mut segments = Vec::with_capacity(numbers.len());
    let mut previous = None;
    for &number in &numbers {
        let bytes = segment::read(disk, number).await?;
        let scanned = scan(&bytes, number, previous, &mut replay)?;
        let last = Some(&number) == numbers.last();
        let lost = scanned.end == 0 && (!last || listed.is_some_and(|manifest| number <= manifest.last));
        let empty = lost.then_some("the file is empty");
        if let Some(detail) = scanned.damage.or(empty) {
            let is_synced_data =
                !last || lost || planted!(bug, was_synced(&bytes, scanned.end, number), DamageCut => false);
            if is_synced_data {
                let file = segment::name(number);
                let offset = scanned.end as u64;
                return Err(StorageError::Corrupt { file, offset, detail: detail.to_owned() });
            }
        }
        previous = scanned.previous;
        if scanned.end > 0 {
            segments.push(Segment { number, bytes: scanned.end as u64 });
        }
        if last {
            tail = Some((number, bytes, scanned));
        }
    }
    if let Some(recorded) = recorded_end.flatten() {
        let found = segments.last().map(|last| LogPosition { segment: last.number, offset: last.bytes });
        log_end::check(found.unwrap_or_default(), recorded)?;
    }
    let number_first = numbers.first().copied().unwrap_or(1);
    if listed.is_none() && replay.has_manifest {
        return Err(StorageError::lost(manifest::NAME, "the file is missing"));
    }
    replay.check(&segment::name(number_first))?;
    let mut groups = BTreeMap::new();
    let mut extents = BTreeMap::new();
    for (group, Replayed { hard_state, snapshot, entries, extent }) in replay.groups {
        groups.insert(group, RecoveredGroup { hard_state, snapshot, entries });
        extents.insert(group, extent);
    }
    pages::check_files(disk, &groups).await?;
    // All checks have passed: only now may the folder change.
    if let Some((number, bytes, Scan { end, damage: Some(detail), .. })) = &tail
        && !is_unwritten(detail)
    {
        let file = segment::name(*number);
        tracing::warn!(file, from = end, to = bytes.len(), detail, "cut the unsynced tail of the log");
    }
    match tail {
        // No frame of this segment was durable, so its number can be reused.
        Some((number, _, Scan { end: 0, .. })) => segment::remove(disk, number).await?,
        Some((number, bytes, scanned)) => rewrite_last_segment(disk, number, &bytes, &scanned, bug).await?,
        None => {}
    }
    let last = segments.last().map_or(number_first - 1, |last| last.number);
    let manifest = match listed {
        Some(listed) => listed.recreate(disk, last).await?,
        None => Manifest::create(disk, number_first, last).await?,
    };
    let founder_disks = replay.founder_disks;
    let home = replay.home;
    let previous = previous.unwrap_or(0);
    Ok(Recovered { segments, manifest, number_first, previous, extents, groups, founder_disks, home })
}

/// Replaces the last segment with a durable copy of its valid frames.
///
/// This is needed even without a torn tail. After a failed fsync in the previous process, the kernel may mark pages as
/// clean that never reached the disk. The copy's pages are dirty, so its fsync writes them.
async fn rewrite_last_segment<D: Disk>(
    disk: &D,
    number: u64,
    bytes: &[u8],
    scanned: &Scan,
    bug: EnabledBug,
) -> Result<(), StorageError> {
    let valid = &bytes[..scanned.end.min(bytes.len())];
    let name = segment::name(number);
    match replace(disk, &name, valid, scanned.end as u64, bug).await {
        // Without space for a copy, truncate the file in place.
        Err(error) if error.is_disk_full() => {
            let file = disk.open(&name, OpenMode::Existing).await.map_err(StorageError::io("open", &name))?;
            file.set_len(scanned.end as u64).await.map_err(StorageError::io("cut", &name))?;
            file.sync().await.map_err(StorageError::io("sync", &name))
        }
        replaced => replaced,
    }
}

/// The result of scanning one segment.
struct Scan {
    /// The offset after the last consecutive valid frame, including its padding.
    end: usize,
    /// The read error at `end`, if the file continues past it.
    damage: Option<&'static str>,
    /// The checksum of the last frame.
    previous: Option<u32>,
}

/// Replays a segment's valid frames. `previous` is the checksum of the preceding frame, or `None` for the oldest
/// segment.
fn scan(bytes: &[u8], number: u64, previous: Option<u32>, replay: &mut Replay) -> Result<Scan, StorageError> {
    let name = segment::name(number);
    let mut scan = Scan { end: 0, damage: None, previous };
    while scan.end < bytes.len() {
        let frame = match Frame::read(bytes, scan.end, number) {
            Ok(frame) => frame,
            Err(detail) => {
                scan.damage = Some(detail);
                break;
            }
        };
        // Both frames are valid, so data between them is missing. A power loss cannot cause that in an append-only
        // file.
        if scan.previous.is_some_and(|previous| frame.place.previous != previous) {
            let detail = "what comes right before it is missing".to_owned();
            return Err(StorageError::Corrupt { file: name, offset: frame.place.offset, detail });
        }
        for record in frame.records(&name)? {
            if let Stored::Format(format @ format::UNKNOWN..) = record {
                return Err(StorageError::Later(format));
            }
            replay.apply(record, number);
        }
        assert!(frame.end > scan.end, "the scan advances with each frame");
        scan.previous = Some(frame.crc);
        scan.end = frame.end;
    }
    Ok(scan)
}

/// The state rebuilt while replaying the log.
#[derive(Default)]
struct Replay {
    groups: BTreeMap<GroupId, Replayed>,
    founder_disks: BTreeMap<NodeId, DiskId>,
    home: Option<Home>,
    /// The log was written by a version that keeps a manifest.
    has_manifest: bool,
    bug: EnabledBug,
}

#[derive(Default)]
struct Replayed {
    hard_state: HardState,
    snapshot: Option<Snapshot>,
    entries: Vec<LogEntry>,
    extent: Extent,
}

impl Replay {
    fn apply(&mut self, record: Stored, segment: u64) {
        match record {
            Stored::Append(group, entries) => {
                let replayed = self.groups.entry(group).or_default();
                let entries = planted!(
                    self.bug,
                    entries,
                    OldTailStays => super::planted_bugs::with_old_tail(entries, &mut replayed.entries)
                );
                replayed.append(entries, segment);
            }
            Stored::HardState(group, hard_state) => {
                let replayed = self.groups.entry(group).or_default();
                replayed.hard_state = hard_state;
                replayed.extent.hard_state = Some((hard_state, segment));
            }
            Stored::Snapshot { group, snapshot, replaces_log } => {
                let replaces_log = planted!(self.bug, replaces_log, SnapshotTakesTail => true);
                self.groups.entry(group).or_default().install(snapshot, replaces_log, segment);
            }
            Stored::Forget(group) => {
                self.groups.remove(&group);
            }
            Stored::Known(node, disk) => {
                self.founder_disks.insert(node, disk);
            }
            Stored::Home(home) => self.home = Some(home),
            // Commands of all existing formats can be decoded without knowing the format.
            Stored::Format(format) => self.has_manifest |= format >= format::MANIFEST,
        }
    }

    /// Checks that each group's entries start right after its snapshot, or at index 1.
    fn check(&self, oldest: &str) -> Result<(), StorageError> {
        for (group, replayed) in &self.groups {
            let begins = replayed.snapshot.as_ref().map_or(0, |snapshot| snapshot.index.0) + 1;
            if let Some(first) = replayed.entries.first().filter(|first| first.index.0 != begins) {
                return Err(StorageError::Corrupt {
                    file: oldest.to_owned(),
                    offset: 0,
                    detail: format!("the log of group {group} begins at {} and not at {begins}", first.index.0),
                });
            }
        }
        Ok(())
    }
}

impl Replayed {
    fn append(&mut self, entries: Vec<LogEntry>, segment: u64) {
        let Some(first) = entries.first().map(|entry| entry.index) else { return };
        if self.extent.next().is_some_and(|next| first > next) {
            // The gap was in deleted segments. A later snapshot covers it and all earlier entries.
            self.entries.clear();
        }
        self.extent.append(&entries, segment);
        self.entries.truncate(self.entries.partition_point(|entry| entry.index < first));
        let covered = self.snapshot.as_ref().map_or(LogIndex(0), |snapshot| snapshot.index);
        self.entries.extend(entries.into_iter().filter(|entry| entry.index > covered));
    }

    fn install(&mut self, snapshot: Snapshot, replaces_log: bool, segment: u64) {
        if self.snapshot.as_ref().is_some_and(|present| snapshot.index < present.index) {
            return;
        }
        let rule = if replaces_log { SnapshotRule::ReplaceLog } else { SnapshotRule::KeepLater };
        self.extent.snapshot(snapshot.index, snapshot.term, snapshot.data.len() as u64, rule, segment);
        if replaces_log {
            self.entries.clear();
        } else {
            self.entries.drain(..self.entries.partition_point(|entry| entry.index <= snapshot.index));
        }
        self.snapshot = Some(snapshot);
    }
}
