//! Converts AMQP field tables and message properties to and from the JSON of RabbitMQ's HTTP API.

use amq_protocol::{
    protocol::basic::AMQPProperties,
    types::{AMQPValue, FieldArray, FieldTable, parsing::parse_value},
};
use serde_json::{Map, Value as Json, json};

use super::{changes::short_string, response::ApiResponse};
use crate::routing::{Arguments, Value};

/// Converts stored `Arguments` to a JSON object.
pub(super) fn arguments(arguments: &Arguments) -> Json {
    arguments.iter().map(|(name, value)| (name.clone(), argument(value))).collect::<Map<_, _>>().into()
}

fn argument(value: &Value) -> Json {
    match value {
        Value::Void => Json::Null,
        Value::Bool(value) => json!(value),
        Value::Integer(value) => json!(value),
        Value::Text(bytes) => json!(String::from_utf8_lossy(bytes)),
        Value::Float(bits) => json!(f64::from_bits(*bits)),
        Value::Timestamp(seconds) => json!(seconds),
        Value::Other(bytes) => parse_value(bytes.as_slice()).map_or(Json::Null, |(_, value)| from_amqp(&value)),
    }
}

pub(super) fn from_table(table: &FieldTable) -> Json {
    table.inner().iter().map(|(name, value)| (name.to_string(), from_amqp(value))).collect::<Map<_, _>>().into()
}

fn from_amqp(value: &AMQPValue) -> Json {
    match value {
        AMQPValue::Boolean(value) => json!(value),
        AMQPValue::ShortShortInt(value) => json!(value),
        AMQPValue::ShortShortUInt(value) => json!(value),
        AMQPValue::ShortInt(value) => json!(value),
        AMQPValue::ShortUInt(value) => json!(value),
        AMQPValue::LongInt(value) => json!(value),
        AMQPValue::LongUInt(value) => json!(value),
        AMQPValue::LongLongInt(value) => json!(value),
        AMQPValue::Float(value) => json!(value),
        AMQPValue::Double(value) => json!(value),
        AMQPValue::ShortString(text) => json!(text.as_str()),
        AMQPValue::LongString(text) => json!(String::from_utf8_lossy(text.as_bytes())),
        AMQPValue::ByteArray(bytes) => json!(String::from_utf8_lossy(bytes.as_slice())),
        AMQPValue::Timestamp(seconds) => json!(seconds),
        AMQPValue::DecimalValue(value) => json!(f64::from(value.value) / 10f64.powi(value.scale.into())),
        AMQPValue::FieldArray(values) => values.as_slice().iter().map(from_amqp).collect(),
        AMQPValue::FieldTable(table) => from_table(table),
        AMQPValue::Void => Json::Null,
    }
}

/// Merges the fields of `more` into `object`, overwriting fields with the same name.
pub(super) fn merge(mut object: Json, more: &Json) -> Json {
    if let Some(fields) = object.as_object_mut()
        && let Some(more) = more.as_object()
    {
        fields.extend(more.clone());
    }
    object
}

/// Converts a JSON object to a field table. Any other JSON value yields an empty table.
///
/// # Errors
/// 400 if a key exceeds 255 bytes.
pub(super) fn to_table(json: &Json) -> Result<FieldTable, ApiResponse> {
    let mut table = FieldTable::default();
    for (name, value) in json.as_object().into_iter().flatten() {
        table.insert(short_string(name)?, to_amqp(value)?);
    }
    Ok(table)
}

/// Converts a JSON object to `Arguments`, the form stored in the metadata.
pub(super) fn to_arguments(json: &Json) -> Result<Arguments, ApiResponse> {
    Ok(crate::amqp::arguments(&to_table(json)?))
}

fn to_amqp(json: &Json) -> Result<AMQPValue, ApiResponse> {
    Ok(match json {
        Json::Null => AMQPValue::Void,
        Json::Bool(value) => AMQPValue::Boolean(*value),
        Json::Number(number) => {
            number.as_i64().map_or_else(|| AMQPValue::Double(number.as_f64().unwrap_or(0.0)), AMQPValue::LongLongInt)
        }
        Json::String(text) => AMQPValue::LongString(text.as_str().into()),
        Json::Array(values) => {
            AMQPValue::FieldArray(FieldArray::from(values.iter().map(to_amqp).collect::<Result<Vec<_>, _>>()?))
        }
        Json::Object(_) => AMQPValue::FieldTable(to_table(json)?),
    })
}

/// Converts message properties to JSON, omitting unset properties.
pub(super) fn from_properties(properties: &AMQPProperties) -> Json {
    let mut json = Map::new();
    let texts = [
        ("content_type", properties.content_type()),
        ("content_encoding", properties.content_encoding()),
        ("correlation_id", properties.correlation_id()),
        ("reply_to", properties.reply_to()),
        ("expiration", properties.expiration()),
        ("message_id", properties.message_id()),
        ("type", properties.kind()),
        ("user_id", properties.user_id()),
        ("app_id", properties.app_id()),
        ("cluster_id", properties.cluster_id()),
    ];
    for (name, text) in texts {
        if let Some(text) = text {
            json.insert(name.to_owned(), json!(text.as_str()));
        }
    }
    if let Some(mode) = properties.delivery_mode() {
        json.insert("delivery_mode".to_owned(), json!(mode));
    }
    if let Some(priority) = properties.priority() {
        json.insert("priority".to_owned(), json!(priority));
    }
    if let Some(timestamp) = properties.timestamp() {
        json.insert("timestamp".to_owned(), json!(timestamp));
    }
    if let Some(headers) = properties.headers() {
        json.insert("headers".to_owned(), from_table(headers));
    }
    json.into()
}

/// Converts JSON to message properties.
///
/// # Errors
/// 400 if a string property or header name exceeds 255 bytes.
pub(super) fn to_properties(json: &Json) -> Result<AMQPProperties, ApiResponse> {
    let text = |name: &str| json.get(name).and_then(Json::as_str);
    let number = |name: &str| json.get(name).and_then(Json::as_u64);
    let small = |name: &str| number(name).and_then(|number| u8::try_from(number).ok());
    let mut properties = AMQPProperties::default();
    type Set = fn(AMQPProperties, amq_protocol::types::ShortString) -> AMQPProperties;
    let texts: [(&str, Set); 10] = [
        ("content_type", AMQPProperties::with_content_type),
        ("content_encoding", AMQPProperties::with_content_encoding),
        ("correlation_id", AMQPProperties::with_correlation_id),
        ("reply_to", AMQPProperties::with_reply_to),
        ("expiration", AMQPProperties::with_expiration),
        ("message_id", AMQPProperties::with_message_id),
        ("type", AMQPProperties::with_type),
        ("user_id", AMQPProperties::with_user_id),
        ("app_id", AMQPProperties::with_app_id),
        ("cluster_id", AMQPProperties::with_cluster_id),
    ];
    for (name, set) in texts {
        if let Some(text) = text(name) {
            properties = set(properties, short_string(text)?);
        }
    }
    if let Some(mode) = small("delivery_mode") {
        properties = properties.with_delivery_mode(mode);
    }
    if let Some(priority) = small("priority") {
        properties = properties.with_priority(priority);
    }
    if let Some(timestamp) = number("timestamp") {
        properties = properties.with_timestamp(timestamp);
    }
    if let Some(headers) = json.get("headers") {
        properties = properties.with_headers(to_table(headers)?);
    }
    Ok(properties)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_and_properties_round_trip() {
        let table = json!({"a": 1, "b": "x", "c": [true, null, -2.5], "d": {"e": {}}});
        assert_eq!(to_table(&table).map(|table| from_table(&table)).ok(), Some(table));
        let properties = json!({
            "content_type": "text/plain", "delivery_mode": 2, "priority": 3, "timestamp": 1_700_000_000, "type": "t",
            "headers": {"x": 1}
        });
        assert_eq!(to_properties(&properties).map(|it| from_properties(&it)).ok(), Some(properties));
        let long = "x".repeat(256);
        assert!(to_table(&json!({ "a": [{ long.as_str(): 1 }] })).is_err(), "a name has 255 bytes at most");
        assert!(to_properties(&json!({ "message_id": long })).is_err());
    }
}
