//! A topology as one file: users, virtual hosts, permissions, policies, exchanges, queues and bindings, as RabbitMQ
//! exports them.

use std::collections::BTreeSet;

use serde_json::Value as Json;

use super::{
    answer::Answer,
    changes::flag,
    policies::policy,
    users::{self, Described},
    values,
};
use crate::{
    cluster::Cluster,
    platform::Platform,
    routing::{
        ALTERNATE_EXCHANGE, AccessChange, Binding, Destination, ExchangeKind, ExchangeSpec, MetaOperation, MetaState,
        PolicyKey, QueueSpec, ROOT, Refusal, RefusalCode, Value, full_name, split,
    },
};

/// What changes the behaviour of the cluster, so that to leave it out would change the application.
const NOT_THERE_YET: [&str; 2] = ["parameters", "global_parameters"];

/// What RabbitMQ writes by itself among the global parameters.
const OWN_PARAMETERS: [&str; 2] = ["cluster_name", "internal_cluster_id"];

/// Whatever is for one virtual host.
const OF_VHOSTS: [&str; 6] = ["permissions", "topic_permissions", "policies", "exchanges", "queues", "bindings"];

/// What it writes among the parameters for an operator's policies.
pub(super) const OPERATOR_POLICY: &str = "operator_policy";

/// A file of definitions in which nothing is wrong or unknown.
/// All that a file can list.
const LISTS: [&str; 10] = [
    "users",
    "vhosts",
    "permissions",
    "topic_permissions",
    "parameters",
    "global_parameters",
    "policies",
    "queues",
    "exchanges",
    "bindings",
];

#[derive(Clone, Debug)]
pub struct Definitions {
    json: Json,
    /// The one that all is for, whatever the file says.
    vhost: Option<String>,
}

/// One thing that a file defines.
enum Part {
    Change(MetaOperation),
    User(Described),
    Queue { full_name: String, spec: QueueSpec },
}

impl Part {
    /// Whether there is a queue or an exchange of the name that this declares.
    fn is_there(&self, meta: &MetaState) -> bool {
        match self {
            Self::Queue { full_name, .. } => meta.queue(full_name).is_some(),
            Self::Change(MetaOperation::DeclareExchange { name, .. }) => meta.exchange(name).is_some(),
            Self::Change(_) | Self::User(_) => false,
        }
    }
}

impl Definitions {
    /// # Errors
    /// With what is wrong, in words.
    pub fn read(text: &[u8]) -> Result<Self, String> {
        let text = crate::text::decode(text.to_vec()).map_err(|error| format!("{error}; {}", error.help(None)))?;
        let json = serde_json::from_str(&text).map_err(|error| format!("the file is not JSON: {error}"))?;
        Self::of(json, None).map_err(|problem| problem.reason())
    }

    /// # Errors
    /// With the answer, if something is wrong or unknown.
    pub(super) fn of(json: Json, vhost: Option<&str>) -> Result<Self, Answer> {
        if !json.is_object() {
            return Err(Answer::bad_request("definitions are a JSON object"));
        }
        let definitions = Self { json, vhost: vhost.map(str::to_owned) };
        definitions.parts()?;
        Ok(definitions)
    }

    /// Defines everything in the cluster. Queues and exchanges that are there already stay as they are, as in RabbitMQ.
    /// `at_start`: so do users, with what they may do, since their passwords may have changed.
    ///
    /// # Errors
    /// With the first thing that is refused. What came before it stays.
    pub(crate) async fn apply<P: Platform>(&self, cluster: &Cluster<P>, at_start: bool) -> Result<(), Refusal> {
        let parts = self.parts();
        for vhost in self.other_vhosts() {
            if !cluster.has_vhost(&vhost).await {
                return Err(Refusal::precondition_failed(format!("there is no virtual host '{vhost}'")));
            }
        }
        let known: BTreeSet<String> = match at_start {
            true => cluster.meta().access().users().map(|(name, _)| name.to_owned()).collect(),
            false => BTreeSet::new(),
        };
        for (name, part) in parts.map_err(|problem| Refusal::precondition_failed(problem.reason()))? {
            let part = match part {
                Part::User(_) if known.contains(&name) => continue,
                Part::User(described) => {
                    let user = Some(described.user(cluster).await);
                    Part::Change(MetaOperation::Access(AccessChange::User { name: name.clone(), user }))
                }
                part => part,
            };
            let done = match &part {
                Part::Change(MetaOperation::Access(change)) if known.contains(change.user()) => Ok(()),
                Part::Change(operation) => {
                    if at_start {
                        cluster.await_level(operation).await;
                    }
                    cluster.change(operation.clone()).await
                }
                Part::Queue { full_name, spec } => cluster.define_queue(full_name, spec).await,
                Part::User(_) => unreachable!("it has become a change"),
            };
            let Err(refusal) = done else { continue };
            // RabbitMQ exports bindings of internal exchanges without those.
            if matches!(part, Part::Change(MetaOperation::Bind { .. })) && refusal.code == RefusalCode::NotFound {
                tracing::warn!("a binding to {name} is left out: {refusal}");
                continue;
            }
            if !part.is_there(&cluster.meta()) {
                return Err(Refusal { text: format!("{name}: {}", refusal.text), ..refusal });
            }
            tracing::info!("{name} stays as it is: {refusal}");
        }
        Ok(())
    }

    /// Whether the file has users of its own.
    pub fn has_users(&self) -> bool {
        !self.list("users").is_empty()
    }

    /// The users that it makes or changes.
    pub(super) fn user_names(&self) -> impl Iterator<Item = &str> {
        self.list("users").iter().filter(|_| self.vhost.is_none()).filter_map(|user| user["name"].as_str())
    }

    /// The virtual hosts that the file speaks of and does not make.
    fn other_vhosts(&self) -> BTreeSet<String> {
        let items = OF_VHOSTS.into_iter().flat_map(|list| self.list(list));
        let mut others: BTreeSet<String> = items.map(|item| self.vhost_of(item)).collect();
        if self.vhost.is_none() {
            let made: BTreeSet<_> = self.list("vhosts").iter().filter_map(|item| item["name"].as_str()).collect();
            others.retain(|name| !made.contains(name.as_str()));
        }
        others
    }

    fn list(&self, name: &str) -> &[Json] {
        self.json[name].as_array().map(Vec::as_slice).unwrap_or_default()
    }

    /// What the file defines, by name, in an order in which it can be.
    fn parts(&self) -> Result<Vec<(String, Part)>, Answer> {
        let unknown = |(name, value): &(&String, &Json)| {
            value.as_array().is_some_and(|items| !items.is_empty()) && !LISTS.contains(&name.as_str())
        };
        if let Some((name, _)) = self.json.as_object().into_iter().flatten().find(unknown) {
            let text = format!("'{name}' is nothing that definitions have: they have {}", LISTS.join(", "));
            return Err(Answer::bad_request(text));
        }
        for name in NOT_THERE_YET {
            let unknown = |item: &&Json| {
                let name = item["name"].as_str();
                // What limits were taken away leave behind.
                let is_empty = item["value"].as_array().is_some_and(Vec::is_empty)
                    || item["value"].as_object().is_some_and(serde_json::Map::is_empty);
                item["component"] != OPERATOR_POLICY
                    && !is_empty
                    && name.is_some_and(|name| !OWN_PARAMETERS.contains(&name))
            };
            let lost: Vec<String> =
                self.list(name).iter().filter(unknown).map(|item| item["name"].to_string()).collect();
            if !lost.is_empty() {
                let lost = lost.join(", ");
                let text = format!("{name}: Warren has none yet, and {lost} would be lost: take it out of the file");
                return Err(Answer::bad_request(text));
            }
        }
        let mut parts = Vec::new();
        if self.vhost.is_none() {
            self.access(&mut parts)?;
        }
        // Before the queues, which begin with what policies say.
        for (list, operator) in [("policies", false), ("parameters", true)] {
            for item in self.list(list).iter().filter(|item| !operator || item["component"] == OPERATOR_POLICY) {
                let name = text(item, "name")?;
                let policy = policy(if operator { &item["value"] } else { item }, operator);
                let key = PolicyKey { operator, vhost: self.vhost_of(item), name: name.clone() };
                let policy = Some(policy.map_err(|problem| problem.about(&format!("policy {name}")))?);
                parts.push((name, Part::Change(MetaOperation::SetPolicy { key, policy })));
            }
        }
        self.topology(&mut parts)?;
        Ok(parts)
    }

    /// Users, virtual hosts and permissions.
    fn access(&self, parts: &mut Vec<(String, Part)>) -> Result<(), Answer> {
        for item in self.list("users") {
            let name = text(item, "name")?;
            if let Some((limit, _)) = item["limits"].as_object().and_then(|limits| limits.iter().next()) {
                let text = format!("{name}: Warren has no {limit} yet, and it would be lost: take it out of the file");
                return Err(Answer::bad_request(text));
            }
            let user = users::user(item).map_err(|problem| problem.about(&name))?;
            parts.push((name, Part::User(user)));
        }
        let mut change = |name: String, change| parts.push((name, Part::Change(change)));
        for item in self.list("vhosts") {
            let name = text(item, "name")?;
            change(name.clone(), MetaOperation::AddVhost { name });
        }
        for item in self.list("permissions") {
            let (user, vhost) = (text(item, "user")?, self.vhost_of(item));
            let permission = Some(users::permission(item)?);
            change(user.clone(), MetaOperation::Access(AccessChange::Permission { user, vhost, permission }));
        }
        for item in self.list("topic_permissions") {
            let (user, vhost, exchange) = (text(item, "user")?, self.vhost_of(item), text(item, "exchange")?);
            let permission = Some(users::topic_permission(item)?);
            change(user.clone(), MetaOperation::Access(AccessChange::Topics { user, vhost, exchange, permission }));
        }
        Ok(())
    }

    /// # Errors
    /// With everything that is wrong with exchanges and queues.
    fn topology(&self, parts: &mut Vec<(String, Part)>) -> Result<(), Answer> {
        let mut wrong = Vec::new();
        for item in self.list("exchanges") {
            let (name, vhost) = (text(item, "name")?, self.vhost_of(item));
            if name.is_empty() || name.starts_with("amq.") {
                continue;
            }
            match exchange(item, &vhost) {
                Ok(spec) => {
                    let operation = MetaOperation::DeclareExchange { name: full_name(&vhost, &name), spec };
                    parts.push((name, Part::Change(operation)));
                }
                Err(problem) => wrong.push(format!("{name}: {}", problem.reason())),
            }
        }
        for item in self.list("queues") {
            let name = text(item, "name")?;
            let spec = QueueSpec {
                durable: flag(item, "durable", true)?,
                exclusive: false,
                auto_delete: flag(item, "auto_delete", false)?,
                arguments: values::to_arguments(&item["arguments"])?,
            };
            let full_name = full_name(&self.vhost_of(item), &name);
            match spec.check(&full_name) {
                Ok(()) => parts.push((name, Part::Queue { full_name, spec })),
                Err(refusal) => wrong.push(refusal.text),
            }
        }
        if !wrong.is_empty() {
            return Err(Answer::bad_request(wrong.join("; ")));
        }
        for item in self.list("bindings") {
            let (source, destination, vhost) = (text(item, "source")?, text(item, "destination")?, self.vhost_of(item));
            if source.is_empty() {
                continue;
            }
            let to = full_name(&vhost, &destination);
            let binding = Binding {
                to: if item["destination_type"] == "exchange" {
                    Destination::Exchange(to)
                } else {
                    Destination::Queue(to)
                },
                routing_key: item["routing_key"].as_str().unwrap_or_default().to_owned(),
                arguments: values::to_arguments(&item["arguments"])?,
            };
            let exchange = full_name(&vhost, &source);
            parts.push((destination, Part::Change(MetaOperation::Bind { exchange, binding })));
        }
        Ok(())
    }

    fn vhost_of(&self, item: &Json) -> String {
        self.vhost.as_deref().or_else(|| item["vhost"].as_str()).unwrap_or(ROOT).to_owned()
    }
}

fn exchange(item: &Json, vhost: &str) -> Result<ExchangeSpec, Answer> {
    let spec = ExchangeSpec {
        kind: ExchangeKind::Direct,
        durable: flag(item, "durable", true)?,
        auto_delete: flag(item, "auto_delete", false)?,
        internal: flag(item, "internal", false)?,
        arguments: values::to_arguments(&item["arguments"])?,
    };
    let (name, type_name) = (item["name"].as_str().unwrap_or_default(), item["type"].as_str().unwrap_or("direct"));
    let mut spec = spec.declared(name, type_name).map_err(|refusal| Answer::bad_request(refusal.text))?;
    // Earlier builds exported it with its virtual host.
    if let Some(alternate) = spec.alternate().map(|other| full_name(vhost, split(other).1)) {
        spec.arguments.insert(ALTERNATE_EXCHANGE.to_owned(), Value::text(&alternate));
    }
    Ok(spec)
}

/// # Errors
/// If it is missing, or longer than names are.
fn text(item: &Json, name: &str) -> Result<String, Answer> {
    match item[name].as_str() {
        Some(text) if text.len() <= usize::from(u8::MAX) && !text.contains('\0') => Ok(text.to_owned()),
        Some(_) => Err(Answer::bad_request(format!("{name} is longer than 255 bytes, or has a zero byte, in {item}"))),
        None => Err(Answer::bad_request(format!("{name} is missing in {item}"))),
    }
}
