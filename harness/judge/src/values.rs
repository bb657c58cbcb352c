//! Interns JSON values: equal values get the same id.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::Value;

#[derive(Default)]
pub(super) struct Values {
    integers: BTreeMap<i64, u32>,
    /// The ids of non-integer values, keyed by their canonical JSON text (object keys sorted).
    others: BTreeMap<String, u32>,
    values: Vec<Value>,
}

impl Values {
    pub fn intern(&mut self, value: &Value) -> u32 {
        let next = self.values.len() as u32;
        let number = match value.as_i64() {
            Some(integer) => *self.integers.entry(integer).or_insert(next),
            None => *self.others.entry(value.to_string()).or_insert(next),
        };
        if number == next {
            self.values.push(value.clone());
        }
        number
    }

    pub fn value(&self, number: u32) -> &Value {
        &self.values[number as usize]
    }

    /// Returns a value as a string, for use in appends. `null` is the empty string.
    pub fn text(&self, number: u32) -> Cow<'_, str> {
        match self.value(number) {
            Value::Null => "".into(),
            Value::String(text) => text.into(),
            other => other.to_string().into(),
        }
    }
}
