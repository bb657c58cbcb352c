//! Costly patterns delay a policy or fail a listing, and the node keeps serving.

use super::*;

/// Passes the automaton's filter on the test's names, and then backtracks exponentially.
const COSTLY: &str = r"^(([a-z]+\.?)+)(?<!x)-\1$";

#[test]
fn a_costly_policy_reaches_its_queues_over_several_ticks_and_a_costly_filter_is_refused() {
    with_cluster(async |cluster| {
        let mut client = RawClient::login(cluster.machine.connect_when_bound("n1:5672").await, 0).await;
        client.open_channel(1).await;
        for number in 0..60 {
            client.declare(1, &format!("{}-{number}", "a".repeat(240))).await;
        }
        client.declare(1, "b-b").await;
        for _ in 0..2 {
            client.publish(1, basic::Publish { routing_key: "b-b".into(), ..Default::default() }, b"").await;
        }
        let policy = json!({"pattern": COSTLY, "definition": {"max-length": 1}});
        assert_eq!(cluster.request_json(1, "PUT /api/policies/%2F/p", &policy).await.0, 201);
        assert_eq!(client.declare(1, "b-b").await.message_count, 2, "the last queue waits for a later tick");
        cluster.machine.sleep(Duration::from_secs(10)).await;
        assert_eq!(client.declare(1, "b-b").await.message_count, 1);

        let filter = |pattern: &str| {
            let name: String = form_urlencoded::byte_serialize(pattern.as_bytes()).collect();
            format!("GET /api/queues?page=1&use_regex=true&name={name}")
        };
        assert_eq!(cluster.request_json(1, &filter(COSTLY), &Json::Null).await.0, 400);
        let (_, page) = cluster.request_json(1, &filter(r"^([a-z]+\.?)+(?<!\.dlq)$|-b$"), &Json::Null).await;
        assert_eq!(page["filtered_count"], 1);
    });
}
