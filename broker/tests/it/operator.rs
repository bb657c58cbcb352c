//! Tests of operator requests on four in-memory nodes. A request must work through any node, and malformed input must
//! not affect the node.

use std::{collections::BTreeMap, future::Future, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::LocalSet,
};
use warren::{
    cluster::Cluster,
    node::{self, Config},
    operator::{Change, GroupMembers, Reply, Request, RequestError, send_request},
    platform::{GroupId, NodeId, Platform},
    routing::{self, MetaOperation, MetaOutcome, QueueSpec},
};

use super::memory::{MemoryDisk, MemoryPlatform, World};

const NODES: [NodeId; 4] = [NodeId(1), NodeId(2), NodeId(3), NodeId(4)];
const N1: NodeId = NodeId(1);
const N4: NodeId = NodeId(4);
/// A node that is not a founder and joins later.
const N5: NodeId = NodeId(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The machines of four founders, a spare fifth node, and the operator.
struct Machines {
    world: World,
    disks: BTreeMap<NodeId, MemoryDisk>,
    operator: MemoryPlatform,
}

fn address(node: NodeId) -> String {
    format!("{node}:25672")
}

impl Machines {
    fn new() -> Self {
        let world = World::default();
        let operator = MemoryPlatform::new(NodeId(0), world.clone(), MemoryDisk::default());
        let disks = NODES.into_iter().chain([N5]).map(|node| (node, MemoryDisk::default())).collect();
        Self { world, disks, operator }
    }

    async fn start(&self, node: NodeId) -> (MemoryPlatform, Cluster<MemoryPlatform>) {
        // A joining node is configured with its own address and the founders' addresses.
        let peers = NODES.into_iter().chain([node]).map(|node| (node, address(node))).collect();
        let mut config = Config::new(node, format!("{node}:5672"), peers);
        config.founders = NODES.to_vec();
        let platform = MemoryPlatform::new(node, self.world.clone(), self.disks[&node].clone());
        let (cluster, driver) = node::join(platform.clone(), &config).await.expect("the disk is sound");
        platform.spawn("driver", async move {
            let end = driver.run().await;
            assert!(node == N5, "the driver of {node} ended: {end}");
            assert!(end.to_string().contains("was removed from its cluster"), "{end}");
        });
        (platform, cluster)
    }

    /// Sends `request` to `node` and follows redirects.
    async fn ask(&self, node: NodeId, request: Request) -> Result<Change, RequestError> {
        match send_request(&self.operator, &[address(node)], &request, REQUEST_TIMEOUT).await? {
            Reply::Done(change) => Ok(change),
            other => panic!("no answer to {request:?}: {other:?}"),
        }
    }

    async fn members(&self, node: NodeId) -> GroupMembers {
        match send_request(&self.operator, &[address(node)], &Request::Members, REQUEST_TIMEOUT).await {
            Ok(Reply::Members(groups)) => {
                groups.into_iter().find(|group| group.queue.is_some()).expect("the queue is known")
            }
            other => panic!("no members: {other:?}"),
        }
    }
}

/// The bit that marks the group id of a transient queue.
const TRANSIENT: u64 = 1 << 63;

/// Runs `test` on a cluster that has one queue with three voters, including n1.
async fn with_a_queue<F: Future<Output = ()>>(test: impl FnOnce(Machines, Vec<MemoryPlatform>) -> F) {
    LocalSet::new()
        .run_until(async {
            let machines = Machines::new();
            let mut platforms = Vec::new();
            let mut clusters = Vec::new();
            for node in NODES {
                let (platform, cluster) = machines.start(node).await;
                platforms.push(platform);
                clusters.push(cluster);
            }
            let placement = routing::place(&NODES, N1, 3);
            let declare = MetaOperation::DeclareQueue { name: "orders".into(), spec: QueueSpec::default(), placement };
            let MetaOutcome::Queue { group, .. } = clusters[0].change_meta(declare).await else {
                panic!("the queue was not declared")
            };
            wait_for_leader(&clusters[3], group).await;
            test(machines, platforms).await;
        })
        .await;
}

async fn wait_for_leader(cluster: &Cluster<MemoryPlatform>, group: GroupId) {
    while !cluster.has_leader(group) {
        cluster.platform().sleep(Duration::from_millis(10)).await;
    }
}

fn orders() -> String {
    "orders".to_owned()
}

fn grow(node: NodeId) -> Request {
    Request::GrowQueue { queue: orders(), node }
}

fn shrink(node: NodeId) -> Request {
    Request::ShrinkQueue { queue: orders(), node }
}

#[tokio::test(start_paused = true)]
async fn a_drained_node_leads_nothing_until_it_is_revived() {
    with_a_queue(async |machines, _platforms| {
        let leader = machines.members(N4).await.leader.expect("the queue has a leader");
        let other = if leader == N1 { NodeId(2) } else { N1 };
        let drain = |node, drained| machines.ask(N4, Request::Drain { node, drained });
        assert_eq!(drain(leader, true).await, Ok(Change::Drained { node: leader, drained: true }));
        assert_ne!(machines.members(leader).await.leader, Some(leader));
        // A drained node that is made leader transfers leadership away again.
        let back = machines.ask(N4, Request::TransferLeader { queue: orders(), to: leader }).await;
        assert!(matches!(back, Ok(Change::Leader { to, .. }) if to == leader), "{back:?}");
        machines.operator.sleep(Duration::from_secs(3)).await;
        assert_ne!(machines.members(N4).await.leader, Some(leader));

        // Two drained nodes must not pass leadership back and forth.
        let second = machines.members(N4).await.leader.expect("the queue has a leader");
        drain(second, true).await.expect("others serve");
        machines.operator.sleep(Duration::from_secs(5)).await;
        let third = machines.members(N4).await.leader.expect("the queue has a leader");
        assert!(third != leader && third != second, "{third} leads");
        drain(second, false).await.expect("it is a member");

        assert_eq!(drain(leader, false).await, Ok(Change::Drained { node: leader, drained: false }));
        let back = machines.ask(other, Request::TransferLeader { queue: orders(), to: leader }).await;
        assert!(matches!(back, Ok(Change::Leader { to, .. }) if to == leader), "{back:?}");
        machines.operator.sleep(Duration::from_secs(3)).await;
        assert_eq!(machines.members(N4).await.leader, Some(leader));
        assert!(matches!(drain(N5, true).await, Err(RequestError::Refused(_))), "it is no member");

        let behind = Request::Behind { queue: orders() };
        let behind = send_request(&machines.operator, &[address(N4)], &behind, REQUEST_TIMEOUT).await;
        let expected = NODES.into_iter().map(|node| (node, 0)).collect();
        assert_eq!(behind, Ok(Reply::Behind(expected)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn any_node_takes_a_request_and_the_leader_carries_it_out() {
    with_a_queue(async |machines, _platforms| {
        let leader = machines.members(N4).await.leader.expect("the queue has a leader");
        let other = [N1, NodeId(2), NodeId(3)].into_iter().find(|node| *node != leader).expect("three vote");
        let moved = machines.ask(N4, Request::TransferLeader { queue: orders(), to: other }).await;
        assert_eq!(moved, Ok(Change::Leader { from: Some(leader), to: other }));

        let grown = machines.ask(N4, grow(N4)).await;
        let three = vec![N1, NodeId(2), NodeId(3)];
        assert_eq!(grown, Ok(Change::Voters { before: Some(three), after: NODES.to_vec() }));

        let left: Vec<NodeId> = NODES.into_iter().filter(|node| *node != other).collect();
        let shrunk = machines.ask(N1, shrink(other)).await;
        assert_eq!(shrunk, Ok(Change::Voters { before: Some(NODES.to_vec()), after: left.clone() }));
        let after = machines.members(N4).await;
        assert_eq!((after.members.voters, after.members.learners), (left.clone(), vec![other]));
        assert!(after.leader.is_some_and(|leader| left.contains(&leader)), "its leader votes: {:?}", after.leader);
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn invalid_queue_changes_are_refused_with_a_reason() {
    with_a_queue(async |machines, _platforms| {
        for (request, reason) in [
            (grow(N1), "queue 'orders': n1 votes in it already"),
            (grow(NodeId(9)), "queue 'orders': n9 has no replica of it"),
            (shrink(N4), "queue 'orders': n4 follows it without a vote already"),
            (
                Request::TransferLeader { queue: orders(), to: N4 },
                "queue 'orders': n4 has no vote in it: let it grow by n4 first",
            ),
            (Request::GrowQueue { queue: "order".into(), node: N4 }, "there is no queue 'order'"),
        ] {
            assert_eq!(machines.ask(N4, request).await, Err(RequestError::Refused(reason.to_owned())));
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn membership_survives_a_restart_of_all_nodes() {
    with_a_queue(async |machines, platforms| {
        machines.ask(N1, grow(N4)).await.expect("n4 is caught up");
        machines.ask(N1, shrink(N1)).await.expect("three others vote");
        for platform in &platforms {
            platform.kill();
        }
        let mut clusters = Vec::new();
        for node in NODES {
            clusters.push(machines.start(node).await.1);
        }
        wait_for_leader(&clusters[3], GroupId(2)).await;
        let members = machines.members(N1).await.members;
        assert_eq!((members.voters, members.learners), (vec![NodeId(2), NodeId(3), N4], vec![N1]));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_request_without_a_majority_is_reported_as_unfinished() {
    with_a_queue(async |machines, platforms| {
        platforms[0].kill();
        platforms[1].kill();
        let error = machines.ask(N4, grow(N4)).await.expect_err("one of three voters is left");
        assert!(matches!(error, RequestError::Unfinished { .. }), "{error}");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn malformed_input_closes_only_its_connection() {
    with_a_queue(async |machines, _platforms| {
        let crc = |payload: &[u8]| crc32c::crc32c(payload).to_le_bytes();
        let framed = |payload: &[u8]| [&(payload.len() as u32).to_le_bytes(), &crc(payload)[..], payload].concat();
        let operator = |payload: &[u8]| {
            // Frame variant 7 is an operator request: the protocol version, then the payload.
            framed(&[&[7, 3][..], &[payload.len() as u8], payload].concat())
        };
        for bytes in [
            b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            vec![0xff; 64],
            framed(&[]),
            framed(&[0xff; 32]),
            operator(&[]),
            operator(&[0xff; 100]),
            operator(&[1, 0xff, 0xff, 0xff, 0xff, 0x0f]),
        ] {
            let mut stream = Platform::connect(&machines.operator, &address(N1)).await.expect("n1 listens");
            stream.write_all(&bytes).await.expect("n1 reads");
            stream.shutdown().await.expect("half of it can be closed");
            let mut answer = Vec::new();
            // The stream may end with either a reply or an error.
            stream.read_to_end(&mut answer).await.ok();
        }
        machines.ask(N1, grow(N4)).await.expect("n1 still works");
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_node_joins_and_leaves_every_group() {
    with_a_queue(async |machines, _platforms| {
        let (_, cluster) = machines.start(N5).await;
        let all_five = [&NODES[..], &[N5]].concat();
        let joined = machines.ask(N1, Request::AddMember { node: N5, address: address(N5) }).await;
        assert_eq!(joined, Ok(Change::Cluster { before: Some(NODES.to_vec()), after: all_five.clone() }));
        assert_eq!(cluster.nodes(), all_five);
        // The new node's replica starts following once the leader has ended the probation of its new disk.
        while machines.members(N5).await.members.learners != [N4, N5] {
            cluster.platform().sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(machines.members(N5).await.members.voters, [N1, NodeId(2), NodeId(3)]);

        // A transient queue has no Raft membership, so it must not block the node's removal.
        let name = "brief".to_owned();
        let group = GroupId(TRANSIENT | 5 << 48 | 1 << 32 | 1);
        assert!(group.is_transient());
        let declare = MetaOperation::DeclareTransient { name, spec: QueueSpec::default(), group, connection: None };
        assert!(matches!(cluster.change_meta(declare).await, MetaOutcome::Queue { .. }));
        let left = machines.ask(N5, Request::RemoveMember { node: N5 }).await;
        assert_eq!(left, Ok(Change::Cluster { before: Some(all_five), after: NODES.to_vec() }));
        assert_eq!(machines.members(N4).await.members.learners, [N4]);
        let again = machines.ask(N1, Request::AddMember { node: N5, address: address(N5) }).await;
        let reason = "n5 was removed from the cluster: let it join under a new number".to_owned();
        assert_eq!(again, Err(RequestError::Refused(reason)));
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn invalid_member_changes_are_refused_with_a_reason() {
    with_a_queue(async |machines, _platforms| {
        for (request, reason) in [
            (Request::AddMember { node: N5, address: "nowhere".into() }, "'nowhere' is not HOST:PORT"),
            (Request::AddMember { node: N4, address: address(N4) }, "n4 is a member already"),
            (Request::RemoveMember { node: NodeId(9) }, "n9 is no member of the cluster"),
        ] {
            assert_eq!(machines.ask(N1, request).await, Err(RequestError::Refused(reason.to_owned())));
        }
    })
    .await;
}
