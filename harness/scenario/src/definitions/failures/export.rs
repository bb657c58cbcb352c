//! Reads the user's definitions file, and divides it into virtual hosts. It does not interpret policies.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value as Json;
use warren_protocol::ROOT;

use super::PlanError;
use crate::{
    definitions::{
        left_out,
        source::{ExportError, VHOST_LISTS, cluster_export},
    },
    rabbitmq::{Arguments, policy::entries},
};

/// Keys that only a Kubernetes resource, or the values of a Helm chart for RabbitMQ, have at the top level.
const DEPLOYMENT_KEYS: [&str; 10] = [
    "apiVersion",
    "kind",
    "replicaCount",
    "image",
    "auth",
    "clustering",
    "persistence",
    "loadDefinition",
    "extraConfiguration",
    "rabbitmq",
];

/// The fields of a file that have no secrets, apart from some parameters.
const PUBLIC_FIELDS: [&str; 8] =
    ["rabbit_version", "rabbitmq_version", "vhosts", "parameters", "policies", "queues", "exchanges", "bindings"];

pub(super) struct Export {
    /// The whole file. Each entry names its virtual host.
    pub(super) file: Json,
    /// Whether a node has written the file. It then describes a running cluster, and not an import.
    pub(super) is_of_running_cluster: bool,
    /// The virtual hosts that have queues.
    pub(super) hosts: Vec<ExportedHost>,
}

pub(super) struct ExportedHost {
    pub(super) name: String,
    /// Its entry in `vhosts`.
    pub(super) entry: Json,
    pub(super) queues: BTreeMap<String, Json>,
    pub(super) exchanges: BTreeMap<String, Json>,
    pub(super) bindings: Vec<Json>,
    pub(super) policies: Vec<ExportedPolicy>,
    pub(super) operator_policies: Vec<ExportedPolicy>,
    /// The entries that no run has, each as `entry: reason`.
    pub(super) left_out: Vec<String>,
}

/// The fields that RabbitMQ validates stay JSON, so that it reports their errors.
#[derive(Clone, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ExportedPolicy {
    pub(super) name: String,
    pub(super) pattern: Json,
    pub(super) apply_to: Json,
    pub(super) priority: Json,
    pub(super) definition: Arguments,
}

impl Export {
    /// Returns the file without its users, and with no parameters but the operator policies.
    pub(super) fn without_secrets(&self) -> Json {
        let mut fields = self.file.as_object().cloned().unwrap_or_default();
        fields.retain(|field, _| PUBLIC_FIELDS.contains(&field.as_str()));

        let parameters = self.file["parameters"].as_array().into_iter().flatten();
        let policies = parameters.filter(|entry| entry["component"] == "operator_policy");
        fields.insert("parameters".to_owned(), policies.cloned().collect());
        fields.into()
    }

    pub(super) fn has_mirroring_policy(&self) -> bool {
        self.all_policies().any(|(_, policy, _)| policy.definition.contains_key("ha-mode"))
    }

    /// Returns each policy of the file with its virtual host, and whether it is an operator policy.
    pub(super) fn all_policies(&self) -> impl Iterator<Item = (&str, ExportedPolicy, bool)> {
        let list = |name: &str| self.file[name].as_array().into_iter().flatten();
        let regular = list("policies").map(|item| (item, ExportedPolicy::new(item, item), false));
        let of_operator = list("parameters").filter(|item| item["component"] == "operator_policy");
        let all = regular.chain(of_operator.map(|item| (item, ExportedPolicy::new(item, &item["value"]), true)));
        all.map(|(item, policy, is_of_operator)| (item["vhost"].as_str().unwrap_or(ROOT), policy, is_of_operator))
    }

    pub(super) fn read(text: &str) -> Result<Self, PlanError> {
        let file = match cluster_export(text, ROOT) {
            Ok(file) => file,
            Err(ExportError::NotJson { .. }) if has_deployment_line(text) => return Err(PlanError::Deployment),
            Err(error) => return Err(error.into()),
        };

        let mut parts: BTreeMap<&str, BTreeMap<&str, Vec<Json>>> = BTreeMap::new();
        for list in VHOST_LISTS.into_iter().chain(["vhosts"]) {
            let field = if list == "vhosts" { "name" } else { "vhost" };
            for item in file[list].as_array().into_iter().flatten() {
                let host = item[field].as_str().unwrap_or(ROOT);
                parts.entry(host).or_default().entry(list).or_default().push(item.clone());
            }
        }
        parts.retain(|_, lists| lists.contains_key("queues"));

        if parts.is_empty() {
            let is_deployment = DEPLOYMENT_KEYS.iter().any(|key| file.get(key).is_some());
            return Err(if is_deployment { PlanError::Deployment } else { PlanError::NoQueues });
        }

        let hosts = parts.into_iter().map(|(name, lists)| ExportedHost::new(name, &Json::from_iter(lists))).collect();
        let is_of_running_cluster = ["rabbit_version", "rabbitmq_version"].iter().any(|key| file.get(key).is_some());
        Ok(Self { file, is_of_running_cluster, hosts })
    }

    /// Returns how the table names a queue: with its virtual host, if there are several.
    pub(super) fn label(&self, host: &str, queue: &str) -> String {
        if self.hosts.len() == 1 { queue.to_owned() } else { format!("{queue} in {host}") }
    }

    /// Returns the type that the file states for the queue. Without one, the type depends on RabbitMQ's defaults.
    pub(super) fn stated_type<'a>(&self, queue: &'a Json) -> Option<&'a str> {
        let argument = queue["arguments"]["x-queue-type"].as_str();
        if !self.is_of_running_cluster {
            // An import does not read the field `type`.
            return argument;
        }

        // A queue that got a default type is exported with the argument. Some versions export "undefined" for none.
        let argument = argument.filter(|name| *name != "undefined");
        Some(queue["type"].as_str().or(argument).unwrap_or("classic"))
    }
}

impl ExportedHost {
    pub(super) fn policies_of(&self, is_of_operator: bool) -> &[ExportedPolicy] {
        if is_of_operator { &self.operator_policies } else { &self.policies }
    }

    /// `part` has the lists of this virtual host alone.
    pub(super) fn new(name: &str, part: &Json) -> Self {
        let list = |list: &str| part[list].as_array().into_iter().flatten();
        let by_name = |kind| list(kind).filter_map(|item| Some((item["name"].as_str()?.to_owned(), item.clone())));
        let of_operator = list("parameters").filter(|item| item["component"] == "operator_policy");

        Self {
            name: name.to_owned(),
            entry: part["vhosts"][0].clone(),
            queues: by_name("queues").collect::<BTreeMap<_, _>>(),
            exchanges: by_name("exchanges").collect::<BTreeMap<_, _>>(),
            bindings: list("bindings").cloned().collect(),
            policies: list("policies").map(|item| ExportedPolicy::new(item, item)).collect(),
            operator_policies: of_operator.map(|item| ExportedPolicy::new(item, &item["value"])).collect(),
            left_out: left_out::parameters(part, name),
        }
    }
}

impl ExportedPolicy {
    fn new(entry: &Json, fields: &Json) -> Self {
        let or = |field: &str, default: Json| match &fields[field] {
            Json::Null => default,
            Json::String(text) if text.is_empty() => default,
            value => value.clone(),
        };
        Self {
            name: entry["name"].as_str().unwrap_or_default().to_owned(),
            pattern: fields["pattern"].clone(),
            apply_to: or("apply-to", "all".into()),
            priority: or("priority", 0.into()),
            definition: entries(&fields["definition"]),
        }
    }
}

/// Returns whether a YAML text has one of the [`DEPLOYMENT_KEYS`].
fn has_deployment_line(text: &str) -> bool {
    text.lines().filter_map(|line| line.split_once(':')).any(|(key, _)| DEPLOYMENT_KEYS.contains(&key))
}
