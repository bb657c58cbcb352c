//! The simplified AMQP field values that routing uses for arguments and message headers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// An AMQP field table, sorted by name.
pub type Arguments = BTreeMap<String, Value>;

/// A field value. All integer widths share one variant, because clients encode the same number with different widths.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Value {
    Void,
    Bool(bool),
    Integer(i64),
    Text(Vec<u8>),
    /// The bits of a 64-bit float.
    Float(u64),
    /// Seconds since the Unix epoch.
    Timestamp(u64),
    /// Tables, arrays and decimals, in AMQP's own encoding.
    Other(Vec<u8>),
}

impl Value {
    pub fn text(text: &str) -> Self {
        Self::Text(text.as_bytes().to_vec())
    }

    /// Converts a whole-number float to an integer, so that equal numbers compare equal regardless of their type.
    pub fn canonical(&self) -> Self {
        if let Self::Float(bits) = self {
            let number = f64::from_bits(*bits);
            if number as i64 as f64 == number {
                return Self::Integer(number as i64);
            }
        }
        self.clone()
    }

    /// Returns the value as a string, if it is valid UTF-8 text.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// Returns RabbitMQ's name for the value's type.
    pub(super) fn kind(&self) -> &'static str {
        match self {
            Self::Void => "void",
            Self::Bool(_) => "bool",
            Self::Integer(_) => "long",
            Self::Text(_) => "longstr",
            Self::Float(_) => "double",
            Self::Timestamp(_) => "timestamp",
            Self::Other(_) => "table",
        }
    }

    pub fn as_integer(&self) -> Option<i64> {
        match self {
            Self::Integer(number) => Some(*number),
            _ => None,
        }
    }
}

impl std::fmt::Display for Value {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Void => f.write_str("undefined"),
            Self::Bool(value) => value.fmt(f),
            Self::Integer(value) => value.fmt(f),
            Self::Text(bytes) => f.write_str(&String::from_utf8_lossy(bytes)),
            Self::Float(bits) => f64::from_bits(*bits).fmt(f),
            Self::Timestamp(seconds) => seconds.fmt(f),
            Self::Other(_) => f.write_str("a table or an array"),
        }
    }
}
