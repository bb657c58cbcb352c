//! A node must refuse to start on a folder that has lost data, and must recover from an incarnation number that is too
//! low.

use std::time::Duration;

use warren::{
    node::{self, Config, NodeError},
    platform::{Disk, File, NodeId, OpenMode, Platform},
    routing::MetaOperation,
};

use crate::{
    cluster::{NODES, Process, simulate},
    memory::{MemoryDisk, MemoryPlatform, World},
};

type Ended = tokio::sync::oneshot::Receiver<String>;

/// Starts a node. Starts with different values of `draws` get different random numbers.
async fn start(world: &World, node: NodeId, disk: &MemoryDisk, draws: u32) -> Result<(Process, Ended), NodeError> {
    let peers = NODES.into_iter().map(|node| (node, format!("{node}:25672"))).collect();
    let platform = MemoryPlatform::new(node, world.clone(), disk.clone());
    (0..draws).for_each(|_| _ = platform.random());
    let (cluster, driver) = node::join(platform.clone(), &Config::new(node, format!("{node}:5672"), peers)).await?;
    let (end, ended) = tokio::sync::oneshot::channel();
    platform.spawn("driver", async move { drop(end.send(driver.run().await.to_string())) });
    Ok((Process { platform, cluster }, ended))
}

/// A running cluster with a queue. Returns the third node and its disk.
async fn third_node(world: &World) -> (Process, MemoryDisk) {
    let disk = MemoryDisk::default();
    for node in &NODES[..2] {
        start(world, *node, &MemoryDisk::default(), 0).await.expect("an empty folder");
    }
    let (third, _) = start(world, NODES[2], &disk, 0).await.expect("an empty folder");
    third.declare("orders").await;
    (third, disk)
}

async fn restart(world: &World, process: Process, disk: &MemoryDisk, draws: u32) -> Process {
    process.kill();
    let (process, _) = start(world, NODES[2], disk, draws).await.expect("the folder is intact");
    process.cluster.change_meta(MetaOperation::Barrier).await;
    process
}

async fn copy_file(from: &MemoryDisk, to: &MemoryDisk, name: &str) {
    let bytes = from.open(name, OpenMode::Existing).await.unwrap().read_at(0, 1 << 30).await.unwrap();
    let file = to.open(name, OpenMode::CreateIfMissing).await.unwrap();
    file.set_len(0).await.unwrap();
    file.write_at(0, &bytes).await.unwrap();
}

pub(super) async fn copy(disk: &MemoryDisk) -> MemoryDisk {
    let copy = MemoryDisk::default();
    for name in disk.list().await.unwrap() {
        copy_file(disk, &copy, &name).await;
    }
    copy
}

async fn assert_refused(disk: &MemoryDisk, file: &str) {
    let before = disk.list().await.unwrap();
    let refusal = start(&World::default(), NODES[2], disk, 0).await.err().expect(file).to_string();
    assert!(refusal.starts_with(file), "{file}: {refusal}");
    assert_eq!(disk.list().await.unwrap(), before);
}

#[test]
fn a_missing_emptied_or_older_file_is_refused_by_name_and_nothing_is_deleted() {
    simulate(async {
        let world = World::default();
        let (third, disk) = third_node(&world).await;
        let older = copy(&disk).await;
        let third = restart(&world, third, &disk, 1).await;
        restart(&world, third, &disk, 2).await.kill();
        // The `peers` file, which holds the peers' log positions, is not required to start.
        disk.remove("peers").await.unwrap();
        let names = disk.list().await.unwrap();
        assert_eq!(names, ["incarnation", "manifest", "wal-0000000001", "wal-0000000002", "wal-0000000003"]);
        for name in &names {
            let damaged = copy(&disk).await;
            damaged.open(name, OpenMode::Existing).await.unwrap().set_len(0).await.unwrap();
            assert_refused(&damaged, name).await;
            damaged.remove(name).await.unwrap();
            assert_refused(&damaged, name).await;
        }
        for name in &names[..2] {
            let damaged = copy(&disk).await;
            copy_file(&older, &damaged, name).await;
            assert_refused(&damaged, name).await;
        }
        for name in &names[2..] {
            disk.remove(name).await.unwrap();
        }
        assert_refused(&disk, "wal-0000000001").await;
        disk.remove("manifest").await.unwrap();
        assert_refused(&disk, "manifest").await;
    });
}

#[test]
fn a_node_on_an_older_copy_of_its_folder_stops_and_does_not_start_again() {
    simulate(async {
        let world = World::default();
        let (third, disk) = third_node(&world).await;
        let older = copy(&disk).await;
        restart(&world, third, &disk, 1).await.kill();
        assert_stops_permanently(&world, &older).await;
    });
}

#[test]
fn a_copy_from_the_latest_run_is_detected_by_peers_that_have_restarted_since() {
    simulate(async {
        let world = World::default();
        let disks = NODES.map(|_| MemoryDisk::default());
        let mut nodes = Vec::new();
        for (node, disk) in NODES.into_iter().zip(&disks) {
            nodes.push(start(&world, node, disk, 0).await.expect("an empty folder").0);
        }
        nodes[2].declare("orders").await;
        let older = copy(&disks[2]).await;
        nodes[2].declare("invoices").await;
        nodes[0].platform.sleep(Duration::from_secs(1)).await;
        nodes.iter().for_each(Process::kill);
        start(&world, NODES[0], &disks[0], 1).await.expect("the folder is intact");
        assert_stops_permanently(&world, &older).await;
    });
}

async fn start_all(world: &World, disks: &[MemoryDisk], draws: u32) -> Vec<Process> {
    let mut nodes = Vec::new();
    for (node, disk) in NODES.into_iter().zip(disks) {
        nodes.push(start(world, node, disk, draws).await.expect("the files belong together").0);
    }
    nodes
}

/// Runs the first nodes on `disks`, declares `queue`, and kills them.
async fn run_and_declare(world: &World, disks: &[MemoryDisk], draws: u32, queue: &str) {
    let nodes = start_all(world, disks, draws).await;
    nodes[0].declare(queue).await;
    nodes[0].platform.sleep(Duration::from_secs(1)).await;
    nodes.iter().for_each(Process::kill);
}

/// Copies of three folders. The first `older` of them lack the queue `invoices`.
async fn copies_of_two_ages(world: &World, older: usize) -> [MemoryDisk; 3] {
    let mut disks = NODES.map(|_| MemoryDisk::default());
    let nodes = start_all(world, &disks, 0).await;
    nodes[2].declare("orders").await;
    nodes[0].platform.sleep(Duration::from_secs(2)).await;
    for disk in &mut disks[..older] {
        *disk = copy(disk).await;
    }
    nodes[2].declare("invoices").await;
    nodes[0].platform.sleep(Duration::from_secs(1)).await;
    nodes.iter().for_each(Process::kill);
    disks
}

#[test]
fn a_restored_majority_is_detected_after_it_has_written_past_the_lost_position() {
    simulate(async {
        let world = World::default();
        let disks = copies_of_two_ages(&world, 2).await;
        run_and_declare(&world, &disks[..2], 1, "refunds").await;
        start_all(&world, &disks, 2).await[2].platform.sleep(Duration::from_secs(10)).await;
        for (disk, is_restored) in disks.iter().zip([true, true, false]) {
            assert_eq!(disk.list().await.unwrap().contains(&"rolled-back".to_owned()), is_restored);
        }
    });
}

#[test]
fn a_node_stops_when_its_leader_contradicts_a_committed_entry() {
    simulate(async {
        let world = World::default();
        let disks = copies_of_two_ages(&world, 2).await;
        disks[2].remove("peers").await.unwrap();
        start_all(&world, &disks[..2], 1).await[0].declare("refunds").await;
        let (newer, ended) = start(&world, NODES[2], &disks[2], 1).await.expect("the folder is intact");
        tokio::select! {
            biased;
            reason = ended => assert!(reason.unwrap().starts_with("the cluster's log is damaged")),
            () = newer.platform.sleep(Duration::from_secs(60)) => panic!("the replicas have diverged"),
        }
    });
}

#[test]
fn a_bare_majority_of_copies_recovers_the_newest_of_them() {
    simulate(async {
        let world = World::default();
        let mut disks = copies_of_two_ages(&world, 1).await;
        disks[2] = MemoryDisk::default();
        for disk in &disks[..2] {
            disk.remove("peers").await.unwrap();
        }
        for node in start_all(&world, &disks, 1).await.iter().take(2) {
            node.cluster.change_meta(MetaOperation::Barrier).await;
            assert!(node.cluster.meta().queue("invoices").is_some());
        }
    });
}

async fn assert_stops_permanently(world: &World, older: &MemoryDisk) {
    let (restored, ended) = start(world, NODES[2], older, 2).await.expect("the files belong together");
    let reason = tokio::select! {
        biased;
        reason = ended => reason.unwrap(),
        () = restored.platform.sleep(Duration::from_secs(60)) => panic!("the node still runs"),
    };
    assert!(reason.contains("an older copy"), "{reason}");
    restored.kill();
    assert_refused(older, "the data folder").await;
}

#[test]
fn an_empty_folder_gets_a_higher_incarnation_even_if_the_clock_is_behind() {
    simulate(async {
        let world = World::default();
        let (third, disk) = third_node(&world).await;
        let third = restart(&world, third, &disk, 1).await;
        let lost = third.cluster.session();
        third.kill();
        // The wall clock of this platform begins at zero with each start.
        let empty = MemoryDisk::default();
        let (behind, ended) = start(&world, NODES[2], &empty, 2).await.expect("an empty folder");
        let reason = tokio::select! {
            biased;
            reason = ended => reason.unwrap(),
            () = behind.platform.sleep(Duration::from_secs(60)) => panic!("the node waits for ever"),
        };
        assert!(reason.contains("has to start again"), "{reason}");
        assert!(restart(&world, behind, &empty, 3).await.cluster.session() > lost);
    });
}

#[test]
fn a_first_start_overwrites_no_file_of_the_user() {
    simulate(async {
        let world = World::default();
        let disk = MemoryDisk::default();
        let file = disk.open("reserve", OpenMode::New).await.unwrap();
        file.write_at(0, b"precious").await.unwrap();

        let error = start(&world, NODES[0], &disk, 0).await.err().expect("the node refuses the folder");
        assert!(error.to_string().contains("a file named `reserve`"), "{error}");
        assert_eq!(file.size().await.unwrap(), 8);
    });
}
