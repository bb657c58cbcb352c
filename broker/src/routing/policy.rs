//! Policies, which add arguments to the queues and exchanges whose names match a pattern.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use fancy_regex::Regex;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::{
    ALTERNATE_EXCHANGE, Arguments, CONSUMER_TIMEOUT, Refusal, Value, argument_error,
    delivery_limit::DELIVERY_LIMIT,
    full_name,
    pattern::{compile_pattern, needs_rewriting},
    queue::is_quorum,
    split,
};
use crate::level;

/// Identifies a policy. An operator policy applies in addition to a regular policy.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PolicyKey {
    pub operator: bool,
    pub vhost: String,
    pub name: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// An unanchored regular expression for queue or exchange names.
    pub pattern: String,
    pub applies_to: AppliesTo,
    /// If several policies match, only the one with the highest priority applies.
    pub priority: i64,
    /// The arguments that the policy sets, named without the `x-` prefix.
    pub definition: Arguments,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppliesTo {
    #[default]
    All,
    Queues,
    Exchanges,
    /// Queues declared with `x-queue-type: quorum`.
    QuorumQueues,
    /// All queues not declared as quorum queues, whether or not they are replicated.
    ClassicQueues,
}

impl AppliesTo {
    /// Returns the type of a queue with the `declared` arguments.
    fn queue(declared: &Arguments) -> Self {
        if is_quorum(declared) { Self::QuorumQueues } else { Self::ClassicQueues }
    }

    fn is_queue_type(self) -> bool {
        matches!(self, Self::QuorumQueues | Self::ClassicQueues)
    }

    fn includes(self, kind: Self) -> bool {
        self == Self::All || self == kind || self == Self::Queues && kind.is_queue_type()
    }
}

/// Keys that a policy cannot set, because they are fixed when the queue is declared.
const DECLARED_ONLY: [&str; 2] = ["queue-type", "quorum-initial-group-size"];

/// Keys that nodes before [`level::WIDER_POLICIES`] accept only in declarations.
const DELIVERY_ORDER_KEYS: [&str; 2] = ["max-priority", "single-active-consumer"];

/// The keys of numeric limits. If several sources set a limit, the lowest value applies.
const LIMITS: [&str; 5] = ["message-ttl", "expires", "max-length", "max-length-bytes", "delivery-limit"];

/// The prefix of RabbitMQ's mirroring keys. They are ignored, because Warren replicates every durable queue.
const MIRRORING: &str = "ha-";

/// Accepted from RabbitMQ 4 in either kind of policy. It has no effect: only an operator changes a queue's members.
const TARGET_GROUP_SIZE: &str = "target-group-size";

/// Storage tuning that RabbitMQ allows in operator policies. It has no effect here.
const TUNING: [&str; 3] = ["max-in-memory-length", "max-in-memory-bytes", "queue-version"];

/// As in RabbitMQ 4.2, the value of an operator policy overrides that of a regular policy. It also overrides the
/// argument of a quorum queue, but not that of a classic queue.
const OVERFLOW: &str = "overflow";

/// The cache of matches is emptied at this size, since deleted queues stay in it.
const MATCHES_MAX: usize = 1 << 17;

/// A cache of the winning policy, keyed by the operator flag, the kind of object and its full name.
type Matches = BTreeMap<(bool, u8, String), Option<PolicyKey>>;

impl Policy {
    /// Returns the feature level that a node needs to apply this policy. See [`level`].
    pub(super) fn level(&self, operator: bool) -> u32 {
        if operator && self.definition.contains_key(OVERFLOW) {
            return level::OPERATOR_OVERFLOW;
        }
        let is_wider =
            self.applies_to.is_queue_type() || DELIVERY_ORDER_KEYS.iter().any(|key| self.definition.contains_key(*key));
        if is_wider || needs_rewriting(&self.pattern) { level::WIDER_POLICIES } else { 0 }
    }

    /// Validates the policy.
    ///
    /// # Errors
    /// Returns 406 if the pattern or the definition is invalid or unsupported.
    pub fn check(&self, operator: bool) -> Result<(), Refusal> {
        if let Err(error) = compile_pattern(&self.pattern) {
            return Err(Refusal::precondition_failed(format!("pattern is not a valid regular expression: {error}")));
        }
        if self.definition.is_empty() {
            return Err(Refusal::precondition_failed("definition is empty"));
        }
        for (key, value) in &self.definition {
            let is_operator_key = |key: &str| key == OVERFLOW || LIMITS.contains(&key) || TUNING.contains(&key);
            let wrong = match key.as_str() {
                TARGET_GROUP_SIZE => value.as_integer().is_none().then(|| format!("'{value}' is not a whole number")),
                key if operator && !is_operator_key(key) => Some("not allowed in operator policies".to_owned()),
                ALTERNATE_EXCHANGE => value.as_text().is_none().then(|| format!("'{value}' is not a text")),
                key if DECLARED_ONLY.contains(&key) => Some("can be set only when the queue is declared".to_owned()),
                key if key.starts_with(MIRRORING) => None,
                key => argument_error(&format!("x-{key}"), value),
            };
            if let Some(wrong) = wrong {
                return Err(Refusal::precondition_failed(format!("{key}: {wrong}")));
            }
        }
        Ok(())
    }
}

/// All policies, with their compiled patterns.
#[derive(Clone, Debug, Default)]
pub struct Policies {
    all: BTreeMap<PolicyKey, (Policy, Regex)>,
    /// A hash of all policies, or 0 if there are none.
    hash: u64,
    /// The highest feature level that any policy requires.
    level: u32,
    /// Cached match results, reset whenever a policy changes.
    matches: Arc<Mutex<Matches>>,
}

impl Policies {
    pub(super) fn from_saved(saved: BTreeMap<PolicyKey, Policy>) -> Self {
        let compiled = |(key, policy): (PolicyKey, Policy)| {
            let pattern = compile_pattern(&policy.pattern).ok()?;
            Some((key, (policy, pattern)))
        };
        let mut policies =
            Self { all: saved.into_iter().filter_map(compiled).collect::<BTreeMap<_, _>>(), ..Self::default() };
        policies.rehash();
        policies
    }

    pub(super) fn saved(&self) -> BTreeMap<PolicyKey, Policy> {
        self.iter().map(|(key, policy)| (key.clone(), policy.clone())).collect::<BTreeMap<_, _>>()
    }

    /// Iterates over all policies in key order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PolicyKey, &Policy)> {
        self.all.iter().map(|(key, (policy, _))| (key, policy))
    }

    /// Returns a hash that changes whenever any policy changes.
    pub(crate) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn level(&self) -> u32 {
        self.level
    }

    /// Adds or replaces a policy, which must have passed [`Policy::check`].
    pub(super) fn insert(&mut self, key: PolicyKey, policy: Policy) {
        if let Ok(pattern) = compile_pattern(&policy.pattern) {
            self.all.insert(key, (policy, pattern));
        }
        self.rehash();
    }

    pub(super) fn remove(&mut self, key: &PolicyKey) {
        self.all.remove(key);
        self.rehash();
    }

    /// Removes all policies of a deleted virtual host.
    pub(super) fn remove_vhost(&mut self, vhost: &str) {
        self.all.retain(|key, _| key.vhost != vhost);
        self.rehash();
    }

    fn rehash(&mut self) {
        self.matches = Arc::default();
        let bytes = postcard::to_stdvec(&self.saved()).expect("maps, strings and integers always encode");
        self.hash = if self.all.is_empty() { 0 } else { xxh3_64(&bytes) };
        self.level = self.iter().map(|(key, policy)| policy.level(key.operator)).max().unwrap_or(0);
    }

    /// Returns the policy that applies to the queue or exchange `name`. `operator` selects operator policies or regular
    /// policies.
    fn matching(&self, operator: bool, vhost: &str, name: &str, kind: AppliesTo) -> Option<(&str, &Policy)> {
        if self.all.is_empty() {
            return None;
        }
        let mut matches = self.matches.lock().unwrap_or_else(PoisonError::into_inner);
        if matches.len() >= MATCHES_MAX {
            matches.clear();
        }
        let cached = matches.entry((operator, kind as u8, format!("{vhost}\0{name}")));
        let key = cached.or_insert_with(|| self.search(operator, vhost, name, kind).cloned()).as_ref()?;
        self.all.get_key_value(key).map(|(key, (policy, _))| (key.name.as_str(), policy))
    }

    fn search(&self, operator: bool, vhost: &str, name: &str, kind: AppliesTo) -> Option<&PolicyKey> {
        let fits = |(key, (policy, pattern)): &(&PolicyKey, &(Policy, Regex))| {
            key.operator == operator
                && key.vhost == vhost
                && policy.applies_to.includes(kind)
                && super::is_found(pattern, name)
        };
        let best = self.all.iter().filter(fits).reduce(
            |best, next| {
                if next.1.0.priority > best.1.0.priority { next } else { best }
            },
        );
        best.map(|(key, _)| key)
    }

    /// Returns the names of the regular policy and the operator policy that apply to a queue.
    pub fn of_queue(&self, vhost: &str, name: &str, declared: &Arguments) -> [Option<&str>; 2] {
        [false, true].map(|operator| Some(self.matching(operator, vhost, name, AppliesTo::queue(declared))?.0))
    }

    /// Returns the definitions of the regular policy and the operator policy that apply to a queue.
    pub(crate) fn definitions_for(&self, vhost: &str, name: &str, declared: &Arguments) -> [Option<&Arguments>; 2] {
        [false, true]
            .map(|operator| Some(&self.matching(operator, vhost, name, AppliesTo::queue(declared))?.1.definition))
    }

    /// Returns the name of the policy that applies to an exchange.
    pub(crate) fn of_exchange(&self, vhost: &str, name: &str) -> Option<&str> {
        Some(self.matching(false, vhost, name, AppliesTo::Exchanges)?.0)
    }

    /// Returns only the arguments that policies set for a queue, named with the `x-` prefix.
    pub(crate) fn meant_for(&self, vhost: &str, name: &str, declared: &Arguments) -> Arguments {
        let mut arguments = self.merge_into(Arguments::new(), vhost, name, AppliesTo::queue(declared));
        if !is_quorum(declared) {
            arguments.remove(DELIVERY_LIMIT);
        }
        arguments
    }

    /// Returns a queue's effective arguments, including its resolved delivery limit. For compatibility, the metadata
    /// log still uses [`Self::applied`], so a new replicated queue briefly runs with that result.
    pub(crate) fn in_force(&self, vhost: &str, name: &str, declared: &Arguments) -> Arguments {
        let mut arguments = self.applied(vhost, name, declared);
        match self.delivery_limit(vhost, name, declared) {
            Some(limit) => arguments.insert(DELIVERY_LIMIT.to_owned(), Value::Integer(limit)),
            None => arguments.remove(DELIVERY_LIMIT),
        };
        arguments
    }

    /// The lowest consumer timeout in a queue's declaration and policies.
    pub(crate) fn consumer_timeout(&self, vhost: &str, name: &str, declared: &Arguments) -> Option<Duration> {
        let own = declared.get(CONSUMER_TIMEOUT).and_then(Value::as_integer);
        let lowest = self.numeric_values(vhost, name, declared, CONSUMER_TIMEOUT).chain(own).min()?;
        Some(Duration::from_millis(lowest.unsigned_abs()))
    }

    /// Returns the values that a queue's regular and operator policies set for the numeric `argument`.
    pub(crate) fn numeric_values(
        &self,
        vhost: &str,
        name: &str,
        declared: &Arguments,
        argument: &str,
    ) -> impl Iterator<Item = i64> {
        [false, true].into_iter().filter_map(move |operator| {
            let (_, policy) = self.matching(operator, vhost, name, AppliesTo::queue(declared))?;
            policy.definition.get(argument.trim_start_matches("x-"))?.as_integer()
        })
    }

    /// Merges policies into a queue's `declared` arguments. For limits the lower value wins. Otherwise the declared
    /// value wins, except against an operator policy's `overflow`.
    pub(crate) fn applied(&self, vhost: &str, name: &str, declared: &Arguments) -> Arguments {
        self.merge_into(declared.clone(), vhost, name, AppliesTo::queue(declared))
    }

    fn merge_into(&self, mut arguments: Arguments, vhost: &str, name: &str, kind: AppliesTo) -> Arguments {
        let keeps_overflow = kind == AppliesTo::ClassicQueues && arguments.contains_key("x-overflow");
        for operator in [false, true] {
            let Some((_, policy)) = self.matching(operator, vhost, name, kind) else { continue };
            for (key, value) in &policy.definition {
                if key == ALTERNATE_EXCHANGE || key.starts_with(MIRRORING) {
                    continue;
                }
                let current = arguments.entry(format!("x-{key}")).or_insert_with(|| value.clone());
                let is_lower = LIMITS.contains(&key.as_str()) && value.as_integer() < current.as_integer();
                let overrides_overflow = operator && key == OVERFLOW && !keeps_overflow;
                if is_lower || overrides_overflow {
                    *current = value.clone();
                }
            }
        }
        arguments
    }

    /// Returns the full name of the alternate exchange that a policy sets for `exchange`, if any.
    pub(super) fn alternate(&self, exchange: &str) -> Option<String> {
        let (vhost, name) = split(exchange);
        let (_, policy) = self.matching(false, vhost, name, AppliesTo::Exchanges)?;
        Some(full_name(vhost, policy.definition.get(ALTERNATE_EXCHANGE).and_then(Value::as_text)?))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(pattern: &str, priority: i64, definition: &[(&str, Value)]) -> Policy {
        let definition = definition.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
        Policy { pattern: pattern.into(), applies_to: AppliesTo::All, priority, definition }
    }

    fn with(policies: &[(&str, bool, Policy)]) -> Policies {
        let key = |name: &str, operator| PolicyKey { operator, vhost: "/".into(), name: name.into() };
        Policies::from_saved(
            policies.iter().map(|(name, operator, policy)| (key(name, *operator), policy.clone())).collect(),
        )
    }

    #[test]
    fn only_the_highest_priority_applies_and_the_lower_limit_wins() {
        let ttl = |number| ("message-ttl", Value::Integer(number));
        let policies = with(&[
            ("all", false, policy("", 0, &[ttl(1), ("max-length", Value::Integer(5))])),
            ("orders", false, policy("^orders", 1, &[ttl(100), ("overflow", Value::text("reject-publish"))])),
            ("most", true, policy(".*", 0, &[ttl(50)])),
        ]);
        let applied = |name: &str, declared: &[(&str, Value)]| {
            let declared = declared.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
            let merged = policies.applied("/", name, &declared);
            (merged.get("x-message-ttl").and_then(Value::as_integer), merged.get("x-overflow").cloned(), merged.len())
        };
        let reject = Some(Value::text("reject-publish"));
        assert_eq!(applied("orders.new", &[]), (Some(50), reject.clone(), 2));
        assert_eq!(applied("orders.new", &[("x-message-ttl", Value::Integer(10))]), (Some(10), reject, 2));
        let own = ("x-overflow", Value::text("drop-head"));
        assert_eq!(
            applied("orders", std::slice::from_ref(&own)),
            (Some(50), Some(own.1), 2),
            "the declared value wins"
        );
        assert_eq!(applied("other", &[]), (Some(1), None, 2));
        assert_eq!(policies.of_queue("/", "orders", &Arguments::new()), [Some("orders"), Some("most")]);
        assert_eq!(policies.applied("shop", "orders", &Arguments::new()), Arguments::new(), "another virtual host");
    }

    /// The expected values were observed on RabbitMQ 4.2.5.
    #[test]
    fn an_operators_overflow_overrides_all_but_the_argument_of_a_classic_queue() {
        let overflow = |value| policy("", 0, &[(OVERFLOW, Value::text(value))]);
        let policies = with(&[("app", false, overflow("drop-head")), ("cap", true, overflow("reject-publish"))]);
        for (kind, own, expected) in [
            ("quorum", Some("drop-head"), "reject-publish"),
            ("quorum", None, "reject-publish"),
            ("classic", Some("drop-head"), "drop-head"),
            ("classic", None, "reject-publish"),
        ] {
            let declared = [("x-queue-type", kind)].into_iter().chain(own.map(|own| ("x-overflow", own)));
            let declared = declared.map(|(name, value)| (name.to_owned(), Value::text(value))).collect();
            assert_eq!(policies.applied("/", "q", &declared)["x-overflow"], Value::text(expected), "{kind}, {own:?}");
        }
        assert_eq!(policies.level(), level::OPERATOR_OVERFLOW);
    }

    #[test]
    fn a_policy_delivery_limit_applies_only_to_quorum_queues() {
        let limit = Value::Integer(2);
        let policies = with(&[("all", false, policy("", 0, &[("delivery-limit", limit.clone())]))]);
        let in_force = |declared: &[(&str, Value)]| {
            let declared = declared.iter().map(|(key, value)| ((*key).to_owned(), value.clone())).collect();
            assert_eq!(policies.meant_for("/", "q", &declared).is_empty(), !is_quorum(&declared));
            policies.in_force("/", "q", &declared).get(DELIVERY_LIMIT).and_then(Value::as_integer)
        };
        let kind = |name: &str| ("x-queue-type", Value::text(name));
        assert_eq!((in_force(&[]), in_force(&[kind("classic")]), in_force(&[kind("quorum")])), (None, None, Some(2)));
        let own = (DELIVERY_LIMIT, Value::Integer(5));
        assert_eq!((in_force(std::slice::from_ref(&own)), in_force(&[kind("quorum"), own])), (Some(5), Some(2)));
    }

    #[test]
    fn other_queue_types_fall_back_to_the_next_matching_policy() {
        let any = policy("", 0, &[("max-length", Value::Integer(1))]);
        let of_type = |applies_to| Policy { applies_to, ..policy("", 1, &[("max-length", Value::Integer(2))]) };
        let quorum = Arguments::from([("x-queue-type".to_owned(), Value::text("quorum"))]);
        for (applies_to, expected) in [(AppliesTo::QuorumQueues, [2, 1]), (AppliesTo::ClassicQueues, [1, 2])] {
            let policies = with(&[("any", false, any.clone()), ("typed", false, of_type(applies_to))]);
            let limit = |declared| policies.in_force("/", "q", declared)["x-max-length"].clone();
            let untyped = Arguments::new();
            assert_eq!([limit(&quorum), limit(&untyped)], expected.map(Value::Integer));
            assert_eq!((policies.of_exchange("/", "q"), policies.level()), (Some("any"), level::WIDER_POLICIES));
        }
    }

    #[test]
    fn patterns_support_look_ahead() {
        let policies = with(&[("app", false, policy(r"^(?!amq\.).*", 0, &[("expires", Value::Integer(9))]))]);
        assert_eq!(policies.of_queue("/", "orders", &Arguments::new())[0], Some("app"));
        assert_eq!(policies.of_queue("/", "amq.gen-1", &Arguments::new())[0], None);
    }

    #[test]
    fn an_invalid_key_is_named_in_the_error() {
        let number = Value::Integer(3);
        let refused = |operator, definition: &[(&str, Value)]| {
            policy("", 0, definition).check(operator).err().map(|refusal| refusal.text)
        };
        assert_eq!(refused(false, &[("ha-mode", Value::text("all")), ("max-length", number.clone())]), None);
        assert_eq!(refused(true, &[("max-length", number.clone())]), None);
        for (operator, key, value) in [
            (false, "max-lenght", &number),
            (false, "quorum-initial-group-size", &number),
            (false, "max-length", &Value::text("3")),
            (false, "federation-upstream", &Value::text("x")),
            (true, "dead-letter-exchange", &Value::text("x")),
        ] {
            let text = refused(operator, &[(key, value.clone())]).expect("it is wrong");
            assert!(text.starts_with(key), "{text}");
        }
        assert!(policy("(", 0, &[("expires", number)]).check(false).is_err(), "the pattern");
        assert!(refused(false, &[]).is_some(), "nothing");
    }
}
