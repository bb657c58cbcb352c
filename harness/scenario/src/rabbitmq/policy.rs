//! The policies of a definitions file, and which of them a broker applies to a queue or an exchange.

use std::collections::BTreeMap;

use fancy_regex::Regex;
use ferret_events::{conditions::Broker, releases::Behavior};
use serde_json::Value as Json;
use warren_protocol::ROOT;

use super::{Arguments, ExportedQueue, PolicySource, pattern_index::PatternIndex};
use crate::QueueKind;

/// The keys that only one type of queue supports. RabbitMQ lists them in the `capabilities` of the other types.
const OF_STREAMS: [&str; 3] = ["max-age", "stream-max-segment-size-bytes", "initial-cluster-size"];
const OF_CLASSIC_QUEUES: [&str; 8] = [
    "max-priority",
    "queue-mode",
    "queue-master-locator",
    "ha-mode",
    "ha-params",
    "ha-sync-mode",
    "ha-promote-on-shutdown",
    "ha-promote-on-failure",
];
const OF_QUORUM_QUEUES: [&str; 5] =
    ["delivery-limit", "dead-letter-strategy", "max-in-memory-length", "max-in-memory-bytes", "target-group-size"];
/// The keys that classic and quorum queues support, and streams do not.
const NOT_FOR_STREAMS: [&str; 6] =
    ["expires", "message-ttl", "dead-letter-exchange", "dead-letter-routing-key", "max-length", "overflow"];

/// The policies and the default queue types of a cluster, by virtual host.
#[derive(Default)]
pub struct Policies(BTreeMap<String, HostPolicies>);

#[derive(Default)]
struct HostPolicies {
    regular: PolicyList,
    of_operator: PolicyList,
    default_type: Option<QueueKind>,
}

#[derive(Default)]
struct PolicyList {
    policies: Vec<Policy>,
    patterns: PatternIndex,
}

impl PolicyList {
    fn add(&mut self, name: &Json, item: &Json) {
        let Some(policy) = Policy::read(name, item) else { return };
        self.patterns.push(item["pattern"].as_str().unwrap_or_default());
        self.policies.push(policy);
    }

    fn candidates(&self, name: &str) -> Vec<&Policy> {
        self.patterns.candidates(name).into_iter().map(|at| &self.policies[at]).collect()
    }
}

pub(crate) struct Policy {
    name: String,
    pattern: Regex,
    applies_to: String,
    priority: i64,
    definition: Arguments,
}

/// A policy that would apply to a queue if the queue's type supported `key`.
pub struct IgnoredPolicy<'a> {
    pub name: &'a str,
    pub key: &'a str,
}

impl Policies {
    /// Reads the export of a cluster. A policy whose pattern is invalid is left out.
    pub fn read(export: &Json) -> Self {
        let list = |name: &str| export[name].as_array().into_iter().flatten();
        let vhost_of = |entry: &Json| entry["vhost"].as_str().unwrap_or(ROOT).to_owned();
        let mut hosts: BTreeMap<String, HostPolicies> = BTreeMap::new();

        for entry in list("policies") {
            hosts.entry(vhost_of(entry)).or_default().regular.add(&entry["name"], entry);
        }
        for entry in list("parameters").filter(|entry| entry["component"] == "operator_policy") {
            hosts.entry(vhost_of(entry)).or_default().of_operator.add(&entry["name"], &entry["value"]);
        }
        for entry in list("vhosts") {
            // An export has "undefined" for a virtual host without a default.
            let mut stated = [&entry["metadata"], entry].into_iter().filter_map(|it| it["default_queue_type"].as_str());
            let name = entry["name"].as_str().unwrap_or(ROOT).to_owned();
            hosts.entry(name).or_default().default_type = stated.find_map(QueueKind::from_name);
        }
        Self(hosts)
    }

    /// Returns the type of a durable queue that is declared without one, if the virtual host states it.
    pub fn default_type(&self, vhost: &str) -> Option<QueueKind> {
        self.0.get(vhost)?.default_type
    }

    /// Returns a queue with these `arguments`, and with the keys of the policy and the operator policy that apply.
    pub fn apply(&self, queue: PolicySubject<'_>, arguments: Arguments) -> ExportedQueue {
        let [policy, operator_policy] = self
            .candidates(queue.vhost, queue.name)
            .map(|policies| queue.applied(policies).map(|policy| policy.definition.clone()).unwrap_or_default());
        ExportedQueue { arguments, policy, operator_policy, policy_source: None }
    }

    pub(crate) fn source(&self, queue: PolicySubject<'_>) -> Option<PolicySource> {
        let [regular, _] = self.candidates(queue.vhost, queue.name);
        let policy = queue.applied(regular)?;
        Some(PolicySource { name: policy.name.clone(), apply_to: policy.applies_to.clone(), priority: policy.priority })
    }

    pub fn ignored<'a>(&'a self, queue: PolicySubject<'a>) -> impl Iterator<Item = IgnoredPolicy<'a>> {
        self.candidates(queue.vhost, queue.name).into_iter().filter_map(move |policies| {
            let policy = best_match(policies, queue.name, &queue.targets())?;
            Some(IgnoredPolicy {
                name: &policy.name,
                key: unsupported_key(&policy.definition, queue.kind, queue.broker)?,
            })
        })
    }

    /// Returns the keys of the policy that applies to an exchange.
    pub fn of_exchange(&self, vhost: &str, name: &str) -> Arguments {
        let [regular, _] = self.candidates(vhost, name);
        best_match(regular, name, &["all", "exchanges"]).map(|policy| policy.definition.clone()).unwrap_or_default()
    }

    /// Returns the policies and the operator policies whose patterns may match `name`.
    fn candidates(&self, vhost: &str, name: &str) -> [Vec<&Policy>; 2] {
        let lists = self.0.get(vhost).map(|host| [&host.regular, &host.of_operator]);
        lists.map(|lists| lists.map(|list| list.candidates(name))).unwrap_or_default()
    }
}

/// The facts about a queue that decide which policies apply to it.
#[derive(Clone, Copy)]
pub struct PolicySubject<'a> {
    pub vhost: &'a str,
    pub name: &'a str,
    pub kind: QueueKind,
    pub broker: Broker,
}

impl PolicySubject<'_> {
    /// Returns the values of `apply-to` that include the queue.
    fn targets(self) -> [&'static str; 3] {
        let of_type = match self.kind {
            QueueKind::Classic | QueueKind::Mirrored => "classic_queues",
            QueueKind::Quorum => "quorum_queues",
            QueueKind::Stream => "streams",
        };
        ["all", "queues", of_type]
    }

    fn applied(self, policies: Vec<&Policy>) -> Option<&Policy> {
        let supported =
            policies.into_iter().filter(|it| unsupported_key(&it.definition, self.kind, self.broker).is_none());
        best_match(supported, self.name, &self.targets())
    }
}

impl Policy {
    /// Returns `None` if the pattern is missing or invalid.
    pub(crate) fn read(name: &Json, item: &Json) -> Option<Self> {
        Some(Self {
            name: name.as_str().unwrap_or_default().to_owned(),
            pattern: warren_protocol::compile_pattern(item["pattern"].as_str()?).ok()?,
            applies_to: item["apply-to"].as_str().filter(|to| !to.is_empty()).unwrap_or("all").to_owned(),
            priority: item["priority"].as_i64().unwrap_or(0),
            definition: entries(&item["definition"]),
        })
    }
}

/// Returns a key of a policy because of which this type of queue ignores the whole policy.
pub(super) fn unsupported_key(definition: &Arguments, kind: QueueKind, broker: Broker) -> Option<&str> {
    if !broker.has(Behavior::IgnoresUnsupportedPolicies) {
        return None;
    }
    definition.keys().map(String::as_str).find(|key| match kind {
        QueueKind::Classic | QueueKind::Mirrored => {
            let is_too_new = *key == "queue-leader-locator" && !broker.has(Behavior::ClassicLeaderLocator);
            OF_STREAMS.contains(key) || OF_QUORUM_QUEUES.contains(key) || is_too_new
        }
        QueueKind::Quorum => OF_STREAMS.contains(key) || OF_CLASSIC_QUEUES.contains(key),
        QueueKind::Stream => {
            OF_CLASSIC_QUEUES.contains(key) || OF_QUORUM_QUEUES.contains(key) || NOT_FOR_STREAMS.contains(key)
        }
    })
}

/// Returns the matching policy with the highest priority. Of several, a broker may choose any.
fn best_match<'a>(policies: impl IntoIterator<Item = &'a Policy>, name: &str, targets: &[&str]) -> Option<&'a Policy> {
    let matches = |policy: &&Policy| {
        targets.contains(&policy.applies_to.as_str()) && policy.pattern.is_match(name).unwrap_or(false)
    };
    policies.into_iter().filter(matches).max_by_key(|policy| policy.priority)
}

/// Some RabbitMQ versions export an array of pairs instead of an object.
pub(crate) fn entries(definition: &Json) -> Arguments {
    let pair = |pair: &Json| Some((pair[0].as_str()?.to_owned(), pair[1].clone()));
    match definition {
        Json::Object(fields) => fields.clone(),
        Json::Array(pairs) => pairs.iter().filter_map(pair).collect(),
        _ => Arguments::new(),
    }
}
