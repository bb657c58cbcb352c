//! Delayed messages (`x-delayed-message` exchanges): reads the requested delay, and prepares a message for routing once
//! the delay has elapsed.

use amq_protocol::{protocol::BasicProperties, types::AMQPValue};

use super::{
    addressing::{BCC_HEADER, copies, parse_expiration},
    arguments, codec,
    x_death::{Forwarded, without_header},
};
use crate::{
    queue::{DeadLetter, DeadLetters},
    routing::{DELAY, pending_delay},
};

/// Returns the `x-delay` header in milliseconds, if it is a positive number.
pub(super) fn requested_delay(properties: &BasicProperties) -> Option<u64> {
    properties.headers().as_ref()?.inner().get(DELAY).map(arguments::value).as_ref().and_then(pending_delay)
}

/// Prepares a message whose delay has elapsed for routing through its exchange. The `x-delay` header is negated, so the
/// message is not delayed again. Returns `None` if the properties do not parse, although they were validated on
/// publish.
pub(super) fn release_delayed(letter: &DeadLetter, to: &DeadLetters) -> Option<Forwarded> {
    let mut message = letter.message.clone();
    let properties = codec::decode_properties(&message.properties).ok()?;
    let headers = properties.headers().clone().unwrap_or_default();
    let mut routing_keys = vec![message.routing_key.clone()];
    routing_keys.extend(copies(&headers).ok()?);
    let mut visible = without_header(&headers, BCC_HEADER);
    if let Some(delay) = requested_delay(&properties) {
        // Use a 32-bit integer where possible, because pika reads 64-bit integers as unsigned.
        let negated = -delay.cast_signed();
        visible
            .insert(DELAY.into(), i32::try_from(negated).map_or(AMQPValue::LongLongInt(negated), AMQPValue::LongInt));
    }
    let ttl = properties.expiration().as_ref().and_then(|text| parse_expiration(text.as_str()).ok());
    message.properties = codec::encode_properties(&properties.with_headers(visible));
    Some(Forwarded::without_history(message, to.exchange.clone(), routing_keys, ttl))
}

#[cfg(test)]
mod tests {
    use amq_protocol::types::FieldTable;
    use bytes::Bytes;

    use super::*;
    use crate::queue::{Message, MessageNumber, Reason};

    fn letter(headers: &[(&str, AMQPValue)]) -> DeadLetter {
        let mut table = FieldTable::default();
        for (name, value) in headers {
            table.insert((*name).into(), value.clone());
        }
        let properties = BasicProperties::default().with_headers(table).with_expiration("70".into());
        let properties = codec::encode_properties(&properties);
        let message = Message { exchange: "x".into(), routing_key: "k".into(), properties, body: Bytes::new() };
        DeadLetter { number: MessageNumber(1), message, reason: Reason::Expired, paged: None }
    }

    #[test]
    fn a_released_message_has_a_negated_delay_and_no_bcc_header() {
        let mut bcc = amq_protocol::types::FieldArray::default();
        bcc.push(AMQPValue::LongString("hidden".into()));
        let headers = [("x-delay", AMQPValue::LongInt(500)), ("BCC", AMQPValue::FieldArray(bcc))];
        let to = DeadLetters { exchange: "later".into(), routing_key: None, waited: true };
        let due = release_delayed(&letter(&headers), &to).expect("well formed");
        assert_eq!((due.exchange.as_str(), due.message.exchange.as_str(), due.ttl), ("later", "x", Some(70)));
        assert_eq!(due.routing_keys, ["k", "hidden"]);
        let properties = codec::decode_properties(&due.message.properties).expect("well formed");
        assert_eq!(requested_delay(&properties), None, "it does not wait again");
        let headers = properties.headers().clone().expect("some");
        assert_eq!(headers.inner().get("x-delay"), Some(&AMQPValue::LongInt(-500)));
        assert_eq!(headers.inner().len(), 1);
    }

    #[test]
    fn a_positive_number_of_any_type_is_a_delay() {
        let delay_of = |value| {
            let mut table = FieldTable::default();
            table.insert("x-delay".into(), value);
            requested_delay(&BasicProperties::default().with_headers(table))
        };
        assert_eq!(delay_of(AMQPValue::LongUInt(3_000_000_000)), Some(3_000_000_000));
        assert_eq!((delay_of(AMQPValue::LongInt(0)), delay_of(AMQPValue::LongInt(-5))), (None, None));
        assert_eq!(
            (delay_of(AMQPValue::LongString("500".into())), delay_of(AMQPValue::Double(500.5))),
            (Some(500), Some(500))
        );
        assert_eq!(
            (delay_of(AMQPValue::LongString("soon".into())), delay_of(AMQPValue::Double(f64::NAN))),
            (None, None)
        );
    }
}
