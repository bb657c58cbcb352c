//! The rules of a queue or exchange over the run. `ferret_scenario::rabbitmq` works them out for each reading of the
//! broker's policies.

use std::ops::Deref;

use ferret_events::{conditions::Broker, releases::DEFAULT_DELIVERY_LIMIT};
use ferret_scenario::{
    ExchangeKind, QueueKind,
    rabbitmq::{self, PolicySubject, QueueSettings},
};
use serde_json::Value;

use super::{ExchangeSpec, PolicyChange, QueueSpec, Window, interim};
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
    pub durable: bool,
    pub exclusive: bool,
    pub auto_delete: bool,
    pub dead_letter_exchange: Option<Name>,
    pub settings: QueueSettings,
}

impl Deref for QueueRules {
    type Target = QueueSettings;

    fn deref(&self) -> &QueueSettings {
        &self.settings
    }
}

impl QueueRules {
    /// Returns whether RabbitMQ 4 would have given up on a message before the last of its `deliveries`.
    pub(crate) fn exceeds_default_limit(&self, deliveries: usize) -> bool {
        let is_steady = !self.policy_changed && self.interim.iter().all(|(_, rules)| rules.has_default_limit);
        let requeues = deliveries.saturating_sub(1);
        self.is_quorum() && self.has_default_limit && is_steady && requeues > DEFAULT_DELIVERY_LIMIT as usize
    }

    pub fn ttl(&self) -> Option<Time> {
        self.ttl_ms.map(milliseconds)
    }

    pub fn is_temporary(&self) -> bool {
        self.exclusive || self.auto_delete
    }

    pub fn is_quorum(&self) -> bool {
        self.kind == QueueKind::Quorum
    }

    pub fn is_stream(&self) -> bool {
        self.kind == QueueKind::Stream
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

/// The policies and default queue types of a broker.
pub struct Policies {
    broker: Broker,
    before: rabbitmq::Policies,
    after: rabbitmq::Policies,
    /// Each reading during the run, with the time in which it may have been in force.
    interim: Vec<(Window, rabbitmq::Policies)>,
}

impl Policies {
    /// `exports` are from before and after the run, and `changes` from during it.
    pub fn of<'a>(broker: Broker, exports: impl Iterator<Item = &'a Value>, changes: &[PolicyChange]) -> Self {
        let exports = Vec::from_iter(exports);
        let read = |export: Option<&&Value>| export.map(|export| rabbitmq::Policies::read(export)).unwrap_or_default();
        let readings = changes.iter().map(|change| rabbitmq::Policies::read(&change.export));
        Self {
            broker,
            before: read(exports.first()),
            after: read(exports.last()),
            interim: interim::windows(changes).into_iter().zip(readings).collect(),
        }
    }

    pub fn queue(&self, name: &Name, spec: &QueueSpec) -> QueueRules {
        let stated = self.stated_kind(name, spec);
        let kind = stated.unwrap_or_default();
        let subject = PolicySubject { vhost: &name.vhost, name: &name.name, kind, broker: self.broker };
        let under = |policies: &rabbitmq::Policies| policies.apply(subject, spec.arguments.clone());

        let rules_of = |queue: &rabbitmq::ExportedQueue| {
            let mut settings = queue.settings(kind, self.broker);
            // Without a known type, the node's configuration may make it a quorum queue.
            if stated.is_none() {
                let as_quorum = queue.settings(QueueKind::Quorum, self.broker);
                settings.delivery_limit = as_quorum.delivery_limit;
                settings.has_default_limit = as_quorum.has_default_limit;
            }
            QueueRules {
                known: true,
                durable: spec.durable,
                exclusive: spec.exclusive,
                auto_delete: spec.auto_delete,
                dead_letter_exchange: settings.letter_exchange.as_deref().map(|exchange| name.sibling(exchange)),
                settings,
                ..QueueRules::default()
            }
        };

        let mut steady = under(&self.before);
        let policy_changed = steady != under(&self.after);
        if policy_changed {
            steady = under(&rabbitmq::Policies::default());
        }

        let readings = self.interim.iter().map(|(window, policies)| (*window, under(policies)));
        let interim = readings.filter(|(_, read)| *read != steady).map(|(window, read)| (window, rules_of(&read)));
        QueueRules { policy_changed, interim: interim.collect(), ..rules_of(&steady) }
    }

    /// Describes a policy that Warren applies to the queue, and that RabbitMQ would ignore.
    pub(crate) fn ignored_by_rabbitmq(&self, name: &Name, spec: &QueueSpec) -> Option<String> {
        let kind = self.stated_kind(name, spec).unwrap_or_default();
        let subject = PolicySubject { vhost: &name.vhost, name: &name.name, kind, broker: Broker::RabbitMq(None) };
        let policy = self.after.ignored(subject).next()?;
        Some(format!("as a {} queue, whose policy `{}` has `{}`", kind.name(), policy.name, policy.key))
    }

    /// Returns the type that the declaration or the virtual host states.
    fn stated_kind(&self, name: &Name, spec: &QueueSpec) -> Option<QueueKind> {
        if let Some(declared) = spec.arguments.get("x-queue-type").and_then(Value::as_str) {
            return QueueKind::from_name(declared);
        }
        if !spec.durable || spec.exclusive || spec.auto_delete {
            return None;
        }
        self.after.default_type(&name.vhost).or(self.before.default_type(&name.vhost))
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
        let policy = self.before.of_exchange(&name.vhost, &name.name);
        let by_policy = policy.get("alternate-exchange").and_then(Value::as_str);
        ExchangeRules {
            kind,
            delays,
            alternate: argument("alternate-exchange").or(by_policy).map(|other| name.sibling(other)),
        }
    }
}
