//! Idle queues cause no Raft traffic, and still fail over, catch up and restart.

use std::time::Duration;

use warren::{
    cluster::ChannelEvent,
    platform::{Chaos, GroupId, Platform},
    queue::{Message, Operation},
    replication::Compaction,
    routing::{self, MetaOperation, MetaOutcome, QueueSpec},
};

use crate::cluster::{Machines, NODES, Process, simulate};

/// Long enough for every idle group to hibernate.
const IDLE: Duration = Duration::from_secs(5);

async fn declare(process: &Process, queues: usize) -> Vec<GroupId> {
    let mut groups = Vec::new();
    for number in 0..queues {
        groups.push(process.declare(&format!("queue {number}")).await);
    }
    process.platform.sleep(IDLE).await;
    groups
}

/// Returns the number of Raft messages sent in five seconds, counted at the `MessageLost` chaos point that each message
/// passes.
async fn raft_messages(nodes: &[Process]) -> u64 {
    let sent = || nodes.iter().map(|node| node.platform.times_reached(Chaos::MessageLost)).sum::<u64>();
    let before = sent();
    nodes[0].platform.sleep(IDLE).await;
    sent() - before
}

/// Publishes one message, and returns the time until its confirm.
async fn publish(process: &Process, group: GroupId) -> Duration {
    let mut channel = process.channel();
    let start = process.platform.now();
    channel.cluster.submit(group, Operation::Publish { channel: channel.id, message: Message::default() });
    assert!(matches!(channel.events.recv().await, Some(ChannelEvent::Outcome { .. })));
    process.platform.now() - start
}

#[test]
fn idle_queues_add_no_messages_even_while_a_node_is_down() {
    simulate(async {
        let nodes = Machines::new(Compaction::default()).start_all().await;
        declare(&nodes[0], 0).await;
        let without_queues = raft_messages(&nodes).await;
        let groups = declare(&nodes[0], 50).await;
        assert!(raft_messages(&nodes).await <= without_queues + 4);
        assert!(publish(&nodes[1], groups[7]).await < Duration::from_millis(50), "waking takes no election");
        nodes[2].kill();
        nodes[0].platform.sleep(IDLE).await;
        assert!(raft_messages(&nodes[..2]).await <= without_queues);
    });
}

#[test]
#[ignore = "second tier: slow"]
fn a_queue_in_use_fails_over_first_and_idle_queues_follow() {
    simulate(async {
        let nodes = Machines::new(Compaction::default()).start_all().await;
        let groups = declare(&nodes[0], 1500).await;
        nodes[0].kill();
        assert!(publish(&nodes[1], groups[1499]).await <= Duration::from_millis(300));
        let has_moved = |group: &GroupId| nodes[1].cluster.leader(*group).is_some_and(|leader| leader != NODES[0]);
        assert!(!groups.iter().all(has_moved), "idle queues wake at a limited rate");
        nodes[1].platform.sleep(IDLE).await;
        assert!(groups.iter().all(has_moved));
    });
}

#[test]
fn a_learner_that_returns_catches_up_with_a_hibernating_leader() {
    simulate(async {
        let machines = Machines::new(Compaction::default());
        let nodes = machines.start_all().await;
        let placement = routing::place(&NODES, NODES[0], 1);
        let declare = MetaOperation::DeclareQueue { name: "orders".to_owned(), spec: QueueSpec::default(), placement };
        let MetaOutcome::Queue { group, .. } = nodes[0].cluster.change_meta(declare).await else { panic!("refused") };
        nodes[0].platform.sleep(IDLE).await;
        nodes[2].kill();
        publish(&nodes[0], group).await;
        nodes[0].platform.sleep(IDLE).await;
        let back = machines.start(NODES[2]).await;
        back.platform.sleep(IDLE).await;
        assert_eq!(back.cluster.leader(group), Some(NODES[0]));
        publish(&back, group).await;
    });
}

#[test]
#[ignore = "second tier: slow"]
fn after_a_restart_of_all_nodes_every_queue_elects_a_leader_and_hibernates() {
    simulate(async {
        let machines = Machines::new(Compaction::default());
        let nodes = machines.start_all().await;
        let groups = declare(&nodes[0], 400).await;
        let before = raft_messages(&nodes).await;
        nodes.iter().for_each(Process::kill);
        let nodes = machines.start_all().await;
        nodes[0].platform.sleep(2 * IDLE).await;
        assert!(nodes.iter().all(|node| groups.iter().all(|group| node.cluster.has_leader(*group))));
        assert!(raft_messages(&nodes).await <= before + 4);
    });
}
