//! The policies of a definitions file, and which of them RabbitMQ applies to a queue or an exchange.

use fancy_regex::Regex;
use serde_json::Value as Json;

use crate::rabbitmq::{Arguments, PolicySource};

/// The keys that each type does not support, as in RabbitMQ 4.2. Quorum queues also lack all `ha-` keys.
const STREAM_KEYS: [&str; 3] = ["max-age", "stream-max-segment-size-bytes", "initial-cluster-size"];
const NOT_FOR_QUORUM: [&str; 3] = ["max-priority", "queue-mode", "queue-master-locator"];
const NOT_FOR_CLASSIC: [&str; 5] =
    ["delivery-limit", "dead-letter-strategy", "max-in-memory-length", "max-in-memory-bytes", "target-group-size"];

pub(super) struct Policy {
    pub(super) name: String,
    pattern: Regex,
    applies_to: String,
    priority: i64,
    definition: Arguments,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Subject {
    QuorumQueue,
    ClassicQueue,
    Exchange,
}

impl Policy {
    /// Returns `None` if the pattern is missing or invalid.
    pub(super) fn read(name: &Json, item: &Json) -> Option<Self> {
        Some(Self {
            name: name.as_str().unwrap_or_default().to_owned(),
            pattern: warren_protocol::compile_pattern(item["pattern"].as_str()?).ok()?,
            applies_to: item["apply-to"].as_str().filter(|to| !to.is_empty()).unwrap_or("all").to_owned(),
            priority: item["priority"].as_i64().unwrap_or(0),
            definition: entries(&item["definition"]),
        })
    }

    pub(super) fn source(&self) -> PolicySource {
        PolicySource { name: self.name.clone(), apply_to: self.applies_to.clone(), priority: self.priority }
    }

    fn matches(&self, name: &str, subject: Subject) -> bool {
        let kinds: &[&str] = match subject {
            Subject::QuorumQueue => &["all", "queues", "quorum_queues"],
            Subject::ClassicQueue => &["all", "queues", "classic_queues"],
            Subject::Exchange => &["all", "exchanges"],
        };
        kinds.contains(&self.applies_to.as_str()) && self.pattern.is_match(name).unwrap_or(false)
    }

    /// Returns a key that the subject does not support. RabbitMQ then ignores the whole policy for it.
    pub(super) fn unsupported_key(&self, subject: Subject) -> Option<&str> {
        self.definition.keys().map(String::as_str).find(|key| match subject {
            Subject::QuorumQueue => STREAM_KEYS.contains(key) || NOT_FOR_QUORUM.contains(key) || key.starts_with("ha-"),
            Subject::ClassicQueue => STREAM_KEYS.contains(key) || NOT_FOR_CLASSIC.contains(key),
            Subject::Exchange => false,
        })
    }
}

/// Returns the keys of the one policy that applies.
pub(super) fn applied_keys(policies: &[Policy], name: &str, subject: Subject) -> Arguments {
    applied(policies, name, subject).map(|policy| policy.definition.clone()).unwrap_or_default()
}

pub(super) fn applied<'a>(policies: &'a [Policy], name: &str, subject: Subject) -> Option<&'a Policy> {
    let supported = policies.iter().filter(|policy| policy.unsupported_key(subject).is_none());
    best_match(supported, name, subject)
}

/// Returns the matching policy with the highest priority, whatever its keys.
pub(super) fn best_match<'a>(
    policies: impl IntoIterator<Item = &'a Policy>,
    name: &str,
    subject: Subject,
) -> Option<&'a Policy> {
    policies.into_iter().filter(|policy| policy.matches(name, subject)).max_by_key(|policy| policy.priority)
}

/// Some RabbitMQ versions export an array of pairs instead of an object.
pub(super) fn entries(definition: &Json) -> Arguments {
    let pair = |pair: &Json| Some((pair[0].as_str()?.to_owned(), pair[1].clone()));
    match definition {
        Json::Object(fields) => fields.clone(),
        Json::Array(pairs) => pairs.iter().filter_map(pair).collect(),
        _ => Arguments::new(),
    }
}
