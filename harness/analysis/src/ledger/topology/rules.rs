//! The rules of a queue or exchange, from its arguments and the broker's policies.

use std::collections::BTreeMap;

use fancy_regex::Regex;
use ferret_scenario::{ExchangeKind, rabbitmq::DEFAULT_DELIVERY_LIMIT};
use serde_json::Value;
use warren_protocol::compile_pattern;

use super::{ExchangeSpec, PolicyChange, QueueSpec, Window, entries, interim};
use crate::ledger::{
    message::milliseconds,
    recording::{Name, Time},
};

#[derive(Clone, Default)]
pub struct QueueRules {
    /// The queue's declaration is known. Otherwise any rule may apply.
    pub known: bool,
    /// The queue's policy changed at an unknown time during the run. The other fields ignore that policy.
    pub policy_changed: bool,
    /// The rules that other policies gave the queue for a part of the run. Empty in these entries themselves.
    pub interim: Vec<(Window, QueueRules)>,
    /// `classic`, `quorum` or `stream`.
    pub kind: String,
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub single_active: bool,
    /// `x-max-priority`, or 0.
    pub priorities: u8,
    /// A quorum queue was declared with one replica, and no policy adds more.
    pub has_one_replica: bool,
    pub ttl: Option<Time>,
    pub expires: Option<Time>,
    /// Whether a stream removes its old messages (`max-age`).
    pub has_age_limit: bool,
    pub length_max: Option<u64>,
    pub bytes_max: Option<u64>,
    /// A full queue refuses new messages instead of dropping old ones.
    pub refuses: bool,
    /// If it refuses messages, it also dead-letters them (`reject-publish-dlx`), which a quorum queue does not support.
    pub forwards_refused: bool,
    pub delivery_limit: Option<u64>,
    /// No argument or policy sets the delivery limit.
    pub has_default_limit: bool,
    pub dead_letter_exchange: Option<Name>,
    pub dead_letter_key: Option<String>,
    /// RabbitMQ keeps each dead letter until its target has confirmed it.
    pub dead_letters_at_least_once: bool,
}

impl QueueRules {
    /// Combines a declaration with the definitions of an operator policy and of a policy. `kind` is the queue's type.
    fn of(name: &Name, spec: &QueueSpec, kind: Option<&str>, [operator, user]: [&Value; 2]) -> Self {
        let QueueSpec { durable, exclusive, auto_delete, ref arguments } = *spec;
        let argument = |key: &str| arguments.get(&format!("x-{key}")).unwrap_or(&Value::Null);
        let values = |key: &str| [argument(key), &operator[key], &user[key]];
        let lowest = |key: &str| values(key).into_iter().filter_map(Value::as_u64).min();
        let text = |key: &str| values(key).into_iter().find_map(Value::as_str);
        // Without a known type, the node's configuration may make it a quorum queue.
        let has_default_limit = kind != Some("classic") && values("delivery-limit").iter().all(|limit| limit.is_null());
        Self {
            known: true,
            policy_changed: false,
            interim: Vec::new(),
            kind: kind.unwrap_or("classic").to_owned(),
            durable,
            exclusive,
            auto_delete,
            single_active: argument("single-active-consumer") == true,
            priorities: argument("max-priority").as_u64().and_then(|it| it.try_into().ok()).unwrap_or(0),
            has_one_replica: kind == Some("quorum")
                && argument("quorum-initial-group-size") == 1
                && values("target-group-size")
                    .iter()
                    .chain([&argument("quorum-target-group-size")])
                    .all(|size| size.is_null()),
            ttl: lowest("message-ttl").map(milliseconds),
            expires: lowest("expires").map(milliseconds),
            has_age_limit: text("max-age").is_some(),
            length_max: lowest("max-length"),
            bytes_max: lowest("max-length-bytes"),
            // Versions differ in whether the argument or the policy wins.
            refuses: text("overflow").is_some() && values("overflow").iter().all(|mode| *mode != "drop-head"),
            forwards_refused: kind != Some("quorum")
                && values("overflow").iter().all(|mode| mode.is_null() || *mode == "reject-publish-dlx"),
            delivery_limit: lowest("delivery-limit").or(has_default_limit.then_some(DEFAULT_DELIVERY_LIMIT.into())),
            has_default_limit,
            dead_letter_exchange: text("dead-letter-exchange").map(|exchange| name.sibling(exchange)),
            dead_letter_key: text("dead-letter-routing-key").map(str::to_owned),
            dead_letters_at_least_once: text("dead-letter-strategy") == Some("at-least-once")
                && text("overflow") == Some("reject-publish"),
        }
    }

    /// Returns whether RabbitMQ 4 would have given up on a message before the last of its `deliveries`.
    pub(crate) fn exceeds_default_limit(&self, deliveries: usize) -> bool {
        let is_steady = !self.policy_changed && self.interim.iter().all(|(_, rules)| rules.has_default_limit);
        let requeues = deliveries.saturating_sub(1);
        self.kind == "quorum" && self.has_default_limit && is_steady && requeues > DEFAULT_DELIVERY_LIMIT as usize
    }

    pub fn is_temporary(&self) -> bool {
        self.exclusive || self.auto_delete
    }

    pub fn is_stream(&self) -> bool {
        self.kind == "stream"
    }

    /// Returns whether a stream is known to have no retention limit.
    pub(crate) fn keeps_everything(&self) -> bool {
        self.known && !self.policy_changed && !self.has_age_limit && !self.is_limited()
    }

    pub fn is_limited(&self) -> bool {
        self.length_max.is_some() || self.bytes_max.is_some()
    }
}

#[derive(Clone, Default)]
pub struct ExchangeRules {
    /// `None` for an exchange type that a plugin provides.
    pub kind: Option<ExchangeKind>,
    pub delays: bool,
    pub alternate: Option<Name>,
}

struct Policy {
    operator: bool,
    vhost: String,
    pattern: Regex,
    applies_to: String,
    /// The index of the definitions export that contains the policy. The readings during the run come last.
    export: usize,
    priority: i64,
    definition: Value,
}

/// The policies and default queue types of a broker.
#[derive(Default)]
pub struct Policies {
    policies: Vec<Policy>,
    last_export: usize,
    /// When each reading during the run may have been in force.
    interim: Vec<Window>,
    default_types: BTreeMap<String, String>,
}

impl Policies {
    /// `exports` are from before and after the run, and `changes` from during it.
    pub fn of<'a>(exports: impl Iterator<Item = &'a Value>, changes: &'a [PolicyChange]) -> Self {
        let mut exports: Vec<&Value> = exports.collect();
        if exports.is_empty() {
            exports.push(&Value::Null);
        }
        let mut all = Self { last_export: exports.len() - 1, interim: interim::windows(changes), ..Self::default() };
        exports.extend(changes.iter().map(|change| &change.export));
        for (number, export) in exports.into_iter().enumerate() {
            let of_users = entries(export, "policies").map(|entry| (false, entry, entry));
            let of_operators = entries(export, "parameters").filter(|entry| entry["component"] == "operator_policy");
            let policies = of_users.chain(of_operators.map(|entry| (true, entry, &entry["value"])));
            all.policies.extend(policies.filter_map(|(operator, entry, policy)| {
                Some(Policy {
                    operator,
                    vhost: entry["vhost"].as_str()?.to_owned(),
                    pattern: compile_pattern(policy["pattern"].as_str()?).ok()?,
                    applies_to: policy["apply-to"].as_str().unwrap_or("all").to_owned(),
                    export: number,
                    priority: policy["priority"].as_i64().unwrap_or(0),
                    definition: policy["definition"].clone(),
                })
            }));
            all.default_types.extend(entries(export, "vhosts").filter_map(|vhost| {
                let kinds = [vhost, &vhost["metadata"]].map(|table| table["default_queue_type"].as_str());
                let kind = kinds.into_iter().flatten().find(|kind| *kind != "undefined")?;
                Some((vhost["name"].as_str()?.to_owned(), kind.to_owned()))
            }));
        }
        all
    }

    pub fn queue(&self, name: &Name, spec: &QueueSpec) -> QueueRules {
        let QueueSpec { durable, exclusive, auto_delete, ref arguments } = *spec;
        let argument = |key: &str| arguments.get(&format!("x-{key}")).unwrap_or(&Value::Null);
        let inherits_type = durable && !exclusive && !auto_delete;
        let inherited = self.default_types.get(&*name.vhost).filter(|_| inherits_type);
        let kind = argument("queue-type").as_str().or(inherited.map(String::as_str));
        let targets = match kind {
            Some("quorum") => ["queues", "quorum_queues"],
            Some("stream") => ["queues", "streams"],
            _ => ["queues", "classic_queues"],
        };
        let definitions = |export| [true, false].map(|operator| self.definition(export, operator, name, &targets));
        let before = definitions(0);
        let policy_changed = before != definitions(self.last_export);
        let steady = if policy_changed { [&Value::Null; 2] } else { before };
        let readings = self.interim.iter().zip((self.last_export + 1..).map(definitions));
        let interim = readings
            .filter(|(_, read)| *read != steady)
            .map(|(window, read)| (*window, QueueRules::of(name, spec, kind, read)))
            .collect();
        QueueRules { policy_changed, interim, ..QueueRules::of(name, spec, kind, steady) }
    }

    pub fn exchange(&self, name: &Name, spec: &ExchangeSpec) -> ExchangeRules {
        let argument = |key: &str| spec.arguments.get(key).and_then(Value::as_str);
        let delays = spec.kind == "x-delayed-message";
        let kind = match argument("x-delayed-type").filter(|_| delays).unwrap_or(&spec.kind) {
            "direct" => Some(ExchangeKind::Direct),
            "fanout" => Some(ExchangeKind::Fanout),
            "topic" => Some(ExchangeKind::Topic),
            "headers" | "match" => Some(ExchangeKind::Headers),
            _ => None,
        };
        let by_policy = self.definition(0, false, name, &["exchanges"])["alternate-exchange"].as_str();
        ExchangeRules {
            kind,
            delays,
            alternate: argument("alternate-exchange").or(by_policy).map(|other| name.sibling(other)),
        }
    }

    /// The definition of the one policy that applies, or null.
    fn definition(&self, export: usize, operator: bool, name: &Name, targets: &[&str]) -> &Value {
        let applies = |policy: &&Policy| {
            let is_in_scope = policy.export == export && policy.operator == operator && policy.vhost == *name.vhost;
            let fits_type = policy.applies_to == "all" || targets.contains(&policy.applies_to.as_str());
            is_in_scope && fits_type && policy.pattern.is_match(&*name.name).unwrap_or(false)
        };
        self.policies
            .iter()
            .filter(applies)
            .max_by_key(|policy| policy.priority)
            .map_or(&Value::Null, |policy| &policy.definition)
    }
}
