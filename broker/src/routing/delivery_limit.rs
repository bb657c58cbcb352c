//! Determines a queue's delivery limit from its declaration, its policies or the default.
//!
//! The declaring node stores its default among the queue's arguments. All replicas therefore agree on it, and an
//! upgrade never adds a limit to an existing queue. The default applies only while the queue has a dead-letter
//! exchange, so an implicit limit never drops a confirmed message.

use super::{Arguments, Policies, QueueSpec, Value, queue::is_quorum, quorum_defaults};

/// The queue argument for the delivery limit. A negative value means no limit.
pub(crate) const DELIVERY_LIMIT: &str = "x-delivery-limit";

/// The internal argument that stores the default limit. It is present only if the client did not set
/// [`DELIVERY_LIMIT`]. Clients cannot set it.
pub(super) const DEFAULT: &str = "x-warren-default-delivery-limit";

impl QueueSpec {
    /// Returns the spec to store for a new queue. A quorum queue that declares no delivery limit gets `default`.
    pub(crate) fn with_default_limit(&self, default: u32, policies: &Policies, vhost: &str, name: &str) -> Self {
        let mut spec = self.clone();
        if is_quorum(&self.arguments) && !self.arguments.contains_key(DELIVERY_LIMIT) {
            spec.arguments.insert(DEFAULT.to_owned(), Value::Integer(default.into()));
            // Set the limit only if no policy does, because a new queue starts with the lower of the two values.
            if policies.numeric_values(vhost, name, &self.arguments, DELIVERY_LIMIT).next().is_none()
                && policies.has_dead_letters(vhost, name, &self.arguments)
            {
                spec.arguments.insert(DELIVERY_LIMIT.to_owned(), Value::Integer(default.into()));
            }
        }
        spec
    }

    /// Returns the arguments that the client declared, without the internal ones added by the broker.
    pub(crate) fn declared_arguments(&self) -> Arguments {
        let mut arguments = self.arguments.clone();
        arguments.retain(|name, _| !quorum_defaults::FLAGS.contains(&name.as_str()));
        if arguments.remove(DEFAULT).is_some() {
            arguments.remove(DELIVERY_LIMIT);
        }
        arguments
    }
}

impl Policies {
    /// Returns the effective delivery limit of a queue with the `stored` arguments. As in RabbitMQ, a policy's limit
    /// applies only to quorum queues. Otherwise a catch-all policy would unintentionally drop messages from classic
    /// queues.
    pub(crate) fn delivery_limit(&self, vhost: &str, name: &str, stored: &Arguments) -> Option<i64> {
        let number = |argument| stored.get(argument).and_then(Value::as_integer);
        let default = number(DEFAULT);
        let declared = number(DELIVERY_LIMIT).filter(|_| default.is_none());
        let from_policy = self.numeric_values(vhost, name, stored, DELIVERY_LIMIT).filter(|_| is_quorum(stored));
        let lowest = from_policy.chain(declared).min_by_key(|limit| (*limit < 0, *limit));
        lowest.or(default.filter(|_| self.has_dead_letters(vhost, name, stored))).filter(|limit| *limit >= 0)
    }

    /// Returns whether the queue uses the default delivery limit, because neither its declaration nor a policy sets a
    /// limit.
    pub(crate) fn uses_default_limit(&self, vhost: &str, name: &str, stored: &Arguments) -> bool {
        stored.contains_key(DEFAULT) && self.numeric_values(vhost, name, stored, DELIVERY_LIMIT).next().is_none()
    }

    fn has_dead_letters(&self, vhost: &str, name: &str, stored: &Arguments) -> bool {
        self.applied(vhost, name, stored).contains_key("x-dead-letter-exchange")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::{AppliesTo, Policy, PolicyKey};

    fn policies(limit: Option<i64>) -> Policies {
        let policy = |limit| {
            let definition = Arguments::from([("delivery-limit".to_owned(), Value::Integer(limit))]);
            let key = PolicyKey { operator: false, vhost: "/".into(), name: "all".into() };
            (key, Policy { pattern: String::new(), applies_to: AppliesTo::All, priority: 0, definition })
        };
        Policies::from_saved(limit.map(policy).into_iter().collect())
    }

    fn spec(kind: &str, limit: Option<i64>) -> QueueSpec {
        let mut arguments = Arguments::from([("x-queue-type".to_owned(), Value::text(kind))]);
        arguments.insert("x-dead-letter-exchange".to_owned(), Value::text("dead"));
        arguments.extend(limit.map(|limit| (DELIVERY_LIMIT.to_owned(), Value::Integer(limit))));
        QueueSpec { arguments, ..QueueSpec::default() }
    }

    #[test]
    fn the_default_applies_to_quorum_queues_without_an_explicit_limit() {
        for (kind, declared, from_policy, expected) in [
            ("quorum", None, None, Some(20)),
            ("classic", None, None, None),
            ("quorum", Some(50), None, Some(50)),
            ("quorum", Some(-1), None, None),
            ("quorum", None, Some(50), Some(50)),
            ("quorum", None, Some(-1), None),
            ("quorum", Some(-1), Some(50), Some(50)),
            ("quorum", Some(3), Some(-1), Some(3)),
        ] {
            // The result must not depend on the policy that existed when the queue was declared.
            for initial_policy in [None, Some(7)] {
                let spec = spec(kind, declared);
                let stored = spec.with_default_limit(20, &policies(initial_policy), "/", "q");
                let limit = policies(from_policy).delivery_limit("/", "q", &stored.arguments);
                assert_eq!(limit, expected, "{kind}, declared {declared:?}, by policy {from_policy:?}");
                let by_default = policies(from_policy).uses_default_limit("/", "q", &stored.arguments);
                assert_eq!(by_default, expected == Some(20));
                assert_eq!(stored.declared_arguments(), spec.arguments);
                assert!(spec.equivalent("q", &stored).is_ok());
            }
        }
    }

    #[test]
    fn a_queue_begins_with_a_policys_higher_limit_and_an_older_queue_has_no_default() {
        let higher = policies(Some(50));
        let stored = spec("quorum", None).with_default_limit(20, &higher, "/", "q");
        assert_eq!(higher.applied("/", "q", &stored.arguments)[DELIVERY_LIMIT], Value::Integer(50));
        assert!(stored.check("q").is_err(), "a client cannot name the default");
        assert_eq!(policies(None).delivery_limit("/", "q", &spec("quorum", None).arguments), None);
    }
}
