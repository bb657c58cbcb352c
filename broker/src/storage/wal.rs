//! The write-ahead log: appending, syncing, rolling segments and freeing space.
//!
//! Each batch is written as one frame in one write. [`Wal::sync`] returns an independent future, so the driver can step
//! groups and even write during an fsync. When a segment is full, the next write syncs it and starts a new one. So
//! every segment except the last is fully durable.
//!
//! The file system must journal block allocations, which makes the fsync of a small batch about 50% slower. Deleting a
//! segment can delay all fsyncs by 10 ms. So new segments recycle unused files. Stale frames are recognised by their
//! old segment number. If there is no spare file, space is preallocated with zeros, many batches at a time.

use std::{
    cell::Cell,
    collections::{BTreeMap, VecDeque},
    future::Future,
    rc::Rc,
};

use super::{
    DiskId, Home, LogPosition, Record, RecoveredGroup, StorageError,
    compaction::{self, Extent, SnapshotRule},
    create::{create, create_with},
    frame::{FrameHeader, FrameWriter, StoredRef},
    manifest::Manifest,
    recovery,
    segment::{self, Segment},
};
use crate::{
    format,
    planted::EnabledBug,
    platform::{Disk, File, GroupId, LogIndex, NodeId},
};

/// Settings of the write-ahead log.
#[derive(Clone, Copy, Debug)]
pub struct WalConfig {
    /// The size at which a segment is full, in bytes. The last batch may exceed it.
    pub segment_bytes: u64,
}

impl Default for WalConfig {
    fn default() -> Self {
        Self { segment_bytes: 16 * 1024 * 1024 }
    }
}

/// The write-ahead log shared by all groups of a node. After any error it rejects further writes.
pub struct Wal<D: Disk> {
    disk: D,
    config: WalConfig,
    manifest: Manifest,
    /// The end of the log as found by recovery.
    recovered: LogPosition,
    /// All segments, oldest first; the last one is written to.
    segments: VecDeque<Segment>,
    /// Unused segments that precede `segments` and are kept for recycling, oldest first.
    spare: VecDeque<Segment>,
    // Shared with any fsync in progress.
    file: Rc<D::File>,
    /// The allocated length of the current file, including preallocated or recycled space.
    allocated_bytes: u64,
    state: Rc<SyncState>,
    /// The checksum of the last frame, which the next frame's header includes.
    previous: u32,
    groups: BTreeMap<GroupId, Extent>,
    known: BTreeMap<NodeId, DiskId>,
    home: Option<Home>,
    frame: FrameWriter,
    bug: EnabledBug,
}

/// State shared between the log and an fsync in progress.
#[derive(Default)]
struct SyncState {
    failed: Cell<bool>,
    syncing: Cell<bool>,
    segment: Cell<u64>,
    /// The offset up to which the current segment is durable.
    synced: Cell<u64>,
}

impl<D: Disk> Wal<D> {
    /// Recovers the log from `disk`, or creates a new one. The result includes every synced record, and all of it is
    /// durable.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] if synced data is damaged or missing; [`StorageError::Io`].
    pub async fn open(disk: D, config: WalConfig) -> Result<(Self, BTreeMap<GroupId, RecoveredGroup>), StorageError> {
        Self::open_with(disk, config, EnabledBug::NONE).await
    }

    /// Like [`Self::open`], with an optional planted recovery bug.
    pub(crate) async fn open_with(
        disk: D,
        config: WalConfig,
        bug: EnabledBug,
    ) -> Result<(Self, BTreeMap<GroupId, RecoveredGroup>), StorageError> {
        let recovered = recovery::recover(&disk, bug).await?;
        let number = recovered.segments.last().map_or(recovered.number_first, |last| last.number + 1);
        let file = create(&disk, &segment::name(number), None).await?;
        let end = recovered.segments.last().map(|last| LogPosition { segment: last.number, offset: last.bytes });
        let mut wal = Self {
            disk,
            config,
            manifest: recovered.manifest,
            recovered: end.unwrap_or_default(),
            segments: recovered.segments.into(),
            spare: VecDeque::new(),
            file: Rc::new(file),
            allocated_bytes: 0,
            state: Rc::default(),
            previous: recovered.previous,
            groups: recovered.extents,
            known: recovered.founder_disks,
            home: recovered.home,
            frame: FrameWriter::default(),
            bug: EnabledBug::NONE,
        };
        wal.begin_segment(number).await?;
        assert!(wal.synced_position() > wal.recovered, "log positions increase across restarts");
        Ok((wal, recovered.groups))
    }

    /// Appends `records` atomically: after a power loss, either all or none are recovered. They are durable once a
    /// later [`Wal::sync`] succeeds.
    ///
    /// # Errors
    /// [`StorageError::Discontinuous`] for entries that leave a gap; [`StorageError::Io`]; [`StorageError::Failed`].
    pub async fn write(&mut self, records: &[Record]) -> Result<(), StorageError> {
        if records.is_empty() { Ok(()) } else { self.write_with(records, false).await }
    }

    /// Appends `records` and syncs the log. No other sync may be in progress.
    ///
    /// # Errors
    /// See [`Wal::write`] and [`Wal::sync`].
    pub async fn write_and_sync(&mut self, records: &[Record]) -> Result<(), StorageError> {
        assert!(!self.state.syncing.get(), "one sync at a time");
        if records.is_empty() { self.sync().await } else { self.write_with(records, true).await }
    }

    async fn write_with(&mut self, records: &[Record], sync: bool) -> Result<(), StorageError> {
        if self.state.failed.get() {
            return Err(StorageError::Failed);
        }
        let guard = FailGuard::arm(&self.state);
        if self.current().bytes >= self.config.segment_bytes {
            self.roll().await?;
        }
        self.frame.begin();
        for record in records {
            if matches!(record, Record::Append(_, entries) if entries.is_empty()) {
                continue;
            }
            let rule = self.track_record(record)?;
            // An outdated snapshot changes nothing, so it need not take space.
            if rule != Some(SnapshotRule::Ignore) {
                self.frame.push(&StoredRef::of(record, rule == Some(SnapshotRule::ReplaceLog)));
            }
        }
        self.write_frame(sync).await?;
        assert!(!sync || self.is_synced(), "a synced write leaves the whole log durable");
        guard.disarm();
        Ok(())
    }

    /// Makes all earlier writes durable.
    ///
    /// The future does not borrow the log, so [`Wal::write`] may be called while it is pending. At most one sync may be
    /// in progress. Cancelling it marks the log as failed, because the kernel reports an fsync error only once.
    ///
    /// # Errors
    /// [`StorageError::Io`], after which unsynced writes may be lost; [`StorageError::Failed`].
    pub fn sync(&self) -> impl Future<Output = Result<(), StorageError>> + use<D> {
        let file = Rc::clone(&self.file);
        let state = Rc::clone(&self.state);
        let Segment { number, bytes } = self.current();
        async move {
            if state.failed.get() {
                return Err(StorageError::Failed);
            }
            if state.segment.get() != number || state.synced.get() >= bytes {
                return Ok(());
            }
            assert!(!state.syncing.replace(true), "one sync at a time");
            let guard = FailGuard::arm(&state);
            let synced = file.sync().await;
            state.syncing.set(false);
            synced.map_err(StorageError::io("sync", &segment::name(number)))?;
            guard.disarm();
            if state.failed.get() {
                return Err(StorageError::Failed);
            }
            if state.segment.get() == number {
                state.synced.set(state.synced.get().max(bytes));
            }
            Ok(())
        }
    }

    /// The end of the log that recovery found.
    pub(crate) fn recovered_position(&self) -> LogPosition {
        self.recovered
    }

    /// Returns the position up to which the log is durable.
    pub(crate) fn synced_position(&self) -> LogPosition {
        LogPosition { segment: self.state.segment.get(), offset: self.state.synced.get() }
    }

    /// Records the node's incarnation in the manifest, so that an older `incarnation` file is detected.
    pub(crate) async fn record_incarnation(&mut self, incarnation: u64) -> Result<(), StorageError> {
        let next = Manifest { incarnation, ..self.manifest };
        self.manifest.update(&self.disk, next).await
    }

    /// Sets the planted bug for all later writes.
    pub(crate) fn plant(&mut self, bug: EnabledBug) {
        self.bug = bug;
    }

    /// Returns whether all writes are durable.
    pub fn is_synced(&self) -> bool {
        self.state.synced.get() == self.current().bytes
    }

    /// Returns the recorded disk ids of the other founders.
    pub fn known(&self) -> &BTreeMap<NodeId, DiskId> {
        &self.known
    }

    /// The cluster that this disk belongs to, if it was written.
    pub(crate) fn home(&self) -> Option<Home> {
        self.home
    }

    /// Returns the groups that pin old segments, if the log is much larger than its live data.
    ///
    /// A new [`Record::Snapshot`] of each, even at the same index, lets a later roll free those segments. Old entries
    /// that the snapshot does not cover must be appended again.
    pub fn pinning_groups(&self) -> Vec<GroupId> {
        self.pinning(compaction::SEGMENTS_FLOOR)
    }

    /// Like [`Self::pinning_groups`], with a lower size threshold for a nearly full disk.
    pub(crate) fn pinning_groups_on_low_disk(&self) -> Vec<GroupId> {
        self.pinning(1)
    }

    pub(crate) fn group_count(&self) -> usize {
        self.groups.len()
    }

    fn pinning(&self, floor: u64) -> Vec<GroupId> {
        let segments: Vec<Segment> = self.segments.iter().copied().collect();
        compaction::pinning(&self.groups, &segments, self.config.segment_bytes, floor)
    }

    /// The bytes that the log takes on disk.
    pub fn bytes(&self) -> u64 {
        self.spare.iter().chain(&self.segments).map(|segment| segment.bytes).sum()
    }

    fn current(&self) -> Segment {
        *self.segments.back().expect("there is always a segment to write to")
    }

    /// Updates the tracking of live records. For a snapshot, returns its effect on the group's log.
    fn track_record(&mut self, record: &Record) -> Result<Option<SnapshotRule>, StorageError> {
        let segment = self.current().number;
        match record {
            Record::Append(group, entries) => {
                let extent = self.groups.entry(*group).or_default();
                check_continues(*group, extent, entries)?;
                extent.append(entries, segment);
            }
            Record::HardState(group, hard_state) => {
                self.groups.entry(*group).or_default().hard_state = Some((*hard_state, segment));
            }
            Record::Snapshot(group, snapshot) => {
                let extent = self.groups.entry(*group).or_default();
                let rule = extent.rule(snapshot.index, snapshot.term);
                extent.snapshot(snapshot.index, snapshot.term, snapshot.data.len() as u64, rule, segment);
                return Ok(Some(rule));
            }
            Record::Forget(group) => {
                self.groups.remove(group);
            }
            Record::Known(node, disk) => {
                self.known.insert(*node, *disk);
            }
            Record::Home(home) => self.home = Some(*home),
            Record::Format(_) => {}
        }
        Ok(None)
    }

    /// Writes the frame in `self.frame`. With `sync`, also makes the log durable up to the end of the frame.
    async fn write_frame(&mut self, sync: bool) -> Result<(), StorageError> {
        let Segment { number, bytes } = self.current();
        assert_eq!(self.state.segment.get(), number, "the synced offset refers to the current segment");
        let place =
            FrameHeader { segment: number, offset: bytes, synced: self.state.synced.get(), previous: self.previous };
        let crc = self.frame.seal(place, self.bug);
        let end = bytes + self.frame.len();
        if end > self.allocated_bytes {
            let padding = self.preallocation_bytes(end);
            self.frame.pad(padding);
            self.allocated_bytes = end + padding;
        }
        let frame = self.frame.take();
        let written = self.file.write_pieces(bytes, std::slice::from_ref(&frame), sync).await;
        written.map_err(|error| StorageError::io("write", &segment::name(number))(error))?;
        if sync {
            self.state.synced.set(end);
        }
        self.previous = crc;
        self.segments.back_mut().expect("there is always a segment to write to").bytes = end;
        self.frame.reuse(frame, FRAME_MEMORY_MAX);
        Ok(())
    }

    /// Returns how many zero bytes to preallocate after a frame that extends the file to `end`. Large batches get none,
    /// because they allocate many blocks anyway.
    fn preallocation_bytes(&self, end: u64) -> u64 {
        let step = self.config.segment_bytes / PREALLOCATION_STEPS;
        if self.frame.len() * LARGE_BATCH_DIVISOR > step {
            0
        } else {
            step.min(self.config.segment_bytes.saturating_sub(end))
        }
    }

    /// Rolls the current segment if it has reached twice the configured size, because recovery needs space to copy the
    /// last segment.
    pub(crate) async fn roll_if_oversized(&mut self) -> Result<(), StorageError> {
        if self.state.failed.get() {
            return Err(StorageError::Failed);
        }
        if self.current().bytes >= 2 * self.config.segment_bytes {
            let guard = FailGuard::arm(&self.state);
            self.roll().await?;
            guard.disarm();
        }
        Ok(())
    }

    /// Syncs the current segment and starts the next one.
    async fn roll(&mut self) -> Result<(), StorageError> {
        let Segment { number, bytes } = self.current();
        let name = segment::name(number);
        if self.allocated_bytes > bytes {
            self.file.set_len(bytes).await.map_err(StorageError::io("cut", &name))?;
        }
        // Sync first: recovery assumes that a segment is fully durable if a later one exists.
        planted!(self.bug, self.file.sync().await.map_err(StorageError::io("sync", &name))?, CutUnsynced => {});
        let spare = self.spare.pop_front();
        assert!(spare.is_none_or(|spare| spare.number < number), "the current segment is never recycled");
        self.allocated_bytes = planted!(self.bug, spare.map_or(0, |oldest| oldest.bytes), SpareUncut => 0);
        let spare = spare.map(|oldest| segment::name(oldest.number));
        self.file = Rc::new(create_with(&self.disk, &segment::name(number + 1), spare, self.bug).await?);
        self.begin_segment(number + 1).await
    }

    /// Initializes the new segment `number`, which is open as `self.file`. Its first frame repeats all hard states and
    /// founder disk ids, so that they never pin an older segment.
    async fn begin_segment(&mut self, number: u64) -> Result<(), StorageError> {
        assert!(self.segments.back().is_none_or(|last| last.number + 1 == number), "segment numbers have no gaps");
        self.segments.push_back(Segment { number, bytes: 0 });
        self.state.segment.set(number);
        self.state.synced.set(0);
        self.frame.begin();
        self.frame.push(&StoredRef::Format(format::MANIFEST));
        for (&group, extent) in &mut self.groups {
            if let Some((hard_state, segment)) = &mut extent.hard_state {
                *segment = number;
                planted!(self.bug, self.frame.push(&StoredRef::HardState(group, *hard_state)), TermsLeftBehind => {});
            }
        }
        for (&node, &disk) in &self.known {
            self.frame.push(&StoredRef::Known(node, disk));
        }
        if let Some(home) = self.home {
            self.frame.push(&StoredRef::Home(home));
        }
        self.write_frame(true).await?;
        self.free_segments(SPARE_MAX).await
    }

    /// Deletes all unused segments now, including spares kept for recycling.
    ///
    /// # Errors
    /// [`StorageError::Io`]; [`StorageError::Failed`] after an earlier failure, because the superseding records may not
    /// be durable.
    pub async fn give_back(&mut self) -> Result<(), StorageError> {
        if self.state.failed.get() {
            return Err(StorageError::Failed);
        }
        if self.is_synced() { self.free_segments(0).await } else { Ok(()) }
    }

    /// Frees the segments that have no live records, keeping up to `spares` for recycling. All writes must be durable.
    async fn free_segments(&mut self, spares: usize) -> Result<(), StorageError> {
        assert!(self.is_synced(), "segments are freed only after the records that replace them are durable");
        let current = self.current().number;
        let needed = planted!(
            self.bug,
            compaction::oldest_needed(&self.groups),
            SnapshotLetGo => compaction::oldest_with_entries(&self.groups),
            LogKept => Some(0)
        );
        let needed = needed.unwrap_or(current).min(current);
        let listed = Manifest { first: needed.max(self.manifest.first), last: current, ..self.manifest };
        if listed != self.manifest {
            let guard = FailGuard::arm(&self.state);
            self.manifest.update(&self.disk, listed).await?;
            guard.disarm();
        }
        while let Some(oldest) = self.segments.front().filter(|oldest| oldest.number < needed) {
            self.spare.push_back(*oldest);
            self.segments.pop_front();
        }
        while self.spare.len() > spares
            && let Some(oldest) = self.spare.pop_front()
        {
            segment::remove(&self.disk, oldest.number).await?;
        }
        Ok(())
    }
}

/// The maximum number of segments kept for recycling. Snapshots typically free several segments at once.
const SPARE_MAX: usize = 4;

/// With small batches, a segment file is preallocated in this many steps.
const PREALLOCATION_STEPS: u64 = 16;

/// A batch larger than 1/N of a preallocation step skips preallocation.
const LARGE_BATCH_DIVISOR: u64 = 16;

/// The largest frame buffer that is kept for reuse, in bytes.
const FRAME_MEMORY_MAX: usize = 4 * 1024 * 1024;

fn check_continues(group: GroupId, extent: &Extent, entries: &[super::LogEntry]) -> Result<(), StorageError> {
    let next = extent.next().unwrap_or(LogIndex(1));
    let first = entries[0].index;
    if first == LogIndex(0) || first > next {
        let detail = format!("got entry {}, but the next index is {}", first.0, next.0);
        return Err(StorageError::Discontinuous { group, detail });
    }
    match entries.windows(2).find(|pair| pair[0].index.0 + 1 != pair[1].index.0) {
        Some(pair) => {
            let detail = format!("entry {} after entry {}", pair[1].index.0, pair[0].index.0);
            Err(StorageError::Discontinuous { group, detail })
        }
        None => Ok(()),
    }
}

/// Marks the log as failed when dropped without being disarmed, which happens on an error or cancellation.
struct FailGuard {
    state: Option<Rc<SyncState>>,
}

impl FailGuard {
    fn arm(state: &Rc<SyncState>) -> Self {
        Self { state: Some(Rc::clone(state)) }
    }

    fn disarm(mut self) {
        self.state = None;
    }
}

impl Drop for FailGuard {
    fn drop(&mut self) {
        if let Some(state) = &self.state {
            state.failed.set(true);
        }
    }
}
