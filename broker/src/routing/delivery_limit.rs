//! How often a queue lets a message come back: by its declaration, by policies, or else by default.
//!
//! The default is that of the node through which the queue was declared, and is stored among its arguments. So all
//! replicas agree on it, and a queue that began without one never gets one by an upgrade. It counts only while the
//! queue has a dead-letter exchange: a confirmed message is not dropped by a limit that nobody asked for.

use super::{Arguments, Policies, QueueSpec, Value, queue::is_quorum, quorum_defaults};

/// A negative one is none.
pub(crate) const DELIVERY_LIMIT: &str = "x-delivery-limit";

/// The default. Where it is stored, the client has named no [`DELIVERY_LIMIT`]. No client may name it.
pub(super) const DEFAULT: &str = "x-warren-default-delivery-limit";

impl QueueSpec {
    /// What to store of a new queue, where quorum queues have the limit `default`.
    pub(crate) fn with_default_limit(&self, default: u32, policies: &Policies, (vhost, name): (&str, &str)) -> Self {
        let mut spec = self.clone();
        if is_quorum(&self.arguments) && !self.arguments.contains_key(DELIVERY_LIMIT) {
            spec.arguments.insert(DEFAULT.to_owned(), Value::Integer(default.into()));
            // A queue begins with the lower one of this and a policy's.
            if policies.numbers(vhost, name, &self.arguments, DELIVERY_LIMIT).next().is_none()
                && policies.has_dead_letters(vhost, name, &self.arguments)
            {
                spec.arguments.insert(DELIVERY_LIMIT.to_owned(), Value::Integer(default.into()));
            }
        }
        spec
    }

    /// The arguments as the client gave them.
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
    /// The limit of a queue with the `stored` arguments. Policies count for quorum queues only, as in RabbitMQ: by one
    /// for all queues, others would lose messages that nobody meant.
    pub(crate) fn delivery_limit(&self, vhost: &str, name: &str, stored: &Arguments) -> Option<i64> {
        let number = |argument| stored.get(argument).and_then(Value::as_integer);
        let default = number(DEFAULT);
        let declared = number(DELIVERY_LIMIT).filter(|_| default.is_none());
        let ruled = self.numbers(vhost, name, stored, DELIVERY_LIMIT).filter(|_| is_quorum(stored));
        let lowest = ruled.chain(declared).min_by_key(|limit| (*limit < 0, *limit));
        lowest.or(default.filter(|_| self.has_dead_letters(vhost, name, stored))).filter(|limit| *limit >= 0)
    }

    /// Whether the queue's limit, if it has one, is the default: neither its declaration nor a policy names one.
    pub(crate) fn limits_by_default(&self, vhost: &str, name: &str, stored: &Arguments) -> bool {
        stored.contains_key(DEFAULT) && self.numbers(vhost, name, stored, DELIVERY_LIMIT).next().is_none()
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
        Policies::of(limit.map(policy).into_iter().collect())
    }

    fn spec(kind: &str, limit: Option<i64>) -> QueueSpec {
        let mut arguments = Arguments::from([("x-queue-type".to_owned(), Value::text(kind))]);
        arguments.insert("x-dead-letter-exchange".to_owned(), Value::text("dead"));
        arguments.extend(limit.map(|limit| (DELIVERY_LIMIT.to_owned(), Value::Integer(limit))));
        QueueSpec { arguments, ..QueueSpec::default() }
    }

    #[test]
    fn the_default_counts_for_quorum_queues_of_which_nobody_says_otherwise() {
        for (kind, declared, ruled, expected) in [
            ("quorum", None, None, Some(20)),
            ("classic", None, None, None),
            ("quorum", Some(50), None, Some(50)),
            ("quorum", Some(-1), None, None),
            ("quorum", None, Some(50), Some(50)),
            ("quorum", None, Some(-1), None),
            ("quorum", Some(-1), Some(50), Some(50)),
            ("quorum", Some(3), Some(-1), Some(3)),
        ] {
            // Whichever policy there was when the queue was declared.
            for at_first in [None, Some(7)] {
                let spec = spec(kind, declared);
                let stored = spec.with_default_limit(20, &policies(at_first), ("/", "q"));
                let limit = policies(ruled).delivery_limit("/", "q", &stored.arguments);
                assert_eq!(limit, expected, "{kind}, declared {declared:?}, by policy {ruled:?}");
                let by_default = policies(ruled).limits_by_default("/", "q", &stored.arguments);
                assert_eq!(by_default, expected == Some(20));
                assert_eq!(stored.declared_arguments(), spec.arguments);
                assert!(spec.equivalent("q", &stored).is_ok());
            }
        }
    }

    #[test]
    fn a_queue_begins_with_a_policys_higher_limit_and_an_older_queue_has_no_default() {
        let higher = policies(Some(50));
        let stored = spec("quorum", None).with_default_limit(20, &higher, ("/", "q"));
        assert_eq!(higher.applied("/", "q", &stored.arguments)[DELIVERY_LIMIT], Value::Integer(50));
        assert!(stored.check("q").is_err(), "a client cannot name the default");
        assert_eq!(policies(None).delivery_limit("/", "q", &spec("quorum", None).arguments), None);
    }
}
