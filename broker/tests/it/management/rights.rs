//! Compares Warren's HTTP authorization with the responses that `record_http_rights.py` recorded from RabbitMQ.

use base64::{Engine, prelude::BASE64_STANDARD};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::*;

const RECORDED: &str = include_str!("../../data/http-rights/rabbitmq.txt");
const SETUP: &str = include_str!("../../data/http-rights/setup.json");
const HOME: &str = "home-vhost";
const FOREIGN: &str = "foreign-vhost";
const USERS: [&str; 8] =
    ["untagged", "impersonator", "management", "restricted", "policymaker", "monitoring", "both", "administrator"];

/// Routes that RabbitMQ lacks, and a route that neither has.
const WARREN_ONLY: &str = r#"POST nodes/n9/drain => 401 401 401 401 401 401 401 400
POST nodes/n9/revive => 401 401 401 401 401 401 401 400
POST queues/home-vhost/q/leader {} => 401 401 401 401 401 401 401 400
POST users/spare/authenticate {"password":"secret"} => 401 401 401 401 401 401 401 ok
PUT queues/foreign-vhost/local {"durable":false} => 401 401 401 401 401 401 401 401
GET queues/home-vhost/q/messages => 401 401 ok 401 ok ok ok ok
GET queues/foreign-vhost/q/messages => 401 401 401 401 401 401 401 401
POST users {} => 401 401 401 401 401 401 401 400
GET nodes/here => 401 401 401 401 401 401 401 ok
GET nodes/here/activity => 401 401 401 401 401 401 401 ok:h
PATCH queues/home-vhost/q => 404 404 404 404 404 404 404 404"#;

/// Warren's answer, given RabbitMQ's. `docs/warren/differences.md` explains the differences.
fn expected<'a>(request: &str, user: &str, recorded: &'a str) -> &'a str {
    let is = |prefixes: &[&str]| prefixes.iter().any(|prefix| request.starts_with(prefix));
    let is_parameter = ["parameters", "-limits", "cluster-name"].iter().any(|kind| request.contains(kind));
    match recorded {
        "401" => "401",
        "500" => "404",
        // The recording had connections of all users. This test connects one user at a time.
        _ if request == "GET connections/username/management" && user != "management" => "ok",
        _ if request == "GET queues/missing" && user != "administrator" => "401",
        _ if is_parameter && is(&["PUT", "DELETE"]) => "400",
        _ if is(&["GET vhost-limits/foreign"]) && user != "administrator" => "401",
        _ if is_parameter => "ok",
        _ if user == "restricted" && is(&["GET aliveness-test", "POST exchanges"]) => "401",
        // An export of one virtual host omits its name.
        _ if is(&["GET definitions/"]) => "ok",
        recorded => recorded,
    }
}

/// Opens the connections of the recording. In memory all connections to one node have the same name, so the three
/// that a request can name go to different nodes.
async fn connect(cluster: &Cluster, user: &str) -> Vec<RawClient> {
    let mut clients = Vec::new();
    for (node, user, vhost) in [(1, user, HOME), (2, "neighbour", HOME), (3, "neighbour", FOREIGN)] {
        let stream = cluster.machine.connect_when_bound(&format!("n{node}:5672")).await;
        let mut client = RawClient::begin_login_to_vhost(stream, 0, &[], [user, "secret"], vhost).await;
        assert!(matches!(client.method(0).await, AMQPClass::Connection(connection::AMQPMethod::OpenOk(_))));
        client.open_channel(1).await;
        if user == "neighbour" {
            client.consume(1, basic::Consume { queue: "consumed".into(), ..Default::default() }).await;
        }
        clients.push(client);
    }
    clients
}

#[test]
#[ignore = "second tier: slow"]
fn every_route_answers_every_tag_as_rabbitmq_does() {
    with_cluster(async |cluster| {
        let restore = async || assert_eq!(cluster.send(NodeId(1), "POST /api/definitions", GUEST, SETUP).await.0, 204);
        restore().await;
        let mut differences = Vec::new();
        for (column, user) in USERS.into_iter().enumerate() {
            let login = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(format!("{user}:secret")));
            let mut clients = connect(&cluster, user).await;
            let connections = cluster.get(1, "connections").await;
            let name = |node: &str| {
                let found = connections.as_array().into_iter().flatten().find(|it| it["node"] == node);
                utf8_percent_encode(found.and_then(|it| it["name"].as_str()).expect("a name"), NON_ALPHANUMERIC)
                    .to_string()
            };
            for line in RECORDED.lines().filter(|line| !line.starts_with('#')).chain(WARREN_ONLY.lines()) {
                let (request, answers) = line.split_once(" => ").expect("a request and its answers");
                let expected =
                    expected(request, user, answers.split(' ').nth(column).expect("an answer for each user"));
                let words: Vec<&str> = request.splitn(3, ' ').collect();
                let path = words[1].replace("{node}", "n1").replace("{mine}", &name("n1"));
                let path = path.replace("{neighbour}", &name("n2")).replace("{foreign}", &name("n3"));
                let body = words.get(2).copied().unwrap_or_default();
                let (status, text) = cluster.send(NodeId(1), &format!("{} /api/{path}", words[0]), &login, body).await;
                let markers = [('h', HOME), ('f', FOREIGN), ('n', "neighbour")];
                let mentioned: String = markers.iter().filter(|it| text.contains(it.1)).map(|it| it.0).collect();
                let found = match status {
                    300.. => status.to_string(),
                    _ if mentioned.is_empty() => "ok".to_owned(),
                    _ => format!("ok:{mentioned}"),
                };
                if found != expected {
                    differences.push(format!("{user}: {request}: {found}, expected {expected}"));
                }
                if status < 300 && (words[0] == "DELETE" || path == "users/bulk-delete") {
                    restore().await;
                    if path.starts_with("connections/") || path.starts_with("vhosts/") {
                        clients.clear();
                        clients = connect(&cluster, user).await;
                    }
                }
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    });
}

#[test]
fn a_zero_byte_in_a_path_or_a_definitions_file_reaches_no_other_vhost() {
    with_cluster(async |cluster| {
        assert_eq!(cluster.send(NodeId(1), "POST /api/definitions", GUEST, SETUP).await.0, 204);
        assert_eq!(cluster.request_json(1, "DELETE /api/queues/%2F/foreign-vhost%00q", &Json::Null).await.0, 404);
        assert_eq!(cluster.request_json(1, "PUT /api/queues/foreign-vhost%00x/q", &Json::Null).await.0, 400);
        let forged = json!({"queues": [{"name": "q", "vhost": "foreign-vhost\0x"}]});
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &forged).await.0, 400);
        assert_eq!(cluster.get(1, "queues/foreign-vhost").await.as_array().map(Vec::len), Some(2));
    });
}
