//! The properties of a message that decide its route and its fate.

use amq_protocol::types::{AMQPValue, FieldTable};
use serde_json::Value;
use warren_protocol::codec::decode_properties;

use crate::ledger::recording::{MILLISECOND, NEVER, Time};

/// Headers or arguments. JSON makes those from the wire comparable with those from a definitions file.
pub type Table = serde_json::Map<String, Value>;

#[derive(Default)]
pub struct Properties {
    pub headers: Table,
    pub persistent: bool,
    pub priority: Option<u8>,
    pub expiration: Option<Time>,
    pub message_id: Option<String>,
    pub correlation_id: Option<String>,
    pub has_reply_address: bool,
    /// The property `type`.
    pub kind: Option<String>,
}

/// One entry of the `x-death` header.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Death {
    pub queue: String,
    pub reason: String,
    pub count: u64,
}

impl Properties {
    /// Properties that do not parse count as absent. The broker refuses such a message.
    pub fn decode(encoded: &[u8]) -> Self {
        let Ok(properties) = decode_properties(encoded) else { return Self::default() };
        Self {
            headers: properties.headers().as_ref().map(table).unwrap_or_default(),
            persistent: *properties.delivery_mode() == Some(2),
            priority: *properties.priority(),
            expiration: properties.expiration().as_ref().and_then(|text| text.as_str().parse().ok()).map(milliseconds),
            message_id: properties.message_id().as_ref().map(ToString::to_string).filter(|id| !id.is_empty()),
            correlation_id: properties.correlation_id().as_ref().map(ToString::to_string),
            has_reply_address: properties.reply_to().is_some(),
            kind: properties.kind().as_ref().map(ToString::to_string),
        }
    }

    /// The routing keys in the header `CC` or `BCC`.
    pub fn keys(&self, header: &str) -> impl Iterator<Item = &str> {
        self.list(header).iter().filter_map(Value::as_str)
    }

    pub fn number(&self, header: &str) -> u64 {
        let value = self.headers.get(header);
        value.and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok())).unwrap_or(0)
    }

    pub fn deaths(&self) -> Vec<Death> {
        let death = |entry: &Value| {
            let queue = entry["queue"].as_str()?.to_owned();
            let reason = entry["reason"].as_str()?.to_owned();
            Some(Death { queue, reason, count: entry["count"].as_u64().unwrap_or(1) })
        };
        self.list("x-death").iter().filter_map(death).collect()
    }

    fn list(&self, header: &str) -> &[Value] {
        self.headers.get(header).and_then(Value::as_array).map_or(&[], Vec::as_slice)
    }
}

pub fn milliseconds(count: u64) -> Time {
    count.saturating_mul(MILLISECOND).min(NEVER)
}

pub fn table(fields: &FieldTable) -> Table {
    fields.inner().iter().map(|(name, field)| (name.to_string(), value(field))).collect()
}

fn value(field: &AMQPValue) -> Value {
    match field {
        AMQPValue::Boolean(flag) => (*flag).into(),
        AMQPValue::ShortShortInt(number) => (*number).into(),
        AMQPValue::ShortShortUInt(number) => (*number).into(),
        AMQPValue::ShortInt(number) => (*number).into(),
        AMQPValue::ShortUInt(number) => (*number).into(),
        AMQPValue::LongInt(number) => (*number).into(),
        AMQPValue::LongUInt(number) => (*number).into(),
        AMQPValue::LongLongInt(number) => (*number).into(),
        AMQPValue::Timestamp(number) => (*number).into(),
        AMQPValue::Float(number) => (*number).into(),
        AMQPValue::Double(number) => (*number).into(),
        AMQPValue::DecimalValue(decimal) => format!("{}e-{}", decimal.value, decimal.scale).into(),
        AMQPValue::ShortString(text) => text.as_str().into(),
        AMQPValue::LongString(text) => text_or_bytes(text.as_bytes()),
        AMQPValue::ByteArray(bytes) => text_or_bytes(bytes.as_slice()),
        AMQPValue::FieldArray(items) => items.as_slice().iter().map(value).collect(),
        AMQPValue::FieldTable(fields) => table(fields).into(),
        AMQPValue::Void => Value::Null,
    }
}

fn text_or_bytes(bytes: &[u8]) -> Value {
    str::from_utf8(bytes).map_or_else(|_| bytes.into(), Value::from)
}
