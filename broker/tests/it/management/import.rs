//! Imports of definitions that are large, or have unsupported entries.

use super::*;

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
        let (status, refusal) = cluster.ask(1, "POST /api/definitions", &file).await;
        assert_eq!((status, cluster.get(1, "queues").await), (400, json!([])));
        let (status, answer) = cluster.ask(1, "POST /api/definitions?skip-unsupported=true", &file).await;
        assert_eq!((status, answer["skipped"].as_array().map(Vec::len)), (200, Some(4)), "{answer}");
        for text in [refusal.to_string(), answer.to_string()] {
            assert!(["users: ", "mover", "queue 'log'", "bindings: "].iter().all(|it| text.contains(it)), "{text}");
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
        assert_eq!(cluster.ask(1, "POST /api/definitions", &file).await.0, 204);
        let bindings = cluster.get(1, "exchanges/%2F/amq.fanout/bindings/source").await;
        assert_eq!(bindings.as_array().map(Vec::len), Some(300));
    });
}
