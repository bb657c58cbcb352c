//! Turns BSON into plain JSON. That drops the types: an ObjectId becomes hex, and a date its ISO form.

use bson::{Bson, Document, RawDocument, Utf8Lossy};
use chrono::{DateTime, SecondsFormat};
use serde_json::Value;

use crate::services::dump::{ReadError, cell};

pub(in crate::services::dump) fn decode(bytes: &[u8]) -> Result<Value, ReadError> {
    let document = RawDocument::from_bytes(bytes).and_then(Utf8Lossy::<Document>::try_from);
    Ok(value_of(document.map_err(|_| ReadError::Malformed)?.0.into()))
}

fn value_of(value: Bson) -> Value {
    match value {
        Bson::Document(fields) => fields.into_iter().map(|(name, value)| (name, value_of(value))).collect(),
        Bson::Array(items) => items.into_iter().map(value_of).collect(),
        Bson::String(text) | Bson::JavaScriptCode(text) | Bson::Symbol(text) => cell::of_bytes(text.as_bytes()).into(),
        Bson::Binary(value) => binary(value.subtype.into(), &value.bytes).into(),
        Bson::Double(number) => double(number),
        Bson::Int32(number) => number.into(),
        Bson::Int64(number) => number.into(),
        Bson::Boolean(flag) => flag.into(),
        Bson::ObjectId(id) => id.to_hex().into(),
        Bson::DateTime(time) => date(time.timestamp_millis()),
        Bson::Timestamp(position) => date(i64::from(position.time) * 1000),
        Bson::Null | Bson::Undefined => Value::Null,
        other => other.to_string().into(),
    }
}

/// MongoDB treats 2 and 2.0 as equal. JSON has no infinity and no NaN.
fn double(number: f64) -> Value {
    if number as i64 as f64 == number {
        (number as i64).into()
    } else if number.is_finite() {
        number.into()
    } else {
        number.to_string().into()
    }
}

fn binary(subtype: u8, bytes: &[u8]) -> String {
    let is_uuid = matches!(subtype, 3 | 4) && bytes.len() == 16;
    if !is_uuid {
        return cell::of_bytes(bytes);
    }
    [0..4, 4..6, 6..8, 8..10, 10..16].map(|group| cell::hex(&bytes[group])).join("-")
}

fn date(milliseconds: i64) -> Value {
    match DateTime::from_timestamp_millis(milliseconds) {
        Some(time) => time.to_rfc3339_opts(SecondsFormat::Millis, true).into(),
        None => milliseconds.into(),
    }
}
