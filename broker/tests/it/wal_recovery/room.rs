//! Tests of reclaiming log segments when disk space is low.

use super::*;

/// Returns a log with `entries` fsynced entries, about five per segment.
fn filled(entries: u64) -> (TornDisk, Wal<TornDisk>) {
    let disk = TornDisk::default();
    let (mut wal, _) = open(&disk, SMALL).unwrap();
    for index in 1..=entries {
        now(wal.write_and_sync(&[append(index)])).unwrap();
    }
    (disk, wal)
}

#[test]
fn what_a_durable_snapshot_supersedes_goes_at_once() {
    let (disk, mut wal) = filled(33);
    let before = wal.bytes();
    now(wal.write_and_sync(&[snapshot(2, 33, 1, b"state")])).unwrap();
    now(wal.give_back()).unwrap();
    assert!(wal.bytes() < before / 2, "{} of {before} bytes", wal.bytes());
    assert_eq!(open(&disk, SMALL).unwrap().1[&GroupId(2)].snapshot.as_ref().unwrap().index, LogIndex(33));
}

#[test]
fn nothing_goes_for_the_sake_of_a_snapshot_that_failed() {
    for entries in 30..36 {
        let (disk, mut wal) = filled(entries);
        disk.fail_syncs(true);
        now(wal.write_and_sync(&[snapshot(2, entries, 1, b"state")])).unwrap_err();
        assert!(matches!(now(wal.give_back()), Err(StorageError::Failed)));
        disk.fail_syncs(false);
        disk.power_loss(&mut Xoshiro256PlusPlus::seed_from_u64(entries));
        assert_eq!(last_index(&open(&disk, SMALL).unwrap().1), entries);
    }
}
