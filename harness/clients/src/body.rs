//! The bodies of workload messages, which contain the message id and a checksum.
//!
//! A body is one line of text, `ferret <publisher> <sequence> <attempt> <check>`, padded with dots to the size set by
//! the scenario. The checksum covers the whole body, so a truncated or corrupted body does not parse.
//!
//! The prefix `ferret+` marks a message that was sent with properties and headers derived from its id. These must
//! arrive unchanged, except for the `x-…` headers that the broker adds.

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable, LongString},
};
use ferret_events::{ClientId, MessageId, conditions::Priorities};
pub use ferret_scenario::BODY_BYTES_MIN;
use xxhash_rust::xxh3::xxh3_64;

const PLAIN: &str = "ferret";
const WITH_PROPERTIES: &str = "ferret+";

/// Returns properties with only the persistent delivery mode set.
pub fn persistent() -> BasicProperties {
    BasicProperties::default().with_delivery_mode(2)
}

/// Encodes the body of `message`. It is `size` bytes long, or longer if the id and checksum need more.
pub fn encode(message: MessageId, size: usize) -> Vec<u8> {
    encode_as(PLAIN, message, size)
}

/// Encodes the body of `message`, together with the properties that the receiver will verify.
pub(crate) fn encode_with_properties(message: MessageId, size: usize) -> (BasicProperties, Vec<u8>) {
    (properties(message), encode_as(WITH_PROPERTIES, message, size))
}

/// Returns whether the received properties match those that the body implies, and contain no `BCC` header.
pub(crate) fn has_expected_properties(body: &[u8], received: &BasicProperties) -> bool {
    if received.headers().as_ref().is_some_and(|headers| headers.contains_key("BCC")) {
        return false;
    }
    if !body.starts_with(WITH_PROPERTIES.as_bytes()) {
        return true;
    }
    let Some(message) = decode(body) else { return false };
    let mut headers = FieldTable::default();
    for (name, value) in received.headers().iter().flat_map(|headers| headers.inner()) {
        if !name.as_str().starts_with("x-") {
            headers.insert(name.clone(), value.clone());
        }
    }
    received.clone().with_headers(headers) == properties(message)
}

/// Builds properties and headers of various types, with values derived from the message id.
fn properties(message: MessageId) -> BasicProperties {
    let MessageId { publisher, sequence, attempt } = message;
    let mut inner = FieldTable::default();
    inner.insert("attempt".into(), AMQPValue::LongUInt(attempt));
    inner.insert("first".into(), AMQPValue::Boolean(attempt == 1));
    let mut headers = FieldTable::default();
    headers.insert("sequence".into(), AMQPValue::LongLongInt(sequence.cast_signed()));
    headers.insert("publisher".into(), AMQPValue::LongString(LongString::from(format!("client {}", publisher.0))));
    headers.insert("inner".into(), AMQPValue::FieldTable(inner));
    persistent()
        .with_content_type("text/plain".into())
        .with_content_encoding("utf-8".into())
        .with_priority(Priorities::Rotating.of(message))
        .with_correlation_id(format!("{}/{sequence}", publisher.0).into())
        .with_reply_to("replies".into())
        .with_message_id(format!("{sequence}.{attempt}").into())
        .with_timestamp(1_700_000_000 + sequence)
        .with_type("order".into())
        .with_app_id("ferret".into())
        .with_headers(headers)
}

fn encode_as(kind: &str, message: MessageId, size: usize) -> Vec<u8> {
    let name = format!("{kind} {} {} {}", message.publisher.0, message.sequence, message.attempt);
    let mut body = Vec::with_capacity(size.max(BODY_BYTES_MIN));
    body.extend_from_slice(name.as_bytes());
    body.extend_from_slice(b" ________________ ");
    let check_at = name.len() + 1;
    body.resize(body.len().max(size), b'.');
    let check = format!("{:016x}", xxh3_64(&body));
    body[check_at..check_at + 16].copy_from_slice(check.as_bytes());
    body
}

/// Returns the message id in `body`, or `None` unless the body is exactly as [`encode`] produces it.
pub fn decode(body: &[u8]) -> Option<MessageId> {
    let (kind, message) = parse_head(body)?;
    (encode_as(kind, message, body.len()) == body).then_some(message)
}

/// Returns the message id with which `body` begins, without verifying the rest.
pub fn claimed_id(body: &[u8]) -> Option<MessageId> {
    parse_head(body).map(|(_, message)| message)
}

fn parse_head(body: &[u8]) -> Option<(&'static str, MessageId)> {
    let head = std::str::from_utf8(&body[..body.len().min(BODY_BYTES_MIN)]).ok()?;
    let mut words = head.split(' ');
    let kind = [PLAIN, WITH_PROPERTIES].into_iter().find(|kind| head.split(' ').next() == Some(kind))?;
    words.next()?;
    let message = MessageId {
        publisher: ClientId(words.next()?.parse().ok()?),
        sequence: words.next()?.parse().ok()?,
        attempt: words.next()?.parse().ok()?,
    };
    Some((kind, message))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MESSAGE: MessageId = MessageId { publisher: ClientId(3), sequence: 417, attempt: 2 };

    #[test]
    fn the_longest_id_fits_in_the_shortest_body() {
        // The worst case: 1,000 machines, a publisher's maximum message count, and as many attempts.
        let message = MessageId { publisher: ClientId(999), sequence: 1_000_000_000, attempt: 1_000_000_000 };
        let (_, body) = encode_with_properties(message, BODY_BYTES_MIN);
        assert_eq!(body.len(), BODY_BYTES_MIN);
        assert_eq!(decode(&body), Some(message));
    }

    #[test]
    fn message_id_round_trips_at_any_body_size() {
        for size in [0, BODY_BYTES_MIN, 1024] {
            assert_eq!(decode(&encode(MESSAGE, size)), Some(MESSAGE));
        }
    }

    #[test]
    fn a_body_that_lost_or_changed_a_byte_does_not_parse() {
        let body = encode(MESSAGE, 1024);
        assert_eq!(decode(&body[..1023]), None);
        for at in [0, 9, 30, 1000] {
            let mut changed = body.clone();
            changed[at] ^= 1;
            assert_eq!(decode(&changed), None);
        }
        assert_eq!(decode(b""), None);
    }

    #[test]
    fn properties_must_match_except_for_broker_headers() {
        let (sent, body) = encode_with_properties(MESSAGE, 128);
        assert_eq!(decode(&body), Some(MESSAGE));
        let mut headers = sent.headers().clone().expect("it has headers");
        headers.insert("x-delivery-count".into(), AMQPValue::LongLongInt(2));
        assert!(has_expected_properties(&body, &sent.clone().with_headers(headers.clone())));
        headers.insert("sequence".into(), AMQPValue::LongLongInt(0));
        assert!(!has_expected_properties(&body, &sent.clone().with_headers(headers)));
        assert!(!has_expected_properties(&body, &sent.with_priority(9)));
        assert!(!has_expected_properties(&body, &persistent()));
        assert!(has_expected_properties(&encode(MESSAGE, 128), &persistent()));
    }
}
