//! The memory of HTTP requests is bounded, and a node that does not accept clients is reported.

use super::*;

fn with_little_memory(config: &mut Config) {
    config.clients.contents_max = 16 << 20;
}

#[test]
fn a_body_that_expands_beyond_the_memory_limit_is_refused_and_frees_its_share() {
    with_configured_cluster(with_little_memory, async |cluster| {
        let body = |objects| format!(r#"{{"x":[{}{{}}]}}"#, r#"{"a":0},"#.repeat(objects));
        assert_eq!(cluster.send(NodeId(1), "PUT /api/queues/%2F/a", GUEST, &body(100_000)).await.0, 413);
        assert_eq!(cluster.send(NodeId(1), "PUT /api/queues/%2F/a", GUEST, &body(15_000)).await.0, 201);
    });
}

#[test]
#[ignore = "second tier: slow"]
fn a_get_returns_only_what_fits_in_memory_and_loses_nothing() {
    with_configured_cluster(with_little_memory, async |cluster| {
        assert_eq!(cluster.request_json(1, "PUT /api/queues/%2F/a", &json!({})).await.0, 201);
        let message = json!({"routing_key": "a", "payload": "x".repeat(1 << 20)});
        for _ in 0..7 {
            assert_eq!(cluster.request_json(1, "POST /api/exchanges/%2F/amq.default/publish", &message).await.0, 200);
        }
        let all = json!({"count": 100, "ackmode": "ack_requeue_false"});
        for expected in [5, 2, 0] {
            let (_, messages) = cluster.request_json(1, "POST /api/queues/%2F/a/get", &all).await;
            assert_eq!(messages.as_array().map(Vec::len), Some(expected));
        }
    });
}

#[test]
fn a_node_that_runs_but_turns_clients_away_needs_attention() {
    with_configured_cluster(
        |config| config.clients.connections_max = 1,
        async |cluster| {
            let _client = RawClient::login(cluster.machine.connect_when_bound("n2:5672").await, 0).await;
            let attention = cluster.get(1, "overview").await["attention"].to_string();
            assert!(attention.contains("n2 is at its connection limit"), "{attention}");
        },
    );
}

#[test]
fn a_full_transient_queue_blocks_the_publishers_of_other_nodes_until_it_is_purged() {
    with_configured_cluster(
        |config| config.clients.contents_max = 1 << 20,
        async |cluster| {
            let connect = async |node: u64| {
                let stream = cluster.machine.connect_when_bound(&format!("n{node}:5672")).await;
                let mut client = RawClient::login_with(stream, 0, &["connection.blocked"]).await;
                client.open_channel(1).await;
                client
            };
            let mut owner = connect(2).await;
            let mut publisher = connect(1).await;
            let declare = queue::Declare { queue: "brief".into(), ..Default::default() };
            owner.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await;
            owner.method(1).await;
            for _ in 0..13 {
                publisher
                    .publish(1, basic::Publish { routing_key: "brief".into(), ..Default::default() }, &[0; 100_000])
                    .await;
                cluster.machine.sleep(Duration::from_millis(300)).await;
            }
            assert_eq!(cluster.get(2, "queues/%2F/brief").await["messages"], 11);
            assert!(matches!(publisher.method(0).await, AMQPClass::Connection(connection::AMQPMethod::Blocked(_))));
            cluster.request_json(2, "DELETE /api/queues/%2F/brief/contents", &Json::Null).await;
            cluster.machine.sleep(Duration::from_secs(1)).await;
            assert_eq!(cluster.get(2, "queues/%2F/brief").await["messages"], 2);
        },
    );
}
