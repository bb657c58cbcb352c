//! Compares the settings of every queue and exchange before and after a correction, as a node has described them.

use std::{collections::BTreeSet, fmt};

use ferret_events::releases::DEFAULT_DELIVERY_LIMIT;
use serde_json::Value as Json;

use super::{Correction, correction::QueueChanges};
use crate::{
    definitions::failures::{FailurePlan, queue::KnownQueue},
    rabbitmq::{Arguments, DeadLetterStrategy},
};

/// A setting that has another value, although no change was meant to alter it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SettingChange {
    /// As in a policy.
    pub key: String,
    pub before: Option<String>,
    pub after: Option<String>,
}

impl FailurePlan {
    /// Returns the side effects of a correction, each with the label of its queue or exchange. `after` is the plan of
    /// the corrected files.
    pub fn side_effects(&self, correction: &Correction, after: &Self) -> Vec<(String, SettingChange)> {
        let mut effects = Vec::new();
        for (host_index, (host, host_after)) in self.hosts.iter().zip(&after.hosts).enumerate() {
            for (queue_index, (queue, queue_after)) in host.queues.iter().zip(&host_after.queues).enumerate() {
                let index = (host_index, queue_index);
                let changes = correction.queues.get(&index).copied().unwrap_or_default();

                let mut found = differences(&settings(queue), &settings(queue_after));
                found.retain(|change| !is_intended(change, changes, correction.removes_mirroring));
                effects.extend(found.into_iter().map(|change| (self.label(index), change)));
            }

            for ((name, keys), keys_after) in host.exchange_policies.iter().zip(host_after.exchange_policies.values()) {
                let label = format!("the exchange {}", self.export.label(&host.name, name));
                let mut found = differences(keys, keys_after);
                found.retain(|change| change.key == "alternate-exchange" || change.key.starts_with("federation-"));
                effects.extend(found.into_iter().map(|change| (label.clone(), change)));
            }
        }
        effects
    }
}

/// Returns the settings of a queue with the defaults that depend on its type, and without those that are the same for
/// all.
pub(in super::super) fn settings(queue: &KnownQueue) -> Arguments {
    let mut settings = queue.all_settings.clone();
    if queue.typed.has_default_limit {
        settings.insert("x-delivery-limit".to_owned(), DEFAULT_DELIVERY_LIMIT.into());
    }
    settings.retain(|key, value| key != "x-dead-letter-strategy" || *value != DeadLetterStrategy::AtMostOnce.name());
    settings.remove("x-queue-type");
    settings
}

pub(in super::super) fn differences(before: &Arguments, after: &Arguments) -> Vec<SettingChange> {
    let text =
        |value: &Json| value.as_str().filter(|it| !it.is_empty()).map_or_else(|| value.to_string(), str::to_owned);
    let keys: BTreeSet<&String> = before.keys().chain(after.keys()).collect();
    let changed = keys.into_iter().filter(|key| before.get(*key) != after.get(*key));
    let describe = |key: &String| SettingChange {
        key: key.strip_prefix("x-").unwrap_or(key).to_owned(),
        before: before.get(key).map(text),
        after: after.get(key).map(text),
    };
    changed.map(describe).collect()
}

fn is_intended(change: &SettingChange, changes: QueueChanges, removes_mirroring: bool) -> bool {
    match change.key.as_str() {
        "dead-letter-strategy" => changes.forwards_at_least_once,
        "overflow" => changes.forwards_at_least_once && change.before.as_deref() != Some("reject-publish-dlx"),
        "quorum-initial-group-size" => changes.gets_replicas,
        key => key.starts_with("ha-") && change.after.is_none() && (changes.is_converted || removes_mirroring),
    }
}

impl fmt::Display for SettingChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = &self.key;
        match (&self.before, &self.after) {
            (Some(before), Some(after)) => write!(f, "`{key}` is {after}, and was {before}"),
            (None, Some(after)) => write!(f, "`{key}` is {after}, and was not set"),
            (Some(before), None) => write!(f, "`{key}` {before} no longer applies"),
            (None, None) => write!(f, "`{key}` is not set"),
        }
    }
}
