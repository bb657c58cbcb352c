//! References between entries: a binding needs its exchange and queue, a permission its user, and both their virtual
//! host. The target of a reference is an earlier entry of the file, or exists in the cluster.

use std::{collections::BTreeSet, fmt};

use serde_json::Value as Json;

use super::{
    Definitions,
    entry::{Entry, List},
};
use crate::{
    amqp::Server,
    platform::Platform,
    routing::{ALTERNATE_EXCHANGE, MetaState, full_name, split},
};

/// The target of a reference. Exchanges and queues have their full names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Object {
    Vhost(String),
    User(String),
    Exchange(String),
    Queue(String),
}

impl Object {
    /// The object that an entry creates.
    pub(super) fn defined_by(list: List, json: &Json) -> Option<Self> {
        let name = json["name"].as_str()?;
        match list {
            List::Vhosts => Some(Self::Vhost(name.to_owned())),
            List::Users => Some(Self::User(name.to_owned())),
            List::Exchanges => Some(Self::Exchange(full_name(json["vhost"].as_str()?, name))),
            List::Queues => Some(Self::Queue(full_name(json["vhost"].as_str()?, name))),
            _ => None,
        }
    }

    /// Whether this node's metadata or settings have the object.
    pub(super) fn exists<P: Platform>(&self, server: &Server<P>) -> bool {
        let meta = server.cluster.meta();
        match self {
            Self::Vhost(name) => meta.has_vhost(name),
            Self::User(name) => server.has_user(name),
            Self::Exchange(name) => meta.exchange(name).is_some(),
            Self::Queue(name) => meta.queue(name).is_some(),
        }
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Vhost(name) => write!(f, "vhost '{name}'"),
            Self::User(name) => write!(f, "user '{name}'"),
            Self::Exchange(name) => write!(f, "exchange '{}'", split(name).1),
            Self::Queue(name) => write!(f, "queue '{}'", split(name).1),
        }
    }
}

/// The virtual hosts, users, exchanges and queues of a cluster.
#[derive(Clone, Debug)]
pub struct Inventory(BTreeSet<Object>);

impl Inventory {
    /// Reads the lists `vhosts`, `users`, `exchanges` and `queues` of an export of a whole cluster.
    pub fn from_export(export: &Json) -> Self {
        let objects = |list: List| {
            export[list.name()].as_array().into_iter().flatten().filter_map(move |json| Object::defined_by(list, json))
        };
        Self(List::ALL.into_iter().flat_map(objects).collect::<BTreeSet<_>>())
    }
}

impl Definitions {
    /// Skips the entries that refer to an object that is neither in the file nor in the cluster.
    pub fn resolve(&mut self, cluster: &Inventory) {
        let unresolved = self.take_unresolved(|object| cluster.0.contains(object));
        self.skipped.extend(unresolved.into_iter().map(|(_, line)| line));
    }

    /// Skips entries with references that this node cannot resolve, and entries that an older member does not support.
    pub(in crate::management) fn resolve_on<P: Platform>(&mut self, server: &Server<P>) {
        let unresolved = self.take_unresolved(|object| object.exists(server));
        self.skipped.extend(unresolved.into_iter().map(|(_, line)| line));
        for entry in &mut self.entries {
            if let Err(refusal) = entry.check_level(&server.cluster) {
                self.skipped.push(entry.report(&refusal.text));
                entry.drop_default_queue_type();
            }
        }
        self.entries.retain(|entry| entry.check_level(&server.cluster).is_ok());
    }

    /// One line for each imported entry whose dead-letter or alternate exchange was skipped. RabbitMQ does not require
    /// these exchanges to exist, so the entry is imported.
    pub fn warnings(&self) -> Vec<String> {
        let warning = |entry: &Entry| {
            let target = entry.fallback_exchanges().find(|exchange| self.rejected.contains(exchange))?;
            Some(entry.report(&format!("it forwards messages to {target}, which is not imported")))
        };
        self.entries.iter().filter_map(warning).collect()
    }

    /// Skips the entries that refer to a skipped one.
    pub(super) fn skip_dependents(&mut self) {
        let rejected = self.rejected.clone();
        let dependents = self.take_unresolved(|object| !rejected.contains(object));
        self.skipped.extend(dependents.into_iter().map(|(_, line)| line));
    }

    /// Removes the entries with a reference to an object that neither `exists` nor is defined by a remaining entry.
    /// Returns each with a line for the report.
    pub(super) fn take_unresolved(&mut self, exists: impl Fn(&Object) -> bool) -> Vec<(Entry, String)> {
        let predeclared = MetaState::default();
        let mut defined = BTreeSet::new();
        let mut unresolved = Vec::new();
        for entry in std::mem::take(&mut self.entries) {
            let is_missing = |object: &Object| match object {
                Object::Exchange(name) if predeclared.exchange(split(name).1).is_some() => false,
                object => !defined.contains(object) && !exists(object),
            };
            let own = entry.defines();
            match entry.references().into_iter().find(is_missing) {
                None => {
                    defined.extend(own);
                    self.entries.push(entry);
                }
                Some(missing) => {
                    let line = entry.report(&self.explain(&missing));
                    self.rejected.extend(own);
                    unresolved.push((entry, line));
                }
            }
        }
        unresolved
    }

    fn explain(&self, missing: &Object) -> String {
        if self.rejected.contains(missing) {
            return format!("{missing} is not imported");
        }
        let hint = match missing {
            Object::Exchange(name) if split(name).1.starts_with("amq.") => {
                return format!("{missing} is not supported");
            }
            Object::Exchange(_) => " (rabbitmqctl omits internal exchanges; the HTTP export has them)",
            _ => "",
        };
        format!("{missing} is neither in the file nor in the cluster{hint}")
    }
}

impl Entry {
    pub(super) fn defines(&self) -> Option<Object> {
        Object::defined_by(self.list, &self.json)
    }

    /// The objects that must exist before the entry is applied, the virtual host first.
    pub(super) fn references(&self) -> Vec<Object> {
        let field = |name: &str| self.json[name].as_str().unwrap_or_default();
        let in_vhost = |name: &str| full_name(field("vhost"), field(name));
        let mut objects = Vec::from_iter(self.list.has_vhost().then(|| Object::Vhost(field("vhost").to_owned())));
        match self.list {
            List::Permissions | List::TopicPermissions => objects.push(Object::User(field("user").to_owned())),
            List::Bindings => {
                let destination =
                    if field("destination_type") == "exchange" { Object::Exchange } else { Object::Queue };
                objects.extend([Object::Exchange(in_vhost("source")), destination(in_vhost("destination"))]);
            }
            _ => {}
        }
        objects
    }

    /// The dead-letter and alternate exchanges that the entry names.
    fn fallback_exchanges(&self) -> impl Iterator<Item = Object> {
        let arguments = &self.json["arguments"];
        let definition = &self.json["definition"];
        let names = [
            &arguments["x-dead-letter-exchange"],
            &arguments[ALTERNATE_EXCHANGE],
            &definition["dead-letter-exchange"],
            &definition[ALTERNATE_EXCHANGE],
        ];
        let exchange = |name: &Json| Some(Object::Exchange(full_name(self.json["vhost"].as_str()?, name.as_str()?)));
        names.into_iter().filter_map(exchange)
    }
}
