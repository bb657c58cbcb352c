//! The policies that make RabbitMQ's queues behave as a scenario describes them.

use std::collections::BTreeMap;

pub(crate) use ferret_clients::policy_definitions;
use ferret_clients::{MIRRORED, policies};
use ferret_events::{
    EventKind, History,
    conditions::Broker,
    releases::{Behavior, DEFAULT_DELIVERY_LIMIT, Version},
};
use ferret_scenario::{Queue, QueueKind, Scenario};
use serde_json::{Value, json};
use warren_platform::NodeId;

/// Returns the policies and operator policies of the scenario's queues as a definitions file, if there are any.
pub fn definitions(scenario: &Scenario, version: Version) -> Option<Value> {
    let lift_default_limit = lifts_default_limit(scenario, version);
    let mut parameters = Vec::new();
    for queue in &scenario.queues {
        let Some(exported) = scenario.exported(queue).filter(|it| !it.operator_policy.is_empty()) else { continue };
        let mut value = empty_policy(queue);
        value["definition"] = exported.operator_policy.clone().into();
        // Only an operator policy must state its priority.
        value["priority"] = 0.into();
        let name = policy_name(queue);
        parameters.push(json!({ "component": "operator_policy", "vhost": "/", "name": name, "value": value }));
    }

    let mut definitions = policy_definitions(scenario, for_scenario(scenario, lift_default_limit));
    if !parameters.is_empty() {
        definitions.get_or_insert_default()["parameters"] = parameters.into();
    }
    definitions
}

/// Returns whether a quorum queue of the built-in clients gets a policy that removes RabbitMQ's delivery limit.
pub fn lifts_default_limit(scenario: &Scenario, version: Version) -> bool {
    scenario.rabbitmq.overrides_defaults && !scenario.has_processes() && version.has(Behavior::DefaultDeliveryLimit)
}

/// The policies by name. Only one policy applies to a queue, so each queue has at most one.
pub fn for_scenario(scenario: &Scenario, lift_default_limit: bool) -> BTreeMap<String, Value> {
    let mut policies = BTreeMap::from_iter(policies(scenario, NodeId(1)));
    for queue in &scenario.queues {
        let mut keys = scenario.exported(queue).map(|exported| exported.policy.clone()).unwrap_or_default();
        if queue.kind == QueueKind::Mirrored && !keys.contains_key("ha-mode") {
            keys.extend(MIRRORED.map(|(key, value)| (key.to_owned(), value.into())));
        }
        if lift_default_limit && has_default_limit(scenario, queue) {
            keys.insert("delivery-limit".to_owned(), json!(-1));
        }

        for (key, value) in keys {
            policies.entry(policy_name(queue)).or_insert_with(|| empty_policy(queue))["definition"][key] = value;
        }
    }

    // A policy that a runbook sets has the priority 0 by default, and must win.
    if scenario.has_runbook() {
        policies.values_mut().for_each(|policy| policy["priority"] = (-1).into());
        restore_sources(scenario, &mut policies);
    }
    policies
}

/// Gives the policies from the user's definitions their own names and priorities, which the runbook relies on.
fn restore_sources(scenario: &Scenario, policies: &mut BTreeMap<String, Value>) {
    for queue in &scenario.queues {
        let Some(source) = scenario.exported(queue).and_then(|it| it.policy_source.as_ref()) else { continue };
        let Some(mut own) = policies.remove(&policy_name(queue)) else { continue };

        match policies.get_mut(&source.name) {
            None => {
                own["apply-to"] = source.apply_to.as_str().into();
                own["priority"] = source.priority.into();
                policies.insert(source.name.clone(), own);
            }
            Some(shared) if shared["definition"] == own["definition"] => {
                let patterns = [&shared["pattern"], &own["pattern"]].map(|it| it.as_str().unwrap_or_default());
                shared["pattern"] = patterns.join("|").into();
            }
            // Ferret has left out or added a key for one of the queues.
            Some(_) => _ = policies.insert(policy_name(queue), own),
        }
    }
}

fn policy_name(queue: &Queue) -> String {
    format!("ferret-{}", queue.name)
}

fn empty_policy(queue: &Queue) -> Value {
    json!({ "pattern": format!("^{}$", fancy_regex::escape(&queue.name)), "definition": {}, "apply-to": "queues" })
}

/// The scenario without policies for the queues of `definitions`: they would compete with the file's own policies.
pub fn without_those_of(definitions: Option<&Value>, vhost: &str, scenario: &Scenario) -> Scenario {
    let mut scenario = scenario.clone();
    let defined = definitions.and_then(|file| file["queues"].as_array()).map(Vec::as_slice).unwrap_or_default();
    let is_defined = |name: &str| defined.iter().any(|entry| entry["name"] == name && entry["vhost"] == vhost);
    for queue in scenario.queues.iter_mut().filter(|queue| is_defined(&queue.name)) {
        queue.rules.by_policy = false;
        if let Some(exported) = &mut queue.exported {
            exported.policy.clear();
            exported.operator_policy.clear();
        }
        if queue.kind == QueueKind::Mirrored {
            queue.kind = QueueKind::Classic;
        }
    }
    scenario
}

fn has_default_limit(scenario: &Scenario, queue: &Queue) -> bool {
    // The rules do not show a limit of -1.
    let exported = scenario.exported(queue);
    let has_own = exported.is_some_and(|it| !it.settings(queue.kind, Broker::RabbitMq(None)).has_default_limit);
    queue.kind == QueueKind::Quorum && queue.rules.delivery_limit.is_none() && !has_own
}

/// A note for the user if a message of the scenario's own clients has reached the default delivery limit.
pub fn default_limit_note(scenario: &Scenario, history: &History) -> Option<String> {
    let mut redeliveries = BTreeMap::new();
    let queue = history.events.iter().find_map(|event| match &event.kind {
        EventKind::Deliver { queue, delivery, .. } | EventKind::GetReply { queue, delivery: Some(delivery), .. }
            if delivery.redelivered =>
        {
            let count = redeliveries.entry((*queue, delivery.message?)).or_insert(0);
            *count += 1;
            scenario
                .queues
                .get(queue.0 as usize)
                .filter(|queue| *count >= DEFAULT_DELIVERY_LIMIT && has_default_limit(scenario, queue))
        }
        _ => None,
    })?;
    Some(format!(
        "a message of `{}` was requeued {DEFAULT_DELIVERY_LIMIT} times, which is the default delivery limit of \
         RabbitMQ 4. The checks assume no limit: set `delivery-limit = {DEFAULT_DELIVERY_LIMIT}` on the queue to \
         test with it",
        queue.name
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::tests::with_queue;

    #[test]
    fn exported_policies_reach_the_nodes_with_their_own_keys() {
        let exported = json!({ "policy": { "delivery-limit": -1 }, "operator-policy": { "target-group-size": 3 } });
        let mut scenario = with_queue(&format!("exported = '{exported}'"));
        scenario.broker = ferret_scenario::SimulatedBroker::RabbitMq { version: None };

        let file = definitions(&scenario, Version::NEWEST).expect("there are policies");
        assert_eq!(file["policies"][0]["definition"], exported["policy"]);
        assert_eq!(file["parameters"][0]["value"]["definition"], exported["operator-policy"]);
    }

    #[test]
    fn the_default_limit_is_lifted_only_for_quorum_queues_without_a_limit() {
        let policies = for_scenario(&with_queue("ttl = '1s', by-policy = true"), true);
        let definition = &policies["ferret-q"]["definition"];
        assert_eq!((&definition["delivery-limit"], &definition["message-ttl"]), (&json!(-1), &json!(1000)));
        for (keys, lift) in [("delivery-limit = 3", true), ("type = 'classic'", true), ("type = 'quorum'", false)] {
            assert!(for_scenario(&with_queue(keys), lift).is_empty(), "{keys}");
        }
    }
}
