//! Imports of definitions that are large, or have unsupported entries.

use super::*;

/// Exports of one topology by RabbitMQ 4.2.5. Its passwords are "hunter2" and "guest".
const BY_RABBITMQCTL: &str = include_str!("../../data/exports/rabbitmqctl.json");
const BY_HTTP: &str = include_str!("../../data/exports/http.json");
const OF_ONE_VHOST: &str = include_str!("../../data/exports/http-vhost.json");

const SKIP: &str = "POST /api/definitions?skip-unsupported=true";

fn lines(list: &Json) -> Vec<&str> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str).collect()
}

#[test]
fn exports_of_rabbitmq_are_imported_except_for_the_listed_entries() {
    let unsupported = [
        "binding from 'amq.rabbitmq.event' to 'audit' with key '#' in vhost '/'",
        "binding from 'events' to 'hash' with key '#' in vhost 'shop'",
        "binding from 'events' to 'log' with key '#' in vhost 'shop'",
        "binding from 'hash' to 'classic' with key '1' in vhost 'shop'",
        "exchange 'hash' in vhost 'shop'",
        "federation-upstream 'up' in vhost 'shop'",
        "global parameter 'mqtt_port_to_vhost_mapping'",
        "policy 'fed' in vhost 'shop'",
        "policy 'ret' in vhost 'shop'",
        "queue 'log' in vhost 'shop'",
        "queue 'untyped' in vhost 'logs'",
        "shovel 'mover' in vhost 'shop'",
        "user 'capped'",
        "vhost 'logs'",
        "vhost 'shop'",
    ];
    // `rabbitmqctl` omits the internal exchange "inner", but not its two bindings.
    for (export, of_inner) in [(BY_HTTP, 0), (BY_RABBITMQCTL, 2)] {
        with_cluster(async |cluster| {
            let file: Json = serde_json::from_str(export).expect("JSON");
            let (status, refusal) = cluster.request_json(1, "POST /api/definitions", &file).await;
            assert_eq!((status, cluster.get(1, "vhosts").await.as_array().map(Vec::len)), (400, Some(1)));
            let (status, answer) = cluster.request_json(1, SKIP, &file).await;
            let skipped = lines(&answer["skipped"]);
            assert!(skipped.iter().all(|line| refusal["reason"].as_str().is_some_and(|why| why.contains(line))));
            let labels = skipped.iter().filter_map(|line| line.split(": ").next());
            let (inner, mut labels): (Vec<_>, Vec<_>) = labels.partition(|label| label.contains("'inner'"));
            labels.sort_unstable();
            assert_eq!((status, labels, inner.len()), (200, unsupported.to_vec(), of_inner), "{answer}");
            assert_eq!(lines(&answer["warnings"]).len(), 2, "'front' and 'tohash' forward to 'hash': {answer}");
            let hash = file["users"][0]["password_hash"].as_str().expect("a hash");
            assert!(["hunter2", hash].iter().all(|secret| !format!("{refusal}{answer}").contains(secret)));

            let imported = cluster.get(1, "definitions").await;
            let count = |list: &str| imported[list].as_array().map_or(0, Vec::len);
            let counts = ["vhosts", "users", "topic_permissions", "policies", "parameters", "bindings"].map(count);
            assert_eq!(counts, [5, 4, 2, 3, 2, 7 - of_inner]);
            assert_eq!(Some(count("queues") + 2), file["queues"].as_array().map(Vec::len));
            assert_eq!(cluster.request_json(2, "POST /api/definitions", &imported).await, (204, Json::Null));
        });
    }
}

#[test]
fn an_export_of_one_vhost_brings_its_default_queue_type() {
    with_cluster(async |cluster| {
        let file: Json = serde_json::from_str(OF_ONE_VHOST).expect("JSON");
        let request = "POST /api/definitions/copy?skip-unsupported=true";
        assert_eq!(cluster.request_json(1, request, &file).await.0, 400, "the vhost must exist");
        assert_eq!(cluster.request_json(1, "PUT /api/vhosts/copy", &Json::Null).await.0, 201);
        let (status, answer) = cluster.request_json(1, request, &file).await;
        assert_eq!((status, lines(&answer["skipped"]).len()), (200, 10), "{answer}");
        assert_eq!(cluster.get(1, "definitions/copy").await["metadata"]["default_queue_type"], "quorum");
    });
}

#[test]
fn the_default_queue_type_applies_to_imported_and_declared_queues() {
    with_cluster(async |cluster| {
        let file = json!({
            "vhosts": [{"name": "shop", "metadata": {"default_queue_type": "quorum"}}],
            "policies": [{"vhost": "shop", "name": "p", "pattern": "", "apply-to": "quorum_queues",
                "definition": {"max-length": 3}}],
            "queues": [{"vhost": "shop", "name": "imported"}],
        });
        let later = json!({"queues": [{"name": "later"}]});
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &file).await.0, 204);
        assert_eq!(cluster.request_json(2, "POST /api/definitions/shop", &later).await.0, 204);
        let policy_of = async |name: &str, body: Json| {
            assert!(cluster.request_json(2, &format!("PUT /api/queues/shop/{name}"), &body).await.0 < 300);
            cluster.get(2, &format!("queues/shop/{name}")).await["policy"].take()
        };
        for name in ["imported", "later", "declared"] {
            assert_eq!(policy_of(name, json!({})).await, "p", "{name}");
        }
        assert_eq!(policy_of("classic", json!({"arguments": {"x-queue-type": "classic"}})).await, Json::Null);
        assert_eq!(policy_of("auto-delete", json!({"auto_delete": true})).await, Json::Null);
        for (kind, status) in [("stream", 400), ("classic", 204)] {
            assert_eq!(
                cluster.request_json(2, "PUT /api/vhosts/shop", &json!({"default_queue_type": kind})).await.0,
                status
            );
        }
        assert_eq!(policy_of("afterwards", json!({})).await, Json::Null);
    });
}

#[test]
fn missing_references_and_malformed_entries_are_reported_before_any_change() {
    with_cluster(async |cluster| {
        assert_eq!(cluster.request_json(2, "PUT /api/queues/%2F/existing", &json!({})).await.0, 201);
        let permission = |user| json!({"user": user, "configure": "", "write": "", "read": ""});
        let binding = |source, destination| json!({"source": source, "destination": destination});
        let file = json!({
            "vhosts": [{"name": "bank\0pay"}],
            "users": [{"name": "old", "password_hash": "", "hashing_algorithm": "rabbit_password_hashing_md5"}],
            "permissions": [permission("old"), permission("ghost")],
            "queues": [{"name": "new"}, {"name": "q", "vhost": "ghost"}, {"name": "r", "arguments": "x"}, 7],
            "bindings": [
                binding("amq.direct", "existing"), binding("amq.direct", "ghost"), binding("ghost", "new"),
                {"source": "amq.direct", "destination": "q", "vhost": "ghost"},
                {"source": "amq.direct", "destination": "new", "destination_type": "topic"},
                {"source": "amq.direct", "destination": "new", "routing_key": 1},
                {"source": "amq.match", "destination": "new", "arguments": {"x-match": "some"}},
            ],
        });
        let (status, refusal) = cluster.request_json(1, "POST /api/definitions", &file).await;
        let reason = refusal["reason"].as_str().unwrap_or_default();
        assert_eq!((status, reason.lines().count()), (400, 2 + 13), "{reason}");
        assert!(reason.contains("vhost 'bank\\0pay': name contains a zero byte"), "{reason}");
        assert_eq!(cluster.request_json(1, "GET /api/queues/%2F/new", &Json::Null).await.0, 404);
        assert_eq!(lines(&cluster.request_json(1, SKIP, &file).await.1["skipped"]).len(), 13);
        let imported = cluster.get(1, "definitions").await;
        let counts =
            ["vhosts", "permissions", "queues", "bindings"].map(|list| imported[list].as_array().map(Vec::len));
        assert_eq!(counts, [1, 0, 2, 1].map(Some));
        assert_eq!(cluster.request_json(1, "PUT /api/vhosts/bank%00pay", &Json::Null).await.0, 400);
    });
}

#[test]
fn all_unsupported_entries_are_reported_at_once_and_can_be_skipped() {
    with_cluster(async |cluster| {
        let policy = json!({"pattern": "", "definition": {"overflow": "reject-publish", "target-group-size": 3}});
        let file = json!({
            "global_parameters": [
                {"name": "cluster_tags", "value": {"region": "eu"}},
                {"name": "imported_definition_hash_value", "value": "x"},
            ],
            "users": [{"password": "hunter2"}],
            "parameters": [
                {"component": "operator_policy", "name": "cap", "value": policy},
                {"component": "shovel", "name": "mover", "value": {"src-uri": "amqp://a:hunter2@b"}},
            ],
            "queues": [{"name": "kept"}, {"name": "log", "arguments": {"x-queue-type": "stream"}}],
            "bindings": [{"source": "amq.direct", "destination": "log"}, {"source": "amq.direct", "destination": "kept"}],
        });
        let (status, refusal) = cluster.request_json(1, "POST /api/definitions", &file).await;
        assert_eq!((status, cluster.get(1, "queues").await), (400, json!([])));
        let (status, answer) = cluster.request_json(1, "POST /api/definitions?skip-unsupported=true", &file).await;
        assert_eq!((status, answer["skipped"].as_array().map(Vec::len)), (200, Some(4)), "{answer}");
        for text in [refusal.to_string(), answer.to_string()] {
            assert!(
                ["entry 1 of 'users'", "shovel 'mover'", "queue 'log'", "binding from"]
                    .iter()
                    .all(|it| text.contains(it)),
                "{text}"
            );
            assert!(!text.contains("hunter2"), "{text}");
        }
        assert_eq!(cluster.get(1, "queues/%2F/kept").await["operator_policy"], "cap");
        assert_eq!(cluster.get(1, "exchanges/%2F/amq.direct/bindings/source").await[0]["destination"], "kept");
    });
}

#[test]
fn an_import_of_several_batches_is_complete_when_it_is_answered() {
    with_cluster(async |cluster| {
        let names = || (0..300).map(|number| format!("q{number}"));
        let file = json!({
            "queues": names().map(|name| json!({"name": name})).collect::<Json>(),
            "bindings": names().map(|name| json!({"source": "amq.fanout", "destination": name})).collect::<Json>(),
        });
        assert_eq!(cluster.request_json(1, "POST /api/definitions", &file).await.0, 204);
        let bindings = cluster.get(1, "exchanges/%2F/amq.fanout/bindings/source").await;
        assert_eq!(bindings.as_array().map(Vec::len), Some(300));
    });
}

#[test]
fn reserved_names_and_conflicting_duplicates_are_reported() {
    with_cluster(async |cluster| {
        let file = json!({
            "queues": [{"name": "amq.foo"}, {"name": "q"}, {"name": "q"}, {"name": "q", "arguments": {"x-max-length": 1}}],
            "exchanges": [{"name": "x", "type": "topic"}, {"name": "x", "type": "fanout"}],
        });
        let (_, answer) = cluster.request_json(1, SKIP, &file).await;
        let names: Vec<_> = lines(&answer["skipped"]).iter().filter_map(|line| line.split('\'').nth(1)).collect();
        assert_eq!(names, ["x", "amq.foo", "q"], "{answer}");
    });
}
