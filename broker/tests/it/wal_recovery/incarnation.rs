//! Tests of the incarnation file, which identifies a node's disk and counts its starts.

use warren::storage::Start;

use super::*;

async fn next_incarnation(disk: &TornDisk, node: NodeId, wall_time: Duration) -> Result<u64, StorageError> {
    Ok(next_start(disk, node, Start::first(wall_time, 7, 0)).await?.incarnation)
}

#[test]
fn a_disk_keeps_its_id_until_it_is_wiped() {
    let disk = TornDisk::default();
    let name = |random| run_now(next_start(&disk, NodeId(1), Start::first(Duration::ZERO, random, 0))).unwrap().disk.0;
    assert_eq!([name(7), name(8), name(9)], [7; 3]);
    run_now(disk.remove("incarnation")).unwrap();
    assert_eq!(name(8), 8);
}

#[test]
fn incarnations_are_never_reused_across_power_losses() {
    let disk = TornDisk::default();
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(7);
    let mut last = 0;
    for round in 0..400 {
        disk.cut_power_after(rng.random_range(0..8));
        if let Ok(incarnation) = run_now(next_incarnation(&disk, NodeId(1), Duration::ZERO)) {
            assert!(incarnation > last, "{incarnation} after {last} in round {round}");
            last = incarnation;
        }
        disk.power_loss(&mut rng);
    }
    assert!(last > 20, "too few starts succeeded");
}

#[test]
fn a_new_disk_begins_with_an_incarnation_that_the_old_one_never_had() {
    let day = Duration::from_secs(86_400);
    let mut last = 0;
    for number in 0..3u32 {
        let disk = TornDisk::default();
        for start in 0..50u32 {
            let wall_time = 20_000 * day + number * Duration::from_secs(1) + start * Duration::from_millis(3);
            let incarnation = run_now(next_incarnation(&disk, NodeId(1), wall_time)).unwrap();
            assert!(incarnation > last, "{incarnation} after {last} on disk {number}");
            last = incarnation;
        }
    }
}

#[test]
fn a_data_folder_of_another_node_is_refused() {
    let disk = TornDisk::default();
    assert_eq!(run_now(next_incarnation(&disk, NodeId(1), Duration::ZERO)).unwrap(), 1);
    let error = run_now(next_incarnation(&disk, NodeId(2), Duration::ZERO)).unwrap_err();
    assert!(matches!(error, StorageError::Foreign { node: NodeId(2), owner: NodeId(1) }), "{error}");
    assert_eq!(
        run_now(next_incarnation(&disk, NodeId(1), Duration::ZERO)).unwrap(),
        2,
        "the refused start changes nothing"
    );
}

#[test]
fn a_missing_incarnation_file_is_refused_only_if_a_log_exists() {
    let disk = TornDisk::default();
    assert_eq!(run_now(next_incarnation(&disk, NodeId(1), Duration::ZERO)).unwrap(), 1);
    run_now(disk.remove("incarnation")).unwrap();
    assert_eq!(run_now(next_incarnation(&disk, NodeId(1), Duration::ZERO)).unwrap(), 1, "there was no log yet");
    drop(open(&disk, SMALL).unwrap());
    run_now(disk.remove("incarnation")).unwrap();
    let error = run_now(next_incarnation(&disk, NodeId(1), Duration::ZERO)).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { .. }), "{error}");
}

#[test]
fn two_disks_that_begin_in_the_same_millisecond_have_different_incarnations() {
    let bits = warren::node::Config::new(NodeId(1), "", Default::default()).session_random_bits;
    let time = Duration::from_secs(1_800_000_000);
    let first = |time, random| Start::first(time, random, bits).incarnation;
    assert_ne!(first(time, 7), first(time, 8));
    assert!(first(time, u64::MAX) < first(time + Duration::from_millis(1), 0));
    assert!(first(Duration::MAX, u64::MAX) <= u64::MAX / 2);
}
