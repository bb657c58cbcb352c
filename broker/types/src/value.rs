//! Arguments of declarations and bindings, and headers of messages, as far as routing compares them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A field table: its names in order.
pub type Arguments = BTreeMap<String, Value>;

/// A field's value. Integers of all widths are one kind: clients choose different ones for the same number.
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

    /// The same for all values that say the same, whatever kind of number they chose for it.
    pub fn canonical(&self) -> Self {
        if let Self::Float(bits) = self {
            let number = f64::from_bits(*bits);
            if number as i64 as f64 == number {
                return Self::Integer(number as i64);
            }
        }
        self.clone()
    }

    /// The text, if it is one.
    pub fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(bytes) => std::str::from_utf8(bytes).ok(),
            _ => None,
        }
    }

    /// What RabbitMQ calls a value of this kind.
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
