//! The commit check of `ctl check`: it finds nodes and queues that have a leader and still cannot commit.

use warren::platform::Chaos;

use super::*;

const CHECK: &str = "GET /api/health/checks/commits";

/// Returns the number of Raft messages sent so far, counted at the `MessageLost` chaos point that each message passes.
fn raft_messages(cluster: &Cluster) -> u64 {
    cluster.nodes.iter().map(|node| node.times_reached(Chaos::MessageLost)).sum()
}

#[test]
fn a_stalled_disk_on_any_node_fails_the_check() {
    for (stalled, node) in NODES.into_iter().enumerate() {
        with_cluster(async |cluster| {
            assert_eq!(cluster.request_json(1, CHECK, &Json::Null).await.0, 200);
            cluster.nodes[stalled].disk().stall();
            let (status, answer) = cluster.request_json(1, CHECK, &Json::Null).await;
            let reason = answer["reason"].as_str().unwrap_or_default();
            assert!(status == 503 && reason.starts_with(&node.to_string()), "{stalled}: {answer}");
            cluster.nodes[stalled].disk().resume();
            assert_eq!(cluster.request_json(1, CHECK, &Json::Null).await.0, 200);
        });
    }
}

#[test]
#[ignore = "second tier: slow"]
fn a_publish_that_waits_for_its_queue_fails_the_check_and_only_an_administrator_sees_the_name() {
    with_cluster(async |cluster| {
        let monitor = json!({"password": "guest", "tags": "monitoring"});
        assert_eq!(cluster.request_json(1, "PUT /api/users/eye", &monitor).await.0, 201);
        let one_voter = json!({"arguments": {"x-quorum-initial-group-size": 1}});
        assert_eq!(cluster.request_json(3, "PUT /api/queues/%2F/orders", &one_voter).await.0, 201);
        cluster.machine.sleep(Duration::from_secs(5)).await;
        cluster.nodes[2].disk().stall();
        let message = json!({"routing_key": "orders", "payload": ""});
        assert_eq!(cluster.request_json(1, "POST /api/exchanges/%2F/amq.default/publish", &message).await.0, 503);
        let (status, answer) = cluster.request_json(1, "GET /api/health/checks/local-commits", &Json::Null).await;
        assert_eq!((status, &answer["problems"][0]["queues"]), (503, &json!(["'orders' in vhost '/'"])), "{answer}");
        let (status, text) = cluster.send(NodeId(2), CHECK, "Authorization: Basic ZXllOmd1ZXN0\r\n", "").await;
        assert!(status == 503 && text.contains("n1 has waited") && !text.contains("orders"), "{text}");
    });
}

#[test]
fn the_check_does_not_wake_idle_queues() {
    with_cluster(async |cluster| {
        let cost = async || {
            cluster.machine.sleep(Duration::from_secs(10)).await;
            let before = raft_messages(&cluster);
            assert_eq!(cluster.get(2, "overview").await["attention"], json!([]));
            assert_eq!(cluster.request_json(2, CHECK, &Json::Null).await.0, 200);
            cluster.machine.sleep(Duration::from_secs(1)).await;
            raft_messages(&cluster) - before
        };
        let without_queues = cost().await;
        let queues: Json = (0..200).map(|number| json!({"name": format!("q{number}")})).collect();
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &json!({"queues": queues})).await.0, 204);
        assert!(cost().await < without_queues + 50);
    });
}
