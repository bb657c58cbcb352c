//! Parses and validates one entry of a definitions file. Nothing here reads the cluster.
//!
//! Messages quote names only, never a whole entry: users have passwords, and shovels have URIs with passwords.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value as Json, json};

use super::{Scope, one_line, references::Object};
use crate::{
    management::{
        changes::flag,
        policies::policy,
        response::ApiResponse,
        users::{self, UserDefinition},
        values,
    },
    routing::{
        ALTERNATE_EXCHANGE, AccessChange, Arguments, Binding, Destination, ExchangeKind, ExchangeSpec, MetaOperation,
        PolicyKey, QUEUE_TYPE, QueueSpec, QueueType, Value, check_binding_arguments, full_name, split,
    },
};

/// The component of the parameters that hold operator policies.
pub(in crate::management) const OPERATOR_POLICY: &str = "operator_policy";

/// Global parameters that RabbitMQ sets itself. They do not affect clients.
const INFORMATIONAL: [&str; 4] =
    ["cluster_name", "internal_cluster_id", "cluster_tags", "imported_definition_hash_value"];

/// A top-level list of a definitions file.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum List {
    Vhosts,
    Users,
    Permissions,
    TopicPermissions,
    GlobalParameters,
    Policies,
    Parameters,
    Exchanges,
    Queues,
    Bindings,
}

impl List {
    /// All lists, in import order. Policies precede queues, so that no queue starts without its policy.
    pub(super) const ALL: [Self; 10] = [
        Self::Vhosts,
        Self::Users,
        Self::Permissions,
        Self::TopicPermissions,
        Self::GlobalParameters,
        Self::Policies,
        Self::Parameters,
        Self::Exchanges,
        Self::Queues,
        Self::Bindings,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Vhosts => "vhosts",
            Self::Users => "users",
            Self::Permissions => "permissions",
            Self::TopicPermissions => "topic_permissions",
            Self::GlobalParameters => "global_parameters",
            Self::Policies => "policies",
            Self::Parameters => "parameters",
            Self::Exchanges => "exchanges",
            Self::Queues => "queues",
            Self::Bindings => "bindings",
        }
    }

    pub(super) fn is_in_vhost_export(self) -> bool {
        matches!(self, Self::Policies | Self::Parameters | Self::Exchanges | Self::Queues | Self::Bindings)
    }

    /// Whether the entries belong to a virtual host.
    pub(super) fn has_vhost(self) -> bool {
        !matches!(self, Self::Vhosts | Self::Users | Self::GlobalParameters)
    }
}

/// A valid and supported entry.
#[derive(Clone)]
pub(crate) struct Entry {
    pub(super) list: List,
    /// The entry with its virtual host and queue type filled in, and without unsupported settings.
    pub(super) json: Json,
    pub(super) change: Change,
}

/// The change that an entry makes in the cluster.
#[derive(Clone)]
pub(super) enum Change {
    Vhost { name: String, default_queue_type: Option<QueueType> },
    User { name: String, user: UserDefinition },
    Queue { full_name: String, spec: QueueSpec },
    Meta(MetaOperation),
}

impl Entry {
    /// A line of a report about this entry.
    pub(super) fn report(&self, text: &str) -> String {
        one_line(&format!("{}: {text}", label(self.list, &self.json).unwrap_or_default()))
    }
}

/// Collects the entries of one file. The lists must be added in the order of [`List::ALL`].
pub(super) struct Parser<'a> {
    scope: Scope<'a>,
    entries: Vec<Entry>,
    skipped: Vec<String>,
    rejected: BTreeSet<Object>,
    /// The default queue types that the file sets, by virtual host, including unsupported ones.
    default_types: BTreeMap<String, String>,
    /// The index in `entries` of each queue and exchange.
    declared: BTreeMap<Object, usize>,
}

impl<'a> Parser<'a> {
    pub(super) fn new(scope: Scope<'a>) -> Self {
        let (entries, skipped, rejected, default_types, declared) = Default::default();
        Self { scope, entries, skipped, rejected, default_types, declared }
    }

    pub(super) fn skip(&mut self, line: String) {
        self.skipped.push(one_line(&line));
    }

    /// The entries, the lines about skipped entries, and the objects that those would have created.
    pub(super) fn finish(mut self) -> (Vec<Entry>, Vec<String>, BTreeSet<Object>) {
        // RabbitMQ exports the limits of a virtual host twice.
        let mut seen = BTreeSet::new();
        self.skipped.retain(|line| seen.insert(line.clone()));
        (self.entries, self.skipped, self.rejected)
    }

    pub(super) fn add(&mut self, list: List, index: usize, mut json: Json) {
        let position = || format!("entry {} of '{}'", index + 1, list.name());
        if !json.is_object() {
            return self.skip(format!("{}: must be a JSON object", position()));
        }
        match self.scope {
            Scope::Vhost(vhost) if list.has_vhost() => json["vhost"] = vhost.into(),
            Scope::Cluster { default_vhost } if list.has_vhost() && json["vhost"].is_null() => {
                json["vhost"] = default_vhost.into();
            }
            _ => {}
        }
        match self.change(list, &mut json) {
            Ok(Some(change)) => self.push(Entry { list, json, change }),
            Ok(None) => {}
            Err(problem) => {
                self.rejected.extend(Object::defined_by(list, &json));
                self.skip(format!("{}: {}", label(list, &json).unwrap_or_else(position), problem.reason()));
            }
        }
    }

    /// Adds the entry, unless the file already declares its queue or exchange differently.
    fn push(&mut self, entry: Entry) {
        if let Some(object @ (Object::Queue(_) | Object::Exchange(_))) = entry.defines() {
            let first = *self.declared.entry(object).or_insert(self.entries.len());
            let conflicts = match (self.entries.get(first).map(|first| &first.change), &entry.change) {
                (Some(Change::Queue { spec: first, .. }), Change::Queue { spec, .. }) => first != spec,
                (Some(Change::Meta(first)), Change::Meta(declaration)) => first != declaration,
                _ => false,
            };
            if conflicts {
                return self.skip(entry.report("an earlier entry declares it with other settings"));
            }
        }
        self.entries.push(entry);
    }

    /// Validates an entry and returns the change that it makes, or `None` if no change is needed.
    fn change(&mut self, list: List, json: &mut Json) -> Result<Option<Change>, ApiResponse> {
        let vhost = if list.has_vhost() { text(json, "vhost")? } else { String::new() };
        let access = |change| Some(Change::Meta(MetaOperation::Access(change)));
        Ok(match list {
            List::Vhosts => Some(self.vhost(json)?),
            List::Users => {
                let name = text(json, "name")?;
                let user = users::user(json)?;
                self.skip_limits(&format!("user '{name}'"), &json["limits"].take());
                Some(Change::User { name, user })
            }
            List::Permissions => {
                let user = text(json, "user")?;
                let permission = Some(users::permission(json)?);
                access(AccessChange::Permission { user, vhost, permission })
            }
            List::TopicPermissions => {
                let user = text(json, "user")?;
                let exchange = text(json, "exchange")?;
                access(AccessChange::Topics { user, vhost, exchange, permission: Some(users::topic_permission(json)?) })
            }
            List::Policies => Some(set_policy(vhost, json, false)?),
            List::Parameters if json["component"] == OPERATOR_POLICY => Some(set_policy(vhost, json, true)?),
            List::Parameters if json["component"] == "vhost-limits" => {
                self.skip_limits(&format!("vhost '{vhost}'"), &json["value"]);
                None
            }
            List::GlobalParameters if INFORMATIONAL.iter().any(|name| json["name"] == *name) => None,
            List::Parameters | List::GlobalParameters if is_empty(&json["value"]) => None,
            List::Parameters | List::GlobalParameters => return Err(ApiResponse::bad_request("not supported")),
            List::Exchanges => exchange(&vhost, json)?,
            List::Queues => Some(self.queue(&vhost, json)?),
            List::Bindings => binding(&vhost, json)?,
        })
    }

    /// Parses a virtual host entry. Unsupported settings are skipped, and the virtual host is still created.
    fn vhost(&mut self, json: &mut Json) -> Result<Change, ApiResponse> {
        let name = non_empty_name(json)?;
        let label = format!("vhost '{name}'");
        self.skip_limits(&label, &json["limits"]);
        if let Some(kind) = default_type_field(json).as_str() {
            self.default_types.insert(name.clone(), kind.to_owned());
        }
        let default_queue_type = default_queue_type(json).unwrap_or_else(|problem| {
            self.skip(format!("{label}: {}", problem.reason()));
            None
        });
        *json = json!({"name": name, "default_queue_type": default_queue_type.map(QueueType::name)});
        Ok(Change::Vhost { name, default_queue_type })
    }

    /// Reports each limit as unsupported. `limits` is an object, or a list of pairs in an export by `rabbitmqctl`.
    fn skip_limits(&mut self, label: &str, limits: &Json) {
        let of_object = limits.as_object().into_iter().flatten().map(|(name, _)| name.as_str());
        let of_pairs = limits.as_array().into_iter().flatten().filter_map(|pair| pair[0].as_str());
        for limit in of_object.chain(of_pairs) {
            self.skip(format!("{label}: the limit {limit} is not supported"));
        }
    }

    fn queue(&self, vhost: &str, json: &mut Json) -> Result<Change, ApiResponse> {
        let name = non_empty_name(json)?;
        // Exports contain durable queues that the broker has named.
        if name.starts_with("amq.") && !name.starts_with("amq.gen-") {
            return Err(ApiResponse::bad_request("the prefix 'amq.' is reserved"));
        }
        let full_name = full_name(vhost, &name);
        let mut spec = QueueSpec {
            durable: flag(json, "durable", true)?,
            exclusive: false,
            auto_delete: flag(json, "auto_delete", false)?,
            arguments: arguments(json)?,
        };
        // `rabbitmqctl` also exports the type as a field.
        let kind = json["type"].as_str().or(self.default_types.get(vhost).map(String::as_str));
        let is_inherited = |kind: &&str| ["quorum", "stream"].contains(kind) && spec.takes_default_type();
        if let Some(kind) = kind.filter(is_inherited).map(str::to_owned) {
            spec.arguments.insert(QUEUE_TYPE.to_owned(), Value::text(&kind));
            json["arguments"] = values::merge(json!({ QUEUE_TYPE: kind }), &json["arguments"]);
        }
        if spec.arguments.get(QUEUE_TYPE).and_then(Value::as_text) == Some("stream") {
            return Err(ApiResponse::bad_request(format!("streams are not supported ('{QUEUE_TYPE}' is 'stream')")));
        }
        spec.check(&full_name).map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
        Ok(Change::Queue { full_name, spec })
    }
}

/// The default queue type in a description of a virtual host, if it sets one.
pub(in crate::management) fn default_queue_type(vhost: &Json) -> Result<Option<QueueType>, ApiResponse> {
    match default_type_field(vhost) {
        Json::Null => Ok(None),
        // RabbitMQ 3.13 exports this if the type was never set.
        kind if kind == "undefined" => Ok(None),
        kind => match QueueType::ALL.into_iter().find(|known| kind == known.name()) {
            Some(known) => Ok(Some(known)),
            None => Err(ApiResponse::bad_request(format!(
                "default_queue_type {kind} is not supported: use \"classic\" or \"quorum\""
            ))),
        },
    }
}

fn default_type_field(vhost: &Json) -> &Json {
    match &vhost["default_queue_type"] {
        kind if kind.is_null() || kind == "undefined" => &vhost["metadata"]["default_queue_type"],
        kind => kind,
    }
}

fn set_policy(vhost: String, json: &Json, operator: bool) -> Result<Change, ApiResponse> {
    let key = PolicyKey { operator, vhost, name: text(json, "name")? };
    let policy = Some(policy(if operator { &json["value"] } else { json }, operator)?);
    Ok(Change::Meta(MetaOperation::SetPolicy { key, policy }))
}

/// Parses an exchange entry. Returns `None` for predeclared exchanges, which RabbitMQ does not import either.
fn exchange(vhost: &str, json: &Json) -> Result<Option<Change>, ApiResponse> {
    let name = text(json, "name")?;
    if name.is_empty() || name.starts_with("amq.") {
        return Ok(None);
    }
    let spec = ExchangeSpec {
        kind: ExchangeKind::Direct,
        durable: flag(json, "durable", true)?,
        auto_delete: flag(json, "auto_delete", false)?,
        internal: flag(json, "internal", false)?,
        arguments: arguments(json)?,
    };
    let type_name = text_or(json, "type", "direct")?;
    let mut spec = spec.declared(&name, &type_name).map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
    // Earlier builds exported the alternate exchange with a virtual host prefix.
    if let Some(alternate) = spec.alternate().map(|other| full_name(vhost, split(other).1)) {
        spec.arguments.insert(ALTERNATE_EXCHANGE.to_owned(), Value::text(&alternate));
    }
    Ok(Some(Change::Meta(MetaOperation::DeclareExchange { name: full_name(vhost, &name), spec })))
}

/// Parses a binding entry. Returns `None` for the implicit bindings of the default exchange.
fn binding(vhost: &str, json: &Json) -> Result<Option<Change>, ApiResponse> {
    let source = text(json, "source")?;
    let destination = full_name(vhost, &text(json, "destination")?);
    if source.is_empty() {
        return Ok(None);
    }
    let to = match text_or(json, "destination_type", "queue")?.as_str() {
        "queue" => Destination::Queue(destination),
        "exchange" => Destination::Exchange(destination),
        other => return Err(ApiResponse::bad_request(format!("destination_type is queue or exchange, not '{other}'"))),
    };
    let routing_key = match &json["routing_key"] {
        Json::Null => String::new(),
        Json::String(key) if key.len() <= usize::from(u8::MAX) => key.clone(),
        _ => return Err(ApiResponse::bad_request("routing_key must be a string of at most 255 bytes")),
    };
    let binding = Binding { to, routing_key, arguments: arguments(json)? };
    check_binding_arguments(&binding.arguments).map_err(|refusal| ApiResponse::bad_request(refusal.text))?;
    Ok(Some(Change::Meta(MetaOperation::Bind { exchange: full_name(vhost, &source), binding })))
}

/// Names an entry in a report. `None` if the entry lacks its name.
fn label(list: List, json: &Json) -> Option<String> {
    let field = |name: &str| json[name].as_str();
    let named = |kind: &str| Some(format!("{kind} '{}'", field("name")?));
    let label = match list {
        List::Vhosts => named("vhost")?,
        List::Users => named("user")?,
        List::Permissions => format!("permissions of '{}'", field("user")?),
        List::TopicPermissions => format!("topic permissions of '{}' for '{}'", field("user")?, field("exchange")?),
        List::GlobalParameters => named("global parameter")?,
        List::Policies => named("policy")?,
        List::Parameters if json["component"] == OPERATOR_POLICY => named("operator policy")?,
        List::Parameters => named(field("component").unwrap_or("parameter"))?,
        List::Exchanges => named("exchange")?,
        List::Queues => named("queue")?,
        List::Bindings => {
            let key = field("routing_key").filter(|key| !key.is_empty()).map(|key| format!(" with key '{key}'"));
            format!("binding from '{}' to '{}'{}", field("source")?, field("destination")?, key.unwrap_or_default())
        }
    };
    Some(match field("vhost").filter(|_| list.has_vhost()) {
        Some(vhost) => format!("{label} in vhost '{vhost}'"),
        None => label,
    })
}

fn arguments(json: &Json) -> Result<Arguments, ApiResponse> {
    let arguments = &json["arguments"];
    let is_absent = arguments.is_null() || is_empty(arguments);
    if arguments.is_object() || is_absent {
        values::to_arguments(arguments)
    } else {
        Err(ApiResponse::bad_request("arguments must be a JSON object"))
    }
}

/// Returns whether `json` is an empty table, which RabbitMQ writes as `{}` or as `[]`.
fn is_empty(json: &Json) -> bool {
    json.as_array().is_some_and(Vec::is_empty) || json.as_object().is_some_and(serde_json::Map::is_empty)
}

fn non_empty_name(json: &Json) -> Result<String, ApiResponse> {
    Some(text(json, "name")?).filter(|name| !name.is_empty()).ok_or_else(|| ApiResponse::bad_request("name is empty"))
}

fn text_or(json: &Json, field: &str, default: &str) -> Result<String, ApiResponse> {
    if json[field].is_null() { Ok(default.to_owned()) } else { text(json, field) }
}

/// A required field that holds a name.
fn text(json: &Json, field: &str) -> Result<String, ApiResponse> {
    let problem = match &json[field] {
        Json::String(text) if text.len() > usize::from(u8::MAX) => "is longer than 255 bytes",
        Json::String(text) if text.contains('\0') => "contains a zero byte",
        Json::String(text) => return Ok(text.clone()),
        Json::Null => "is missing",
        _ => "must be a string",
    };
    Err(ApiResponse::bad_request(format!("{field} {problem}")))
}
