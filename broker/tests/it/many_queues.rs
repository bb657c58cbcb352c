//! Tests with many small queues that together exceed a node's memory limit.

use std::time::Duration;

use bytes::Bytes;
use warren::{
    cluster::ChannelEvent,
    platform::{GroupId, Observation, Platform},
    queue::{Message, Operation},
    replication::Compaction,
};

use crate::cluster::{Channel, Machines, NODES, Process, simulate};

const QUEUES: usize = 100;
const MESSAGES: u8 = 12;
const BODY_BYTES: usize = 4 << 10;
const MEMORY: u64 = 2 << 20;

/// Returns machines whose compaction threshold is too high for any single queue to reach.
fn machines() -> Machines {
    let mut machines = Machines::new(Compaction { bytes: 64 << 10, ..Compaction::default() });
    machines.memory = MEMORY;
    machines
}

async fn declare(process: &Process) -> Vec<GroupId> {
    let mut groups = Vec::new();
    for number in 0..QUEUES {
        groups.push(process.declare(&format!("queue {number}")).await);
    }
    groups
}

async fn submit_and_wait(channel: &mut Channel, group: GroupId, operation: Operation) {
    channel.cluster.submit(group, operation);
    assert!(matches!(channel.events.recv().await, Some(ChannelEvent::Outcome { .. })));
}

async fn fill(channel: &mut Channel, group: GroupId) {
    for number in 0..MESSAGES {
        let message = Message { body: Bytes::from(vec![number; BODY_BYTES]), ..Message::default() };
        submit_and_wait(channel, group, Operation::Publish { channel: channel.id, message }).await;
    }
}

async fn assert_all_delivered(process: &Process, group: GroupId) {
    process.wait_for_queue(group).await;
    let mut consumer = process.channel();
    consumer.attach(group).await;
    let mut next = 0;
    while next < MESSAGES {
        if let Some(ChannelEvent::Deliver { delivery, .. }) = consumer.events.recv().await {
            assert_eq!(delivery.message.body, vec![next; BODY_BYTES]);
            next += 1;
        }
    }
}

#[test]
#[ignore = "second tier: slow"]
fn enough_queues_page_out_to_meet_the_memory_limit() {
    simulate(async {
        let nodes = machines().start_all().await;
        let groups = declare(&nodes[0]).await;
        let mut publisher = nodes[0].channel();
        for &group in &groups {
            fill(&mut publisher, group).await;
        }
        nodes[0].platform.sleep(Duration::from_millis(200)).await;
        for node in &nodes {
            assert!((1..=MEMORY / 2).contains(&node.platform.held.get()), "{}", node.platform.held.get());
        }
        for group in groups {
            assert_all_delivered(&nodes[1], group).await;
        }
    });
}

#[test]
#[ignore = "second tier: slow"]
fn memory_pressure_compacts_logs_and_a_returning_node_gets_snapshots() {
    simulate(async {
        let machines = machines();
        let nodes = machines.start_all().await;
        let groups = declare(&nodes[0]).await;
        let mut publisher = nodes[0].channel();
        nodes[2].kill();
        // Purge each queue after filling it, so that only the logs, not the queued messages, fill the memory.
        let (&kept, purged) = groups.split_first().expect("there are some");
        fill(&mut publisher, kept).await;
        for &group in purged {
            fill(&mut publisher, group).await;
            let channel = publisher.id;
            submit_and_wait(&mut publisher, group, Operation::Purge { channel }).await;
        }
        nodes[0].platform.sleep(Duration::from_secs(1)).await;
        let back = machines.start(NODES[2]).await;
        assert_all_delivered(&back, kept).await;
        back.platform.sleep(Duration::from_secs(5)).await;
        let observed = back.platform.observed.borrow();
        let installed = observed.iter().filter(|seen| matches!(seen, Observation::SnapshotInstalled { .. })).count();
        // Queues that needed no snapshot still have their full log in memory.
        let whole = (QUEUES.saturating_sub(installed) * usize::from(MESSAGES) * BODY_BYTES) as u64;
        assert!(whole <= MEMORY / 2, "{installed} snapshots");
    });
}
