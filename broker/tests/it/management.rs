//! Tests of the HTTP API on three in-memory nodes. Any node must answer for the whole cluster.

mod commit_check;
mod console;
mod diagnostics;
mod import;
mod limits;
mod patterns;
mod rabbitmq_4;
mod rights;
mod startup_import;
mod tenants;

use std::{collections::BTreeMap, future::Future, time::Duration};

use amq_protocol::protocol::{AMQPClass, basic, connection, queue};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use warren::{
    node::{self, Config, Http},
    platform::{NodeId, Platform},
};

use crate::{
    amqp_protocol::raw_client::RawClient,
    memory::{MemoryDisk, MemoryPlatform, World},
};

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const GUEST: &str = "Authorization: Basic Z3Vlc3Q6Z3Vlc3Q=\r\n";

struct Cluster {
    machine: MemoryPlatform,
    nodes: Vec<MemoryPlatform>,
}

impl Cluster {
    /// Sends an HTTP request to a node and returns the response's status code and body.
    async fn send(&self, node: NodeId, request: &str, headers: &str, body: &str) -> (u16, String) {
        let mut stream = self.machine.connect_when_bound(&format!("{node}:http")).await;
        let length = body.len();
        let text = format!(
            "{request} HTTP/1.1\r\nHost: warren\r\nConnection: close\r\nContent-Length: {length}\r\n{headers}\r\n{body}"
        );
        stream.write_all(text.as_bytes()).await.expect("the node reads");
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.expect("the node answers");
        let (head, body) = answer.split_once("\r\n\r\n").expect("a head and a body");
        let code = head.split(' ').nth(1).and_then(|code| code.parse().ok()).expect("a code");
        (code, body.to_owned())
    }

    async fn request_json(&self, node: u64, request: &str, body: &Json) -> (u16, Json) {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (code, text) = self.send(NodeId(node), request, GUEST, &body).await;
        (code, serde_json::from_str(&text).unwrap_or(Json::Null))
    }

    async fn get(&self, node: u64, path: &str) -> Json {
        let (code, json) = self.request_json(node, &format!("GET /api/{path}"), &Json::Null).await;
        assert_eq!(code, 200, "{path}: {json}");
        json
    }
}

fn with_cluster<F: Future<Output = ()>>(test: impl FnOnce(Cluster) -> F) {
    with_configured_cluster(|_| {}, test);
}

fn with_configured_cluster<F: Future<Output = ()>>(configure: fn(&mut Config), test: impl FnOnce(Cluster) -> F) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    tokio::task::LocalSet::new().block_on(&runtime, async {
        let world = World::default();
        let peers: BTreeMap<NodeId, String> = NODES.into_iter().map(|node| (node, format!("{node}:25672"))).collect();
        let mut nodes = Vec::new();
        for node in NODES {
            let mut config = Config::new(node, format!("{node}:5672"), peers.clone());
            config.http = Some(Http { address: format!("{node}:http"), required: true, secure: false });
            configure(&mut config);
            let platform = MemoryPlatform::new(node, world.clone(), MemoryDisk::default());
            nodes.push(platform.clone());
            platform.clone().spawn("node", async move {
                let end = node::run_until(platform, config, std::future::pending::<()>()).await;
                panic!("{node} ended: {:?}", end.err());
            });
        }
        let cluster = Cluster { machine: MemoryPlatform::new(NodeId(0), world, MemoryDisk::default()), nodes };
        // Wait until the node has caught up with its cluster and accepts clients.
        while cluster.send(NodeId(1), "GET /health/ready", "", "").await.0 != 200 {
            cluster.machine.sleep(Duration::from_millis(50)).await;
        }
        test(cluster).await;
    });
}

#[test]
fn the_api_requires_a_password_and_rejects_cross_origin_writes() {
    with_cluster(async |cluster| {
        let n1 = NodeId(1);
        assert_eq!(cluster.send(n1, "GET /api/overview", "", "").await.0, 401);
        assert_eq!(cluster.send(n1, "GET /", "", "").await.0, 401);
        assert_eq!(cluster.send(n1, "GET /api/overview", "Authorization: Basic Z3Vlc3Q6\r\n", "").await.0, 401);
        assert_eq!(cluster.send(n1, "GET /metrics", "", "").await.0, 200);
        let elsewhere = format!("{GUEST}Origin: http://evil.example\r\n");
        assert_eq!(cluster.send(n1, "PUT /api/queues/%2F/a", &elsewhere, "{}").await.0, 403);
        assert_eq!(cluster.get(1, "queues").await, json!([]));
    });
}

#[test]
fn a_queue_declared_on_one_node_is_usable_on_the_others() {
    with_cluster(async |cluster| {
        let queue = "/api/queues/%2F/a%2Fb";
        assert_eq!(
            cluster
                .request_json(1, &format!("PUT {queue}"), &json!({"durable": true, "arguments": {"x-max-length": 2}}))
                .await
                .0,
            201
        );
        assert_eq!(
            cluster.request_json(2, &format!("PUT {queue}"), &json!({"arguments": {"x-max-length": 2}})).await.0,
            204
        );
        let (code, refused) = cluster.request_json(2, &format!("PUT {queue}"), &json!({})).await;
        assert!(
            code == 400 && refused["reason"].as_str().is_some_and(|reason| reason.starts_with("inequivalent arg")),
            "{refused}"
        );

        let message =
            json!({"routing_key": "a/b", "payload": "aGk=", "payload_encoding": "base64", "properties": {"type": "t"}});
        for _ in 0..2 {
            let published = cluster.request_json(3, "POST /api/exchanges/%2F/amq.default/publish", &message).await;
            assert_eq!(published, (200, json!({"routed": true})));
        }
        let nowhere = json!({"routing_key": "nobody", "payload": ""});
        let published = cluster.request_json(3, "POST /api/exchanges/%2F/amq.default/publish", &nowhere).await;
        assert_eq!(published, (200, json!({"routed": false})));
        let (_, got) = cluster
            .request_json(2, &format!("POST {queue}/get"), &json!({"count": "5", "ackmode": "ack_requeue_false"}))
            .await;
        assert_eq!((got[0]["payload"].as_str(), got[1]["properties"]["type"].as_str()), (Some("hi"), Some("t")));
        assert_eq!(cluster.request_json(2, &format!("POST {queue}/get"), &Json::Null).await, (200, json!([])));

        let listed = &cluster.get(1, "queues").await[0];
        assert_eq!((&listed["messages"], &listed["members"]), (&json!(0), &json!(["n1", "n2", "n3"])));
        assert_eq!((&listed["message_stats"]["publish"], &listed["message_stats"]["ack"]), (&json!(2), &json!(2)));
        assert_eq!(cluster.request_json(3, &format!("DELETE {queue}"), &Json::Null).await.0, 204);
        assert_eq!(cluster.request_json(3, &format!("DELETE {queue}"), &Json::Null).await.0, 404);
    });
}

#[test]
fn metrics_count_client_activity() {
    with_cluster(async |cluster| {
        let publish = async |to: &str| {
            let message = json!({"routing_key": to, "payload": "hello"});
            cluster.request_json(1, "POST /api/exchanges/%2F/amq.default/publish", &message).await.0
        };
        assert_eq!(cluster.request_json(3, "PUT /api/queues/%2F/brief", &json!({"durable": false})).await.0, 201);
        for to in ["brief", "brief", "nobody"] {
            assert_eq!(publish(to).await, 200);
        }
        let got = json!({"count": 1, "ackmode": "ack_requeue_true"});
        assert_eq!(cluster.request_json(1, "POST /api/queues/%2F/brief/get", &got).await.0, 200);
        let metrics = cluster.send(NodeId(1), "GET /metrics", "", "").await.1;
        let count = |name: &str| {
            let name = format!("rabbitmq_global_messages_{name}_total{{protocol=\"amqp091\"}} ");
            metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<u64>().ok())
        };
        let counted = [
            ("received", 3),
            ("received_confirm", 3),
            ("confirmed", 3),
            ("routed", 2),
            ("unroutable_returned", 1),
            ("unroutable_dropped", 0),
            ("delivered", 1),
            ("delivered_get_manual_ack", 1),
            ("acknowledged", 0),
        ];
        for (name, expected) in counted {
            assert_eq!(count(name), Some(expected), "{name}");
        }

        // The transient queue is hosted on n3, so n2 must fetch its statistics from n3.
        let queue = cluster.get(2, "queues/%2F/brief").await;
        assert_eq!((&queue["message_bytes_ready"], &queue["message_bytes"]), (&json!(10), &json!(10)));
        let stats = &queue["message_stats"];
        assert_eq!((&stats["publish"], &stats["get"], &stats["deliver"]), (&json!(2), &json!(1), &json!(0)));
        assert_eq!(cluster.get(2, "overview").await["message_stats"]["get"], 1);

        assert_eq!(cluster.get(1, "health/checks/certificate-expiration/2/months").await["status"], "ok");
        assert_eq!(
            cluster.request_json(1, "GET /api/health/checks/certificate-expiration/2/moons", &Json::Null).await.0,
            400
        );
        assert_eq!(cluster.get(1, "healthchecks/node").await["status"], "ok");
    });
}

#[test]
fn clients_and_queues_of_one_node_are_seen_from_the_others() {
    with_cluster(async |cluster| {
        let mut client = RawClient::login(cluster.machine.connect_when_bound("n2:5672").await, 0).await;
        client.open_channel(1).await;
        assert_eq!(cluster.request_json(3, "PUT /api/queues/%2F/brief", &json!({"durable": false})).await.0, 201);
        let queue = cluster.get(1, "queues/%2F/brief").await;
        assert_eq!((&queue["node"], &queue["type"]), (&json!("n3"), &json!("classic")));
        let connections = cluster.get(1, "connections").await;
        assert_eq!((&connections[0]["node"], &connections[0]["channels"]), (&json!("n2"), &json!(1)));
        let name = connections[0]["name"].as_str().expect("a name").replace(' ', "%20").replace('>', "%3E");
        assert_eq!(cluster.request_json(1, &format!("DELETE /api/connections/{name}"), &Json::Null).await.0, 204);
        assert_eq!(client.connection_error().await.0, 320);
    });
}

#[test]
fn a_request_times_out_without_a_majority() {
    with_cluster(async |cluster| {
        let mut client = RawClient::login(cluster.machine.connect_when_bound("n1:5672").await, 0).await;
        client.open_channel(1).await;
        cluster.nodes[1..].iter().for_each(MemoryPlatform::kill);
        let asked = cluster.machine.now();
        let declare = queue::Declare { queue: "orders".into(), durable: true, ..queue::Declare::default() };
        client.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await;
        assert_eq!(client.connection_error().await, (541, (50, 10)));
        let waited = cluster.machine.now() - asked;
        assert!((29..32).contains(&waited.as_secs()), "{waited:?}");
    });
}

#[test]
fn standby_consumers_are_listed_as_waiting() {
    assert_single_active_consumer(json!({"x-single-active-consumer": true}), json!({"max-length": 5}));
}

#[test]
fn a_policy_can_ask_for_a_single_active_consumer() {
    assert_single_active_consumer(json!({}), json!({"single-active-consumer": true}));
}

fn assert_single_active_consumer(declared: serde_json::Value, definition: serde_json::Value) {
    with_cluster(async move |cluster| {
        let policy = json!({"pattern": "one", "apply-to": "classic_queues", "definition": definition});
        assert_eq!(cluster.request_json(1, "PUT /api/policies/%2F/order", &policy).await.0, 201);
        let arguments = json!({"arguments": declared});
        assert_eq!(cluster.request_json(1, "PUT /api/queues/%2F/one", &arguments).await.0, 201);
        let mut clients = Vec::new();
        for node in ["n2", "n3"] {
            let mut client =
                RawClient::login(cluster.machine.connect_when_bound(&format!("{node}:5672")).await, 0).await;
            client.open_channel(1).await;
            client
                .consume(1, basic::Consume { queue: "one".into(), consumer_tag: node.into(), ..Default::default() })
                .await;
            clients.push(client);
        }
        let seen = async || {
            let consumers = cluster.get(1, "consumers").await;
            let of = |tag: &str| {
                let consumer = consumers.as_array()?.iter().find(|it| it["consumer_tag"] == tag)?;
                Some((consumer["active"].as_bool()?, consumer["activity_status"].as_str()?.to_owned()))
            };
            (of("n2"), of("n3"))
        };
        let active = Some((true, "up".to_owned()));
        let waiting = Some((false, "waiting".to_owned()));
        assert_eq!(seen().await, (active.clone(), waiting));
        drop(clients.remove(0));
        let deadline = cluster.machine.now() + Duration::from_secs(10);
        while seen().await != (None, active.clone()) {
            assert!(cluster.machine.now() < deadline, "the next one is active once the first is gone");
            cluster.machine.sleep(Duration::from_millis(100)).await;
        }
    });
}

#[test]
fn definitions_round_trip_and_unsupported_entries_are_named() {
    with_cluster(async |cluster| {
        let definitions = json!({
            "rabbit_version": "3.10.8", "vhosts": [{"name": "/"}, {"name": "shop"}],
            "global_parameters": [{"name": "cluster_name", "value": "x"}],
            "users": [{"name": "app", "password_hash": "kI3GCqW5JLMJa4iX1lo7X4D6XbYqlLgxIs30+P6tENUV2POR",
                "hashing_algorithm": "rabbit_password_hashing_sha256", "tags": ["management"], "limits": {}}],
            "permissions": [{"user": "app", "vhost": "shop", "configure": "", "write": "e", "read": ".*"}],
            "topic_permissions": [{"user": "app", "vhost": "shop", "exchange": "e", "write": "^x", "read": ""}],
            "policies": [{"vhost": "shop", "name": "p", "pattern": "", "apply-to": "queues", "priority": 1,
                "definition": {"max-length": 3, "ha-mode": "all"}}],
            "parameters": [{"vhost": "shop", "component": "operator_policy", "name": "most", "value": {
                "pattern": "", "apply-to": "queues", "priority": 0, "definition": {"message-ttl": 4}}}],
            "queues": [{"name": "a", "vhost": "shop", "durable": true, "auto_delete": false, "arguments": {"x-message-ttl": 5}}],
            "exchanges": [{"name": "e", "vhost": "shop", "type": "topic", "durable": true, "auto_delete": false, "internal": false,
                "arguments": {"alternate-exchange": "rest"}}],
            "bindings": [{"source": "e", "vhost": "shop", "destination": "a", "destination_type": "queue", "routing_key": "x.*", "arguments": {}}],
        });
        let (code, answer) = cluster.request_json(1, "POST /api/definitions", &definitions).await;
        assert_eq!((code, answer), (204, Json::Null));
        let again = cluster.get(2, "definitions").await;
        for (part, defined) in definitions.as_object().expect("a JSON object") {
            if !["rabbit_version", "global_parameters"].contains(&part.as_str()) {
                assert_eq!(again[part], *defined, "{part}");
            }
        }
        assert_eq!(cluster.request_json(3, "POST /api/definitions", &again).await.0, 204, "a second time");
        let upstream = json!({"parameters": [{"component": "federation-upstream", "name": "up", "vhost": "/"}], "queues": [{"name": "never"}]});
        let (code, answer) = cluster.request_json(1, "POST /api/definitions", &upstream).await;
        assert!(code == 400 && answer["reason"].as_str().is_some_and(|reason| reason.contains("up")), "{answer}");
        assert_eq!(cluster.get(1, "queues/%2F").await, json!([]));
        let limited =
            json!({"users": [{"name": "app", "password_hash": "", "tags": "", "limits": {"max-connections": 1}}]});
        let (code, answer) = cluster.request_json(1, "POST /api/definitions", &limited).await;
        assert!(
            code == 400 && answer["reason"].as_str().is_some_and(|reason| reason.contains("max-connections")),
            "{answer}"
        );
        // Existing objects stay unchanged and do not prevent the import of the other entries.
        let other = json!({
            "parameters": [{"component": "vhost-limits", "name": "limits", "vhost": "/", "value": []}],
            "exchanges": [{"name": "e", "vhost": "shop", "type": "fanout"}],
            "queues": [{"name": "a", "vhost": "shop", "arguments": {"x-max-length": 5}}, {"name": "b", "vhost": "shop"}],
        });
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &other).await, (204, Json::Null));
        let queues = cluster.get(1, "queues/shop").await;
        assert_eq!((&queues[0]["arguments"], &queues[1]["name"]), (&json!({"x-message-ttl": 5}), &json!("b")));
        assert_eq!(cluster.get(1, "exchanges/shop/e").await["type"], "topic");
        let unknown = json!({"queues": [
            {"name": "x", "arguments": {"x-queue-type": "stream"}}, {"name": "y", "arguments": {"x-max-priority": 256}}
        ]});
        let (code, answer) = cluster.request_json(1, "POST /api/definitions", &unknown).await;
        let reason = answer["reason"].as_str().unwrap_or_default();
        assert!(code == 400 && reason.contains("queue 'x' in vhost '/': streams"), "{answer}");
        assert!(
            reason.contains("'x-max-priority' for queue 'y'") && reason.contains("{max_value_exceeded,256}"),
            "{answer}"
        );
        let nowhere = json!({"queues": [{"name": "never", "vhost": "ghost"}]});
        let (code, answer) = cluster.request_json(1, "POST /api/definitions", &nowhere).await;
        assert!(code == 400 && answer["reason"].as_str().is_some_and(|reason| reason.contains("'ghost'")), "{answer}");
        assert_eq!(cluster.get(1, "queues").await.as_array().map(Vec::len), Some(2));
        for wrong in ["[]", "{", "nothing"] {
            assert_eq!(cluster.send(NodeId(1), "POST /api/definitions", GUEST, wrong).await.0, 400, "{wrong}");
        }
    });
}

#[test]
#[ignore = "second tier: slow"]
fn an_import_keeps_the_permissions_of_a_configured_user() {
    with_cluster(async |cluster| {
        let definitions = json!({
            "vhosts": [{"name": "shop"}, {"name": "other"}],
            "users": [{"name": "guest", "password": "guest", "tags": ["administrator"]}],
            "permissions": [{"user": "guest", "vhost": "shop", "configure": "", "write": "", "read": ".*"}],
        });
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &definitions).await, (204, Json::Null));
        let expected = json!([
            {"user": "guest", "vhost": "/", "configure": ".*", "write": ".*", "read": ".*"},
            {"user": "guest", "vhost": "shop", "configure": "", "write": "", "read": ".*"},
        ]);
        assert_eq!(cluster.get(1, "permissions").await, expected);
    });
}

#[test]
#[ignore = "second tier: slow"]
fn permissions_are_enforced_over_amqp_and_http() {
    with_cluster(async |cluster| {
        let app = json!({"password": "secret", "tags": "management"});
        assert_eq!(cluster.request_json(1, "PUT /api/users/app", &app).await.0, 201);
        assert_eq!(cluster.request_json(2, "PUT /api/users/app", &app).await.0, 204);
        assert_eq!(
            cluster
                .request_json(1, "PUT /api/permissions/%2F/nobody", &json!({"configure": "", "write": "", "read": ""}))
                .await
                .0,
            400
        );
        let knock = async || {
            let stream = cluster.machine.connect_when_bound("n3:5672").await;
            RawClient::begin_login(stream, 0, &[], ["app", "secret"]).await
        };
        // The user has no permissions in any virtual host yet.
        assert_eq!(knock().await.connection_error().await.0, 530);
        let permission = json!({"configure": "^app", "write": "^app", "read": "^app"});
        assert_eq!(cluster.request_json(1, "PUT /api/permissions/%2F/app", &permission).await.0, 201);
        let mut client = knock().await;
        assert!(matches!(client.method(0).await, AMQPClass::Connection(connection::AMQPMethod::OpenOk(_))));
        client.open_channel(1).await;
        client.declare(1, "app.orders").await;
        let other = queue::Declare { queue: "orders".into(), durable: true, ..queue::Declare::default() };
        let get = basic::Get::default();
        let consume = basic::Consume::default();
        for (number, wrong) in (2..).zip([
            AMQPClass::Queue(queue::AMQPMethod::Declare(other)),
            AMQPClass::Basic(basic::AMQPMethod::Get(basic::Get { queue: "orders".into(), ..get })),
            AMQPClass::Basic(basic::AMQPMethod::Consume(basic::Consume { queue: "orders".into(), ..consume })),
            AMQPClass::Queue(queue::AMQPMethod::Purge(queue::Purge { queue: "orders".into(), nowait: false })),
        ]) {
            client.open_channel(number).await;
            client.send(number, wrong.clone()).await;
            assert_eq!(client.channel_error(number).await.0, 403, "{wrong:?}");
        }

        let own = "Authorization: Basic YXBwOnNlY3JldA==\r\n";
        let send = async |request: &str| cluster.send(NodeId(2), request, own, "{}").await;
        assert_eq!(send("GET /api/queues/%2F/app.orders").await.0, 200);
        assert_eq!(send("PUT /api/queues/%2F/other").await.0, 401);
        assert_eq!(
            send("GET /api/users").await,
            (401, r#"{"error":"not_authorised","reason":"Not administrator user"}"#.to_owned())
        );
        assert_eq!(cluster.request_json(3, "DELETE /api/users/app", &Json::Null).await.0, 204);
        assert_eq!(client.connection_error().await.0, 320, "deleting a user closes its connections");
        assert_eq!(send("GET /api/queues").await.0, 401);

        // A user from the node's configuration keeps its permissions when its password is changed through the API.
        assert_eq!(
            cluster
                .request_json(1, "PUT /api/users/guest", &json!({"password": "guest", "tags": "administrator"}))
                .await
                .0,
            204
        );
        assert_eq!(cluster.request_json(2, "PUT /api/queues/%2F/kept", &json!({})).await.0, 201);
    });
}

#[test]
fn policies_apply_to_existing_and_new_queues() {
    with_cluster(async |cluster| {
        let publish = async |queue: &str| {
            let message = json!({"routing_key": queue, "payload": "x"});
            cluster.request_json(2, "POST /api/exchanges/%2F/amq.default/publish", &message).await.0
        };
        let length = async |queue: &str| cluster.get(1, &format!("queues/%2F/{queue}")).await["messages"].clone();
        for (queue, durable) in [("there", true), ("brief", false)] {
            assert_eq!(
                cluster.request_json(3, &format!("PUT /api/queues/%2F/{queue}"), &json!({"durable": durable})).await.0,
                201
            );
            for _ in 0..4 {
                publish(queue).await;
            }
            assert_eq!(length(queue).await, 4);
        }
        let short = |most| json!({"pattern": ".*", "apply-to": "queues", "definition": {"max-length": most}});
        assert_eq!(cluster.request_json(1, "PUT /api/policies/%2F/short", &short(2)).await.0, 201);
        assert_eq!(cluster.request_json(1, "PUT /api/queues/%2F/new", &json!({"durable": true})).await.0, 201);
        for _ in 0..3 {
            publish("new").await;
        }
        assert_eq!(length("new").await, 2, "the policy applies from creation");
        cluster.machine.sleep(Duration::from_secs(1)).await;
        for queue in ["there", "brief"] {
            assert_eq!(length(queue).await, 2, "{queue}");
            let described = cluster.get(2, &format!("queues/%2F/{queue}")).await;
            assert_eq!((&described["policy"], &described["arguments"]), (&json!("short"), &json!({})));
        }
        assert_eq!(cluster.request_json(2, "DELETE /api/policies/%2F/short", &Json::Null).await.0, 204);
        cluster.machine.sleep(Duration::from_secs(1)).await;
        publish("there").await;
        assert_eq!(length("there").await, 3);
        let (code, wrong) = cluster
            .request_json(1, "PUT /api/policies/%2F/p", &json!({"pattern": "", "definition": {"max-lenght": 1}}))
            .await;
        assert!(code == 400 && wrong["reason"].as_str().is_some_and(|reason| reason.contains("max-lenght")), "{wrong}");
    });
}

#[test]
fn a_skipped_binding_does_not_block_other_bindings() {
    with_cluster(async |cluster| {
        let binding = |to: &str, kind: &str| json!({"source": "e", "vhost": "/", "destination": to, "destination_type": kind, "routing_key": to, "arguments": {}});
        let queue =
            |name: &str| json!({"name": name, "vhost": "/", "durable": true, "auto_delete": false, "arguments": {}});
        let definitions = json!({
            "exchanges": [{"name": "e", "vhost": "/", "type": "direct", "durable": true, "arguments": {}}],
            "queues": [queue("a"), queue("b")],
            "bindings": [binding("a", "queue"), binding("internal", "exchange"), binding("b", "queue")],
            "parameters": [{"vhost": "/", "component": "operator_policy", "name": "cap", "value":
                {"pattern": "", "apply-to": "queues", "priority": 0, "definition": [["max-length", 5]]}}],
        });
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &definitions).await.0, 400);
        assert_eq!(cluster.request_json(1, "POST /api/definitions?skip-unsupported=true", &definitions).await.0, 200);
        let bound = cluster.get(2, "exchanges/%2F/e/bindings/source").await;
        let to: Vec<&Json> = bound.as_array().expect("a list").iter().map(|binding| &binding["destination"]).collect();
        assert_eq!(to, ["a", "b"]);
        assert_eq!(cluster.get(3, "queues/%2F/a").await["effective_policy_definition"], json!({"max-length": 5}));
    });
}
