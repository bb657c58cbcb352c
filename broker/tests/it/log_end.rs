//! A single node, which has no peer to remember its log, detects that the log has become shorter.

use std::{collections::BTreeMap, path::Path, time::Duration};

use amq_protocol::protocol::basic;
use warren::{
    node::{self, Config},
    platform::{Disk, File, NodeId, OpenMode, Platform},
};

use crate::{
    amqp_protocol::raw_client::RawClient,
    cluster::simulate,
    damaged_folder::copy,
    memory::{MemoryDisk, MemoryPlatform, World},
};

const SECTOR_BYTES: u64 = 4096;
const LOG: &str = "wal-0000000001";
const MESSAGES: u32 = 10;

/// Runs a node on `disk` while `client` works, and then stops it cleanly.
async fn run<T>(disk: &MemoryDisk, client: impl AsyncFnOnce(RawClient, &MemoryPlatform) -> T) -> Result<T, String> {
    let node = NodeId(1);
    let platform = MemoryPlatform::new(node, World::default(), disk.clone());
    let config = Config::new(node, "n1:5672", BTreeMap::from([(node, "n1:25672".to_owned())]));
    let work = async {
        let mut connection = RawClient::login(platform.connect_when_bound("n1:5672").await, 0).await;
        connection.open_channel(1).await;
        client(connection, &platform).await
    };
    let result = node::run_until(platform.clone(), config, work).await;
    platform.kill();
    result.map_err(|error| error.to_string())
}

async fn publish_orders(client: &mut RawClient) {
    client.declare(1, "orders").await;
    client.select_confirms(1).await;
    for _ in 0..MESSAGES {
        client.publish(1, basic::Publish { routing_key: "orders".into(), ..Default::default() }, b"order").await;
        client.method(1).await;
    }
}

async fn count_orders(disk: &MemoryDisk) -> Result<u32, String> {
    run(disk, async |mut client, _| client.declare(1, "orders").await.message_count).await
}

async fn stopped_cleanly() -> MemoryDisk {
    let disk = MemoryDisk::default();
    run(&disk, async |mut client, _| publish_orders(&mut client).await).await.expect("an empty folder");
    disk
}

/// Returns the offset of the last sector of the log that has data.
async fn last_sector(disk: &MemoryDisk) -> u64 {
    let bytes = disk.open(LOG, OpenMode::Existing).await.unwrap().read_at(0, 1 << 30).await.unwrap();
    bytes.iter().rposition(|byte| *byte != 0).expect("the log has data") as u64 / SECTOR_BYTES * SECTOR_BYTES
}

async fn shortened(disk: &MemoryDisk, name: &str, length: u64) -> MemoryDisk {
    let damaged = copy(disk).await;
    damaged.open(name, OpenMode::Existing).await.unwrap().set_len(length).await.unwrap();
    damaged
}

async fn assert_refused(damaged: &MemoryDisk) {
    // The second start shows that the first has not erased the evidence.
    for _ in 0..2 {
        let refusal = count_orders(damaged).await.expect_err("confirmed messages are missing");
        assert!(refusal.starts_with("wal-0000000001 is damaged at byte"), "{refusal}");
    }
}

#[test]
fn after_a_clean_stop_a_log_that_is_cut_anywhere_before_its_last_message_is_refused() {
    simulate(async {
        let disk = stopped_cleanly().await;
        let bytes = disk.open(LOG, OpenMode::Existing).await.unwrap().read_at(0, 1 << 30).await.unwrap();
        let last_message = bytes.windows(5).rposition(|window| window == b"order").expect("it is stored") as u64;
        for length in (SECTOR_BYTES..=last_message).step_by(SECTOR_BYTES as usize / 2).chain([last_message]) {
            assert_refused(&shortened(&disk, LOG, length).await).await;
        }
        assert_eq!(count_orders(&disk).await, Ok(MESSAGES));
    });
}

#[test]
fn after_a_crash_a_log_that_lacks_older_writes_is_refused() {
    simulate(async {
        let disk = MemoryDisk::default();
        let crashed = run(&disk, async |mut client, platform| {
            publish_orders(&mut client).await;
            platform.sleep(Duration::from_secs(2)).await;
            copy(&disk).await
        });
        let crashed = crashed.await.expect("an empty folder");
        assert_refused(&shortened(&crashed, LOG, last_sector(&crashed).await).await).await;
        assert_eq!(count_orders(&crashed).await, Ok(MESSAGES));
    });
}

#[test]
fn a_torn_record_refuses_no_intact_log() {
    simulate(async {
        let disk = stopped_cleanly().await;
        let manifest = disk.open("manifest", OpenMode::Existing).await.unwrap();
        manifest.write_at(2 * SECTOR_BYTES, &[0xff; 4]).await.unwrap();
        assert_eq!(count_orders(&disk).await, Ok(MESSAGES));
    });
}

#[test]
fn an_operator_accepts_the_loss_by_cutting_the_record_off() {
    simulate(async {
        let disk = stopped_cleanly().await;
        let damaged = shortened(&disk, LOG, last_sector(&disk).await - 4 * SECTOR_BYTES).await;
        let accepted = shortened(&damaged, "manifest", 2 * SECTOR_BYTES).await;
        let count = count_orders(&accepted).await.expect("nothing shows the loss");
        assert!((1..MESSAGES).contains(&count), "{count}");
    });
}

/// The sample is the folder of a real node that confirmed ten messages in the queue `orders`, and stopped cleanly.
#[test]
#[expect(clippy::disallowed_methods, reason = "the files are those of the source tree")]
fn a_stored_record_is_still_understood() {
    simulate(async {
        let disk = MemoryDisk::default();
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/format-10-log-end");
        for name in ["incarnation", "manifest", LOG] {
            let file = disk.open(name, OpenMode::New).await.expect("the disk is empty");
            file.write_at(0, &std::fs::read(folder.join(name)).expect("readable")).await.expect("writable");
        }
        assert_refused(&shortened(&disk, LOG, last_sector(&disk).await).await).await;
        assert_eq!(count_orders(&disk).await, Ok(MESSAGES));
    });
}
