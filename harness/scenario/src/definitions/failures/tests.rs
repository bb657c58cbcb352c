//! These tests write the node's answers by hand. `harness/tests/real_nodes/rows.py` compares them with real nodes.

mod advice;
mod changes;
mod paths;
mod upgrade;

use crate::QueueKind;
use std::collections::BTreeMap;

use rand::{Rng, RngExt, SeedableRng};
use serde_json::{Value as Json, json};

use super::*;

fn queue(name: &str, arguments: Json) -> Json {
    json!({ "vhost": "/", "name": name, "durable": true, "auto_delete": false, "arguments": arguments })
}

fn quorum(name: &str, mut arguments: Json) -> Json {
    arguments["x-queue-type"] = "quorum".into();
    queue(name, arguments)
}

fn binding(source: &str, queue: &str, key: &str) -> Json {
    json!({ "vhost": "/", "source": source, "destination": queue, "destination_type": "queue", "routing_key": key })
}

fn exchange(name: &str, kind: &str) -> Json {
    json!({ "vhost": "/", "name": name, "type": kind, "durable": true })
}

fn request<'a>(definitions: &'a str, layout: &'a ClusterLayout) -> Request<'a> {
    Request { definitions, ..Request::new(layout) }
}

/// Answers as a node without policies does: each queue has the type of its sample.
fn answers(questions: &Questions) -> Answers {
    let samples: Vec<&Json> = questions.imports.iter().filter_map(|file| file["queues"].as_array()).flatten().collect();
    let mut answers =
        Answers { version: "4.2.5".to_owned(), uses_khepri: true, default_replicas: 3, ..Answers::default() };
    for host in questions.queries["hosts"].as_array().unwrap() {
        let queues = &mut answers.hosts.entry(host["name"].as_str().unwrap().to_owned()).or_default().queues;
        for (name, sample) in host["queues"].as_object().unwrap() {
            let sample = samples.iter().find(|it| it["vhost"] == sample[0] && it["name"] == sample[1]).unwrap();
            let kind = sample["arguments"]["x-queue-type"].as_str().unwrap_or("classic");
            let replicas = if kind == "classic" { 1 } else { 3 };
            let answer = QueueAnswer { module: format!("rabbit_{kind}_queue"), replicas, ..QueueAnswer::default() };
            queues.insert(name.clone(), answer);
        }
    }
    answers
}

fn try_plan(request: Request<'_>, change: impl FnOnce(&mut Answers)) -> Result<FailurePlan, PlanError> {
    let inquiry = Inquiry::new(request)?;
    let mut answers = answers(&inquiry.questions);
    change(&mut answers);
    inquiry.plan(request, answers)
}

fn plan(file: &Json) -> FailurePlan {
    plan_with(file, |_| {})
}

fn plan_with(file: &Json, change: impl FnOnce(&mut Answers)) -> FailurePlan {
    try_plan(request(&file.to_string(), &ClusterLayout::default()), change).unwrap()
}

fn answer_for<'a>(answers: &'a mut Answers, queue: &str) -> &'a mut QueueAnswer {
    answers.hosts.get_mut("/").unwrap().queues.get_mut(queue).unwrap()
}

fn keys(policy: &Json) -> crate::rabbitmq::Arguments {
    policy.as_object().unwrap().clone()
}

fn parsed(planned: &plan::PlannedScenario) -> Scenario {
    Scenario::parse("", &planned.text).unwrap_or_else(|problems| panic!("{}\n{problems:#?}", planned.text))
}

fn rows(plan: &FailurePlan) -> BTreeSet<String> {
    plan.classes.iter().map(|class| class.members.join(" ")).collect()
}

fn class_of<'a>(plan: &'a FailurePlan, queue: &str) -> &'a QueueClass {
    plan.classes.iter().find(|class| class.members.iter().any(|member| member == queue)).unwrap()
}

fn notes(plan: &FailurePlan, queue: &str) -> String {
    let notes = class_of(plan, queue).notes.iter().filter(|(_, queues)| queues.iter().any(|other| other == queue));
    Vec::from_iter(notes.map(|(text, _)| text.as_str())).join("\n")
}

fn set<const N: usize>(texts: [&str; N]) -> BTreeSet<String> {
    texts.map(str::to_owned).into()
}

/// Work queues with their own dead-letter routing keys and dead-letter queues.
fn work_queues(count: usize) -> Json {
    let mut queues = Vec::new();
    let mut bindings = Vec::new();
    for number in 0..count {
        let work = format!("work-{number}");
        let dead = format!("dead-{number}");
        let arguments = json!({ "x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": dead });
        queues.extend([quorum(&work, arguments), queue(&dead, json!({}))]);
        bindings.extend([binding("in", &work, &work), binding("dlx", &dead, &dead)]);
    }
    json!({ "queues": queues, "exchanges": [exchange("in", "topic"), exchange("dlx", "direct")], "bindings": bindings })
}

#[test]
fn a_thousand_queues_of_two_kinds_give_the_samples_and_the_runs_of_two_queues() {
    let imports = |count| {
        Inquiry::new(request(&work_queues(count).to_string(), &ClusterLayout::default())).unwrap().questions.imports
    };
    assert_eq!(imports(500), imports(1));

    let many = plan(&work_queues(500));
    assert_eq!(Vec::from_iter(many.classes.iter().map(|class| class.members.len())), [500, 500]);
    let texts = |plan: &FailurePlan| Vec::from_iter(plan.scenarios.iter().map(|it| it.text.clone()));
    assert_eq!(texts(&many), texts(&plan(&work_queues(1))));
}

#[test]
fn an_exported_queue_without_a_type_is_classic_and_an_imported_one_gets_the_default() {
    let mut file = json!({
        "vhosts": [{ "name": "/", "metadata": { "default_queue_type": "quorum" } }],
        "queues": [queue("old", json!({}))],
    });
    let imports = |file: &Json| {
        let inquiry = Inquiry::new(request(&file.to_string(), &ClusterLayout::default())).unwrap();
        Json::from(inquiry.questions.imports).to_string()
    };
    assert!(imports(&file).contains("default_queue_type") && !imports(&file).contains("classic"));

    file["rabbit_version"] = "3.13.7".into();
    assert!(!imports(&file).contains("default_queue_type"));
    assert_eq!(plan(&file).classes[0].kind, QueueKind::Classic);
}

#[test]
fn only_an_export_may_have_leftover_mirroring_keys() {
    let policy = json!({ "vhost": "/", "name": "ha", "pattern": "", "definition": { "ha-mode": "all" } });
    let mut file = json!({ "queues": [queue("jobs", json!({}))], "policies": [policy] });
    let is_validated = |file: &Json| {
        let questions = Inquiry::new(request(&file.to_string(), &ClusterLayout::default())).unwrap().questions;
        assert!(questions.queries.to_string().contains("ha-mode"), "the node matches the policy as it is");
        Json::from(questions.imports).to_string().contains("ha-mode")
    };
    assert!(is_validated(&file));
    file["rabbit_version"] = "4.2.5".into();
    assert!(!is_validated(&file));

    let on_node = |has_mirroring| {
        plan_with(&file, |answers| {
            answers.version = if has_mirroring { "3.13.7" } else { "4.2.5" }.to_owned();
            answer_for(answers, "jobs").effective_policy = keys(&json!({ "ha-mode": "all" }));
        })
    };
    assert_eq!(on_node(true).classes[0].kind, QueueKind::Mirrored);
    assert_eq!(on_node(false).classes[0].kind, QueueKind::Classic);
    assert!(notes(&on_node(false), "jobs").contains("`ha-*` keys"));
}

#[test]
fn a_policy_counts_like_an_argument_and_another_value_does_not() {
    let limited = |name, limit| queue(name, json!({ "x-max-length": limit }));
    let file = json!({ "queues": [limited("a", 5), queue("b", json!({})), limited("c", 6)] });
    let plan =
        plan_with(&file, |answers| answer_for(answers, "b").effective_policy = keys(&json!({ "max-length": 5 })));
    assert_eq!(rows(&plan), set(["a b", "c"]));
}

#[test]
fn the_nodes_get_an_argument_that_ferret_does_not_know() {
    let plan = plan(&json!({ "queues": [quorum("a", json!({ "x-future": 7, "x-consumer-timeout": 120_000 }))] }));
    let scenario = parsed(&plan.scenarios[0]);
    let arguments = &scenario.exported(&scenario.queues[0]).unwrap().arguments;
    assert_eq!(*arguments, keys(&json!({ "x-future": 7, "x-consumer-timeout": 120_000 })));
}

#[test]
fn each_queue_is_tested_or_listed() {
    let mut transient = queue("transient", json!({}));
    transient["durable"] = false.into();
    let mut elsewhere = quorum("plain", json!({}));
    elsewhere["vhost"] = "shop".into();
    let expiring = queue("expiring", json!({ "x-expires": 100_000 }));
    let stream = queue("stream", json!({ "x-queue-type": "stream" }));

    let plan = plan(&json!({ "queues": [queue("plain", json!({})), transient, elsewhere, expiring, stream] }));
    assert_eq!(rows(&plan), set(["plain in /", "plain in shop", "stream in /"]));
    let untested = plan.untested.iter().map(|(reason, queues)| (queues.join(" "), reason.is_durable));
    let expected = [("expiring in /".to_owned(), true), ("transient in /".to_owned(), false)];
    assert_eq!(BTreeMap::from_iter(untested), expected.into());

    // The virtual hosts share their runs.
    assert_eq!(plan.scenarios.iter().map(parsed).count(), plan.failures.len());
}

#[test]
fn any_name_that_rabbitmq_allows_gets_a_row() {
    for name in ["é".repeat(127), "amq.gen-JzTY".to_owned(), "a\nb".to_owned()] {
        let plan = plan(&json!({ "queues": [queue(&name, json!({}))] }));
        assert_eq!(plan.classes[0].members, [name]);
        assert_eq!(parsed(&plan.scenarios[0]).queues[0].name, plan.classes[0].queue);
        assert!(!plan.classes[0].queue.starts_with("amq."));
    }
}

#[test]
fn clients_are_on_both_sides_and_only_the_far_ones_are_timed() {
    let scenario = parsed(&plan(&json!({ "queues": [queue("jobs", json!({}))] })).scenarios[0]);
    let publishers = scenario.publishers.iter().map(|group| scenario.stays_on_failed_node(group.node));
    let consumers = scenario.consumers.iter().map(|group| scenario.stays_on_failed_node(group.node));
    assert_eq!(Vec::from_iter(publishers), [false, false, true]);
    assert_eq!(Vec::from_iter(consumers), [false, true]);
}

#[test]
fn a_queue_gets_a_copy_only_if_a_run_can_reach_its_limit() {
    let copy_of = |arguments: Json| plan(&json!({ "queues": [queue("a", arguments)] })).classes[0].copy.clone();
    assert_eq!(copy_of(json!({ "x-message-ttl": 30_000 })).as_deref(), Some("a.copy"));
    assert_eq!(copy_of(json!({ "x-max-length": 20 })).as_deref(), Some("a.copy"));
    assert_eq!(copy_of(json!({ "x-message-ttl": 86_400_000 })), None);
    assert_eq!(copy_of(json!({ "x-max-length": 20, "x-overflow": "reject-publish" })), None);
}

#[test]
fn a_row_without_limits_serves_as_the_copy_of_another() {
    let plan = plan(&json!({ "queues": [queue("a", json!({ "x-message-ttl": 30_000 })), queue("b", json!({}))] }));
    assert_eq!(class_of(&plan, "a").copy.as_deref(), Some("b"));
    assert_eq!(parsed(&plan.scenarios[0]).queues.len(), 2);
}

#[test]
fn a_file_that_is_no_export_says_how_to_get_one() {
    let error = |text: &str| Inquiry::new(request(text, &ClusterLayout::default())).err().unwrap();
    assert!(matches!(error("replicaCount: 3\nauth:\n  username: a\n"), PlanError::Deployment));
    assert!(matches!(error("apiVersion: rabbitmq.com/v1beta1\nkind: RabbitmqCluster\n"), PlanError::Deployment));
    assert!(matches!(error(r#"{"apiVersion": "v1", "kind": "ConfigMap"}"#), PlanError::Deployment));
    assert!(matches!(error(r#"{"users": [], "queues": []}"#), PlanError::NoQueues));
    assert!(matches!(error(r#"{"queues": ["#), PlanError::Export(_)));
}

#[test]
fn the_failures_fit_the_cluster() {
    let file = work_queues(1).to_string();
    let failures = |layout: &ClusterLayout, conf| {
        let plan = try_plan(Request { conf, ..request(&file, layout) }, |_| {}).unwrap();
        assert!(plan.scenarios.iter().map(parsed).all(|scenario| scenario.cluster.nodes == plan.nodes));
        let all: Vec<_> = plan.failures.iter().map(|it| format!("{} {}", it.name(), it.seconds)).collect();
        (plan.nodes, all.join(", "))
    };

    let three = "kill 15, power-loss 85, cut-off 85, cut-from-one 85, disk-stall 20, restart-all 5, \
                 maintenance 15, replaced-node 85";
    assert_eq!(failures(&ClusterLayout::default(), ""), (3, three.to_owned()));

    let upgraded = ClusterLayout { from: Some("rabbitmq:3.13".to_owned()), ..ClusterLayout::default() };
    assert_eq!(failures(&upgraded, ""), (3, format!("{three}, upgrade 30")));

    let conf = "net_ticktime = 120\ncluster_formation.classic_config.nodes.1 = rabbit@a";
    let one = "kill 15, power-loss 160, disk-stall 20, restart-all 5";
    assert_eq!(failures(&ClusterLayout::default(), conf), (1, one.to_owned()));
    assert_eq!(failures(&ClusterLayout::default(), "cluster_formation.target_cluster_size_hint = 5").0, 5);

    let zones = [("a", 2), ("b", 2), ("c", 1)].map(|(name, size)| (name.to_owned(), size)).into();
    let (nodes, all) = failures(&ClusterLayout { zones, ..ClusterLayout::default() }, "");
    assert!(nodes == 5 && all.contains("zone-of-1 85, zone-of-2 85"), "{all}");
}

#[test]
fn an_accepted_cell_covers_only_its_queues_and_failures() {
    let file = json!({ "queues": [queue("audit", json!({})), queue("mail", json!({}))] }).to_string();
    let plan = |pattern: &str, failure: &str| {
        let failures = [failure.to_owned()].into();
        let accepted = [AcceptedCells { pattern: Some(pattern.to_owned()), failures, ..AcceptedCells::default() }];
        try_plan(Request { accepted: &accepted, ..request(&file, &ClusterLayout::default()) }, |_| {})
    };

    let scenarios: Vec<_> = plan("^aud", "power-loss").unwrap().scenarios.iter().map(parsed).collect();
    let tolerant: Vec<_> = scenarios.iter().filter(|scenario| !scenario.expect.tolerated.is_empty()).collect();
    assert_eq!(Vec::from_iter(tolerant.iter().map(|scenario| &scenario.name)), ["power-loss.2", "replaced-node.2"]);
    assert_eq!(Vec::from_iter(tolerant[0].queues.iter().map(|queue| &queue.name)), ["audit"]);

    assert!(matches!(plan("^adu", "power-loss"), Err(PlanError::UnmatchedPattern(_))));
    assert!(matches!(plan("^aud", "power"), Err(PlanError::UnknownFailure { .. })));
}

/// Replaces or removes one random value.
fn mutate(value: &mut Json, random: &mut impl Rng) {
    let inner: Vec<&mut Json> = match value {
        Json::Array(items) => items.iter_mut().collect(),
        Json::Object(fields) => fields.values_mut().collect(),
        _ => Vec::new(),
    };
    if !inner.is_empty() && random.random_bool(0.9) {
        let index = random.random_range(0..inner.len());
        return mutate(inner.into_iter().nth(index).unwrap(), random);
    }

    let texts = ["", "in", "dlx", "work-0", "dead-0", "a\"\n\\b", "leader:x", "exchange", "headers", "amq.topic"];
    let others = [json!(null), json!(-1), json!(0), json!(1.5), json!(u64::MAX), json!(true), json!([]), json!({})];
    let mut choices: Vec<Json> = texts.into_iter().map(Json::from).chain(others).collect();
    *value = choices.swap_remove(random.random_range(0..choices.len()));
}

#[test]
fn a_damaged_export_gives_an_error_or_valid_scenarios() {
    let own = "version = 1\nname = 's'\nrun.duration = '2s'\ncluster = { nodes = 3, definitions = 'd.json' }\n\
               publishers = [{ name = 'p', queue = 'work-0', rate = 1 }]\n";
    let mut random = rand_pcg::Pcg64::seed_from_u64(95);
    let mut planned = 0;
    for _ in 0..300 {
        let mut file = work_queues(1);
        file["vhosts"] = json!([{ "name": "/" }]);
        file["queues"][1]["arguments"] = json!({ "x-message-ttl": 9000, "x-max-length": 5 });
        file["policies"] = json!([{ "name": "p", "pattern": "^d", "definition": { "max-length": 5 } }]);
        for _ in 0..random.random_range(1..4) {
            mutate(&mut file, &mut random);
        }

        let text = file.to_string();
        let _ = crate::parse_with_definitions("s.toml", own.to_owned(), |_| Ok(text.clone()), Scenario::parse);
        if let Ok(plan) = try_plan(request(&text, &ClusterLayout::default()), |_| {}) {
            planned += plan.scenarios.iter().take(2).map(parsed).count().min(1);
            plan.correction(&[(0, [Change::QuorumType].into())].into());
        }
    }
    assert!(planned > 150, "{planned}");
}
