//! The questions that a RabbitMQ node answers about the user's definitions, and its answers.
//!
//! Declaring thousands of queues would take minutes. So the node imports one *sample* of each distinct declaration and
//! policy, which makes it validate them. It then matches the policies against each queue's own name, with the record
//! of that queue's sample. `survey.erl` in `rabbitmq_nodes` is the other side.

use std::collections::{BTreeMap, BTreeSet};

use ferret_events::{
    conditions::Broker,
    releases::{Behavior, Version},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use warren_protocol::ROOT;

use super::{
    Refusals,
    export::{Export, ExportedHost, ExportedPolicy},
};
use crate::{
    QueueKind,
    rabbitmq::{Arguments, pattern_index::PatternIndex},
};

/// The runs put every queue on the first node, so they do not get these keys.
pub(super) const LOCATORS: [&str; 2] = ["queue-leader-locator", "queue-master-locator"];
/// These arguments name an exchange or a key. They differ in many queues, and any text is valid.
pub(super) const NAMING_ARGUMENTS: [&str; 3] =
    ["x-dead-letter-exchange", "x-dead-letter-routing-key", "alternate-exchange"];
/// The name of a quorum queue without arguments, which shows what a change of a queue's type would do.
const QUORUM_SAMPLE: &str = "ferret.quorum-sample";

/// A node must answer within 30 s, and it needs up to a second for a stream or a virtual host.
const ENTRIES_PER_IMPORT: usize = 20;

/// The imports and queries that a node answers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Questions {
    /// Definitions files with the samples, to import in turn.
    pub imports: Vec<Json>,
    /// Null if there are only trials.
    pub queries: Json,
    /// Declarations and imports that the node may refuse.
    pub trials: Vec<Json>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Answers {
    /// The version of the node.
    pub version: String,
    /// Whether it keeps its metadata in Khepri, and not in Mnesia.
    pub uses_khepri: bool,
    /// The number of replicas that a quorum queue gets by default.
    pub default_replicas: u64,
    /// The arguments of a classic queue that a quorum queue refuses.
    pub arguments_not_for_quorum: BTreeSet<String>,
    /// The keys for which a quorum queue ignores a policy.
    pub keys_not_for_quorum: BTreeSet<String>,
    /// The arguments that each type of queue reads, by the name of the type.
    #[serde(skip_serializing)]
    pub arguments: BTreeMap<String, BTreeSet<String>>,
    /// Whether each deprecated feature is permitted.
    #[serde(skip_serializing)]
    pub deprecated_features: BTreeMap<String, bool>,
    /// Whether the node has refused each trial.
    #[serde(skip)]
    pub refusals: Vec<bool>,
    pub hosts: BTreeMap<String, HostAnswers>,
}

impl Answers {
    pub(super) fn broker(&self) -> Broker {
        Version::parse(&self.version).into()
    }

    pub(super) fn has_mirroring(&self) -> bool {
        self.broker().has(Behavior::MirroredQueues)
    }
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostAnswers {
    pub queues: BTreeMap<String, QueueAnswer>,
    /// The effective policy of each exchange.
    pub exchanges: BTreeMap<String, Arguments>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct QueueAnswer {
    /// The Erlang module of its type, such as `rabbit_quorum_queue`.
    pub module: String,
    pub replicas: u64,
    /// The keys of its policy, merged with those of its operator policy.
    pub effective_policy: Arguments,
    pub policy: PolicyChoice,
    pub operator_policy: PolicyChoice,
}

impl QueueAnswer {
    /// Returns `None` for the type of a plugin. A mirrored queue is a classic one here.
    pub(super) fn kind(&self) -> Option<QueueKind> {
        match self.module.as_str() {
            "rabbit_classic_queue" => Some(QueueKind::Classic),
            "rabbit_quorum_queue" => Some(QueueKind::Quorum),
            "rabbit_stream_queue" => Some(QueueKind::Stream),
            _ => None,
        }
    }
}

/// Which of the policies whose pattern matches a queue applies to it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PolicyChoice {
    /// The policies with the highest priority. The answer is for the first, but a node may choose any of them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub best: Vec<String>,
    /// The policies that would win or tie, each with a key that this type of queue lacks.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub ignored: BTreeMap<String, String>,
    /// Like `best`, for a quorum queue with this name.
    #[serde(skip_serializing)]
    pub best_for_quorum: Vec<String>,
}

impl Questions {
    pub(super) fn about(export: &Export, refusals: &Refusals) -> Self {
        let mut samples = Samples::default();
        let quorum = json!({ "x-queue-type": "quorum" });
        samples.queues.push(declaration(ROOT, QUORUM_SAMPLE, &quorum));

        let mut hosts = Vec::new();
        for host in &export.hosts {
            let samples_before = samples.len();
            let queues = samples.add_queues(export, host, refusals);
            samples.add_exchanges(host);
            samples.add_policies(export, host, refusals);
            if samples.len() > samples_before {
                samples.add_host(export, host);
            }

            hosts.push(json!({
                "name": host.name,
                "policies": host.policies,
                "operator_policies": host.operator_policies,
                "candidates": candidates(host),
                "queues": queues,
                "exchanges": Vec::from_iter(host.exchanges.keys()),
            }));
        }

        let Samples { vhosts, queues, exchanges, policies, parameters, .. } = samples;
        let lists = [
            ("vhosts", vhosts),
            ("policies", policies),
            ("parameters", parameters),
            ("exchanges", exchanges),
            ("queues", queues),
        ];
        let mut imports = Vec::new();
        for (list, entries) in lists {
            imports.extend(entries.chunks(ENTRIES_PER_IMPORT).map(|chunk| json!({ list: chunk })));
        }
        let queries = json!({ "quorum_sample": [ROOT, QUORUM_SAMPLE], "hosts": hosts });
        Self { imports, queries, trials: Vec::new() }
    }
}

/// Returns, for the name of each queue and exchange, the positions of the policies and of the operator policies that
/// may match it. RabbitMQ would compile every pattern again for each name.
fn candidates(host: &ExportedHost) -> BTreeMap<&String, [Vec<usize>; 2]> {
    let indexes = [&host.policies, &host.operator_policies].map(|policies| {
        let mut index = PatternIndex::default();
        policies.iter().for_each(|policy| index.push(policy.pattern.as_str().unwrap_or_default()));
        index
    });
    let names = host.queues.keys().chain(host.exchanges.keys());
    names.map(|name| (name, indexes.each_ref().map(|index| index.candidates(name)))).collect::<BTreeMap<_, _>>()
}

/// The lists of the file that the node imports.
#[derive(Default)]
struct Samples {
    vhosts: Vec<Json>,
    queues: Vec<Json>,
    exchanges: Vec<Json>,
    policies: Vec<Json>,
    parameters: Vec<Json>,
    /// The virtual host and the name of the sample, for each distinct declaration of a queue.
    queue_by_shape: BTreeMap<String, Json>,
    /// The distinct exchanges and policies.
    other_shapes: BTreeSet<String>,
}

impl Samples {
    fn len(&self) -> usize {
        self.queue_by_shape.len() + self.other_shapes.len()
    }

    fn add_host(&mut self, export: &Export, host: &ExportedHost) {
        let mut entry = json!({ "name": host.name });
        if let Some(default_type) = default_type(export, host) {
            entry["metadata"] = json!({ "default_queue_type": default_type });
            entry["default_queue_type"] = default_type.into();
        }
        self.vhosts.push(entry);
    }

    /// Returns the sample of each queue.
    fn add_queues(&mut self, export: &Export, host: &ExportedHost, refusals: &Refusals) -> Arguments {
        let mut sample_by_queue = Arguments::new();
        for (name, queue) in &host.queues {
            let stated_type = export.stated_type(queue);
            if export.is_of_running_cluster && !matches!(stated_type, Some("classic" | "quorum" | "stream")) {
                // A plugin has declared it, such as that for MQTT.
                continue;
            }

            let mut arguments = queue["arguments"].as_object().cloned().unwrap_or_default();
            arguments.retain(|key, value| !refusals.has_argument(None, key, value));
            arguments.extend(stated_type.map(|name| ("x-queue-type".to_owned(), name.into())));
            for key in LOCATORS {
                arguments.remove(&format!("x-{key}"));
            }

            let shape = json!([without_names(&arguments), default_type(export, host)]).to_string();
            let number = self.queues.len();
            let sample = self.queue_by_shape.entry(shape).or_insert_with(|| {
                // An import skips a queue that a server has named. Any other keeps its name, for the node's errors.
                let is_reserved = name.is_empty() || name.starts_with("amq.");
                let name = if is_reserved { format!("ferret.sample-{number}") } else { name.clone() };
                self.queues.push(declaration(&host.name, &name, &arguments.into()));
                json!([host.name, name])
            });
            sample_by_queue.insert(name.clone(), sample.clone());
        }
        sample_by_queue
    }

    fn add_exchanges(&mut self, host: &ExportedHost) {
        for (name, exchange) in &host.exchanges {
            let kind = exchange["type"].as_str().unwrap_or("direct");
            let is_builtin = name.is_empty() || name.starts_with("amq.");
            if is_builtin || is_plugin_type(kind) {
                continue;
            }

            let arguments = exchange["arguments"].as_object().cloned().unwrap_or_default();
            if self.other_shapes.insert(json!([kind, without_names(&arguments)]).to_string()) {
                let mut sample = declaration(&host.name, name, &arguments.into());
                sample["type"] = kind.into();
                sample["internal"] = false.into();
                self.exchanges.push(sample);
            }
        }
    }

    fn add_policies(&mut self, export: &Export, host: &ExportedHost, refusals: &Refusals) {
        for policy in &host.policies {
            if let Some(mut sample) = self.new_policy(export, policy, "policy", refusals) {
                sample["vhost"] = host.name.as_str().into();
                self.policies.push(sample);
            }
        }
        for policy in &host.operator_policies {
            if let Some(mut value) = self.new_policy(export, policy, "operator_policy", refusals) {
                let name = value.as_object_mut().and_then(|fields| fields.remove("name"));
                let sample =
                    json!({ "vhost": host.name, "component": "operator_policy", "name": name, "value": value });
                self.parameters.push(sample);
            }
        }
    }

    /// Returns the part of a policy that the node must accept, unless an equal one is a sample already.
    fn new_policy(
        &mut self,
        export: &Export,
        policy: &ExportedPolicy,
        component: &str,
        refusals: &Refusals,
    ) -> Option<Json> {
        // The test cluster lacks the federation plugin, and an upgraded cluster keeps keys that it would now refuse.
        let is_exempt = |key: &str| {
            let is_leftover = key.starts_with("ha-") || LOCATORS.contains(&key);
            key.starts_with("federation-")
                || export.is_of_running_cluster && is_leftover
                || refusals.has_policy_key(key)
        };
        let mut sample = policy.clone();
        sample.definition.retain(|key, _| !is_exempt(key));
        if sample.definition.is_empty() && !policy.definition.is_empty() {
            // The node still validates the pattern, and a policy needs a key.
            sample.definition.insert("expires".to_owned(), 3_600_000.into());
        }

        let shape = json!([component, sample.pattern, sample.apply_to, sample.priority, sample.definition]);
        self.other_shapes.insert(shape.to_string()).then(|| json!(sample))
    }
}

/// Returns whether a plugin adds this type of exchange.
pub(super) fn is_plugin_type(kind: &str) -> bool {
    kind.starts_with("x-")
}

/// Returns the virtual host's default type, if it can apply to a queue of the file.
fn default_type<'a>(export: &Export, host: &'a ExportedHost) -> Option<&'a str> {
    if export.is_of_running_cluster {
        return None;
    }
    let stated = host.entry["metadata"]["default_queue_type"].as_str().or(host.entry["default_queue_type"].as_str());
    stated.filter(|name| *name != "undefined")
}

/// A sample is durable, because RabbitMQ 4.3 refuses transient queues, which a running cluster can still have.
fn declaration(host: &str, name: &str, arguments: &Json) -> Json {
    json!({ "vhost": host, "name": name, "durable": true, "auto_delete": false, "arguments": arguments })
}

fn without_names(arguments: &Arguments) -> Arguments {
    let mut shape = arguments.clone();
    for key in NAMING_ARGUMENTS {
        if let Some(Json::String(name)) = shape.get_mut(key) {
            name.clear();
        }
    }
    shape
}
