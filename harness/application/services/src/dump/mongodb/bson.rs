//! Converts between BSON and plain JSON.
//!
//! Decoding drops the types: an ObjectId becomes hex, and a date its ISO form. Encoding covers only the reader's own
//! commands.

use chrono::{DateTime, SecondsFormat};
use serde_json::{Map, Value};

use crate::dump::{ReadError, cell, fields::Fields};

/// MongoDB stores at most 180 levels.
const NESTING_MAX: usize = 200;

const DOUBLE: u8 = 0x01;
const STRING: u8 = 0x02;
const DOCUMENT: u8 = 0x03;
const ARRAY: u8 = 0x04;
const BINARY: u8 = 0x05;
const UNDEFINED: u8 = 0x06;
const OBJECT_ID: u8 = 0x07;
const BOOLEAN: u8 = 0x08;
const DATE: u8 = 0x09;
const NULL: u8 = 0x0a;
const REGEX: u8 = 0x0b;
const CODE: u8 = 0x0d;
const SYMBOL: u8 = 0x0e;
const INT32: u8 = 0x10;
const TIMESTAMP: u8 = 0x11;
const INT64: u8 = 0x12;
const DECIMAL: u8 = 0x13;
const MAX_KEY: u8 = 0x7f;
const MIN_KEY: u8 = 0xff;

pub(in crate::dump) fn decode(bytes: &[u8]) -> Result<Value, ReadError> {
    take_value(DOCUMENT, &mut Fields(bytes), 0)
}

/// Encodes a document whose fields keep their order. Each number is an integer. `{"$date": MILLISECONDS}` is a date,
/// and `{"$timestamp": SECONDS}` is a position in the oplog.
pub(in crate::dump) fn encode(fields: &[(&str, Value)]) -> Vec<u8> {
    document(fields.iter().map(|(name, value)| element(name, value)).collect())
}

fn document(elements: Vec<Vec<u8>>) -> Vec<u8> {
    let body = elements.concat();
    [&(body.len() as u32 + 5).to_le_bytes()[..], &body, &[0]].concat()
}

fn element(name: &str, value: &Value) -> Vec<u8> {
    let (kind, bytes) = match value {
        Value::Null => (NULL, Vec::new()),
        Value::Bool(flag) => (BOOLEAN, vec![u8::from(*flag)]),
        Value::Number(number) => {
            // The server wants 32 bits for the id of a login, and 64 bits for the id of a cursor.
            let number = number.as_i64().unwrap_or_default();
            match i32::try_from(number) {
                Ok(small) if name != "getMore" => (INT32, small.to_le_bytes().to_vec()),
                _ => (INT64, number.to_le_bytes().to_vec()),
            }
        }
        Value::String(text) => (STRING, [&(text.len() as u32 + 1).to_le_bytes(), text.as_bytes(), &[0]].concat()),
        Value::Array(items) => {
            (ARRAY, document(items.iter().enumerate().map(|(index, item)| element(&index.to_string(), item)).collect()))
        }
        Value::Object(fields) => match (value["$date"].as_i64(), value["$timestamp"].as_i64()) {
            (Some(milliseconds), _) => (DATE, milliseconds.to_le_bytes().to_vec()),
            (_, Some(seconds)) => (TIMESTAMP, (seconds << 32).to_le_bytes().to_vec()),
            _ => (DOCUMENT, document(fields.iter().map(|(name, value)| element(name, value)).collect())),
        },
    };
    [&[kind], name.as_bytes(), &[0], &bytes].concat()
}

fn take_value(kind: u8, fields: &mut Fields, depth: usize) -> Result<Value, ReadError> {
    Ok(match kind {
        DOCUMENT => Map::from_iter(take_elements(fields, depth)?).into(),
        ARRAY => take_elements(fields, depth)?.into_iter().map(|(_, value)| value).collect(),
        STRING | CODE | SYMBOL => {
            let length = u32::from_le_bytes(fields.array()?);
            cell::of_bytes(fields.bytes(length as usize)?.strip_suffix(&[0]).ok_or(ReadError::Malformed)?).into()
        }
        BINARY => {
            let length = u32::from_le_bytes(fields.array()?);
            let subtype = fields.byte()?;
            binary(subtype, fields.bytes(length as usize)?).into()
        }
        DOUBLE => double(f64::from_le_bytes(fields.array()?)),
        INT32 => i32::from_le_bytes(fields.array()?).into(),
        INT64 => i64::from_le_bytes(fields.array()?).into(),
        DECIMAL => decimal(u128::from_le_bytes(fields.array()?)).into(),
        OBJECT_ID => cell::hex(fields.bytes(12)?).into(),
        BOOLEAN => (fields.byte()? != 0).into(),
        DATE => date(i64::from_le_bytes(fields.array()?)),
        TIMESTAMP => date((i64::from_le_bytes(fields.array()?) >> 32) * 1000),
        REGEX => format!("/{}/{}", fields.c_string()?, fields.c_string()?).into(),
        NULL | UNDEFINED => Value::Null,
        MIN_KEY => "MinKey".into(),
        MAX_KEY => "MaxKey".into(),
        _ => return Err(ReadError::Unsupported(format!("the BSON type {kind}"))),
    })
}

fn take_elements(fields: &mut Fields, depth: usize) -> Result<Vec<(String, Value)>, ReadError> {
    if depth > NESTING_MAX {
        return Err(ReadError::Malformed);
    }

    let _length = fields.bytes(4)?;
    let mut elements = Vec::new();
    while let kind @ 1.. = fields.byte()? {
        elements.push((fields.c_string()?, take_value(kind, fields, depth + 1)?));
    }
    Ok(elements)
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

/// Formats IEEE 754's decimal128: a sign, 14 bits of a biased exponent, and 113 bits of a coefficient.
fn decimal(bits: u128) -> String {
    let sign = if bits >> 127 == 1 { "-" } else { "" };
    match (bits >> 122) & 0b11111 {
        0b11111 => return "NaN".to_owned(),
        0b11110 => return format!("{sign}inf"),
        _ => {}
    }

    let exponent = ((bits >> 113) & 0x3fff) as i32 - 6176;
    let coefficient = bits & ((1 << 113) - 1);
    match exponent {
        0 => format!("{sign}{coefficient}"),
        -34..0 => {
            let places = exponent.unsigned_abs() as usize;
            let unit = 10_u128.pow(exponent.unsigned_abs());
            format!("{sign}{}.{:0places$}", coefficient / unit, coefficient % unit)
        }
        _ => format!("{sign}{coefficient}e{exponent}"),
    }
}
