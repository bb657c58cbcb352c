use rand::{Rng, RngExt, SeedableRng};
use serde_json::{Value as Json, json};

use super::*;
use crate::Scenario;

fn queue(name: &str, arguments: Json) -> Json {
    json!({ "vhost": "/", "name": name, "durable": true, "auto_delete": false, "arguments": arguments })
}

fn binding(source: &str, queue: &str, key: &str) -> Json {
    json!({ "vhost": "/", "source": source, "destination": queue, "destination_type": "queue", "routing_key": key })
}

fn exchange(name: &str, kind: &str) -> Json {
    json!({ "vhost": "/", "name": name, "type": kind, "durable": true })
}

fn request<'a>(definitions: &'a str, layout: &'a ClusterLayout) -> Request<'a> {
    Request { file: "definitions.json", definitions, conf: "", vhost: None, queues: None, layout, accepted: &[] }
}

fn plan(file: &Json) -> FailurePlan {
    FailurePlan::new(request(&file.to_string(), &ClusterLayout::default())).unwrap()
}

fn parsed(planned: &PlannedScenario) -> Scenario {
    Scenario::parse("", &planned.text).unwrap_or_else(|problems| panic!("{}\n{problems:#?}", planned.text))
}

/// Work queues with their own dead-letter routing keys and dead-letter queues.
fn work_queues(count: usize) -> Json {
    let mut queues = Vec::new();
    let mut bindings = Vec::new();
    for number in 0..count {
        let work = format!("work-{number}");
        let dead = format!("dead-{number}");
        let arguments =
            json!({ "x-queue-type": "quorum", "x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": dead });
        queues.extend([queue(&work, arguments), queue(&dead, json!({}))]);
        bindings.extend([binding("in", &work, &work), binding("dlx", &dead, &dead)]);
    }
    json!({ "queues": queues, "exchanges": [exchange("in", "topic"), exchange("dlx", "direct")], "bindings": bindings })
}

#[test]
fn a_thousand_queues_of_two_kinds_give_the_runs_of_two_queues() {
    let many = plan(&work_queues(500));
    assert_eq!(Vec::from_iter(many.classes.iter().map(|class| class.members.len())), [500, 500]);

    let texts = |plan: &FailurePlan| Vec::from_iter(plan.scenarios.iter().map(|it| it.text.clone()));
    assert_eq!(texts(&many), texts(&plan(&work_queues(1))));
    for scenario in many.scenarios.iter().map(parsed) {
        assert_eq!(scenario.queues.len(), 2);
        assert!(scenario.publishers.iter().all(|group| group.exchange.is_some()));
    }
}

#[test]
fn a_policy_counts_like_an_argument_and_another_value_does_not() {
    let plan = plan(&json!({
        "queues": [queue("a", json!({ "x-max-length": 5 })), queue("b", json!({})), queue("c", json!({ "x-max-length": 6 }))],
        "policies": [{ "vhost": "/", "name": "p", "pattern": "^b$", "definition": { "max-length": 5 } }],
    }));
    assert_eq!(Vec::from_iter(plan.classes.iter().map(|class| class.members.join(" "))), ["a b", "c"]);
}

#[test]
fn each_queue_is_tested_or_listed() {
    let mut transient = queue("transient", json!({}));
    transient["durable"] = false.into();
    let mut elsewhere = queue("plain", json!({ "x-queue-type": "quorum" }));
    elsewhere["vhost"] = "shop".into();
    let odd = queue("odd", json!({ "x-expires": 100_000 }));
    let stream = queue("stream", json!({ "x-queue-type": "stream" }));

    let plan = plan(&json!({ "queues": [queue("plain", json!({})), transient, elsewhere, odd, stream] }));
    assert_eq!(Vec::from_iter(plan.classes.iter().flat_map(|class| &class.members)), ["plain in /", "plain in shop"]);
    let untested = BTreeSet::from_iter(plan.untested.values().flatten().map(String::as_str));
    assert_eq!(untested, ["odd in /", "stream in /", "transient in /"].into());
    assert_eq!(plan.scenarios.iter().map(parsed).count(), 2 * plan.failures.len());
}

#[test]
fn two_queues_of_one_fanout_do_not_share_their_messages() {
    let plan = plan(&json!({
        "queues": [queue("a", json!({})), queue("b", json!({ "x-queue-type": "quorum" }))],
        "exchanges": [exchange("all", "fanout")],
        "bindings": [binding("all", "a", ""), binding("all", "b", "")],
    }));
    let scenario = parsed(&plan.scenarios[0]);
    assert_eq!(scenario.exchanges[0].bindings.len(), 1);
    assert_eq!(scenario.publishers.iter().filter(|group| group.exchange.is_some()).count(), 2);
}

#[test]
fn a_retry_queue_returns_its_messages() {
    let jobs = json!({ "x-queue-type": "quorum", "x-dead-letter-exchange": "retry" });
    let wait = json!({ "x-dead-letter-exchange": "", "x-message-ttl": 1000 });
    let plan = plan(&json!({
        "queues": [queue("jobs", jobs), queue("a-wait", wait)],
        "exchanges": [exchange("retry", "fanout")],
        "bindings": [binding("retry", "a-wait", "")],
    }));
    let scenario = parsed(&plan.scenarios[0]);
    let wait = scenario.queues.iter().find(|queue| queue.name == "a-wait").unwrap();
    assert_eq!(scenario.queues[wait.rules.dead_letters.unwrap().0 as usize].name, "jobs");
}

#[test]
fn the_failures_fit_the_cluster() {
    let file = work_queues(1).to_string();
    let failures = |layout: &ClusterLayout, conf| {
        let plan = FailurePlan::new(Request { conf, ..request(&file, layout) }).unwrap();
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
        FailurePlan::new(Request { accepted: &accepted, ..request(&file, &ClusterLayout::default()) })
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
        file["policies"] =
            json!([{ "name": "p", "pattern": "^d", "definition": { "message-ttl": 9000, "max-length": 5 } }]);
        for _ in 0..random.random_range(1..4) {
            mutate(&mut file, &mut random);
        }

        let text = file.to_string();
        let _ = crate::parse_with_definitions("s.toml", own.to_owned(), |_| Ok(text.clone()), Scenario::parse);
        if let Ok(plan) = FailurePlan::new(request(&text, &ClusterLayout::default())) {
            planned += plan.scenarios.iter().take(4).map(parsed).count().min(1);
        }
    }
    assert!(planned > 150, "{planned}");
}
