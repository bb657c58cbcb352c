//! The routes that only the console uses: looking at messages, adding and deleting users, and signing out.

use base64::{Engine, prelude::BASE64_STANDARD};

use super::*;

fn login(name: &str, password: &str) -> String {
    format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{name}:{password}")))
}

fn new_user(name: &str) -> Json {
    json!({
        "name": name, "password": "secret", "tags": "management", "vhost": "/",
        "configure": "", "write": "", "read": "^own",
    })
}

impl Cluster {
    async fn status(&self, node: u64, request: &str, body: Json) -> u16 {
        self.request_json(node, request, &body).await.0
    }

    async fn status_as(&self, name: &str, password: &str, request: &str) -> u16 {
        self.send(NodeId(1), request, &login(name, password), "").await.0
    }

    async fn enqueue(&self, queue: &str, payload: &str, properties: Json) {
        let message = json!({"routing_key": queue, "payload": payload, "properties": properties});
        let published = self.request_json(1, "POST /api/exchanges/%2F/amq.default/publish", &message).await;
        assert_eq!(published, (200, json!({"routed": true})));
    }

    /// Lets the other nodes apply what one node has applied.
    async fn replicate(&self) {
        self.machine.sleep(Duration::from_secs(1)).await;
    }
}

#[test]
fn looking_through_any_node_changes_no_message() {
    with_cluster(async |cluster| {
        let limited = json!({"arguments": {"x-queue-type": "quorum", "x-delivery-limit": 1}});
        for (name, path, declaration) in [("a", "a", limited), ("b +/é", "b%20%2B%2F%C3%A9", json!({"durable": false}))]
        {
            let path = format!("queues/%2F/{path}");
            assert_eq!(cluster.status(2, &format!("PUT /api/{path}"), declaration).await, 201);
            for payload in ["first", "second", "third"] {
                cluster.enqueue(name, payload, json!({"type": "t", "headers": {"BCC": ["hidden"], "a": 1}})).await;
            }
            cluster.replicate().await;

            let shown = cluster.get(1, &format!("{path}/messages?count=2")).await;
            for node in [1, 2, 3, 1, 2, 3] {
                assert_eq!(cluster.get(node, &format!("{path}/messages?count=2")).await, shown);
            }

            // The first real delivery has the same fields, so it is not marked as redelivered.
            let get = json!({"count": 2, "ackmode": "ack_requeue_false"});
            assert_eq!(cluster.request_json(3, &format!("POST /api/{path}/get"), &get).await, (200, shown.clone()));
            assert_eq!(shown[1]["payload"], "second");
            assert_eq!(shown[1]["redelivered"], false);
            assert_eq!(shown[1]["properties"]["headers"], json!({"a": 1}));
        }
    });
}

#[test]
fn long_messages_are_read_from_disk_and_cut_between_characters() {
    with_cluster(async |cluster| {
        assert_eq!(cluster.status(1, "PUT /api/queues/%2F/long", json!({})).await, 201);
        for number in 0..10 {
            cluster.enqueue("long", &format!("{number}{}", "é".repeat(150_000)), json!({})).await;
        }
        let in_memory = cluster.get(1, "nodes/n1").await["message_bytes"].as_u64().expect("a size");
        assert!(in_memory < 2_000_000, "{in_memory} of 3 MB are still in memory");

        let shown = cluster.get(1, "queues/%2F/long/messages?count=1000").await;
        for number in 0..10 {
            assert_eq!(shown[number]["payload"], format!("{number}{}", "é".repeat(24_999)));
            assert_eq!(shown[number]["payload_bytes"], 300_001);
        }
    });
}

#[test]
fn looking_needs_the_rights_of_a_consumer_and_a_valid_count() {
    with_cluster(async |cluster| {
        assert_eq!(cluster.status(1, "POST /api/users", new_user("app")).await, 201);
        for queue in ["own", "other"] {
            assert_eq!(
                cluster.status(2, &format!("PUT /api/queues/%2F/{queue}"), json!({"durable": false})).await,
                201
            );
        }
        let mut owner = RawClient::login(cluster.machine.connect_when_bound("n2:5672").await, 0).await;
        owner.open_channel(1).await;
        let declare = queue::Declare { queue: "own-exclusive".into(), exclusive: true, ..Default::default() };
        owner.send(1, AMQPClass::Queue(queue::AMQPMethod::Declare(declare))).await;
        owner.method(1).await;

        for (path, expected) in [
            ("own/messages", 200),
            ("other/messages", 401),
            ("other/messages?local=true", 401),
            ("own-exclusive/messages", 400),
            ("own-missing/messages", 404),
            ("own/messages?count=0", 400),
            ("own/messages?count=1001", 400),
            ("own/messages?count=x", 400),
        ] {
            let status = cluster.status_as("app", "secret", &format!("GET /api/queues/%2F/{path}")).await;
            assert_eq!(status, expected, "{path}");
        }
    });
}

#[test]
fn adding_a_user_replaces_none_and_creates_nothing_if_a_part_is_wrong() {
    with_cluster(async |cluster| {
        assert_eq!(cluster.status(2, "POST /api/users", new_user("app")).await, 201);
        cluster.replicate().await;
        let stored = async || [cluster.get(1, "users").await, cluster.get(1, "permissions").await];
        let before = stored().await;
        assert_eq!(cluster.get(1, "permissions/%2F/app").await["read"], "^own");

        for (field, value, expected) in [
            ("name", "app", 409),
            ("name", "guest", 409),
            ("name", "", 400),
            ("name", "..", 400),
            ("password", "", 400),
            ("vhost", "missing", 400),
            ("write", "(", 400),
        ] {
            let mut user = new_user("new");
            user[field] = value.into();
            assert_eq!(cluster.status(1, "POST /api/users", user).await, expected, "{field} = {value}");
            assert_eq!(stored().await, before, "{field} = {value}");
        }

        let add = || cluster.status(1, "POST /api/users", new_user("twice"));
        let mut statuses: [u16; 2] = tokio::join!(add(), add()).into();
        statuses.sort_unstable();
        assert_eq!(statuses, [201, 409]);
    });
}

#[test]
fn put_still_replaces_a_user_and_an_empty_password_allows_no_login() {
    with_cluster(async |cluster| {
        let put = async |password| {
            cluster.status(1, "PUT /api/users/app", json!({"password": password, "tags": "management"})).await
        };
        assert_eq!(put("first").await, 201);
        assert_eq!(put("second").await, 204);
        assert_eq!(cluster.status_as("app", "second", "GET /api/whoami").await, 200);

        assert_eq!(put("").await, 204);
        assert_eq!(cluster.status_as("app", "", "GET /api/whoami").await, 401);
    });
}

#[test]
fn the_last_administrator_with_a_password_is_kept_on_request() {
    with_cluster(async |cluster| {
        let delete_guest = || cluster.status(1, "DELETE /api/users/guest?keep-administrator=true", Json::Null);
        assert_eq!(delete_guest().await, 409);

        let without_password = json!({"password_hash": "", "tags": "administrator"});
        assert_eq!(cluster.status(2, "PUT /api/users/root", without_password).await, 201);
        assert_eq!(delete_guest().await, 409);

        assert_eq!(
            cluster.status(2, "PUT /api/users/root", json!({"password": "p", "tags": "administrator"})).await,
            204
        );
        assert_eq!(delete_guest().await, 204);
        assert_eq!(cluster.status_as("root", "p", "DELETE /api/users/root?keep-administrator=true").await, 409);
        assert_eq!(cluster.status_as("root", "p", "DELETE /api/users/root").await, 204, "as in RabbitMQ");
    });
}

#[test]
fn the_login_of_a_signed_out_browser_opens_nothing() {
    with_cluster(async |cluster| {
        let status = |request| cluster.status_as("warren-signed-out", "warren-signed-out", request);
        assert_eq!(cluster.status_as("guest", "guest", "GET /sign-out").await, 401);
        assert_eq!(status("GET /sign-out").await, 204);
        assert_eq!(status("GET /signed-out").await, 200);
        assert_eq!(status("GET /").await, 401);
        assert_eq!(status("GET /api/overview").await, 401);
    });
}
