//! Message counters of the overview, stalled consumers, effective settings and dead-letter targets.

use super::*;

/// The login `app:secret`.
const APP: &str = "Authorization: Basic YXBwOnNlY3JldA==\r\n";

impl Cluster {
    async fn change(&self, request: &str, body: Json) {
        let (code, answer) = self.request_json(1, request, &body).await;
        assert!(code < 300, "{request}: {answer}");
    }

    async fn client(&self, node: u64) -> RawClient {
        let mut client = RawClient::login(self.machine.connect_when_bound(&format!("n{node}:5672")).await, 0).await;
        client.open_channel(1).await;
        client
    }

    /// Returns the overview of a user who has permissions only in the virtual host `shop`.
    async fn overview_of_tenant(&self, tag: &str) -> Json {
        self.change("PUT /api/vhosts/shop", json!({})).await;
        self.change("PUT /api/users/app", json!({"password": "secret", "tags": tag})).await;
        self.change("PUT /api/permissions/shop/app", json!({"configure": "", "write": "", "read": ""})).await;
        serde_json::from_str(&self.send(NodeId(1), "GET /api/overview", APP, "").await.1).expect("JSON")
    }
}

#[test]
fn a_publish_to_three_queues_counts_once_even_on_a_node_without_http() {
    let only_n1_has_http = |config: &mut Config| drop(config.http.take_if(|http| http.address != "n1:http"));
    with_configured_cluster(only_n1_has_http, async |cluster| {
        for queue in ["a", "b", "c"] {
            cluster.change(&format!("PUT /api/queues/%2F/{queue}"), json!({})).await;
            cluster.change(&format!("POST /api/bindings/%2F/e/amq.fanout/q/{queue}"), json!({})).await;
        }
        let mut clients = [cluster.client(2).await, cluster.client(3).await];
        let published = async || {
            let stats = &cluster.get(1, "overview").await["message_stats"];
            json!([stats["publish"], stats["publish_details"]["rate"]])
        };
        assert_eq!(published().await, json!([0, 0.0]));
        for turn in 0..10 {
            let publish = basic::Publish { exchange: "amq.fanout".into(), ..Default::default() };
            clients[turn % 2].publish(1, publish, b"m").await;
        }
        cluster.machine.sleep(Duration::from_secs(5)).await;
        assert_eq!(published().await, json!([10, 2.0]));
        assert_eq!(cluster.get(1, "queues/%2F/a").await["message_stats"]["publish"], 10);
        cluster.change("DELETE /api/queues/%2F/a", Json::Null).await;
        assert_eq!(cluster.get(1, "vhosts/%2F").await["message_stats"]["publish"], 10);
        assert_eq!(cluster.overview_of_tenant("management").await["message_stats"]["publish"], 0);
        assert_eq!(cluster.overview_of_tenant("monitoring").await["message_stats"]["publish"], 10);

        cluster.nodes[2].kill();
        cluster.machine.sleep(Duration::from_secs(5)).await;
        assert_eq!(published().await, json!([5, 0.0]), "lost counters do not make the rate negative");
    });
}

#[test]
fn only_the_consumer_that_acks_nothing_is_stalled() {
    with_cluster(async |cluster| {
        let mut client = cluster.client(2).await;
        client.declare(1, "jobs").await;
        for tag in ["stuck", "slow", "automatic"] {
            let queue = "jobs".into();
            let consumer_tag = tag.into();
            let no_ack = tag == "automatic";
            client.consume(1, basic::Consume { queue, consumer_tag, no_ack, ..Default::default() }).await;
        }
        let mut tags: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for _ in 0..9 {
            client.publish(1, basic::Publish { routing_key: "jobs".into(), ..Default::default() }, b"m").await;
            let basic::AMQPMethod::Deliver(it) = client.message(1).await.method else { panic!("no delivery") };
            tags.entry(it.consumer_tag.to_string()).or_default().push(it.delivery_tag);
        }
        let mut ack_and_wait = async |delivery_tag| {
            client.basic(1, basic::AMQPMethod::Ack(basic::Ack { delivery_tag, multiple: false })).await;
            cluster.machine.sleep(Duration::from_secs(20)).await;
            cluster.get(1, "overview").await["attention"].take()
        };
        assert_eq!(ack_and_wait(tags["slow"][0]).await, json!([]));
        let problems = ack_and_wait(tags["slow"][1]).await;
        assert_eq!(problems[0]["text"], "1 queue has a stalled consumer: jobs");
        assert_eq!(problems[0]["severity"], "note");
        let queue = cluster.get(3, "queues/%2F/jobs?diagnostics=true").await;
        let consumers = queue["consumer_details"].as_array().into_iter().flatten();
        let shown: Json =
            consumers.map(|it| json!([it["consumer_tag"], it["messages_unacknowledged"], it["stalled"]])).collect();
        assert_eq!(shown, json!([["stuck", 3, true], ["slow", 1, false], ["automatic", null, null]]));
        assert_eq!(cluster.get(1, "queues?diagnostics=true").await[0]["consumers_stalled"], 1);
        assert_eq!(cluster.overview_of_tenant("management").await["attention"], json!([]));
        let hidden = cluster.overview_of_tenant("monitoring").await["attention"].to_string();
        assert!(hidden.contains("stalled consumer: (hidden)") && !hidden.contains("jobs"), "{hidden}");

        client.basic(1, basic::AMQPMethod::Ack(basic::Ack { delivery_tag: tags["stuck"][0], multiple: false })).await;
        cluster.machine.sleep(Duration::from_secs(1)).await;
        assert_eq!(cluster.get(1, "overview").await["attention"], json!([]));
    });
}

#[test]
fn each_effective_setting_names_its_source() {
    with_cluster(async |cluster| {
        let policy = |definition| json!({"pattern": "", "definition": definition});
        let definition = json!({"max-length": 50, "message-ttl": 9, "dead-letter-exchange": "dead"});
        cluster.change("PUT /api/policies/%2F/app", policy(definition)).await;
        cluster.change("PUT /api/operator-policies/%2F/cap", policy(json!({"max-length": 10}))).await;
        cluster.change("PUT /api/queues/%2F/q", json!({"arguments": {"x-max-length": 99, "x-message-ttl": 0}})).await;
        let expected = json!({
            "max-length": {"value": 10, "source": "operator_policy"},
            "message-ttl": {"value": 0, "source": "argument"},
            "dead-letter-exchange": {"value": "dead", "source": "policy"},
            "consumer-timeout": {"value": 1_800_000, "source": "default"},
        });
        assert_eq!(cluster.get(1, "queues/%2F/q?diagnostics=true").await["effective_settings"], expected);
    });
}

#[test]
fn dead_letter_targets_follow_bindings_and_alternate_exchanges() {
    with_cluster(async |cluster| {
        cluster.change("PUT /api/vhosts/shop", json!({})).await;
        let exchange = json!({"type": "topic", "arguments": {"alternate-exchange": "amq.fanout"}});
        cluster.change("PUT /api/exchanges/shop/dead", exchange).await;
        for (exchange, queue) in [("dead", "a"), ("amq.fanout", "rest"), ("amq.headers", "tagged")] {
            cluster.change(&format!("PUT /api/queues/shop/{queue}"), json!({})).await;
            let binding = json!({"routing_key": "a.*", "arguments": {"kind": "x"}});
            cluster.change(&format!("POST /api/bindings/shop/e/{exchange}/q/{queue}"), binding).await;
        }
        cluster.change("POST /api/bindings/shop/e/amq.direct/e/dead", json!({"routing_key": "a.b"})).await;
        for (exchange, key, queues) in [
            ("dead", Some("a.b"), json!(["a"])),
            ("dead", Some("b"), json!(["rest"])),
            ("dead", None, json!(["a", "rest"])),
            ("amq.direct", Some("a.b"), json!(["a"])),
            ("amq.direct", Some("b"), json!([])),
            ("amq.headers", Some("b"), json!(["tagged"])),
            ("", Some("rest"), json!(["rest"])),
            ("", Some("missing"), json!([])),
            ("", None, Json::Null),
            ("missing", None, json!([])),
        ] {
            let mut definition = json!({"dead-letter-exchange": exchange});
            if let Some(key) = key {
                definition["dead-letter-routing-key"] = key.into();
            }
            cluster.change("PUT /api/policies/shop/p", json!({"pattern": "", "definition": definition})).await;
            let target = &cluster.get(1, "queues/shop/a?diagnostics=true").await["dead_letter_target"];
            assert_eq!(*target, json!({"exchange_exists": exchange != "missing", "queues": queues}), "{definition}");
        }
    });
}
