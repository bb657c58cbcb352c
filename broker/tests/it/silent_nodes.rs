//! A node that does not answer, or that is refused, may still have data. The other nodes do not give it up early.

use std::time::Duration;

use warren::{
    node::{self, Config},
    platform::{GroupId, NodeId, Platform},
    routing::{MetaOperation, QueueSpec},
};

use crate::{
    cluster::{NODES, Process, simulate},
    memory::{MemoryDisk, MemoryListener, MemoryPlatform, World},
};

const N1: NodeId = NODES[0];
const N2: NodeId = NODES[1];

fn address(node: NodeId) -> String {
    format!("{node}:25672")
}

async fn start_empty(world: &World, node: NodeId, peers: &[NodeId], founders: &[NodeId]) -> Process {
    let peers = peers.iter().map(|node| (*node, address(*node))).collect();
    let config = Config { founders: founders.to_vec(), ..Config::new(node, format!("{node}:5672"), peers) };
    let platform = MemoryPlatform::new(node, world.clone(), MemoryDisk::default());
    let (cluster, driver) = node::join(platform.clone(), &config).await.expect("an empty folder");
    platform.spawn("driver", async move { panic!("the driver ended: {}", driver.run().await) });
    Process { platform, cluster }
}

async fn start_cluster(world: &World) -> Vec<Process> {
    let mut nodes = Vec::new();
    for node in NODES {
        nodes.push(start_empty(world, node, &NODES, &NODES).await);
    }
    nodes[0].declare("orders").await;
    nodes
}

/// Takes the node's port like a paused process: connections succeed, and get no answer.
async fn paused(world: &World, node: NodeId) -> MemoryListener {
    let platform = MemoryPlatform::new(node, world.clone(), MemoryDisk::default());
    platform.listen(&address(node)).await.expect("a port in memory")
}

/// Returns whether the node commits anything within a minute.
async fn commits(node: &Process) -> bool {
    tokio::select! {
        biased;
        _ = node.cluster.change_meta(MetaOperation::Barrier) => true,
        () = node.platform.sleep(Duration::from_secs(60)) => false,
    }
}

#[test]
fn an_emptied_node_without_its_peers_starts_no_cluster_while_the_survivors_connect() {
    simulate(async {
        let world = World::default();
        let nodes = start_cluster(&world).await;
        nodes[0].kill();

        let alone = start_empty(&world, N1, &[N1], &[N1]).await;
        assert!(!commits(&alone).await);

        nodes.iter().for_each(Process::kill);
        assert!(commits(&alone).await);
    });
}

#[test]
fn an_emptied_founder_starts_no_cluster_while_a_configured_peer_is_paused() {
    simulate(async {
        let world = World::default();
        let survivor = paused(&world, N2).await;
        let founder = start_empty(&world, N1, &[N1, N2], &[N1]).await;
        assert!(!commits(&founder).await);

        drop(survivor);
        assert!(commits(&founder).await);
    });
}

#[test]
fn a_first_start_does_not_wait_for_a_later_member_that_is_empty_too() {
    simulate(async {
        let world = World::default();
        let _later = start_empty(&world, N2, &[N1, N2], &[N1]).await;
        assert!(commits(&start_empty(&world, N1, &[N1, N2], &[N1]).await).await);
    });
}

/// Starts a cluster whose third node has the transient queue `brief`.
async fn with_transient_queue(world: &World) -> Vec<Process> {
    let nodes = start_cluster(world).await;
    let group = GroupId::transient(nodes[2].cluster.session(), 1);
    let spec = QueueSpec::default();
    let declare = MetaOperation::DeclareTransient { name: "brief".to_owned(), spec, group, connection: None };
    nodes[2].cluster.change_meta(declare).await;
    nodes[0].platform.sleep(Duration::from_secs(1)).await;
    nodes
}

#[test]
fn a_transient_queue_outlasts_a_stall_of_its_node_for_a_minute() {
    simulate(async {
        let world = World::default();
        let nodes = with_transient_queue(&world).await;
        nodes[2].kill();
        let _port = paused(&world, NODES[2]).await;

        nodes[0].platform.sleep(Duration::from_secs(55)).await;
        assert!(nodes[0].cluster.meta().queue("brief").is_some());
        nodes[0].platform.sleep(Duration::from_secs(10)).await;
        assert!(nodes[0].cluster.meta().queue("brief").is_none());
    });
}

#[test]
fn a_transient_queue_is_deleted_at_once_if_its_node_has_exited() {
    simulate(async {
        let nodes = with_transient_queue(&World::default()).await;
        assert!(nodes[0].cluster.meta().queue("brief").is_some());
        nodes[2].kill();

        nodes[0].platform.sleep(Duration::from_secs(3)).await;
        assert!(nodes[0].cluster.meta().queue("brief").is_none());
    });
}
