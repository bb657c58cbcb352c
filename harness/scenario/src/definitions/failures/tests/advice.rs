//! Tests of the changed files.

use super::*;

/// A mirrored priority queue on 3.13, whose policy also has its dead-letter exchange.
fn mirrored(conf: &str) -> FailurePlan {
    let definition = json!({ "ha-mode": "all", "ha-sync-batch-size": 5, "dead-letter-exchange": "amq.fanout" });
    let file = json!({
        "users": [{ "name": "app", "password_hash": "s3cret" }],
        "parameters": [{ "vhost": "/", "component": "shovel", "name": "s", "value": { "src-uri": "amqp://a:s3cret@b" } }],
        "policies": [{ "vhost": "/", "name": "ha", "pattern": "^jobs", "priority": 4, "definition": definition }],
        "queues": [queue("jobs", json!({ "x-max-priority": 5 })), queue("dead", json!({})), queue("other", json!({}))],
        "bindings": [binding("amq.fanout", "dead", "")],
    });

    let text = file.to_string();
    let layout = ClusterLayout::default();
    let plan = try_plan(Request { conf, ..request(&text, &layout) }, |answers| {
        answers.version = "3.13.7".to_owned();
        answers.arguments_not_for_quorum = set(["x-max-priority"]);
        answers.keys_not_for_quorum = set(["ha-mode"]);
        let jobs = answer_for(answers, "jobs");
        jobs.effective_policy = keys(&definition);
        jobs.policy.best = vec!["ha".to_owned()];
    });
    plan.unwrap()
}

fn changed(plan: &FailurePlan, change: Change) -> ChangedFiles {
    let class = plan.classes.iter().position(|class| class.members == ["jobs"]).unwrap();
    plan.changed_files(&[(class, [change].into())].into())
}

#[test]
fn a_quorum_queue_keeps_the_dead_lettering_of_its_mirroring_policy() {
    let files = changed(&mirrored(""), Change::QuorumType);
    let file: Json = serde_json::from_str(files.definitions.as_ref().unwrap()).unwrap();

    let arguments = Vec::from_iter(file["queues"].as_array().unwrap().iter().map(|queue| queue["arguments"].clone()));
    let quorum = json!({ "x-queue-type": "quorum" });
    assert_eq!(arguments, [quorum.clone(), quorum, json!({})], "its whole path changes, and no other queue");

    let expected = json!({
        "vhost": "/", "name": "ha-quorum", "pattern": "^(jobs)$", "apply-to": "quorum_queues", "priority": 5,
        "definition": { "dead-letter-exchange": "amq.fanout" },
    });
    assert_eq!(file["policies"][1], expected);
    let caveats = [
        "its priorities (`max-priority`) do not carry over",
        "the policy `ha` no longer applies; any keys that carry over get a new one",
    ];
    assert_eq!(Vec::from_iter(files.caveats.values().flatten()), caveats);
}

#[test]
fn the_changed_files_have_no_password() {
    let plan = mirrored("# was s3cret\ndefault_pass = s3cret\ncluster_partition_handling = autoheal\nheartbeat = 5\n");
    assert!(!changed(&plan, Change::QuorumType).definitions.unwrap().contains("s3cret"));
    assert_eq!(
        changed(&plan, Change::PauseMinority).conf.unwrap(),
        "# Add your line with default_pass again. Ferret does not copy secrets.\nheartbeat = 5\n\
         cluster_partition_handling = pause_minority\n"
    );
}

#[test]
fn the_partition_handling_is_tried_first_only_where_it_can_help() {
    let first = |conf, queue, harm| {
        let plan = mirrored(conf);
        plan.remedies(class_of(&plan, queue), &[harm]).remove(0)
    };
    let autoheal = "cluster_partition_handling = autoheal";
    assert_eq!(first(autoheal, "jobs", Harm::Partitions), [Change::PauseMinority].into());
    assert_eq!(first(autoheal, "jobs", Harm::LosesPower), [Change::QuorumType].into());
    assert_eq!(first("", "other", Harm::Partitions), [Change::QuorumType].into());
    assert_eq!(
        first("cluster_partition_handling = pause_minority", "jobs", Harm::Partitions),
        [Change::QuorumType].into()
    );
}

#[test]
fn a_delay_queue_gets_at_least_once_together_with_its_new_type() {
    let delay = json!({ "x-message-ttl": 2000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work" });
    let plan = plan(&json!({ "queues": [queue("jobs", delay), queue("work", json!({}))] }));
    let class = plan.classes.iter().position(|class| class.members == ["jobs"]).unwrap();

    let remedy = plan.remedies(&plan.classes[class], &[Harm::LosesPower]).remove(0);
    assert_eq!(remedy, [Change::QuorumType, Change::AtLeastOnce].into());

    let file: Json = serde_json::from_str(&plan.changed_files(&[(class, remedy)].into()).definitions.unwrap()).unwrap();
    assert_eq!(file["queues"][0]["arguments"]["x-overflow"], "reject-publish");
    assert_eq!(file["queues"][1]["arguments"], json!({ "x-queue-type": "quorum" }));
}

#[test]
fn without_mirroring_a_policy_keeps_its_other_keys() {
    let files = changed(&mirrored(""), Change::NoMirroring);
    let file: Json = serde_json::from_str(files.definitions.as_ref().unwrap()).unwrap();
    assert_eq!(file["policies"][0]["definition"], json!({ "dead-letter-exchange": "amq.fanout" }));
}
