//! Reads one virtual host from a JSON definitions file and applies its policies.

use std::{
    cell::OnceCell,
    collections::{BTreeMap, BTreeSet},
};

use serde_json::Value as Json;

use super::{
    RunSettings,
    convert::Converter,
    left_out,
    routes::RouteIndex,
    source::cluster_export,
    tables::{Table, Tables},
};
use crate::{
    QueueKind,
    rabbitmq::{ANY_RELEASE, Arguments, ExportedQueue, Policies, PolicySource, PolicySubject},
};

/// The default virtual host.
const ROOT: &str = "/";

/// The arrays of a definitions file that describe the topology of a virtual host.
const LISTS: [&str; 4] = ["queues", "exchanges", "bindings", "policies"];

/// The queue arguments that a scenario can set by policy instead of in the declaration.
const POLICY_ARGUMENTS: [&str; 7] = [
    "x-message-ttl",
    "x-max-length",
    "x-max-length-bytes",
    "x-overflow",
    "x-delivery-limit",
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
];

/// The reason why a definitions file cannot be imported, and an optional help text.
pub(crate) type ImportError = (String, Option<&'static str>);

/// The queue and exchange names that a scenario refers to or defines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Mentions {
    pub(super) texts: BTreeSet<String>,
    /// The exchange names that the scenario refers to.
    pub(super) exchange_refs: BTreeSet<String>,
    /// The queues that the scenario defines itself.
    pub(super) queues: BTreeSet<String>,
    pub(super) exchanges: BTreeSet<String>,
}

impl Mentions {
    fn is_empty(&self) -> bool {
        self.texts.is_empty() && self.exchange_refs.is_empty()
    }

    /// Returns whether the scenario refers to the queue, directly or in a target such as `leader:NAME`.
    pub(super) fn has_queue(&self, name: &str) -> bool {
        let target = |text: &String| text.strip_suffix(name).is_some_and(|rest| rest.ends_with(':'));
        self.texts.contains(name) || self.texts.iter().any(target)
    }

    /// Counts the entries of `names` that the scenario refers to. Each entry is `(is_queue, name)`.
    fn count(&self, names: &BTreeSet<(bool, &str)>) -> usize {
        let has = |(is_queue, name): &&(bool, &str)| match is_queue {
            true => self.has_queue(name),
            false => self.exchange_refs.contains(*name),
        };
        names.iter().filter(has).count()
    }
}

/// The queues, exchanges, bindings and policies of one virtual host.
pub(super) struct VhostDefinitions {
    pub(super) vhost: String,
    /// The other virtual hosts in the file that have queues or exchanges.
    pub(super) other_vhosts: Vec<String>,
    pub(super) queues: BTreeMap<String, Json>,
    pub(super) exchanges: BTreeMap<String, Json>,
    /// The bindings, keyed by source exchange.
    pub(super) bindings: BTreeMap<String, Vec<Json>>,
    pub(super) route_index: OnceCell<RouteIndex>,
    policies: Policies,
    /// See [`left_out::of_vhost`].
    pub(super) left_out: Vec<String>,
}

impl VhostDefinitions {
    /// Parses the definitions of `vhost`. The default is the virtual host with the most names that the scenario refers
    /// to.
    ///
    /// # Errors
    /// Fails if the text has no definitions, or the virtual host is unknown or ambiguous.
    pub(super) fn read(text: &str, vhost: Option<&str>, mentions: &Mentions) -> Result<Self, ImportError> {
        let json = cluster_export(text, vhost.unwrap_or(ROOT)).map_err(|error| (error.to_string(), None))?;
        let list = |name: &str| json[name].as_array().map(Vec::as_slice).unwrap_or_default();
        if LISTS.iter().all(|name| list(name).is_empty()) {
            let help = "export them with `rabbitmqctl export_definitions FILE`, or in the console";
            return Err(("there are no queues and exchanges in it".to_owned(), Some(help)));
        }
        let mut vhosts: BTreeMap<&str, BTreeSet<(bool, &str)>> = BTreeMap::new();
        for name in ["queues", "exchanges"] {
            for item in list(name) {
                let names = vhosts.entry(vhost_of(item)).or_default();
                names.insert((name == "queues", item["name"].as_str().unwrap_or_default()));
            }
        }
        // If the scenario refers to no names, choose the virtual host with the most queues and exchanges.
        let count = |names| if mentions.is_empty() { BTreeSet::len(names) } else { mentions.count(names) };
        let most = vhosts.values().map(count).max().unwrap_or(0);
        let mut likely = vhosts.iter().filter(|(_, names)| count(names) == most).map(|(vhost, _)| *vhost);
        let vhost = match vhost {
            Some(wanted) => vhosts.contains_key(wanted).then_some(wanted),
            None if likely.clone().any(|vhost| vhost == ROOT) => Some(ROOT),
            None => likely.next().filter(|_| likely.next().is_none()),
        };
        let Some(vhost) = vhost else {
            let known: Vec<&str> = vhosts.keys().copied().collect();
            let label = format!("it has queues and exchanges in the virtual hosts {}", known.join(", "));
            return Err((label, Some("write `vhost` with one of them under `[cluster]`")));
        };
        let others = vhosts.keys().filter(|other| **other != vhost).map(|other| (*other).to_owned());
        Ok(Self { other_vhosts: others.collect(), ..Self::of_export(&json, vhost) })
    }

    fn of_export(json: &Json, vhost: &str) -> Self {
        let list = |name: &str| json[name].as_array().map(Vec::as_slice).unwrap_or_default();
        let in_vhost = |name: &str| list(name).iter().filter(|item| vhost_of(item) == vhost).cloned();
        let by_name = |name: &str| {
            let named = in_vhost(name).filter_map(|item| Some((item["name"].as_str()?.to_owned(), item)));
            named.collect::<BTreeMap<_, _>>()
        };
        let mut bindings: BTreeMap<String, Vec<Json>> = BTreeMap::new();
        for binding in in_vhost("bindings") {
            bindings.entry(binding["source"].as_str().unwrap_or_default().to_owned()).or_default().push(binding);
        }
        let definitions = Self {
            vhost: vhost.to_owned(),
            other_vhosts: Vec::new(),
            queues: by_name("queues"),
            exchanges: by_name("exchanges"),
            bindings,
            route_index: OnceCell::new(),
            policies: Policies::read(json),
            left_out: left_out::of_vhost(json, vhost),
        };

        let default_type = definitions.policies.default_type(vhost).map(QueueKind::name);
        definitions.with_default_type(default_type)
    }

    /// Returns tables for the queues and exchanges that the scenario refers to, and all those reachable from them. If
    /// it refers to none, all are included.
    pub(super) fn tables(&self, mentions: &Mentions, setting: &RunSettings) -> Tables {
        let plan = Converter::new(self, mentions, setting);
        let mut queues: Vec<&String> = self.queues.keys().filter(|name| mentions.has_queue(name)).collect();
        let mut exchanges: Vec<&String> = mentions.exchange_refs.iter().collect();
        if queues.is_empty() && exchanges.is_empty() {
            queues = self.queues.keys().collect();
            exchanges = self.exchanges.keys().collect();
        }
        plan.finish(&queues, &exchanges)
    }

    /// Tables with only a name, for the queues that the scenario mentions, or else for all queues.
    pub(super) fn queue_names(&self, mentions: &Mentions) -> Tables {
        let mut names: Vec<&String> = self.queues.keys().filter(|name| mentions.has_queue(name)).collect();
        if names.is_empty() {
            names.extend(self.queues.keys());
        }
        names.retain(|name| !mentions.queues.contains(*name));
        Tables { queues: names.into_iter().map(|name| Table::named(name)).collect(), ..Tables::default() }
    }

    /// Returns a queue's arguments merged with its policies, and whether all of its [`POLICY_ARGUMENTS`] come from
    /// policies.
    pub(super) fn queue_arguments(&self, item: &Json) -> (Arguments, bool) {
        let arguments = self.exported_queue(item).effective(kind_of(item), ANY_RELEASE);
        let has = |arguments: &Arguments| POLICY_ARGUMENTS.iter().any(|rule| arguments.contains_key(*rule));
        let declared = item["arguments"].as_object().is_some_and(has);
        let has_rules = has(&arguments);
        (arguments, has_rules && !declared)
    }

    pub(super) fn exported_queue(&self, item: &Json) -> ExportedQueue {
        self.policies.apply(self.subject(item), item["arguments"].as_object().cloned().unwrap_or_default())
    }

    pub(super) fn policy_source(&self, item: &Json) -> Option<PolicySource> {
        self.policies.source(self.subject(item))
    }

    /// Names the policies that would apply to the queue if its type supported all of their keys.
    pub(super) fn ignored_policies(&self, item: &Json) -> Vec<String> {
        let queue = self.subject(item);
        let entries = self.policies.ignored(queue).map(|policy| {
            format!(
                "the policy `{}` for the queue `{}`: RabbitMQ ignores it too, because that type of queue has no `{}`",
                policy.name, queue.name, policy.key
            )
        });
        entries.collect()
    }

    fn subject<'a>(&'a self, item: &'a Json) -> PolicySubject<'a> {
        let name = item["name"].as_str().unwrap_or_default();
        PolicySubject { vhost: &self.vhost, name, kind: kind_of(item), broker: ANY_RELEASE }
    }

    /// Returns the keys of an exchange's policy, and its arguments, which override them.
    pub(super) fn exchange_arguments(&self, item: &Json) -> Arguments {
        let mut arguments = self.policies.of_exchange(&self.vhost, item["name"].as_str().unwrap_or_default());
        arguments.extend(item["arguments"].as_object().cloned().unwrap_or_default());
        arguments
    }

    /// Gives `kind` to the queues that have no type.
    pub(super) fn with_default_type(mut self, kind: Option<&str>) -> Self {
        // An export has "undefined" for a virtual host without a default.
        let Some(kind) = kind.filter(|kind| *kind != "undefined") else { return self };
        for queue in self.queues.values_mut().filter(|queue| queue_type(queue).is_none()) {
            queue["type"] = kind.into();
        }
        self
    }
}

/// The type of a plugin counts as classic.
pub(super) fn kind_of(queue: &Json) -> QueueKind {
    queue_type(queue).and_then(QueueKind::from_name).unwrap_or_default()
}

fn vhost_of(item: &Json) -> &str {
    item["vhost"].as_str().unwrap_or(ROOT)
}

/// Returns the queue's type, if its definition specifies one.
pub(super) fn queue_type(item: &Json) -> Option<&str> {
    // Some versions export "undefined" for a queue that was declared without a type.
    item["type"].as_str().or(item["arguments"]["x-queue-type"].as_str()).filter(|name| *name != "undefined")
}
