//! What an argument of a queue may say, whether a declaration or a policy does.

use super::{GROUP_SIZE, SINGLE_ACTIVE, Value, delay::WAITS_FOR, delivery_limit, quorum_defaults};

/// Ten years in milliseconds: what RabbitMQ allows.
pub(crate) const TIME_MAX: i64 = 10 * 365 * 24 * 60 * 60 * 1000;

/// How long a client may keep a message of the queue, in milliseconds.
pub(crate) const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";

/// What an argument's value may be.
enum Kind {
    /// A whole number, at least this one.
    Number(i64),
    /// The same in milliseconds, up to [`TIME_MAX`].
    Time(i64),
    /// The highest priority, which is an octet.
    Priority,
    /// One of these texts.
    OneOf(&'static [&'static str]),
    Text,
    Flag,
    /// It asks where and how messages are kept, which is the broker's own affair here: any value will do.
    Advice,
}

/// The arguments of a queue that are understood.
const OF_QUEUES: [(&str, Kind); 22] = [
    ("x-queue-type", Kind::OneOf(&["classic", "quorum"])),
    (GROUP_SIZE, Kind::Number(1)),
    ("x-queue-mode", Kind::OneOf(&["default", "lazy"])),
    ("x-queue-version", Kind::Advice),
    ("x-queue-master-locator", Kind::Advice),
    ("x-queue-leader-locator", Kind::Advice),
    ("x-max-in-memory-length", Kind::Advice),
    ("x-max-in-memory-bytes", Kind::Advice),
    ("x-ha-policy", Kind::Advice),
    ("x-quorum-target-group-size", Kind::Advice),
    ("x-message-ttl", Kind::Time(0)),
    ("x-expires", Kind::Time(1)),
    ("x-max-length", Kind::Number(0)),
    ("x-max-length-bytes", Kind::Number(0)),
    ("x-overflow", Kind::OneOf(&["drop-head", "reject-publish", "reject-publish-dlx"])),
    ("x-dead-letter-exchange", Kind::Text),
    ("x-dead-letter-routing-key", Kind::Text),
    // It decides about those without a route: all others are forwarded at least once.
    ("x-dead-letter-strategy", Kind::OneOf(&["at-most-once", "at-least-once"])),
    ("x-delivery-limit", Kind::Number(-1)),
    (CONSUMER_TIMEOUT, Kind::Time(1)),
    ("x-max-priority", Kind::Priority),
    (SINGLE_ACTIVE, Kind::Flag),
];

/// What RabbitMQ or a plugin of it does, and this broker does not: ignored in silence, it would be missed.
const ABSENT: [&str; 8] = [
    "x-max-age",
    "x-stream-max-segment-size-bytes",
    "x-stream-filter-size-bytes",
    "x-initial-cluster-size",
    "x-message-deduplication",
    "x-cache-size",
    "x-cache-ttl",
    "x-cache-persistence",
];

/// The prefix of RabbitMQ 4.3's arguments for delayed redelivery, which Warren does not implement.
const DELAYED_RETRY: &str = "x-delayed-retry-";

/// Whether an argument of a declaration says something about the queue. All others are the application's own, and
/// change nothing, as in RabbitMQ.
pub(crate) fn means_something(name: &str) -> bool {
    [WAITS_FOR, delivery_limit::DEFAULT].contains(&name)
        || quorum_defaults::FLAGS.contains(&name)
        || name.starts_with(DELAYED_RETRY)
        || ABSENT.contains(&name)
        || OF_QUEUES.iter().any(|(known, _)| *known == name)
}

/// What is wrong with an argument that begins with `x-`, in RabbitMQ's words; `None` if nothing is.
pub(crate) fn wrong_argument(name: &str, value: &Value) -> Option<String> {
    match OF_QUEUES.iter().find(|(known, _)| *known == name).map(|(_, kind)| kind) {
        None => Some("not supported here".to_owned()),
        Some(Kind::Number(least)) => wrong_number(value, *least, i64::MAX, ""),
        Some(Kind::Time(least)) => wrong_number(value, *least, TIME_MAX, "value_too_large"),
        Some(Kind::Priority) => wrong_number(value, 0, u8::MAX.into(), "max_value_exceeded"),
        Some(Kind::OneOf(texts)) => match value.as_text() {
            Some(text) if texts.contains(&text) => None,
            _ => Some(format!("'{value}' is none of {}", texts.join(", "))),
        },
        Some(Kind::Text) => value.as_text().is_none().then(|| format!("'{value}' is not a text")),
        Some(Kind::Flag) => (!matches!(value, Value::Bool(_))).then(|| format!("'{value}' is not a boolean")),
        Some(Kind::Advice) => None,
    }
}

/// `beyond` is RabbitMQ's word for a number that is larger than `most`.
fn wrong_number(value: &Value, least: i64, most: i64, beyond: &str) -> Option<String> {
    match value.as_integer() {
        Some(number) if number > most => Some(format!("{{{beyond},{number}}}")),
        Some(number) if number >= least => None,
        Some(number) if least <= 0 => Some(format!("{{value_negative,{number}}}")),
        Some(number) => Some(format!("{number} is less than {least}")),
        None => Some(format!("'{value}' is not a whole number")),
    }
}
