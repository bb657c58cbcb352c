//! Prepares a dead letter for forwarding, and records its history in the `x-death` header as RabbitMQ 4 does.
//!
//! An `x-death` header that a client publishes is delivered unchanged, but is not interpreted: the first dead-lettering
//! replaces it.

use std::collections::{BTreeMap, btree_map::Entry};

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldArray, FieldTable},
};
use bytes::Bytes;

use super::{
    addressing::{BCC_HEADER, copies},
    arguments::integer,
    codec,
};
use crate::queue::{DeadLetter, DeadLetters, Message, Reason};

pub(super) const X_DEATH_HEADER: &str = "x-death";

/// Marks a stored message whose `x-death` came from its publisher. Consumers do not see this header.
pub(super) const REPUBLISHED: &str = "x-warren-republished";

/// A message that is ready to be routed to its next queue, with its dead-letter history.
pub(super) struct Forwarded {
    pub(super) message: Message,
    /// The exchange to route the message through.
    pub(super) exchange: String,
    /// All routing keys of the message, including CC and BCC.
    pub(super) routing_keys: Vec<String>,
    /// The message's TTL in the next queue, in milliseconds.
    pub(super) ttl: Option<u64>,
    deaths: Vec<FieldTable>,
    rejected: bool,
}

/// Builds the message to forward for `letter`, which `queue` dead-lettered at `seconds` since the Unix epoch. Returns
/// `None` if the properties do not parse, although they were validated on publish.
pub(super) fn forward(letter: &DeadLetter, queue: &str, to: &DeadLetters, seconds: u64) -> Option<Forwarded> {
    let DeadLetter { message, reason, .. } = letter;
    let properties = codec::decode_properties(&message.properties).ok()?;
    let mut headers = properties.headers().clone().unwrap_or_default();
    let cc_keys = match headers.inner().get("CC") {
        Some(AMQPValue::FieldArray(names)) => names.as_slice().iter().filter_map(text).collect(),
        _ => Vec::new(),
    };
    let mut keys = vec![message.routing_key.clone()];
    keys.extend(cc_keys);

    if headers.contains_key(REPUBLISHED) {
        headers = without_header(&without_header(&headers, REPUBLISHED), X_DEATH_HEADER);
    }
    let mut deaths = deaths_of(&headers);
    let mut death = FieldTable::default();
    let reason = reason_name(*reason);
    for (name, value) in [("reason", reason), ("queue", queue), ("exchange", &message.exchange)] {
        death.insert(name.into(), string(value));
        headers.insert(format!("x-last-death-{name}").into(), string(value));
        let first = format!("x-first-death-{name}");
        if deaths.is_empty() || !headers.contains_key(&first) {
            headers.insert(first.into(), string(value));
        }
    }
    let mut routing_keys = FieldArray::default();
    keys.iter().for_each(|key| routing_keys.push(string(key)));
    death.insert("routing-keys".into(), AMQPValue::FieldArray(routing_keys));
    death.insert("time".into(), AMQPValue::Timestamp(seconds));
    if let Some(expiration) = properties.expiration() {
        death.insert("original-expiration".into(), string(expiration.as_str()));
    }
    // Keep one entry per queue and reason, with the most recent first.
    let earlier =
        deaths.iter().position(|known| queue_and_reason(known) == queue_and_reason(&death)).map(|at| deaths.remove(at));
    let count = earlier.as_ref().map_or(0, count_of).saturating_add(1);
    death = earlier.unwrap_or(death);
    death.insert("count".into(), AMQPValue::LongLongInt(count));
    deaths.insert(0, death);

    let mut list = FieldArray::default();
    deaths.iter().for_each(|death| list.push(AMQPValue::FieldTable(death.clone())));
    headers.insert(X_DEATH_HEADER.into(), AMQPValue::FieldArray(list));
    if let Some(key) = &to.routing_key {
        headers = without_header(&without_header(&headers, "CC"), BCC_HEADER);
        keys = vec![key.clone()];
    } else if let Ok(all) = copies(&headers) {
        keys.splice(1.., all);
    }
    let properties = without_expiration(&properties).with_headers(headers);
    let message = Message {
        exchange: to.exchange.clone(),
        routing_key: keys[0].clone(),
        properties: codec::encode_properties(&properties),
        body: message.body.clone(),
    };
    let rejected = reason == reason_name(Reason::Rejected);
    Some(Forwarded { deaths, rejected, ..Forwarded::without_history(message, to.exchange.clone(), keys, None) })
}

/// Adds the header [`REPUBLISHED`] to encoded properties.
pub(super) fn mark_republished(published: Bytes) -> Bytes {
    let Ok(properties) = codec::decode_properties(&published) else { return published };
    let mut headers = properties.headers().clone().unwrap_or_default();
    headers.insert(REPUBLISHED.into(), AMQPValue::Boolean(true));
    codec::encode_properties(&properties.with_headers(headers))
}

impl Forwarded {
    /// Creates a forwarded message with no dead-letter history.
    pub(super) fn without_history(
        message: Message,
        exchange: String,
        routing_keys: Vec<String>,
        ttl: Option<u64>,
    ) -> Self {
        Self { message, exchange, routing_keys, ttl, deaths: Vec::new(), rejected: false }
    }

    /// Returns whether the message has already been in `queue` and no client has rejected it since. Routing it there
    /// again would loop forever.
    pub(super) fn would_cycle(&self, queue: &str) -> bool {
        let queue = string(queue);
        let Some(at) = self.deaths.iter().position(|death| death.inner().get("queue") == Some(&queue)) else {
            return false;
        };
        let rejected = string(reason_name(Reason::Rejected));
        !self.rejected && self.deaths[..=at].iter().all(|death| death.inner().get("reason") != Some(&rejected))
    }
}

fn reason_name(reason: Reason) -> &'static str {
    match reason {
        Reason::Rejected => "rejected",
        Reason::Expired => "expired",
        Reason::Length => "maxlen",
        Reason::DeliveryLimit => "delivery_limit",
    }
}

/// Parses `x-death`, merging entries with the same queue and reason. RabbitMQ before 3.6 appended a new entry each time
/// instead of counting.
fn deaths_of(headers: &FieldTable) -> Vec<FieldTable> {
    let Some(AMQPValue::FieldArray(deaths)) = headers.inner().get(X_DEATH_HEADER) else { return Vec::new() };
    let (mut all, mut indices): (Vec<FieldTable>, BTreeMap<_, usize>) = Default::default();
    for death in deaths.as_slice() {
        let AMQPValue::FieldTable(death) = death else { continue };
        match indices.entry(queue_and_reason(death)) {
            Entry::Vacant(slot) => {
                slot.insert(all.len());
                all.push(death.clone());
            }
            Entry::Occupied(slot) => {
                let known = &mut all[*slot.get()];
                let count = count_of(known).saturating_add(count_of(death));
                known.insert("count".into(), AMQPValue::LongLongInt(count));
            }
        }
    }
    all
}

/// Returns the queue and reason that identify an `x-death` entry.
fn queue_and_reason(death: &FieldTable) -> [Option<String>; 2] {
    ["queue", "reason"].map(|name| death.inner().get(name).and_then(text))
}

fn count_of(death: &FieldTable) -> i64 {
    // Accept any integer type, because republishing clients may re-encode the count in a narrower one.
    death.inner().get("count").and_then(integer).unwrap_or(1)
}

fn string(text: &str) -> AMQPValue {
    AMQPValue::LongString(text.into())
}

fn text(value: &AMQPValue) -> Option<String> {
    match value {
        AMQPValue::LongString(text) => std::str::from_utf8(text.as_bytes()).ok().map(str::to_owned),
        _ => None,
    }
}

pub(super) fn without_header(headers: &FieldTable, left_out: &str) -> FieldTable {
    let mut rest = FieldTable::default();
    for (name, value) in headers.inner().iter().filter(|(name, _)| name.as_str() != left_out) {
        rest.insert(name.clone(), value.clone());
    }
    rest
}

/// Copies the properties except the headers and `expiration`, so that a dead letter's own TTL does not apply again.
fn without_expiration(from: &BasicProperties) -> BasicProperties {
    macro_rules! copied {
        ($($get:ident $set:ident),+) => {{
            let mut properties = BasicProperties::default();
            $(if let Some(value) = from.$get() {
                properties = properties.$set(value.clone());
            })+
            properties
        }};
    }
    copied!(
        content_type with_content_type,
        content_encoding with_content_encoding,
        delivery_mode with_delivery_mode,
        priority with_priority,
        correlation_id with_correlation_id,
        reply_to with_reply_to,
        message_id with_message_id,
        timestamp with_timestamp,
        kind with_type,
        user_id with_user_id,
        app_id with_app_id,
        cluster_id with_cluster_id
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{amqp::addressing::without_hidden_headers, queue::MessageNumber};

    fn letter(message: Message, reason: Reason) -> DeadLetter {
        DeadLetter { number: MessageNumber(1), message, reason, paged: None }
    }

    fn published() -> Message {
        let properties = BasicProperties::default().with_expiration("500".into()).with_app_id("shop".into());
        let properties = codec::encode_properties(&properties);
        Message { exchange: "x".into(), routing_key: "k".into(), properties, body: Bytes::from_static(b"b") }
    }

    fn to(exchange: &str, routing_key: Option<&str>) -> DeadLetters {
        DeadLetters { exchange: exchange.into(), routing_key: routing_key.map(str::to_owned), waited: false }
    }

    #[test]
    fn each_queue_and_reason_is_one_entry_with_its_count_and_the_latest_comes_first() {
        let mut message = published();
        for (queue, reason) in [
            ("work", Reason::Expired),
            ("wait", Reason::Expired),
            ("work", Reason::Rejected),
            ("work", Reason::Expired),
        ] {
            message = forward(&letter(message, reason), queue, &to("dlx", None), 77).expect("well formed").message;
        }
        let properties = codec::decode_properties(&message.properties).expect("well formed");
        assert_eq!((properties.expiration(), properties.app_id()), (&None, &Some("shop".into())));
        let headers = properties.headers().clone().expect("some");
        let entries: Vec<(String, String, i64)> = deaths_of(&headers)
            .iter()
            .map(|death| {
                let field = |name: &str| text(&death.inner()[name]).expect("a text");
                let AMQPValue::LongLongInt(count) = death.inner()["count"] else { panic!("no count") };
                (field("queue"), field("reason"), count)
            })
            .collect();
        let entry = |queue: &str, reason: &str, count| (queue.to_owned(), reason.to_owned(), count);
        assert_eq!(entries, [entry("work", "expired", 2), entry("work", "rejected", 1), entry("wait", "expired", 1)]);
        assert_eq!(text(&headers.inner()["x-first-death-queue"]).as_deref(), Some("work"));
        assert_eq!(deaths_of(&headers)[0].inner()["original-expiration"], string("500"));
    }

    #[test]
    fn republishing_restarts_the_history() {
        let expire = |message, queue| {
            forward(&letter(message, Reason::Expired), queue, &to("dlx", None), 1).expect("well formed")
        };
        let first_and_last = |message: &Message| {
            let properties = codec::decode_properties(&message.properties).expect("well formed");
            let headers = properties.headers().clone().expect("some");
            ["x-first-death-queue", "x-last-death-queue"].map(|name| text(&headers.inner()[name]).expect("a text"))
        };
        let received = expire(expire(published(), "a").message, "b").message;
        assert_eq!(first_and_last(&received), ["a", "b"]);
        let properties = mark_republished(received.properties.clone());
        assert_eq!(without_hidden_headers(properties.clone()), received.properties);
        let again = expire(Message { properties, ..received }, "b");
        assert_eq!(again.deaths.iter().map(count_of).collect::<Vec<_>>(), [1]);
        assert!(!again.would_cycle("a"));
        assert_eq!(first_and_last(&expire(again.message, "c").message), ["b", "c"]);
    }

    #[test]
    fn repeated_entries_from_old_brokers_are_merged() {
        let death = |queue: &str| {
            let mut death = FieldTable::default();
            death.insert("queue".into(), string(queue));
            death.insert("reason".into(), string("expired"));
            AMQPValue::FieldTable(death)
        };
        let mut list = FieldArray::default();
        let mut headers = FieldTable::default();
        ["a", "b", "a", "a"].into_iter().for_each(|queue| list.push(death(queue)));
        headers.insert(X_DEATH_HEADER.into(), AMQPValue::FieldArray(list));
        let properties = codec::encode_properties(&BasicProperties::default().with_headers(headers));
        let message = Message { properties, ..published() };
        let forwarded = forward(&letter(message, Reason::Expired), "b", &to("dlx", None), 1).expect("well formed");
        assert_eq!(forwarded.deaths.iter().map(count_of).collect::<Vec<_>>(), [2, 3], "b once more, and a");
    }

    #[test]
    fn a_cycle_is_allowed_only_with_a_rejection() {
        let once = forward(&letter(published(), Reason::Expired), "a", &to("", Some("b")), 1).expect("well formed");
        assert_eq!((once.routing_keys.as_slice(), once.would_cycle("b")), (&["b".to_owned()][..], false));
        let expired = forward(&letter(once.message.clone(), Reason::Expired), "b", &to("", Some("a")), 1);
        assert!(expired.expect("well formed").would_cycle("a"));
        let rejected = forward(&letter(once.message, Reason::Rejected), "b", &to("", Some("a")), 1);
        assert!(!rejected.expect("well formed").would_cycle("a"));
    }
}
