//! Health checks and defaults of RabbitMQ 4 that need a cluster. `same_as_rabbitmq.py` compares single nodes.

use super::*;

async fn probe_without_login(cluster: &Cluster, check: &str) -> u16 {
    cluster.send(NodeId(1), &format!("GET /api/health/checks/{check}"), "", "").await.0
}

#[test]
fn a_drained_node_fails_the_readiness_probes() {
    with_cluster(async |cluster| {
        for (action, status) in [("drain", 503), ("revive", 200)] {
            assert!(cluster.request_json(2, &format!("POST /api/nodes/n1/{action}"), &Json::Null).await.0 < 300);
            cluster.machine.sleep(Duration::from_secs(5)).await;
            for check in ["is-in-service", "ready-to-serve-clients"] {
                assert_eq!(probe_without_login(&cluster, check).await, status, "{check} after {action}");
            }
        }
    });
}

#[test]
fn a_lost_node_fails_the_size_probe_and_the_leader_check_of_its_queue() {
    with_cluster(async |cluster| {
        let leaders = async |scope: &str| {
            let request = format!("GET /api/health/checks/quorum-queues-without-elected-leaders/{scope}");
            cluster.request_json(1, &request, &Json::Null).await
        };
        cluster.machine.sleep(Duration::from_secs(1)).await;
        let one_voter = json!({"arguments": {"x-quorum-initial-group-size": 1}});
        assert_eq!(cluster.request_json(3, "PUT /api/queues/%2F/orders", &one_voter).await.0, 201);
        cluster.machine.sleep(Duration::from_secs(30)).await;
        assert_eq!(probe_without_login(&cluster, "reached-target-cluster-size").await, 200);
        assert_eq!(leaders("all-vhosts/").await.0, 200);

        cluster.nodes[2].kill();
        cluster.machine.sleep(Duration::from_secs(10)).await;
        assert_eq!(probe_without_login(&cluster, "reached-target-cluster-size").await, 503);
        let (status, answer) = leaders("vhost/%2F/pattern/ord").await;
        assert_eq!((status, &answer["queues"][0]["readable_name"]), (503, &json!("queue 'orders' in vhost '/'")));
        assert_eq!(leaders("all-vhosts/pattern/other").await.0, 200);
    });
}

#[test]
fn delayed_retry_is_refused_by_name() {
    with_cluster(async |cluster| {
        let queue = json!({"name": "q", "arguments": {"x-delayed-retry-min": 1000}});
        let policy = json!({"pattern": "", "definition": {"delayed-retry-min": 1000}});
        for (request, body) in [
            ("PUT /api/queues/%2F/q", &queue),
            ("POST /api/definitions", &json!({"queues": [queue]})),
            ("PUT /api/policies/%2F/p", &policy),
            ("PUT /api/operator-policies/%2F/p", &policy),
        ] {
            let (status, answer) = cluster.request_json(1, request, body).await;
            assert!(status == 400 && answer.to_string().contains("delayed-retry-min"), "{request}: {answer}");
        }
    });
}
