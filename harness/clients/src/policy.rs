//! Builds broker policies for the queues that set `by-policy` in the scenario.

use amq_protocol::types::AMQPValue;
use ferret_scenario::{QueueKind, Scenario};
use serde_json::{Map, Value as Json, json};
use warren_platform::NodeId;

use super::declaration::{is_in_policy, settings};

/// A length or byte limit that no test queue reaches, so it has no effect.
const UNREACHABLE_LIMIT: u64 = 1 << 50;

/// The policy keys that make RabbitMQ mirror a classic queue. Warren ignores them because its queues are always
/// replicated.
pub const MIRRORED: [(&str, &str); 2] = [("ha-mode", "all"), ("ha-sync-mode", "automatic")];

/// Returns the scenario's policies as (name, JSON) in the format of RabbitMQ's API.
///
/// Each node uses a different unreachable length limit. Starting a node therefore changes the cluster's policies
/// without affecting any message.
pub fn policies(scenario: &Scenario, node: NodeId) -> Vec<(String, Json)> {
    let names: Vec<String> = scenario.queues.iter().map(|queue| queue.name.clone()).collect();
    let ruled = scenario.queues.iter().filter(|queue| queue.rules.by_policy && scenario.exported(queue).is_none());
    let policy = ruled.map(|queue| {
        let of_policies = settings(queue, &names).into_iter().filter(|(name, _)| is_in_policy(queue, name));
        let mut definition: Map<String, Json> =
            of_policies.map(|(name, value)| (name.trim_start_matches("x-").to_owned(), json(&value))).collect();
        let free = ["max-length-bytes", "max-length"].into_iter().find(|name| !definition.contains_key(*name));
        if let Some(limit) = free {
            definition.insert(limit.to_owned(), (UNREACHABLE_LIMIT + node.0).into());
        }
        if queue.kind == QueueKind::Mirrored {
            definition.extend(MIRRORED.map(|(key, value)| (key.to_owned(), value.into())));
        }
        let pattern = format!("^{}$", fancy_regex::escape(&queue.name));
        (format!("ferret-{}", queue.name), json!({"pattern": pattern, "definition": definition, "apply-to": "queues"}))
    });
    policy.collect()
}

/// Returns the scenario's policies as a definitions file, or `None` if there are none.
pub fn definitions(scenario: &Scenario, node: NodeId) -> Option<Json> {
    policy_definitions(scenario, policies(scenario, node))
}

/// Returns a definitions file with `policies` in each virtual host of the scenario's clients, or `None` if it would be
/// empty.
pub fn policy_definitions(scenario: &Scenario, policies: impl IntoIterator<Item = (String, Json)>) -> Option<Json> {
    let mut named = Vec::new();
    for (name, mut policy) in policies {
        policy["name"] = name.into();
        for vhost in scenario.client_vhosts() {
            policy["vhost"] = vhost.into();
            named.push(policy.clone());
        }
    }
    let mut definitions = (!named.is_empty()).then(|| json!({ "policies": named }))?;
    if let Some(vhost) = scenario.application_vhost() {
        definitions["vhosts"] = json!([{ "name": vhost }]);
    }
    Some(definitions)
}

fn json(value: &AMQPValue) -> Json {
    match value {
        AMQPValue::LongLongInt(number) => (*number).into(),
        AMQPValue::LongString(text) => String::from_utf8_lossy(text.as_bytes()).into(),
        other => unreachable!("no rule of a policy is {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_policy_holds_the_rules_omitted_from_the_declaration() {
        let text = r#"
            version = 1
            name = "policies"
            queues = [
                { name = "jobs.new", ttl = "1s", dead-letters = "old", priorities = 3, by-policy = true },
                { name = "old", max-length = 5 },
            ]
            publishers = [{ name = "shop", queue = "old", rate = 1 }]
            [run]
            duration = "1s"
            [cluster]
            nodes = 3
        "#;
        let scenario = Scenario::parse("policies.toml", text).expect("the scenario is valid");
        let [(name, policy)] = &policies(&scenario, NodeId(2))[..] else { panic!("one queue has a policy") };
        assert_eq!((name.as_str(), &policy["pattern"]), ("ferret-jobs.new", &json!("^jobs\\.new$")));
        let definition = json!({
            "message-ttl": 1000, "dead-letter-exchange": "", "dead-letter-routing-key": "old",
            "max-length-bytes": UNREACHABLE_LIMIT + 2,
        });
        assert_eq!(policy["definition"], definition);
        let names: Vec<String> = scenario.queues.iter().map(|queue| queue.name.clone()).collect();
        let declared = crate::declared_arguments(&scenario, &scenario.queues[0], &names);
        assert_eq!(declared.inner().keys().map(|name| name.as_str()).collect::<Vec<_>>(), ["x-max-priority"]);
    }
}
