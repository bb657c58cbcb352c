//! Validates queue arguments from declarations and policies.

use super::{GROUP_SIZE, SINGLE_ACTIVE, Value, delay::DELAYED_EXCHANGE, delivery_limit, quorum_defaults};

/// The longest duration that RabbitMQ accepts in an argument: ten years, in milliseconds.
pub(crate) const TIME_MAX: i64 = 10 * 365 * 24 * 60 * 60 * 1000;

/// The argument that sets how long a delivery may stay unacknowledged, in milliseconds.
pub(crate) const CONSUMER_TIMEOUT: &str = "x-consumer-timeout";

/// The type and range of an argument's value.
enum Kind {
    /// An integer with this minimum.
    Number(i64),
    /// A duration in milliseconds, from this minimum up to [`TIME_MAX`].
    Time(i64),
    /// A priority from 0 to 255.
    Priority,
    /// One of these strings.
    OneOf(&'static [&'static str]),
    Text,
    Flag,
    /// A storage or placement hint that Warren ignores. Any value is accepted.
    IgnoredHint,
}

/// The supported queue arguments.
const SUPPORTED: [(&str, Kind); 22] = [
    ("x-queue-type", Kind::OneOf(&["classic", "quorum"])),
    (GROUP_SIZE, Kind::Number(1)),
    ("x-queue-mode", Kind::OneOf(&["default", "lazy"])),
    ("x-queue-version", Kind::IgnoredHint),
    ("x-queue-master-locator", Kind::IgnoredHint),
    ("x-queue-leader-locator", Kind::IgnoredHint),
    ("x-max-in-memory-length", Kind::IgnoredHint),
    ("x-max-in-memory-bytes", Kind::IgnoredHint),
    ("x-ha-policy", Kind::IgnoredHint),
    ("x-quorum-target-group-size", Kind::IgnoredHint),
    ("x-message-ttl", Kind::Time(0)),
    ("x-expires", Kind::Time(1)),
    ("x-max-length", Kind::Number(0)),
    ("x-max-length-bytes", Kind::Number(0)),
    ("x-overflow", Kind::OneOf(&["drop-head", "reject-publish", "reject-publish-dlx"])),
    ("x-dead-letter-exchange", Kind::Text),
    ("x-dead-letter-routing-key", Kind::Text),
    // The strategy affects only unroutable dead letters. All others are forwarded at least once.
    ("x-dead-letter-strategy", Kind::OneOf(&["at-most-once", "at-least-once"])),
    ("x-delivery-limit", Kind::Number(-1)),
    (CONSUMER_TIMEOUT, Kind::Time(1)),
    ("x-max-priority", Kind::Priority),
    (SINGLE_ACTIVE, Kind::Flag),
];

/// Arguments of RabbitMQ or its plugins that Warren does not implement. They are rejected, because an application would
/// rely on their effect.
const UNSUPPORTED: [&str; 8] = [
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

/// Returns whether the broker recognizes the queue argument `name`, whether or not it supports it. Other arguments are
/// ignored, as in RabbitMQ.
pub(crate) fn is_known_argument(name: &str) -> bool {
    [DELAYED_EXCHANGE, delivery_limit::DEFAULT].contains(&name)
        || quorum_defaults::FLAGS.contains(&name)
        || name.starts_with(DELAYED_RETRY)
        || UNSUPPORTED.contains(&name)
        || SUPPORTED.iter().any(|(known, _)| *known == name)
}

/// Returns RabbitMQ's error text if an `x-` argument is invalid or unsupported, and `None` otherwise.
pub(crate) fn argument_error(name: &str, value: &Value) -> Option<String> {
    match SUPPORTED.iter().find(|(known, _)| *known == name).map(|(_, kind)| kind) {
        None => Some("not supported here".to_owned()),
        Some(Kind::Number(min)) => number_error(value, *min, i64::MAX, ""),
        Some(Kind::Time(min)) => number_error(value, *min, TIME_MAX, "value_too_large"),
        Some(Kind::Priority) => number_error(value, 0, u8::MAX.into(), "max_value_exceeded"),
        Some(Kind::OneOf(texts)) => match value.as_text() {
            Some(text) if texts.contains(&text) => None,
            _ => Some(format!("'{value}' is none of {}", texts.join(", "))),
        },
        Some(Kind::Text) => value.as_text().is_none().then(|| format!("'{value}' is not a text")),
        Some(Kind::Flag) => (!matches!(value, Value::Bool(_))).then(|| format!("'{value}' is not a boolean")),
        Some(Kind::IgnoredHint) => None,
    }
}

/// Returns an error text unless `value` is an integer in `min..=max`. `too_large` is RabbitMQ's error tag for a value
/// above `max`.
fn number_error(value: &Value, min: i64, max: i64, too_large: &str) -> Option<String> {
    match value.as_integer() {
        Some(number) if number > max => Some(format!("{{{too_large},{number}}}")),
        Some(number) if number >= min => None,
        Some(number) if min <= 0 => Some(format!("{{value_negative,{number}}}")),
        Some(number) => Some(format!("{number} is less than {min}")),
        None => Some(format!("'{value}' is not a whole number")),
    }
}
