//! Tests of the changes that are tried, and of their files and commands.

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
        answers.uses_khepri = false;
        answers.arguments_not_for_quorum = set(["x-max-priority"]);
        answers.keys_not_for_quorum = set(["ha-mode"]);
        let jobs = answer_for(answers, "jobs");
        jobs.effective_policy = keys(&definition);
        jobs.policy.best = vec!["ha".to_owned()];
    });
    plan.unwrap()
}

fn changed(plan: &FailurePlan, change: Change) -> Correction {
    let class = plan.classes.iter().position(|class| class.members == ["jobs"]).unwrap();
    plan.correction(&[(class, [change].into())].into())
}

fn definitions(correction: &Correction) -> Json {
    serde_json::from_str(correction.definitions.as_ref().unwrap()).unwrap()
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
    assert_eq!(files.new_queues, set(["dead", "jobs"]));

    let command = "rabbitmqctl set_policy --vhost=/ --apply-to=quorum_queues --priority=5 -- ha-quorum ";
    assert!(files.commands.unwrap().contains(command));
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
fn the_partition_handling_is_tried_only_where_it_can_help() {
    let is_tried = |plan: &FailurePlan, queue, harm| {
        plan.possible_changes(class_of(plan, queue), &[harm]).contains(&Change::PauseMinority)
    };
    let mut autoheal = mirrored("cluster_partition_handling = autoheal");
    assert!(is_tried(&autoheal, "jobs", Harm::Partitions));
    assert!(!is_tried(&autoheal, "jobs", Harm::LosesPower));
    assert!(!is_tried(&mirrored(""), "other", Harm::Partitions));
    assert!(!is_tried(&mirrored("cluster_partition_handling = pause_minority"), "jobs", Harm::Partitions));

    autoheal.configuration.answers.uses_khepri = true;
    assert!(!is_tried(&autoheal, "jobs", Harm::Partitions));
}

/// The quorum queue `jobs` dead-letters to `work`.
fn with_dead_letters(mut jobs: Json, work: Json) -> Json {
    jobs["x-dead-letter-exchange"] = "".into();
    jobs["x-dead-letter-routing-key"] = "work".into();
    json!({ "queues": [quorum("jobs", jobs), quorum("work", work)] })
}

#[test]
fn at_least_once_is_tried_only_if_every_dead_letter_finds_a_queue() {
    let is_tried = |file: &Json| {
        let plan = plan(file);
        plan.possible_changes(class_of(&plan, "jobs"), &[Harm::LosesPower]).contains(&Change::AtLeastOnce)
    };
    assert!(is_tried(&with_dead_letters(json!({}), json!({}))));

    let mut unrouted = with_dead_letters(json!({}), json!({}));
    unrouted["queues"][1]["name"] = "other".into();
    assert!(!is_tried(&unrouted));

    let full = json!({ "x-max-length": 5, "x-overflow": "reject-publish" });
    assert!(!is_tried(&with_dead_letters(json!({}), full)));

    let back = json!({ "x-message-ttl": 9000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "jobs" });
    assert!(is_tried(&with_dead_letters(json!({}), back.clone())), "a rejection is part of this cycle");
    assert!(!is_tried(&with_dead_letters(json!({ "x-message-ttl": 9000 }), back)));

    let in_place = json!({ "x-dead-letter-strategy": "at-least-once", "x-overflow": "reject-publish" });
    assert!(!is_tried(&with_dead_letters(in_place, json!({}))));
}

#[test]
fn a_quorum_queue_gets_at_least_once_by_a_policy_unless_its_argument_wins() {
    let file = with_dead_letters(json!({}), json!({}));
    let online = changed(&plan(&file), Change::AtLeastOnce);
    assert_eq!(definitions(&online)["queues"], file["queues"]);
    assert_eq!(online.new_queues, set([]));

    let keys = json!({ "dead-letter-strategy": "at-least-once", "overflow": "reject-publish" });
    assert_eq!(definitions(&online)["policies"][0]["definition"], keys);

    let stated = with_dead_letters(json!({ "x-dead-letter-strategy": "at-most-once" }), json!({}));
    assert_eq!(changed(&plan(&stated), Change::AtLeastOnce).new_queues, set(["jobs"]));
}

#[test]
fn the_runs_of_an_online_change_start_with_the_old_settings_and_make_it_before_the_failure() {
    let correction = changed(&plan(&with_dead_letters(json!({}), json!({}))), Change::AtLeastOnce);
    let text = correction.definitions.clone().unwrap();
    let layout = ClusterLayout::default();
    let inquiry = Inquiry::new(request(&text, &layout)).unwrap().applying(&correction);

    let mut answers = answers(&inquiry.questions);
    answer_for(&mut answers, "jobs").effective_policy = keys(&definitions(&correction)["policies"][0]["definition"]);
    let planned = inquiry.plan(request(&text, &layout), answers).unwrap().scenarios.remove(0);

    let scenario = parsed(&planned);
    assert!(scenario.queues.iter().all(|queue| queue.dead_letter_strategy().name() == "at-most-once"));
    assert_eq!(Vec::from_iter(scenario.steps.iter().map(|step| step.action.kind())), ["runbook", "kill"]);
    assert!(planned.text.contains("at-least-once"), "{}", planned.text);
}

/// `jobs` has the policy `own`. As a quorum queue, it would get `catch-all`.
fn with_hidden_policy() -> FailurePlan {
    let policies = json!([
        { "vhost": "/", "name": "own", "pattern": "^jobs$", "priority": 9, "definition": { "queue-mode": "lazy" } },
        { "vhost": "/", "name": "catch-all", "pattern": "", "definition": { "message-ttl": 60_000 } },
    ]);
    plan_with(&json!({ "queues": [queue("jobs", json!({}))], "policies": policies }), |answers| {
        answers.keys_not_for_quorum = set(["queue-mode"]);
        let jobs = answer_for(answers, "jobs");
        jobs.effective_policy = keys(&policies[0]["definition"]);
        jobs.policy.best = vec!["own".to_owned()];
        jobs.policy.best_for_quorum = vec!["catch-all".to_owned()];
    })
}

#[test]
fn a_converted_queue_does_not_fall_to_another_policy() {
    let added = definitions(&changed(&with_hidden_policy(), Change::QuorumType))["policies"][2].clone();
    assert_eq!(added["priority"], 10);
    assert_eq!(added["definition"], json!({ "dead-letter-strategy": "at-most-once" }));
}

#[test]
fn each_setting_that_changes_by_the_way_is_named() {
    let before = with_hidden_policy();
    let correction = changed(&before, Change::QuorumType);
    let after = plan_with(&definitions(&correction), |answers| {
        answer_for(answers, "jobs").effective_policy = keys(&json!({ "message-ttl": 60_000 }));
    });

    let named =
        before.side_effects(&correction, &after).into_iter().map(|(queue, change)| format!("{queue}: {change}"));
    let expected = [
        "jobs: `delivery-limit` is 20, and was not set",
        "jobs: `message-ttl` is 60000, and was not set",
        "jobs: `queue-mode` lazy no longer applies",
    ];
    assert_eq!(Vec::from_iter(named), expected);
}

#[test]
fn a_name_stays_text_in_the_commands() {
    let name = "a'\n$(touch b)";
    let plan = plan(&json!({ "queues": [queue(name, json!({}))] }));
    let commands = plan.correction(&[(0, [Change::QuorumType].into())].into()).commands.unwrap();

    let lines = commands.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    assert_eq!(Vec::from_iter(lines), ["set -eu"]);
}

#[test]
fn without_mirroring_a_policy_keeps_its_other_keys() {
    let files = changed(&mirrored(""), Change::NoMirroring);
    assert_eq!(definitions(&files)["policies"][0]["definition"], json!({ "dead-letter-exchange": "amq.fanout" }));
    assert!(files.commands.unwrap().contains("--priority=4 -- ha "));
}
