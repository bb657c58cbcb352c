//! A builder for the TOML tables that are generated from definitions.

use std::fmt::Write;

use crate::{
    text::toml_writer::{entry, inline},
    write::{line, quoted},
};

/// The scenario tables generated from a definitions file.
#[derive(Default)]
pub(super) struct Tables {
    pub(super) queues: Vec<Table>,
    /// Ordered so that each exchange comes after the exchanges that it routes to.
    pub(super) exchanges: Vec<Table>,
    /// An error message and a label for each unsupported definition.
    pub(super) problems: Vec<(String, String)>,
    /// See [`super::left_out`].
    pub(super) left_out: Vec<String>,
}

#[derive(Default)]
pub(super) struct Table(Vec<(&'static str, String)>);

impl Table {
    pub(super) fn named(name: &str) -> Self {
        Self(vec![("name", quoted(name))])
    }

    /// Returns the number of keys.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// Adds a key whose value is written verbatim, without quotes.
    pub(super) fn put(&mut self, key: &'static str, value: impl ToString) {
        self.0.push((key, value.to_string()));
    }

    pub(super) fn put_string(&mut self, key: &'static str, value: &str) {
        self.put(key, quoted(value));
    }

    pub(super) fn to_inline(&self) -> String {
        inline(&Vec::from_iter(self.0.iter().map(|(key, value)| entry(key, value))))
    }

    /// Appends this table to `out` as a `[[list]]` section.
    pub(super) fn write(&self, list: &str, out: &mut String) {
        let _ = writeln!(out, "\n[[{list}]]");
        for (key, value) in &self.0 {
            line(out, key, value);
        }
    }
}
