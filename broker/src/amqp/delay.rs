//! Delayed messages (`x-delayed-message` exchanges): reads the requested delay, and prepares a message for routing once
//! the delay has elapsed.

use amq_protocol::{protocol::BasicProperties, types::AMQPValue};

use super::{
    addressing::{BLIND_COPIES, copies, milliseconds},
    arguments, codec,
    x_death::{Forwarded, without},
};
use crate::{
    queue::{DeadLetter, DeadLetters},
    routing::{DELAY, ahead},
};

/// Returns the `x-delay` header in milliseconds, if it is a positive number.
pub(super) fn asked(properties: &BasicProperties) -> Option<u64> {
    properties.headers().as_ref()?.inner().get(DELAY).map(arguments::value).as_ref().and_then(ahead)
}

/// Prepares a message whose delay has elapsed for routing through its exchange. The `x-delay` header is negated, so the
/// message is not delayed again. Returns `None` if the properties do not parse, although they were validated on
/// publish.
pub(super) fn due(letter: &DeadLetter, to: &DeadLetters) -> Option<Forwarded> {
    let mut message = letter.message.clone();
    let properties = codec::decode_properties(&message.properties).ok()?;
    let headers = properties.headers().clone().unwrap_or_default();
    let mut routing_keys = vec![message.routing_key.clone()];
    routing_keys.extend(copies(&headers).ok()?);
    let mut shown = without(&headers, BLIND_COPIES);
    if let Some(delay) = asked(&properties) {
        // Use a 32-bit integer where possible, because pika reads 64-bit integers as unsigned.
        let over = -delay.cast_signed();
        shown.insert(DELAY.into(), i32::try_from(over).map_or(AMQPValue::LongLongInt(over), AMQPValue::LongInt));
    }
    let ttl = properties.expiration().as_ref().and_then(|text| milliseconds(text.as_str()).ok());
    message.properties = codec::encode_properties(&properties.with_headers(shown));
    Some(Forwarded::plain(message, to.exchange.clone(), routing_keys, ttl))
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
    fn what_is_due_goes_its_way_once_with_its_delay_behind_it_and_its_blind_copies_unseen() {
        let mut blind = amq_protocol::types::FieldArray::default();
        blind.push(AMQPValue::LongString("hidden".into()));
        let headers = [("x-delay", AMQPValue::LongInt(500)), ("BCC", AMQPValue::FieldArray(blind))];
        let to = DeadLetters { exchange: "later".into(), routing_key: None, waited: true };
        let due = due(&letter(&headers), &to).expect("well formed");
        assert_eq!((due.exchange.as_str(), due.message.exchange.as_str(), due.ttl), ("later", "x", Some(70)));
        assert_eq!(due.routing_keys, ["k", "hidden"]);
        let properties = codec::decode_properties(&due.message.properties).expect("well formed");
        assert_eq!(asked(&properties), None, "it does not wait again");
        let headers = properties.headers().clone().expect("some");
        assert_eq!(headers.inner().get("x-delay"), Some(&AMQPValue::LongInt(-500)));
        assert_eq!(headers.inner().len(), 1);
    }

    #[test]
    fn any_positive_number_is_a_delay_in_whichever_form() {
        let of = |value| {
            let mut table = FieldTable::default();
            table.insert("x-delay".into(), value);
            asked(&BasicProperties::default().with_headers(table))
        };
        assert_eq!(of(AMQPValue::LongUInt(3_000_000_000)), Some(3_000_000_000));
        assert_eq!((of(AMQPValue::LongInt(0)), of(AMQPValue::LongInt(-5))), (None, None));
        assert_eq!((of(AMQPValue::LongString("500".into())), of(AMQPValue::Double(500.5))), (Some(500), Some(500)));
        assert_eq!((of(AMQPValue::LongString("soon".into())), of(AMQPValue::Double(f64::NAN))), (None, None));
    }
}
