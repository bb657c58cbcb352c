//! Converts AMQP field tables to the broker's own `Arguments` type.

use std::collections::BTreeMap;

use amq_protocol::{
    protocol::BasicProperties,
    types::{AMQPValue, FieldTable},
};

use super::codec;
use crate::routing::{Arguments, Value};

/// Converts a field table to `Arguments`.
pub(crate) fn arguments(table: &FieldTable) -> Arguments {
    table.inner().iter().map(|(name, value)| (name.to_string(), self::value(value))).collect::<BTreeMap<_, _>>()
}

/// Returns the headers of a message as `Arguments`.
pub(super) fn headers(properties: &BasicProperties) -> Arguments {
    properties.headers().as_ref().map(arguments).unwrap_or_default()
}

pub(super) fn value(value: &AMQPValue) -> Value {
    if let Some(number) = integer(value) {
        return Value::Integer(number);
    }
    match value {
        AMQPValue::Void => Value::Void,
        AMQPValue::Boolean(value) => Value::Bool(*value),
        AMQPValue::ShortString(text) => Value::text(text.as_str()),
        AMQPValue::LongString(text) => Value::Text(text.as_bytes().to_vec()),
        AMQPValue::ByteArray(bytes) => Value::Text(bytes.as_slice().to_vec()),
        AMQPValue::Float(value) => Value::Float(f64::from(*value).to_bits()),
        AMQPValue::Double(value) => Value::Float(value.to_bits()),
        AMQPValue::Timestamp(seconds) => Value::Timestamp(*seconds),
        other => Value::Other(codec::encode_value(other)),
    }
}

/// Converts a value of any AMQP integer type. Returns `None` for other types.
pub(super) fn integer(value: &AMQPValue) -> Option<i64> {
    let number = match *value {
        AMQPValue::ShortShortInt(n) => n.into(),
        AMQPValue::ShortShortUInt(n) => n.into(),
        AMQPValue::ShortInt(n) => n.into(),
        AMQPValue::ShortUInt(n) => n.into(),
        AMQPValue::LongInt(n) => n.into(),
        AMQPValue::LongUInt(n) => n.into(),
        AMQPValue::LongLongInt(n) => n,
        _ => return None,
    };
    Some(number)
}
