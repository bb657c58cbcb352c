//! The write-ahead log itself: append, sync, roll, make room.
//!
//! One batch is one frame, one `write_at`. [`Wal::sync`] is a future of its own, so that the node's driver can go on
//! (step groups, and even write) while the disk works. When a segment is full, the next write syncs it and starts a new
//! one; so every segment but the last is durable as a whole.
//!
//! A file system has to note each block that a file gains or loses, durably, which makes a sync of a small batch take
//! half as long again. So a new segment takes the file of one that no group needs any more, if there is one, and writes
//! over it; what is left of the old segment names another one, and so is never taken for a part of the new one. Where
//! there is none, the file grows by many batches at a time, with zeros. (To remove a segment would even hold all syncs
//! up for ten milliseconds.)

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
    frame::{FrameWriter, Place, StoredRef},
    manifest::Manifest,
    recovery,
    segment::{self, Segment},
};
use crate::{
    format,
    platform::{Disk, File, GroupId, LogIndex, NodeId, Sabotage},
};

/// How the log uses the disk.
#[derive(Clone, Copy, Debug)]
pub struct WalConfig {
    /// A segment takes no further batch once it has this many bytes.
    pub segment_bytes: u64,
}

impl Default for WalConfig {
    fn default() -> Self {
        Self { segment_bytes: 16 * 1024 * 1024 }
    }
}

/// The log of all groups of a node. After any error it takes nothing more.
pub struct Wal<D: Disk> {
    disk: D,
    config: WalConfig,
    manifest: Manifest,
    /// The end of the log at the start.
    recovered: LogPosition,
    /// All segments, oldest first; the last one is written to.
    segments: VecDeque<Segment>,
    /// Those right before them, which nobody needs any more, oldest first.
    spare: VecDeque<Segment>,
    // Shared with a sync under way.
    file: Rc<D::File>,
    /// How far the file has been written to, also as the file of an older segment.
    reach: u64,
    state: Rc<State>,
    /// The checksum of the last frame, for the next one to name.
    previous: u32,
    groups: BTreeMap<GroupId, Extent>,
    known: BTreeMap<NodeId, DiskId>,
    home: Option<Home>,
    frame: FrameWriter,
    /// For a planted bug: frames share sectors.
    packed: bool,
    /// A planted bug.
    keeps_all: bool,
    /// A planted bug of how a segment begins.
    planted: Option<Sabotage>,
}

/// What a sync under way and the log tell each other.
#[derive(Default)]
struct State {
    failed: Cell<bool>,
    syncing: Cell<bool>,
    segment: Cell<u64>,
    /// Up to here the segment is durable.
    synced: Cell<u64>,
}

impl<D: Disk> Wal<D> {
    /// Recovers the log from `disk`, or begins a new one. Everything that was synced is in what it returns, and
    /// everything in what it returns is durable.
    ///
    /// # Errors
    /// [`StorageError::Corrupt`] when something that was synced is damaged or missing; [`StorageError::Io`].
    pub async fn open(disk: D, config: WalConfig) -> Result<(Self, BTreeMap<GroupId, RecoveredGroup>), StorageError> {
        Self::open_with(disk, config, None).await
    }

    /// The same, with a bug of recovery `planted`, or none.
    pub(crate) async fn open_with(
        disk: D,
        config: WalConfig,
        planted: Option<Sabotage>,
    ) -> Result<(Self, BTreeMap<GroupId, RecoveredGroup>), StorageError> {
        let recovered = recovery::recover(&disk, planted).await?;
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
            reach: 0,
            state: Rc::default(),
            previous: recovered.previous,
            groups: recovered.extents,
            known: recovered.known,
            home: recovered.home,
            frame: FrameWriter::default(),
            packed: false,
            keeps_all: false,
            planted: None,
        };
        wal.begin_segment(number).await?;
        Ok((wal, recovered.groups))
    }

    /// Appends all of `records` in one write: after a power loss, all of them are recovered or none. They are durable
    /// when a [`Wal::sync`] that was called later ends well.
    ///
    /// # Errors
    /// [`StorageError::Discontinuous`] for entries that leave a gap; [`StorageError::Io`]; [`StorageError::Failed`].
    pub async fn write(&mut self, records: &[Record]) -> Result<(), StorageError> {
        if records.is_empty() { Ok(()) } else { self.write_with(records, false).await }
    }

    /// The same, and then [`Wal::sync`], while no other one is under way.
    ///
    /// # Errors
    /// Those of both.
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
            let rule = self.note(record)?;
            // An outdated snapshot changes nothing, so it need not take space.
            if rule != Some(SnapshotRule::Ignore) {
                self.frame.push(&StoredRef::of(record, rule == Some(SnapshotRule::ReplaceLog)));
            }
        }
        self.write_frame(sync).await?;
        guard.disarm();
        Ok(())
    }

    /// Makes everything durable that was written before this call. The future may be awaited at once, or held while
    /// other work (also [`Wal::write`]) goes on; it touches nothing that the log needs meanwhile. At most one may be
    /// under way. Dropping it half-way counts as a failure: its result would be lost, and the disk tells it only once.
    ///
    /// # Errors
    /// [`StorageError::Io`], after which nothing that was not synced before may be believed; [`StorageError::Failed`].
    pub fn sync(&self) -> impl Future<Output = Result<(), StorageError>> + use<D> {
        let (file, state) = (Rc::clone(&self.file), Rc::clone(&self.state));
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

    /// The log is durable up to here.
    pub(crate) fn synced_position(&self) -> LogPosition {
        LogPosition { segment: self.state.segment.get(), offset: self.state.synced.get() }
    }

    /// Records the node's incarnation in the manifest, so that an older `incarnation` file is detected.
    pub(crate) async fn record_incarnation(&mut self, incarnation: u64) -> Result<(), StorageError> {
        let next = Manifest { incarnation, ..self.manifest };
        self.manifest.update(&self.disk, next).await
    }

    /// Plants a bug: from now on a write shares its first sector with what was synced before it.
    pub(crate) fn pack(&mut self) {
        self.packed = true;
    }

    /// Plants a bug: segments that nobody needs stay.
    pub(crate) fn keep_all(&mut self) {
        self.keeps_all = true;
    }

    /// Plants a bug of how a segment begins, or none.
    pub(crate) fn plant(&mut self, bug: Option<Sabotage>) {
        self.planted = bug;
    }

    /// Whether all that was written is durable.
    pub fn is_synced(&self) -> bool {
        self.state.synced.get() == self.current().bytes
    }

    /// The disks by which this node knows other founders of the cluster.
    pub fn known(&self) -> &BTreeMap<NodeId, DiskId> {
        &self.known
    }

    /// The cluster that this disk belongs to, if it was written.
    pub fn home(&self) -> Option<Home> {
        self.home
    }

    /// The groups that keep old segments on disk, once the log takes much more space than what lives in it. A new
    /// [`Record::Snapshot`] of each (also of the same index as its last) lets the log shrink at a later roll, unless
    /// the group has old entries behind it: those have to be appended again.
    pub fn pinning_groups(&self) -> Vec<GroupId> {
        self.pinning(compaction::SEGMENTS_FLOOR)
    }

    /// The same where the disk is short of room: a small log is large, then.
    pub(crate) fn pinning_groups_of_a_small_log(&self) -> Vec<GroupId> {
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

    /// Takes `record` into account; if it is a snapshot, tells what it does to its group's log.
    fn note(&mut self, record: &Record) -> Result<Option<SnapshotRule>, StorageError> {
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

    /// Writes the frame that is ready in `self.frame`. With `sync`, everything up to its end is durable then.
    async fn write_frame(&mut self, sync: bool) -> Result<(), StorageError> {
        let Segment { number, bytes } = self.current();
        let place = Place { segment: number, offset: bytes, synced: self.state.synced.get(), previous: self.previous };
        let crc = self.frame.seal(place, self.packed);
        let end = bytes + self.frame.len();
        if end > self.reach {
            let ahead = self.ahead(end);
            self.frame.pad(ahead);
            self.reach = end + ahead;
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

    /// How many zeros to write behind a frame that ends at `end`, where the file ends too. A large batch gains nothing
    /// from them: its own blocks are many.
    fn ahead(&self, end: u64) -> u64 {
        let most = self.config.segment_bytes / GROWTHS;
        if self.frame.len() * LARGE_SHARE > most { 0 } else { most.min(self.config.segment_bytes.saturating_sub(end)) }
    }

    /// Ends the last segment if a large batch has made it much too long: a restart needs room for a copy of it.
    pub(crate) async fn end_long_segment(&mut self) -> Result<(), StorageError> {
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

    /// Goes on in a new segment.
    async fn roll(&mut self) -> Result<(), StorageError> {
        let Segment { number, bytes } = self.current();
        let name = segment::name(number);
        if self.reach > bytes {
            self.file.set_len(bytes).await.map_err(StorageError::io("cut", &name))?;
        }
        // The name of a later segment says that this one is durable as a whole, so it has to be first.
        if self.planted != Some(Sabotage::CutUnsynced) {
            self.file.sync().await.map_err(StorageError::io("sync", &name))?;
        }
        let spare = self.spare.pop_front();
        let uncut = self.planted == Some(Sabotage::SpareUncut);
        self.reach = spare.filter(|_| !uncut).map_or(0, |oldest| oldest.bytes);
        let spare = spare.map(|oldest| segment::name(oldest.number));
        let unsynced = self.planted == Some(Sabotage::NameUnsynced);
        self.file = Rc::new(create_with(&self.disk, &segment::name(number + 1), spare, unsynced).await?);
        self.begin_segment(number + 1).await
    }

    /// Begins the new, empty segment `number`, which is open as `self.file`: with the hard states of all groups and the
    /// known disks, so that they never keep an older one.
    async fn begin_segment(&mut self, number: u64) -> Result<(), StorageError> {
        self.segments.push_back(Segment { number, bytes: 0 });
        self.state.segment.set(number);
        self.state.synced.set(0);
        self.frame.begin();
        self.frame.push(&StoredRef::Format(format::MANIFEST));
        for (&group, extent) in &mut self.groups {
            if let Some((hard_state, segment)) = &mut extent.hard_state {
                *segment = number;
                if self.planted != Some(Sabotage::TermsLeftBehind) {
                    self.frame.push(&StoredRef::HardState(group, *hard_state));
                }
            }
        }
        for (&node, &disk) in &self.known {
            self.frame.push(&StoredRef::Known(node, disk));
        }
        if let Some(home) = self.home {
            self.frame.push(&StoredRef::Home(home));
        }
        self.write_frame(true).await?;
        self.let_go(SPARE_MAX).await
    }

    /// Gives back at once what nobody needs any more of the log, also what is kept to be written over.
    ///
    /// # Errors
    /// [`StorageError::Io`]; [`StorageError::Failed`]: what was to supersede the rest may not be there.
    pub async fn give_back(&mut self) -> Result<(), StorageError> {
        if self.state.failed.get() {
            return Err(StorageError::Failed);
        }
        if self.is_synced() { self.let_go(0).await } else { Ok(()) }
    }

    /// What the live records supersede can go: everything must be durable at this moment. `spares`: files to keep.
    async fn let_go(&mut self, spares: usize) -> Result<(), StorageError> {
        let current = self.current().number;
        let needed = match self.planted {
            Some(Sabotage::SnapshotLetGo) => compaction::oldest_with_entries(&self.groups),
            _ => compaction::oldest_needed(&self.groups),
        };
        let needed = if self.keeps_all { 0 } else { needed.unwrap_or(current).min(current) };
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

/// Segments that are kept to be written over: groups take snapshots every few segments, and then let go of several.
const SPARE_MAX: usize = 4;

/// In so many steps a segment's file reaches its length, if batches are small.
const GROWTHS: u64 = 16;

/// A batch is large if it takes more than this part of such a step.
const LARGE_SHARE: u64 = 16;

/// Memory kept for the next batch.
const FRAME_MEMORY_MAX: usize = 4 * 1024 * 1024;

fn check_continues(group: GroupId, extent: &Extent, entries: &[super::LogEntry]) -> Result<(), StorageError> {
    let next = extent.next().unwrap_or(LogIndex(1));
    let first = entries[0].index;
    if first == LogIndex(0) || first > next {
        let detail = format!("entry {} where {} is the next", first.0, next.0);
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

/// Marks the log as failed unless the operation that holds it came to a good end (an error, or a dropped future).
struct FailGuard {
    state: Option<Rc<State>>,
}

impl FailGuard {
    fn arm(state: &Rc<State>) -> Self {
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
