//! A queue as the user's definitions have it.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::ANY_RELEASE;
use crate::Queue;

pub(super) const REJECT_PUBLISH: &str = "reject-publish";
pub(crate) const TYPE_ARGUMENT: &str = "x-queue-type";
pub const MASTER_LOCATOR: &str = "x-queue-master-locator";

/// The arguments of a declaration, or the keys of a policy.
pub type Arguments = Map<String, Json>;

/// A queue's arguments, and the keys of the policy and of the operator policy that apply to it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct ExportedQueue {
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub arguments: Arguments,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub policy: Arguments,
    #[serde(skip_serializing_if = "Map::is_empty")]
    pub operator_policy: Arguments,
    /// The policy that has the keys of `policy`. Only a runbook needs it, to change or to clear that policy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_source: Option<PolicySource>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub struct PolicySource {
    pub name: String,
    pub apply_to: String,
    pub priority: i64,
}

impl ExportedQueue {
    /// Removes the policy key `key` and its argument. Returns whether the queue had either.
    pub(crate) fn remove(&mut self, key: &str) -> bool {
        let removed =
            [self.arguments.remove(&format!("x-{key}")), self.policy.remove(key), self.operator_policy.remove(key)];
        removed.iter().any(Option::is_some)
    }

    /// Changes the value of the policy key `key` and of its argument, where the queue has them.
    pub(crate) fn replace(&mut self, key: &str, value: &Json) {
        let argument = self.arguments.get_mut(&format!("x-{key}"));
        for old in [argument, self.policy.get_mut(key), self.operator_policy.get_mut(key)].into_iter().flatten() {
            old.clone_from(value);
        }
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string(self).expect("all keys are strings")
    }

    /// Returns whether the arguments are the whole declaration, so that clients add no type and no group size.
    pub fn is_whole_declaration(&self) -> bool {
        self.arguments.contains_key(TYPE_ARGUMENT)
    }

    /// Returns whether these entries give `queue` its rules. `dead_letters` is the value of that key.
    pub(super) fn agrees_with(&self, queue: &Queue, dead_letters: Option<&str>) -> bool {
        if self.arguments.get(TYPE_ARGUMENT).is_some_and(|kind| *kind != queue.kind.declared_name()) {
            return false;
        }
        if queue.is_stream() {
            return true;
        }

        let mut settings = self.settings(queue.kind, ANY_RELEASE);
        if settings.has_default_limit {
            settings.delivery_limit = None;
        }

        let rules = &queue.rules;
        let exchange = dead_letters.map(|_| "").or(rules.letter_exchange.as_deref());
        let key = dead_letters.or(rules.letter_key.as_deref());
        settings.limits_in(rules) == *rules
            && settings.priorities == rules.priorities
            && settings.single_active == rules.single_active
            && settings.letter_exchange.as_deref() == exchange
            && (exchange.is_none() || settings.dead_letter_key.as_deref() == key)
            && settings.strategy() == queue.strategy
    }
}

/// Returns an argument with which RabbitMQ 4.3 refuses a classic queue's declaration by default. It still accepts
/// `x-queue-mode`, and ignores it.
pub fn removed_argument(arguments: &Arguments) -> Option<&'static str> {
    if arguments.contains_key(MASTER_LOCATOR) {
        return Some(MASTER_LOCATOR);
    }
    (*arguments.get("x-queue-version")? == 1).then_some("x-queue-version = 1")
}
