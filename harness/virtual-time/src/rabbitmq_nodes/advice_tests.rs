//! Applies the table's advice on a real node, for seeded definitions with overlapping policies and routes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::atomic::AtomicBool,
};

use ferret_events::releases::Behavior;
use ferret_scenario::{
    QueueKind, Scenario,
    failures::{Change, ClusterLayout, Correction, FailurePlan, Harm, Inquiry, Request},
    rabbitmq::RunningQueue,
};
use rand::{RngExt, seq::IndexedRandom};
use serde_json::{Value, json};

use super::settings_tests::{Generator, HEADER, ask_node};
use crate::Sharing;

const DEFINITIONS: usize = 200;
/// This many definitions share a node. Their names do not overlap.
const PER_NODE: usize = 50;

/// Adds two queues, their dead-letter exchange and up to three policies to `file`.
fn draw(generator: &mut Generator, prefix: &str, file: &mut Value) {
    let mut add = |list: &str, mut entry: Value| {
        entry["vhost"] = "/".into();
        file[list].as_array_mut().unwrap().push(entry);
    };
    let exchange = format!("{prefix}letters");
    let rename_exchange = |keys: &mut Value, key: &str| {
        if let Some(name) = keys.get_mut(key) {
            *name = exchange.as_str().into();
        }
    };

    add("exchanges", json!({ "name": exchange, "type": "fanout", "durable": true, "arguments": {} }));
    for name in ["a", "b"].map(|name| format!("{prefix}{name}")) {
        let kind = *[QueueKind::Classic, QueueKind::Quorum].choose(&mut generator.rng).unwrap();
        let mut arguments = json!(generator.arguments(kind));
        rename_exchange(&mut arguments, "x-dead-letter-exchange");
        add("queues", json!({ "name": name, "durable": true, "auto_delete": false, "arguments": arguments }));

        if generator.rng.random_bool(if name.ends_with('b') { 0.8 } else { 0.1 }) {
            add(
                "bindings",
                json!({
                    "source": exchange, "destination": name, "destination_type": "queue", "routing_key": "", "arguments": {},
                }),
            );
        }
    }

    for priority in 0..generator.rng.random_range(0..4) {
        let pattern = format!("{prefix}{}", ["a", "b", ".", "."].choose(&mut generator.rng).unwrap());
        let mut policy = generator.policy(&pattern, priority, false);
        rename_exchange(&mut policy["definition"], "dead-letter-exchange");
        add("policies", policy);
    }
    if generator.rng.random_bool(0.2) {
        let value = generator.policy(&format!("{prefix}."), 0, true);
        add("parameters", json!({ "component": "operator_policy", "name": prefix, "value": value }));
    }
}

fn plan(definitions: &str, sharing: &Sharing) -> FailurePlan {
    let layout = &ClusterLayout { nodes: Some(1), ..ClusterLayout::default() };
    let request = Request { definitions, ..Request::new(layout) };
    let inquiry = Inquiry::new(request).unwrap();

    let nodes = Scenario::parse_for_application("s.toml", HEADER).unwrap();
    let survey = crate::survey(&nodes, &inquiry.questions, sharing, &AtomicBool::new(false)).unwrap();
    inquiry.plan(request, survey.answers).unwrap()
}

/// Returns the commands of the script, and then those that replace the queues which it names.
fn steps(correction: &Correction) -> Vec<Value> {
    let lines = correction.commands.iter().flat_map(|script| script.lines());
    let commands = lines.filter_map(|line| line.strip_prefix("rabbitmqctl "));
    let mut steps: Vec<Value> = commands.map(|line| json!(shlex::split(line).unwrap())).collect();

    let file: Value = serde_json::from_str(correction.definitions.as_ref().unwrap()).unwrap();
    steps.extend(correction.new_queues.iter().map(|name| json!(["delete_queue", name])));
    steps.push(json!({ "queues": file["queues"], "bindings": file["bindings"] }));
    steps
}

/// Returns the settings of a queue's own process, by their keys in a policy.
fn settings(queue: &RunningQueue) -> BTreeMap<&'static str, String> {
    // An overflow mode without a limit has no effect, and 3.13 does not report that of a quorum queue.
    let overflow = queue.overflow.filter(|_| queue.length_max.or(queue.bytes_max).is_some());
    let numbers = [
        ("message-ttl", queue.ttl_ms),
        ("expires", queue.expires_ms),
        ("max-length", queue.length_max),
        ("max-length-bytes", queue.bytes_max),
        ("delivery-limit", queue.delivery_limit),
        ("delayed-retry", Some(queue.retry_delay_ms)),
        ("dead-letter-exchange", Some(queue.has_dead_letters.into())),
        ("dead-letter-strategy", Some((queue.dead_letters_at_least_once == Some(true)).into())),
    ];
    let mut settings = BTreeMap::from(numbers.map(|(key, value)| (key, format!("{value:?}"))));
    settings.extend(overflow.map(|mode| ("overflow", format!("{mode:?}"))));
    settings
}

#[test]
#[ignore = "needs RABBITMQ_HOME"]
fn the_advice_for_200_drawn_definitions_changes_no_setting_that_it_does_not_name() {
    let mut generator = Generator::for_installation();
    let sharing = Sharing::default();
    let mut unnamed = Vec::new();
    let mut changed_queues = 0;

    // More replicas and the handling of partitions are no settings of a queue.
    let mut trials =
        vec![vec![Change::QuorumType], vec![Change::AtLeastOnce], vec![Change::QuorumType, Change::AtLeastOnce]];
    if generator.release.has(Behavior::MirroredQueues) {
        trials.push(vec![Change::NoMirroring]);
    }

    for batch in 0..DEFINITIONS / PER_NODE {
        let mut file = json!({ "queues": [], "exchanges": [], "bindings": [], "policies": [], "parameters": [] });
        (0..PER_NODE).for_each(|index| draw(&mut generator, &format!("d{batch}-{index}-"), &mut file));
        let before = plan(&file.to_string(), &sharing);
        let running_before = ask_node(file.clone(), Vec::new());

        for trial in &trials {
            let mut changes = BTreeMap::new();
            let mut forwarding = BTreeSet::new();
            for (index, class) in before.classes.iter().enumerate() {
                let mut possible = before.possible_changes(class, &[Harm::LosesPower]);
                possible.insert(Change::NoMirroring);
                possible.retain(|change| trial.contains(change));

                let own = before.effective_changes(class, &possible);
                if own.contains(&Change::AtLeastOnce) {
                    forwarding.extend(before.labels_changed_by(class, Change::AtLeastOnce, &own));
                }
                changes.insert(index, own);
            }

            let correction = before.correction(&changes);
            let Some(corrected) = &correction.definitions else { continue };
            let named = before.side_effects(&correction, &plan(corrected, &sharing));
            changed_queues += correction.new_queues.union(&forwarding).count();

            let running_after = ask_node(file.clone(), steps(&correction));
            assert_eq!(running_after.len(), running_before.len());
            for (name, after) in running_after {
                let is_forwarding = forwarding.contains(&name);
                assert!(!is_forwarding || after.dead_letters_at_least_once != Some(false), "{after:?}");

                let earlier = settings(&running_before[&name]);
                for (key, value) in settings(&after) {
                    let is_intended = is_forwarding && ["dead-letter-strategy", "overflow"].contains(&key);
                    let is_named = named.iter().any(|(queue, change)| *queue == name && change.key.starts_with(key));
                    if earlier.get(key).is_some_and(|old| *old != value) && !is_intended && !is_named {
                        unnamed.push(format!("{trial:?} changes {key}: {:?} becomes {after:?}", running_before[&name]));
                    }
                }
            }
        }
    }
    assert!(unnamed.is_empty(), "{}", unnamed.join("\n"));
    assert!(changed_queues > DEFINITIONS, "only {changed_queues} queues were changed");
}
