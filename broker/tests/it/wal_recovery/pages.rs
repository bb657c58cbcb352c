//! Tests of page file recycling, compaction and recovery.

use std::{
    collections::BTreeMap,
    task::{Context, Waker},
};

use bytes::Bytes;
use warren::{
    platform::{Disk as _, GroupId, LogIndex, NodeId, Term},
    queue::{Command, Message, Operation, QueueState},
    session::Session,
    storage::{HardState, Members, Pages, RecoveredGroup, Snapshot},
};

use super::{run_now, torn_disk::TornDisk};

const MIB: usize = 1 << 20;

/// Writes `count` pages of 1 MiB each and releases them.
fn write_and_release(pages: &Pages<TornDisk>, count: usize) {
    let filled: Vec<_> = (0..count).map(|page| pages.put(vec![page as u8; MIB].into(), Bytes::new())).collect();
    run_now(pages.flush(false)).unwrap();
    drop(filled);
}

#[test]
#[ignore = "second tier: slow"]
fn a_page_relocated_during_a_read_is_not_overwritten() {
    let disk = TornDisk::default();
    let pages = run_now(Pages::recover(disk.clone(), &BTreeMap::new())).unwrap();
    let contents = Bytes::from_static(b"the one message that nobody acks");
    let page = pages.put(contents.clone(), Bytes::new());
    write_and_release(&pages, 17);
    let mut reading = Box::pin(pages.read(&page));
    disk.hold_reads(true);
    assert!(reading.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
    disk.hold_reads(false);
    run_now(pages.gather(1)).unwrap();
    for _ in 0..4 {
        write_and_release(&pages, 17);
        run_now(pages.sweep()).unwrap();
    }
    assert_eq!(run_now(reading).unwrap(), contents);
    assert_eq!(run_now(pages.read(&page)).unwrap(), contents);
}

#[test]
fn small_pages_move_only_if_that_frees_sectors() {
    let pages = run_now(Pages::recover(TornDisk::default(), &BTreeMap::new())).unwrap().with_files_of(64 << 10);
    let mut kept: Vec<_> = (0..100u8).map(|page| pages.put(vec![page; 100].into(), Bytes::new())).collect();
    run_now(pages.flush(false)).unwrap();
    run_now(pages.gather(1)).unwrap();
    assert_eq!(pages.unwritten_bytes(), 0, "each would take a sector again");
    kept = kept.into_iter().step_by(16).collect();
    run_now(pages.gather(1)).unwrap();
    assert_eq!(pages.unwritten_bytes(), 100 * (kept.len() as u64 - 1), "all but the one in the newest file");
}

#[test]
#[ignore = "second tier: slow"]
fn unused_files_are_recycled_and_do_not_accumulate() {
    let disk = TornDisk::default();
    let pages = run_now(Pages::recover(disk.clone(), &BTreeMap::new())).unwrap();
    let mut first = BTreeMap::new();
    for round in 0..20 {
        write_and_release(&pages, 17);
        run_now(pages.sweep()).unwrap();
        let names = run_now(disk.list()).unwrap();
        assert!(names.len() <= 6, "{names:?}");
        first.insert(round, names[0].clone());
    }
    assert_ne!(first[&1], first[&19], "the oldest files have new names");
}

#[test]
fn a_queue_of_many_pages_is_the_same_after_a_restart() {
    let disk = TornDisk::default();
    let pages = run_now(Pages::recover(disk.clone(), &BTreeMap::new())).unwrap().with_files_of(64 << 10);
    let mut state = QueueState::default();
    let session = Session { node: NodeId(1), incarnation: 1 };
    for first in 1..=301u64 {
        let message = Message { body: first.to_le_bytes().to_vec().into(), ..Message::default() };
        state.apply(&Command { session, first, operations: vec![Operation::Publish { channel: 1, message }] });
        state.page_out(0, &mut |contents, index| pages.put(contents, index));
    }
    run_now(pages.flush(false)).unwrap();
    let data = state.snapshot();
    let snapshot = Snapshot { index: LogIndex(1), term: Term(1), members: Members::default(), data: data.clone() };
    let group = RecoveredGroup { snapshot: Some(snapshot), hard_state: HardState::default(), entries: Vec::new() };
    let again = run_now(Pages::recover(disk, &[(GroupId(2), group)].into())).unwrap();
    let restored = QueueState::restore_with(&data, |place| again.recall(place)).unwrap();
    assert_eq!((restored.ready_count(), restored.state_hash()), (301, state.state_hash()));
}
