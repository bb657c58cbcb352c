//! The settings that are in effect for a queue, from its declaration, its policies and the broker's release.
//!
//! The import of definitions, the accounts of built-in clients and of applications, and the table all use
//! [`ExportedQueue::settings`], or its first step [`ExportedQueue::effective`]. [`Policies`](super::Policies) chooses
//! the policies. In virtual time, [`RunningQueue`](super::RunningQueue) compares the result with the node's answer.

use ferret_events::{
    QueueRules,
    conditions::Broker,
    releases::{Behavior, DEFAULT_DELIVERY_LIMIT},
};
use serde_json::Value as Json;

use super::{Arguments, DeadLetterStrategy, ExportedQueue, exported::REJECT_PUBLISH, policy::unsupported_key};
use crate::QueueKind;

/// No run reaches a higher limit. Ferret's own policies have one, so that they are never empty.
pub(super) const LIMIT_MAX: u64 = 1 << 40;
const REJECT_PUBLISH_DLX: &str = "reject-publish-dlx";

/// The arguments that [`QueueSettings`] has.
pub(crate) const MODELLED_ARGUMENTS: [&str; 11] = [
    "x-message-ttl",
    "x-expires",
    "x-max-length",
    "x-max-length-bytes",
    "x-overflow",
    "x-delivery-limit",
    "x-dead-letter-exchange",
    "x-dead-letter-routing-key",
    "x-max-priority",
    "x-single-active-consumer",
    "x-consumer-timeout",
];

/// The beginnings of the other arguments that Ferret knows. None of them removes a message unseen.
const KNOWN_PREFIXES: [&str; 19] = [
    "x-queue-type",
    "x-queue-mode",
    "x-queue-version",
    "x-queue-master-locator",
    "x-queue-leader-locator",
    "x-quorum-",
    "x-target-group-size",
    "x-initial-cluster-size",
    "x-member-placement-tag",
    "x-max-in-memory-",
    "x-max-age",
    "x-stream-",
    "x-dead-letter-strategy",
    "x-delayed-retry-",
    "x-consumer-disconnected-timeout",
    "x-federation-",
    "x-ha-",
    "x-cancel-on-ha-failover",
    "x-name-prefix",
];

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueSettings {
    pub kind: QueueKind,
    pub ttl_ms: Option<u64>,
    pub expires_ms: Option<u64>,
    /// Whether a stream removes its old messages (`max-age`).
    pub has_age_limit: bool,
    pub length_max: Option<u64>,
    pub bytes_max: Option<u64>,
    /// A full queue refuses new messages instead of dropping old ones.
    pub refuses: bool,
    /// It also dead-letters the messages that it refuses (`reject-publish-dlx`).
    pub forwards_refused: bool,
    pub delivery_limit: Option<u64>,
    /// The delivery limit is the broker's default.
    pub has_default_limit: bool,
    pub letter_exchange: Option<String>,
    pub dead_letter_key: Option<String>,
    /// RabbitMQ keeps each dead letter until its target has confirmed it.
    pub dead_letters_at_least_once: bool,
    /// The longest time for which the queue holds back a returned message, or 0.
    pub retry_delay_ms: u64,
    /// `x-max-priority`, or 0.
    pub priorities: u8,
    pub single_active: bool,
    /// A quorum queue was declared with one replica, and no policy adds more.
    pub has_one_replica: bool,
    /// The node tag over whose values a new quorum queue spreads its replicas.
    pub placement_tag: Option<String>,
    /// An argument, or the key of a policy as an argument, whose effect Ferret does not know.
    pub unknown_argument: Option<String>,
}

impl ExportedQueue {
    pub fn settings(&self, kind: QueueKind, broker: Broker) -> QueueSettings {
        let arguments = self.effective(kind, broker);
        let number = |key: &str| arguments.get(key).and_then(Json::as_u64);
        let text = |key: &str| arguments.get(key).and_then(Json::as_str);
        let is_quorum = kind == QueueKind::Quorum;

        // A negative limit switches the default off.
        let has_default_limit =
            is_quorum && broker.has(Behavior::DefaultDeliveryLimit) && !arguments.contains_key("x-delivery-limit");

        // The delay grows with each return, up to its maximum.
        let delays_retries = is_quorum
            && broker.has(Behavior::DelayedRetry)
            && matches!(text("x-delayed-retry-type"), Some("all" | "failed" | "returned"));
        let retry_delay_ms = match number("x-delayed-retry-min") {
            Some(least) if delays_retries => number("x-delayed-retry-max").unwrap_or(least),
            _ => 0,
        };

        let overflow = text("x-overflow");
        let may_grow = number("x-target-group-size").or(number("x-quorum-target-group-size")).is_some();
        let is_placed = is_quorum && broker.has(Behavior::PlacementByTag);
        QueueSettings {
            kind,
            ttl_ms: number("x-message-ttl"),
            expires_ms: number("x-expires"),
            has_age_limit: text("x-max-age").is_some(),
            length_max: number("x-max-length"),
            bytes_max: number("x-max-length-bytes"),
            refuses: matches!(overflow, Some(REJECT_PUBLISH | REJECT_PUBLISH_DLX)),
            forwards_refused: !is_quorum && overflow == Some(REJECT_PUBLISH_DLX),
            delivery_limit: number("x-delivery-limit").or(has_default_limit.then_some(DEFAULT_DELIVERY_LIMIT.into())),
            has_default_limit,
            letter_exchange: text("x-dead-letter-exchange").map(str::to_owned),
            dead_letter_key: text("x-dead-letter-routing-key").map(str::to_owned),
            dead_letters_at_least_once: is_quorum
                && text("x-dead-letter-strategy") == Some(DeadLetterStrategy::AtLeastOnce.name())
                && overflow == Some(REJECT_PUBLISH)
                && text("x-dead-letter-exchange").is_some(),
            retry_delay_ms,
            priorities: number("x-max-priority").and_then(|levels| levels.try_into().ok()).unwrap_or(0),
            single_active: arguments.get("x-single-active-consumer") == Some(&Json::Bool(true)),
            has_one_replica: is_quorum && number("x-quorum-initial-group-size") == Some(1) && !may_grow,
            placement_tag: if is_placed { text("x-member-placement-tag").map(str::to_owned) } else { None },
            unknown_argument: arguments.keys().find(|name| is_unknown(name)).cloned(),
        }
    }

    /// Returns the values that are in effect, under the names of arguments.
    pub fn effective(&self, kind: QueueKind, broker: Broker) -> Arguments {
        let is_quorum = kind == QueueKind::Quorum;
        let is_supported = |keys: &&Arguments| unsupported_key(keys, kind, broker).is_none();

        let mut of_policies = Arguments::new();
        for (key, value) in [&self.policy, &self.operator_policy].into_iter().filter(is_supported).flatten() {
            if of_policies.get(key).is_none_or(|known| !is_lower_limit(known, value)) {
                of_policies.insert(key.clone(), value.clone());
            }
        }

        let mut arguments = self.arguments.clone();
        for (key, value) in of_policies {
            let policy_wins = match key.as_str() {
                "overflow" => broker.has(Behavior::PolicyOverflowWins) || self.operator_policy.contains_key(&key),
                "expires" => broker.has(Behavior::PolicyExpiresWins),
                "delayed-retry-type" | "member-placement-tag" => true,
                _ => false,
            };
            let name = format!("x-{key}");
            if arguments.get(&name).is_none_or(|known| (is_quorum && policy_wins) || is_lower_limit(&value, known)) {
                arguments.insert(name, value);
            }
        }

        if let Some(overflow) = arguments.get_mut("x-overflow")
            && *overflow == REJECT_PUBLISH_DLX
            && is_quorum
            && broker.has(Behavior::QuorumDropsInsteadOfForwarding)
        {
            *overflow = "drop-head".into();
        }
        arguments
    }
}

impl QueueSettings {
    /// Returns why the fate of a missing message of the queue `name` is not known, if it has an unknown argument.
    pub fn doubt(&self, name: &str) -> Option<String> {
        let argument = self.unknown_argument.as_ref()?;
        Some(format!("`{name}` has `{argument}`, whose effect Ferret does not know. To decide, run without it"))
    }

    /// Returns `rules` with this TTL and these limits.
    pub fn limits_in(&self, rules: &QueueRules) -> QueueRules {
        let length_max = self.length_max.filter(|limit| *limit <= LIMIT_MAX);
        let bytes_max = self.bytes_max.filter(|limit| *limit <= LIMIT_MAX);
        let is_limited = length_max.or(bytes_max).is_some();
        QueueRules {
            ttl_ms: self.ttl_ms,
            length_max,
            bytes_max,
            refuses: is_limited && self.refuses,
            forwards_refused: is_limited && self.forwards_refused,
            delivery_limit: self.delivery_limit.and_then(|limit| limit.try_into().ok()),
            ..rules.clone()
        }
    }

    pub fn strategy(&self) -> DeadLetterStrategy {
        if self.dead_letters_at_least_once { DeadLetterStrategy::AtLeastOnce } else { DeadLetterStrategy::AtMostOnce }
    }
}

/// Returns whether both are numbers, and `one` is the stricter limit. A negative number means that there is no limit.
fn is_lower_limit(one: &Json, other: &Json) -> bool {
    one.is_number() && other.is_number() && one.as_u64().unwrap_or(u64::MAX) < other.as_u64().unwrap_or(u64::MAX)
}

/// RabbitMQ and its plugins read only arguments that begin with `x-`.
fn is_unknown(argument: &str) -> bool {
    argument.starts_with("x-")
        && !MODELLED_ARGUMENTS.contains(&argument)
        && !KNOWN_PREFIXES.iter().any(|prefix| argument.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::rabbitmq::{Policies, PolicySubject};

    const OLD: Broker = Broker::RabbitMq(Some((3, 13)));
    const NEW: Broker = Broker::RabbitMq(Some((4, 3)));

    /// Each policy has a higher priority than those before it.
    fn settings(kind: QueueKind, broker: Broker, arguments: Json, policies: &[Json]) -> QueueSettings {
        let policy = |(priority, keys)| json!({ "pattern": "", "priority": priority, "definition": keys });
        let export = json!({ "policies": Vec::from_iter(policies.iter().enumerate().map(policy)) });
        let queue = PolicySubject { vhost: "/", name: "q", kind, broker };
        Policies::read(&export).apply(queue, arguments.as_object().unwrap().clone()).settings(kind, broker)
    }

    #[test]
    fn a_policy_with_an_unsupported_key_gives_way_to_the_next() {
        let policies = [json!({ "message-ttl": 9 }), json!({ "message-ttl": 3, "delivery-limit": 5 })];
        assert_eq!(settings(QueueKind::Classic, NEW, json!({}), &policies).ttl_ms, Some(9));
        assert_eq!(settings(QueueKind::Quorum, NEW, json!({}), &policies).ttl_ms, Some(3));
        assert_eq!(settings(QueueKind::Classic, Broker::Warren, json!({}), &policies).ttl_ms, Some(3));
    }

    #[test]
    fn a_quorum_queue_drops_its_head_with_reject_publish_dlx() {
        let arguments = json!({ "x-max-length": 5, "x-overflow": "reject-publish-dlx" });
        assert!(!settings(QueueKind::Quorum, NEW, arguments.clone(), &[]).refuses);
        assert!(settings(QueueKind::Classic, NEW, arguments, &[]).forwards_refused);
    }

    #[test]
    fn the_default_limit_depends_on_the_release_and_a_negative_limit_removes_it() {
        assert_eq!(settings(QueueKind::Quorum, NEW, json!({}), &[]).delivery_limit, Some(20));
        assert_eq!(settings(QueueKind::Quorum, OLD, json!({}), &[]).delivery_limit, None);
        assert_eq!(settings(QueueKind::Quorum, NEW, json!({ "x-delivery-limit": -1 }), &[]).delivery_limit, None);
    }

    #[test]
    fn only_a_release_with_delayed_retries_has_their_delay() {
        let arguments = json!({ "x-delayed-retry-type": "all", "x-delayed-retry-min": 5, "x-delayed-retry-max": 70 });
        assert_eq!(settings(QueueKind::Quorum, NEW, arguments.clone(), &[]).retry_delay_ms, 70);
        assert_eq!(settings(QueueKind::Quorum, OLD, arguments, &[]).retry_delay_ms, 0);
    }

    #[test]
    fn an_argument_of_a_plugin_is_unknown_and_a_label_is_not() {
        let unknown = |arguments| settings(QueueKind::Classic, NEW, arguments, &[]).unknown_argument;
        assert_eq!(unknown(json!({ "x-message-deduplication": true })).as_deref(), Some("x-message-deduplication"));
        assert_eq!(unknown(json!({ "owner": "billing", "x-queue-mode": "lazy" })), None);
    }
}
