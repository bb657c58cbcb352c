//! A queue as the user's definitions have it, and how RabbitMQ combines its arguments with its policies.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value as Json};

use super::DeadLetterStrategy;
use crate::{Queue, QueueKind};

pub(super) const REJECT_PUBLISH: &str = "reject-publish";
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
    /// The longest time that can run out during a run, in milliseconds.
    pub(crate) const TIME_MS_MAX: u64 = 3_600_000;

    /// Returns the values that are in effect, under the names of arguments.
    pub fn effective(&self, is_quorum: bool) -> Arguments {
        let mut arguments = self.arguments.clone();
        for (key, value) in self.operator_policy.iter().chain(&self.policy) {
            let name = format!("x-{key}");
            let overrides = match arguments.get(&name) {
                None => true,
                // The lower limit counts, and a negative one means that there is none.
                Some(known) if known.is_number() => {
                    value.as_u64().unwrap_or(u64::MAX) < known.as_u64().unwrap_or(u64::MAX)
                }
                Some(_) => false,
            };
            if overrides {
                arguments.insert(name, value.clone());
            }
        }

        // In this one case, a policy replaces an argument.
        if is_quorum && let Some(overflow) = self.operator_policy.get("overflow").or(self.policy.get("overflow")) {
            arguments.insert("x-overflow".to_owned(), overflow.clone());
        }
        arguments
    }

    /// Returns the strategy that is in effect.
    pub(crate) fn dead_letter_strategy(&self, is_quorum: bool) -> DeadLetterStrategy {
        let arguments = Json::from(self.effective(is_quorum));
        if is_quorum
            && arguments["x-dead-letter-strategy"] == DeadLetterStrategy::AtLeastOnce.name()
            && arguments["x-overflow"] == REJECT_PUBLISH
            && arguments["x-dead-letter-exchange"].is_string()
        {
            return DeadLetterStrategy::AtLeastOnce;
        }
        DeadLetterStrategy::AtMostOnce
    }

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

    /// Returns whether these entries give `queue` its rules. `dead_letters` is the value of that key.
    pub(super) fn agrees_with(&self, queue: &Queue, dead_letters: Option<&str>, strategy: DeadLetterStrategy) -> bool {
        let is_quorum = queue.kind == QueueKind::Quorum;
        let arguments = Json::from(self.effective(is_quorum));
        let rules = &queue.rules;

        let has_limit = rules.length_max.or(rules.bytes_max).is_some();
        let overflow = arguments["x-overflow"].as_str().filter(|overflow| *overflow != "drop-head");
        let exchange = dead_letters.map(|_| "").or(rules.letter_exchange.as_deref());
        let key = dead_letters.or(rules.letter_key.as_deref());

        arguments["x-message-ttl"].as_u64().filter(|ttl| *ttl <= Self::TIME_MS_MAX) == rules.ttl_ms
            && arguments["x-max-length"].as_u64() == rules.length_max
            && arguments["x-max-length-bytes"].as_u64() == rules.bytes_max
            && (!has_limit || overflow == rules.overflow())
            && arguments["x-delivery-limit"].as_u64() == rules.delivery_limit.map(u64::from)
            && arguments["x-max-priority"].as_u64().unwrap_or(0) == u64::from(rules.priorities)
            && arguments["x-single-active-consumer"].as_bool().unwrap_or(false) == rules.single_active
            && arguments["x-dead-letter-exchange"].as_str() == exchange
            && (exchange.is_none() || arguments["x-dead-letter-routing-key"].as_str() == key)
            && self.dead_letter_strategy(is_quorum) == strategy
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
