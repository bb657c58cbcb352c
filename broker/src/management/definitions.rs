//! A topology as one file: users, virtual hosts, permissions, policies, exchanges, queues and bindings, as RabbitMQ
//! exports them.

use std::{collections::BTreeSet, time::Duration};

use serde_json::{Value as Json, json};

use super::{
    answer::Answer,
    changes::flag,
    import::join_all,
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
const OWN_PARAMETERS: [&str; 4] =
    ["cluster_name", "internal_cluster_id", "cluster_tags", "imported_definition_hash_value"];

/// So many queues or bindings are proposed at once.
const BATCH: usize = 256;

/// An import on a running node fails if one batch takes longer than this.
const BATCH_TIMEOUT: Duration = Duration::from_secs(30);

/// Whatever is for one virtual host.
const OF_VHOSTS: [&str; 6] = ["permissions", "topic_permissions", "policies", "exchanges", "queues", "bindings"];

/// What it writes among the parameters for an operator's policies.
pub(super) const OPERATOR_POLICY: &str = "operator_policy";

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

/// A file of definitions in which every entry is valid and supported.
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
    /// Whether the two are independent of each other, so that they can be proposed together.
    fn batches_with(&self, other: &Self) -> bool {
        use MetaOperation::{Bind, DeclareExchange};
        matches!(
            (self, other),
            (Self::Queue { .. }, Self::Queue { .. })
                | (Self::Change(Bind { .. }), Self::Change(Bind { .. }))
                | (Self::Change(DeclareExchange { .. }), Self::Change(DeclareExchange { .. }))
        )
    }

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
        Self::read_for(text, None, false).map(|(definitions, _)| definitions)
    }

    /// Reads a file without its unsupported and invalid entries, and returns one line about each of those.
    ///
    /// # Errors
    /// If the file is not a JSON object.
    pub fn read_supported(text: &[u8]) -> Result<(Self, Vec<String>), String> {
        Self::read_for(text, None, true)
    }

    /// The entries that are imported.
    pub fn as_json(&self) -> &Json {
        &self.json
    }

    pub(super) fn read_for(text: &[u8], vhost: Option<&str>, skip: bool) -> Result<(Self, Vec<String>), String> {
        let text = crate::text::decode(text.to_vec()).map_err(|error| format!("{error}; {}", error.help(None)))?;
        let json: Json = serde_json::from_str(&text).map_err(|error| format!("the file is not JSON: {error}"))?;
        if !json.is_object() {
            return Err("definitions are a JSON object".to_owned());
        }
        let mut definitions = Self { json, vhost: vhost.map(str::to_owned) };
        let problems = definitions.remove_unsupported();
        if skip || problems.is_empty() {
            return Ok((definitions, problems));
        }
        Err(format!(
            "nothing was imported, because of these entries:\n  {}\nCorrect them, or import the rest with \
             --skip-unsupported (over HTTP: ?skip-unsupported=true)",
            problems.join("\n  ")
        ))
    }

    /// Checks each entry alone and removes those that fail, with their bindings. Returns the reasons.
    fn remove_unsupported(&mut self) -> Vec<String> {
        let (mut problems, mut removed) = (Vec::new(), BTreeSet::new());
        let name = |item: &Json, field: &str| {
            (self.vhost.as_deref().or(item["vhost"].as_str()).unwrap_or(ROOT).to_owned(), item[field].to_string())
        };
        for (list, value) in self.json.as_object_mut().into_iter().flatten() {
            if LISTS.contains(&list.as_str()) && !value.is_array() && !value.is_null() {
                problems.push(format!("{list} must be a JSON array"));
            }
            let Some(items) = value.as_array_mut() else { continue };
            items.retain(|item| {
                let alone = Self { json: json!({ list: [item] }), vhost: self.vhost.clone() };
                let Err(problem) = alone.parts() else { return true };
                problems.push(format!("{list}: {}", problem.reason().replace("\n\n", ": ")));
                removed.insert((list.clone(), name(item, "name")));
                false
            });
        }
        let is_removed = |list: &str, item: &Json, field| removed.contains(&(list.to_owned(), name(item, field)));
        if let Some(bindings) = self.json.get_mut("bindings").and_then(Json::as_array_mut) {
            bindings.retain(|item| {
                let list = if item["destination_type"] == "exchange" { "exchanges" } else { "queues" };
                let dangles = is_removed("exchanges", item, "source") || is_removed(list, item, "destination");
                if dangles {
                    let (source, destination) = (&item["source"], &item["destination"]);
                    problems.push(format!("bindings: {source} to {destination}: one of the two is not imported"));
                }
                !dangles
            });
        }
        problems.dedup();
        problems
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
        let parts = parts.map_err(|problem| Refusal::precondition_failed(problem.reason()))?;
        let mut done = 0;
        for batch in parts.chunk_by(|(_, a), (_, b)| a.batches_with(b)).flat_map(|alike| alike.chunks(BATCH)) {
            let all =
                join_all(batch.iter().map(|(name, part)| Self::apply_part(cluster, name, part, &known, at_start)));
            let results = tokio::select! {
                biased;
                results = all => results,
                () = cluster.platform().sleep(BATCH_TIMEOUT), if !at_start => {
                    return Err(Refusal::precondition_failed(format!(
                        "the import is incomplete: no progress for {BATCH_TIMEOUT:?} after {done} of {} entries. Run \
                         `warren ctl check`, then import the file again",
                        parts.len()
                    )));
                }
            };
            results.into_iter().collect::<Result<(), _>>()?;
            done += batch.len();
        }
        Ok(())
    }

    /// `known` are the users that stay unchanged.
    async fn apply_part<P: Platform>(
        cluster: &Cluster<P>,
        name: &str,
        part: &Part,
        known: &BTreeSet<String>,
        at_start: bool,
    ) -> Result<(), Refusal> {
        let change = async |operation: MetaOperation| {
            if at_start {
                cluster.await_level(&operation).await;
            }
            cluster.change(operation).await
        };
        let done = match part {
            Part::User(_) if known.contains(name) => Ok(()),
            Part::User(described) => {
                let user = Some(described.clone().user(cluster).await);
                change(MetaOperation::Access(AccessChange::User { name: name.to_owned(), user })).await
            }
            Part::Change(MetaOperation::Access(access)) if known.contains(access.user()) => Ok(()),
            Part::Change(operation) => change(operation.clone()).await,
            Part::Queue { full_name, spec } => cluster.define_queue(full_name, spec).await,
        };
        let Err(refusal) = done else { return Ok(()) };
        // RabbitMQ exports bindings of internal exchanges without those.
        if matches!(part, Part::Change(MetaOperation::Bind { .. })) && refusal.code == RefusalCode::NotFound {
            tracing::warn!("a binding to {name} is left out: {refusal}");
            return Ok(());
        }
        if !part.is_there(&cluster.meta()) {
            return Err(Refusal { text: format!("{name}: {}", refusal.text), ..refusal });
        }
        tracing::info!("{name} stays as it is: {refusal}");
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
                let text = format!("{lost} is not supported");
                return Err(Answer::bad_request(text));
            }
        }
        for item in OF_VHOSTS.into_iter().chain(["parameters"]).flat_map(|list| self.list(list)) {
            if !item["vhost"].is_null() {
                text(item, "vhost")?;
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
    // The entry itself is not quoted: it may hold a password.
    let known = ["name", "user", "source", "destination"].into_iter().find(|field| item[field].is_string());
    let entry =
        || known.map_or_else(|| "an entry".to_owned(), |field| format!("the entry with {field} {}", item[field]));
    match item[name].as_str() {
        Some(text) if text.len() <= usize::from(u8::MAX) && !text.contains('\0') => Ok(text.to_owned()),
        Some(_) => {
            Err(Answer::bad_request(format!("{name} is longer than 255 bytes, or has a zero byte, in {}", entry())))
        }
        None => Err(Answer::bad_request(format!("{name} is missing in {}", entry()))),
    }
}
