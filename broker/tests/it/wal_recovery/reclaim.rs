//! Tests of reclaiming log segments when disk space is low.

use super::*;

/// Returns a log with `entries` fsynced entries, about five per segment.
fn filled_log(entries: u64) -> (TornDisk, Wal<TornDisk>) {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    for index in 1..=entries {
        run_now(wal.write_and_sync(&[append(index)])).unwrap();
    }
    (disk, wal)
}

#[test]
fn segments_covered_by_a_durable_snapshot_are_reclaimed_immediately() {
    let (disk, mut wal) = filled_log(33);
    let before = wal.bytes();
    run_now(wal.write_and_sync(&[snapshot(2, 33, 1, b"state")])).unwrap();
    run_now(wal.give_back()).unwrap();
    assert!(wal.bytes() < before / 2, "{} of {before} bytes", wal.bytes());
    assert_eq!(open(&disk, SMALL).unwrap().1[&GroupId(2)].snapshot.as_ref().unwrap().index, LogIndex(33));
}

#[test]
fn no_segment_is_reclaimed_after_a_failed_snapshot_write() {
    for entries in 30..36 {
        let (disk, mut wal) = filled_log(entries);
        disk.fail_syncs(true);
        run_now(wal.write_and_sync(&[snapshot(2, entries, 1, b"state")])).unwrap_err();
        assert!(matches!(run_now(wal.give_back()), Err(StorageError::Failed)));
        disk.fail_syncs(false);
        disk.power_loss(&mut Xoshiro256PlusPlus::seed_from_u64(entries));
        assert_eq!(last_index(&open(&disk, SMALL).unwrap().1), entries);
    }
}
