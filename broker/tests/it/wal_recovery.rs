//! Tests of log recovery after a power loss. Recovery must return all fsynced data, followed by a prefix of the later
//! batches, and nothing that was never written.
//!
//! A corrupt byte in fsynced data is an error if a later frame records that the data was fsynced, or if a later segment
//! exists. In the last frames of the log, corruption is indistinguishable from a torn write and is truncated; see
//! `corruption_in_the_last_frame_is_truncated_like_a_torn_write`.

mod incarnation;
mod pages;
mod reclaim;
mod torn_disk;

use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    pin::pin,
    task::{Context, Poll, Waker},
    time::Duration,
};

use bytes::Bytes;
use proptest::prelude::*;
use rand::{RngExt, SeedableRng, rngs::Xoshiro256PlusPlus};
use torn_disk::{BLOCK, SECTOR, TornDisk};
use warren::{
    platform::{Disk, GroupId, LogIndex, NodeId, Term},
    storage::{
        DiskId, EntryKind, HardState, LogEntry, Members, Record, RecoveredGroup, Snapshot, StorageError, Wal,
        WalConfig, next_start,
    },
};

type Groups = BTreeMap<GroupId, RecoveredGroup>;

/// A configuration whose segments hold about five frames.
const SMALL: WalConfig = WalConfig { segment_bytes: 5 * BLOCK as u64 };
const LARGE: WalConfig = WalConfig { segment_bytes: 1 << 20 };

/// Polls `future` once and returns its output. Operations on the test disk complete immediately.
fn run_now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => unreachable!("the test disk answers at once"),
    }
}

fn open(disk: &TornDisk, config: WalConfig) -> Result<(Wal<TornDisk>, Groups), StorageError> {
    run_now(Wal::open(disk.clone(), config))
}

fn entry(index: u64, term: u64, data: &[u8]) -> LogEntry {
    let data = Bytes::copy_from_slice(data);
    LogEntry { index: LogIndex(index), term: Term(term), kind: EntryKind::Command, data }
}

fn append(index: u64) -> Record {
    Record::Append(GroupId(2), vec![entry(index, 1, b"some command of some length")])
}

fn snapshot(group: u64, index: u64, term: u64, data: &[u8]) -> Record {
    let members = Members { voters: vec![NodeId(1)], learners: Vec::new() };
    let data = Bytes::copy_from_slice(data);
    Record::Snapshot(GroupId(group), Snapshot { index: LogIndex(index), term: Term(term), members, data })
}

/// Applies `record` to a reference model of the recovered state.
fn apply(groups: &mut Groups, record: &Record) {
    let empty = || RecoveredGroup { hard_state: HardState::default(), snapshot: None, entries: Vec::new() };
    match record {
        Record::Append(group, entries) => {
            let group = groups.entry(*group).or_insert_with(empty);
            group.entries.retain(|entry| entry.index < entries[0].index);
            group.entries.extend(entries.iter().cloned());
        }
        Record::HardState(group, hard_state) => groups.entry(*group).or_insert_with(empty).hard_state = *hard_state,
        Record::Snapshot(group, snapshot) => {
            let group = groups.entry(*group).or_insert_with(empty);
            let present = group.snapshot.as_ref().map(|present| (present.index, present.term));
            if present.is_some_and(|(index, _)| snapshot.index < index) {
                return;
            }
            let here = (snapshot.index, snapshot.term);
            let matches = present == Some(here) || group.entries.iter().any(|entry| (entry.index, entry.term) == here);
            group.entries.retain(|entry| matches && entry.index > snapshot.index);
            group.snapshot = Some(snapshot.clone());
        }
        Record::Forget(group) => drop(groups.remove(group)),
        Record::Known(..) | Record::Home(_) | Record::Format(_) => {}
    }
}

/// Generates a random record that a Raft node could write in the state `groups`.
fn random_record(groups: &Groups, rng: &mut Xoshiro256PlusPlus) -> Record {
    let group = GroupId(rng.random_range(1..4));
    let known = groups.get(&group);
    let base = known.and_then(|known| known.snapshot.as_ref()).map_or((0, 0), |base| (base.index.0, base.term.0));
    let entries: &[LogEntry] = known.map_or(&[], |known| &known.entries);
    let last = entries.last().map_or(base, |last| (last.index.0, last.term.0));
    match rng.random_range(0..20) {
        0..10 => {
            let first = if rng.random_bool(0.2) { rng.random_range(base.0 + 1..=last.0 + 1) } else { last.0 + 1 };
            let term = last.1 + rng.random_range(0..2);
            // Some entries span several blocks, so that segments differ in length.
            let bytes_max = if rng.random_bool(0.1) { 3 * BLOCK } else { 90 };
            let data = vec![rng.random(); rng.random_range(0..bytes_max)];
            let count = rng.random_range(1..4);
            Record::Append(group, (first..first + count).map(|index| entry(index, term, &data)).collect())
        }
        10..14 => {
            let vote = rng.random_bool(0.5).then_some(NodeId(2));
            let hard_state = HardState { term: Term(last.1), vote, commit: LogIndex(last.0), whole: true };
            Record::HardState(group, hard_state)
        }
        14..16 => match entries.get(rng.random_range(0..entries.len().max(1))) {
            Some(at) => snapshot(group.0, at.index.0, at.term.0, b"taken here"),
            None => snapshot(group.0, base.0, base.1, b"taken again"),
        },
        16 => snapshot(group.0, last.0 + rng.random_range(1..5), last.1 + 1, b"from the leader"),
        // A snapshot that conflicts with the log or is outdated.
        17 => snapshot(group.0, rng.random_range(1..=last.0 + 1), last.1 + 1, b"from a newer leader"),
        18 if rng.random_bool(0.3) => Record::Forget(group),
        _ => Record::HardState(
            group,
            HardState { term: Term(last.1 + 1), vote: None, commit: LogIndex(last.0), whole: true },
        ),
    }
}

/// A log on a test disk, with all states that recovery is allowed to return.
struct CrashTest {
    disk: TornDisk,
    /// Small or large segments. Only large segments exercise file preallocation.
    config: WalConfig,
    rng: Xoshiro256PlusPlus,
    /// The state found by the last recovery, followed by the state after each later batch.
    states: Vec<Groups>,
    /// The number of batches fsynced since the last recovery.
    synced: usize,
}

impl CrashTest {
    fn new(seed: u64) -> Self {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let config = if rng.random_bool(0.3) { LARGE } else { SMALL };
        Self { disk: TornDisk::default(), config, rng, states: vec![Groups::new()], synced: 0 }
    }

    /// Opens the log, with random power losses during recovery, and checks the recovered state.
    fn recover(&mut self) -> Wal<TornDisk> {
        while self.rng.random_bool(0.5) {
            self.disk.cut_power_after(self.rng.random_range(0..12));
            if let Err(error) = open(&self.disk, self.config).map(drop) {
                assert!(matches!(error, StorageError::Io { .. }), "a power loss is no corruption: {error}");
            }
            self.disk.power_loss(&mut self.rng);
        }
        let (wal, found) = open(&self.disk, self.config).expect("a power loss never makes a log unreadable");
        let at = (self.synced..self.states.len()).rev().find(|&batch| self.states[batch] == found);
        assert!(
            at.is_some(),
            "neither synced nor any later state: {found:#?}\nsynced: {:#?}",
            self.states[self.synced]
        );
        self.states = vec![found];
        self.synced = 0;
        wal
    }

    /// Writes and fsyncs random batches until the power fails after `steps` disk operations.
    fn write_until_power_loss(&mut self, mut wal: Wal<TornDisk>, steps: u64) {
        self.disk.cut_power_after(steps);
        loop {
            let mut state = self.states.last().expect("never empty").clone();
            let mut batch: Vec<Record> = Vec::new();
            if self.rng.random_bool(0.1) {
                batch.extend(wal.pinning_groups().into_iter().filter_map(|group| {
                    state[&group].snapshot.clone().map(|snapshot| Record::Snapshot(group, snapshot))
                }));
            }
            for _ in 0..self.rng.random_range(1..4) {
                let mut after = state.clone();
                batch.iter().for_each(|record| apply(&mut after, record));
                batch.push(random_record(&after, &mut self.rng));
            }
            batch.iter().for_each(|record| apply(&mut state, record));
            // The batch may survive even if the write returns an error.
            self.states.push(state);
            let at_once = self.rng.random_bool(0.2);
            let written = if at_once { run_now(wal.write_and_sync(&batch)) } else { run_now(wal.write(&batch)) };
            if written.is_err() {
                break;
            }
            if at_once || self.rng.random_bool(0.3) {
                let written = self.states.len() - 1;
                if !at_once && run_now(wal.sync()).is_err() {
                    break;
                }
                assert!(wal.is_synced());
                self.synced = written;
            }
        }
        assert!(
            matches!(run_now(wal.write(&[append(1)])), Err(StorageError::Failed)),
            "a failed log takes nothing more"
        );
        assert!(matches!(run_now(wal.sync()), Err(StorageError::Failed)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 400, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    #[ignore = "second tier: slow"]
    fn after_any_power_losses_everything_synced_is_there_and_the_rest_is_a_prefix(
        seed: u64,
        lives in proptest::collection::vec(1_u64..60, 1..6),
    ) {
        let mut bench = CrashTest::new(seed);
        for steps in lives {
            let wal = bench.recover();
            bench.write_until_power_loss(wal, steps);
            bench.disk.power_loss(&mut bench.rng);
        }
        bench.recover();
    }

    #[test]
    #[ignore = "second tier: slow"]
    fn recovery_makes_page_cache_data_durable(seed: u64, steps in 1_u64..40) {
        let mut bench = CrashTest::new(seed);
        let wal = bench.recover();
        bench.write_until_power_loss(wal, steps);
        bench.disk.cut_power_after(u64::MAX);
        // Only the process crashed, so unsynced data is still in the page cache. A later power loss could lose it.
        let found = open(&bench.disk, bench.config).expect("nothing is damaged").1;
        bench.disk.power_loss(&mut bench.rng);
        prop_assert_eq!(open(&bench.disk, bench.config).expect("nothing is damaged").1, found);
    }
}

/// Returns a disk with three individually fsynced entries, and the name of their segment.
fn three_synced_entries() -> (TornDisk, String) {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    for index in 1..=3 {
        run_now(wal.write(&[append(index)])).unwrap();
        run_now(wal.sync()).unwrap();
    }
    (disk, "wal-0000000001".to_owned())
}

/// Returns the byte range of each frame in a segment, excluding the zero padding between frames.
fn frames(content: &[u8]) -> Vec<std::ops::Range<usize>> {
    let begins = (0..content.len()).step_by(BLOCK).filter(|begin| content[*begin..].starts_with(b"WRN2"));
    let length = |begin: usize| u32::from_le_bytes(content[begin + 4..][..4].try_into().unwrap()) as usize;
    begins.map(|begin| begin..begin + 40 + length(begin)).collect()
}

fn last_index(groups: &Groups) -> u64 {
    groups[&GroupId(2)].entries.last().map_or(0, |entry| entry.index.0)
}

#[test]
fn corruption_before_the_last_frame_is_refused() {
    let (disk, file) = three_synced_entries();
    let content = disk.content(&file);
    let frames = frames(&content);
    assert_eq!(frames.len(), 4, "the segment's first one, and three entries");
    // The last frame records that all earlier frames were fsynced.
    for at in frames[..3].iter().cloned().flatten() {
        let mut flipped = content.clone();
        flipped[at] ^= 0x10;
        let copy = disk.copy();
        copy.damage(&file, flipped);
        let error = open(&copy, LARGE).err().unwrap_or_else(|| panic!("byte {at} was flipped without being detected"));
        assert!(matches!(error, StorageError::Corrupt { .. }), "byte {at}: {error}");
    }
}

#[test]
fn a_flipped_byte_in_an_earlier_segment_is_refused() {
    let (disk, file) = three_synced_entries();
    // A restart begins a second segment.
    drop(open(&disk, LARGE).unwrap());
    let content = disk.content(&file);
    for at in frames(&content).into_iter().flatten() {
        let mut flipped = content.clone();
        flipped[at] ^= 1;
        let copy = disk.copy();
        copy.damage(&file, flipped);
        assert!(
            matches!(open(&copy, LARGE), Err(StorageError::Corrupt { .. })),
            "byte {at} was flipped without being detected"
        );
    }
    let whole_frames_missing = [Vec::new(), content[..40].to_vec()];
    for cut in whole_frames_missing {
        disk.damage(&file, cut);
        assert!(matches!(open(&disk, LARGE), Err(StorageError::Corrupt { .. })));
    }
}

#[test]
fn corruption_in_the_last_frame_is_truncated_like_a_torn_write() {
    let (disk, file) = three_synced_entries();
    let mut content = disk.content(&file);
    let last = frames(&content).last().unwrap().end - 1;
    content[last] ^= 1;
    disk.damage(&file, content);
    assert_eq!(last_index(&open(&disk, LARGE).unwrap().1), 2);
}

#[test]
fn a_torn_write_does_not_damage_synced_data() {
    for seed in 0..50 {
        let (disk, _) = three_synced_entries();
        let (mut wal, _) = open(&disk, LARGE).unwrap();
        run_now(wal.write(&[append(4)])).unwrap();
        run_now(wal.sync()).unwrap();
        run_now(wal.write(&[append(5)])).unwrap();
        disk.power_loss(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
        let last = last_index(&open(&disk, LARGE).expect("nothing that was synced is damaged").1);
        assert!(last >= 4, "entry {last} is the last one with seed {seed}");
    }
}

#[test]
fn an_interrupted_rename_that_leaves_both_names_loses_nothing() {
    let disk = TornDisk::default();
    for round in 1..=3 {
        let (mut wal, _) = open(&disk, LARGE).unwrap();
        run_now(wal.write(&[append(round)])).unwrap();
        run_now(wal.sync()).unwrap();
        let last = run_now(disk.list()).unwrap().pop().expect("there is a log");
        disk.link(&last, &format!("{last}.new"));
        // Cut the power at each step of recovery in turn, until recovery completes.
        for steps in 0..20 {
            disk.cut_power_after(steps);
            drop(open(&disk, LARGE));
            disk.power_loss(&mut Xoshiro256PlusPlus::seed_from_u64(round * 100 + steps));
        }
        assert_eq!(last_index(&open(&disk, LARGE).expect("what was synced is whole").1), round);
    }
}

#[test]
fn a_missing_segment_is_refused_by_name() {
    let (disk, _) = three_synced_entries();
    drop(open(&disk, LARGE).unwrap());
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    run_now(wal.write(&[append(4)])).unwrap();
    run_now(wal.sync()).unwrap();
    run_now(disk.remove("wal-0000000002")).unwrap();
    let error = open(&disk, LARGE).err().expect("a segment is missing").to_string();
    assert!(error.contains("wal-0000000002") && error.contains("missing"), "{error}");
}

#[test]
fn a_valid_frame_after_a_hole_is_discarded_without_an_error() {
    let (disk, file) = three_synced_entries();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    let second = "wal-0000000002";
    run_now(wal.write(&[append(4)])).unwrap();
    let last_frame = || frames(&disk.content(second)).pop().expect("each segment begins with one");
    let from = last_frame().end.next_multiple_of(SECTOR);
    // This batch is long enough to start in a separate sector.
    run_now(wal.write(&[append(5), append(6)])).unwrap();
    run_now(wal.write(&[append(7)])).unwrap();
    drop(wal);
    disk.power_loss_with_hole(second, from);
    assert!(last_frame().start >= from, "the writes behind the hole survived");
    assert!(!disk.content(&file).is_empty());
    let (mut wal, found) = open(&disk, LARGE).unwrap();
    assert_eq!(last_index(&found), 3);
    run_now(wal.write(&[append(4)])).unwrap();
    run_now(wal.sync()).unwrap();
    assert_eq!(last_index(&open(&disk, LARGE).unwrap().1), 4);
}

#[test]
fn data_recovered_after_a_failed_fsync_is_durable() {
    let (disk, _) = three_synced_entries();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    run_now(wal.write(&[append(4)])).unwrap();
    disk.fail_syncs(true);
    assert!(matches!(run_now(wal.sync()), Err(StorageError::Io { .. })));
    assert!(matches!(run_now(wal.write(&[append(5)])), Err(StorageError::Failed)));
    disk.fail_syncs(false);
    // After the failed fsync, the page cache still holds entry 4, marked clean. Recovery may return it only after
    // making it durable.
    let found = open(&disk, LARGE).unwrap().1;
    disk.power_loss(&mut Xoshiro256PlusPlus::seed_from_u64(1));
    assert_eq!(open(&disk, LARGE).unwrap().1, found);
}

#[test]
fn an_fsync_covers_only_earlier_writes() {
    let (disk, _) = three_synced_entries();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    run_now(wal.write(&[append(4)])).unwrap();
    disk.hold_syncs(true);
    let mut sync = Box::pin(wal.sync());
    let mut context = Context::from_waker(Waker::noop());
    assert!(sync.as_mut().poll(&mut context).is_pending());
    run_now(wal.write(&[append(5)])).unwrap();
    disk.hold_syncs(false);
    assert!(matches!(sync.as_mut().poll(&mut context), Poll::Ready(Ok(()))));
    assert!(!wal.is_synced(), "entry 5 came after");
    run_now(wal.sync()).unwrap();
    assert!(wal.is_synced());
    assert_eq!(last_index(&open(&disk, LARGE).unwrap().1), 5);
}

#[test]
fn a_sync_that_is_dropped_half_way_closes_the_log() {
    let (disk, _) = three_synced_entries();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    run_now(wal.write(&[append(4)])).unwrap();
    disk.hold_syncs(true);
    let mut sync = Box::pin(wal.sync());
    assert!(sync.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    drop(sync);
    assert!(matches!(run_now(wal.write(&[append(5)])), Err(StorageError::Failed)));
}

#[test]
fn entries_that_leave_a_gap_are_refused() {
    let (disk, _) = three_synced_entries();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    let error = run_now(wal.write(&[append(5)])).expect_err("entry 4 is missing");
    assert!(matches!(error, StorageError::Discontinuous { group: GroupId(2), .. }), "{error}");
}

#[test]
fn an_idle_group_does_not_keep_old_segments_once_it_takes_its_snapshot_again() {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    run_now(wal.write(&[snapshot(3, 7, 1, b"idle")])).unwrap();
    for index in 1..400 {
        run_now(wal.write(&[append(index), snapshot(2, index, 1, b"busy")])).unwrap();
        let again: Vec<Record> = wal.pinning_groups().iter().map(|group| snapshot(group.0, 7, 1, b"idle")).collect();
        if !again.is_empty() {
            assert_eq!(again, [snapshot(3, 7, 1, b"idle")]);
            run_now(wal.write(&again)).unwrap();
        }
    }
    assert!(wal.bytes() < 8 * SMALL.segment_bytes, "{} bytes", wal.bytes());
    run_now(wal.sync()).unwrap();
    let found = open(&disk, SMALL).unwrap().1;
    assert_eq!(found[&GroupId(2)].snapshot.as_ref().unwrap().index, LogIndex(399));
    assert_eq!(found[&GroupId(3)].snapshot.as_ref().unwrap().data, "idle");
}

#[test]
fn a_recycled_segment_ignores_its_old_contents() {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    let mut reused = 0;
    for index in 1..200 {
        // Vary the entry size, so that a recycled file can be longer than its new contents.
        let data = vec![7; index as usize % 5 * BLOCK];
        let append = Record::Append(GroupId(2), vec![entry(index, 1, &data)]);
        run_now(wal.write(&[append, snapshot(2, index, 1, b"state")])).unwrap();
        run_now(wal.sync()).unwrap();
        let last = run_now(disk.list()).unwrap().pop().expect("there is a log");
        let content = disk.content(&last);
        // Each frame stores its segment number at byte offset 16.
        let of = |begin: usize| u64::from_le_bytes(content[begin + 16..][..8].try_into().unwrap());
        let segments: Vec<u64> = frames(&content).into_iter().map(|frame| of(frame.start)).collect();
        reused += u64::from(segments.iter().any(|segment| *segment != segments[0]));
        if index % 7 == 0 {
            let copy = disk.copy();
            assert_eq!(open(&copy, SMALL).unwrap().1[&GroupId(2)].snapshot.as_ref().unwrap().index, LogIndex(index));
        }
    }
    assert!(reused > 50, "the last segment was an older one's file {reused} times");
    assert!(run_now(disk.list()).unwrap().len() < 10);
}

#[test]
fn files_are_preallocated_in_steps_up_to_the_segment_size() {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, LARGE).unwrap();
    let mut lengths = BTreeSet::new();
    for index in 1..=100 {
        run_now(wal.write(&[append(index)])).unwrap();
        run_now(wal.sync()).unwrap();
        lengths.insert(disk.content("wal-0000000001").len());
    }
    assert!((2..10).contains(&lengths.len()), "{lengths:?}");
    // A large batch extends the file only by its own size, without preallocation.
    let before = frames(&disk.content("wal-0000000001")).len();
    let large = vec![7; 300_000];
    run_now(wal.write(&[Record::Append(GroupId(2), vec![entry(101, 1, &large)])])).unwrap();
    let content = disk.content("wal-0000000001");
    assert_eq!(frames(&content).len(), before + 1);
    assert_eq!(frames(&content)[before].end.next_multiple_of(BLOCK), content.len());
    for index in 102..400 {
        run_now(wal.write(&[append(index)])).unwrap();
    }
    run_now(wal.sync()).unwrap();
    let files = run_now(disk.list()).unwrap();
    assert!(files.len() > 1, "{files:?}");
    assert!(files.iter().all(|file| disk.content(file).len() <= LARGE.segment_bytes as usize), "{files:?}");
    assert_eq!(last_index(&open(&disk, LARGE).unwrap().1), 399);
}

#[test]
fn known_disks_outlive_the_segments_that_they_were_written_to() {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    run_now(wal.write(&[Record::Known(NodeId(2), DiskId(22))])).unwrap();
    for index in 1..200 {
        let data = vec![0; 100].into();
        let snapshot = Snapshot { index: LogIndex(index), term: Term(1), members: Members::default(), data };
        run_now(wal.write(&[Record::Snapshot(GroupId(3), snapshot)])).unwrap();
    }
    run_now(wal.sync()).unwrap();
    drop(wal);
    assert!(
        !run_now(disk.list()).unwrap().iter().any(|name| name.ends_with("-0000000001")),
        "the first segment is gone"
    );
    let (wal, _) = open(&disk, SMALL).unwrap();
    assert_eq!(wal.known().get(&NodeId(2)), Some(&DiskId(22)));
}

#[test]
fn a_log_in_a_newer_format_is_refused() {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    run_now(wal.write(&[Record::Format(3), append(1)])).unwrap();
    run_now(wal.sync()).unwrap();
    drop(wal);
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    run_now(wal.write(&[Record::Format(200)])).unwrap();
    run_now(wal.sync()).unwrap();
    drop(wal);
    assert!(matches!(open(&disk, SMALL), Err(StorageError::Later(200))));
}
