//! Tables of a scenario in the making: keys and values as TOML writes them.

use std::fmt::Write;

use crate::write::quoted;

/// What definitions come to in a scenario.
#[derive(Default)]
pub(super) struct Tables {
    pub(super) queues: Vec<Table>,
    /// Each behind those that it sends messages on to.
    pub(super) exchanges: Vec<Table>,
    /// What a scenario cannot say: what it is about, and what stands there.
    pub(super) problems: Vec<(String, String)>,
}

#[derive(Default)]
pub(super) struct Table(Vec<(&'static str, String)>);

impl Table {
    pub(super) fn named(name: &str) -> Self {
        Self(vec![("name", quoted(name))])
    }

    /// How many keys it has.
    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    /// A value that is written as it is.
    pub(super) fn put(&mut self, key: &'static str, value: impl ToString) {
        self.0.push((key, value.to_string()));
    }

    pub(super) fn text(&mut self, key: &'static str, value: &str) {
        self.put(key, quoted(value));
    }

    pub(super) fn inline(&self) -> String {
        let fields: Vec<String> = self.0.iter().map(|(key, value)| format!("{key} = {value}")).collect();
        format!("{{ {} }}", fields.join(", "))
    }

    /// As an item of the list.
    pub(super) fn write(&self, list: &str, out: &mut String) {
        let _ = writeln!(out, "\n[[{list}]]");
        for (key, value) in &self.0 {
            let _ = writeln!(out, "{key} = {value}");
        }
    }
}
