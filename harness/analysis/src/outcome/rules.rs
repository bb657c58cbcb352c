//! The differences that a scenario accepts.

use std::{borrow::Cow, collections::BTreeSet};

use ferret_scenario::{catalog::celery, text::wildcard::matches};

use crate::outcome::{Outcome, Row, TableId, bookkeeping};

/// Stands for the name of any replica. A cell contains no NUL.
const REPLICA: &str = "\0replica";

#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Whether a difference counts even if it looks like bookkeeping.
    pub is_exact: bool,
    /// Patterns of stores, tables and columns, such as `postgres:outbox.attempts`. `*` stands for any text.
    pub ignored: Vec<String>,
    /// Patterns of the data that may show repeated work.
    pub may_repeat: Vec<String>,
    /// The processes of which the scenario has several. Any of them may do a piece of work.
    pub replicas: BTreeSet<String>,
}

impl Rules {
    pub fn ignores_table(&self, id: &TableId) -> bool {
        names(&self.ignored, id, None)
    }

    /// Returns whether a difference in the column can fail a run.
    pub fn counts_column(&self, id: &TableId, column: &str) -> bool {
        !self.ignores_column(id, column) && (self.is_exact || !bookkeeping::is_column(column))
    }

    pub(crate) fn ignores_column(&self, id: &TableId, column: &str) -> bool {
        names(&self.ignored, id, Some(column))
    }

    pub(crate) fn allows_repeats(&self, id: &TableId, column: Option<&str>) -> bool {
        names(&self.may_repeat, id, column)
    }

    /// Returns the patterns that name no data of these outcomes.
    pub(crate) fn unused(&self, outcomes: [&Outcome; 2]) -> Vec<String> {
        let is_used = |pattern: &String| {
            let patterns = std::slice::from_ref(pattern);
            outcomes.iter().flat_map(|outcome| &outcome.tables).any(|(id, table)| {
                names(patterns, id, None) || columns_of(&table.rows).iter().any(|it| names(patterns, id, Some(it)))
            })
        };
        // `ferret init` writes these without knowing which stores Celery uses.
        let own = self.ignored.iter().chain(&self.may_repeat).filter(|it| !celery::IGNORED_DATA.contains(&it.as_str()));
        own.filter(|pattern| !is_used(pattern)).cloned().collect()
    }

    pub(crate) fn without_replicas<'a>(&self, text: &'a str) -> Cow<'a, str> {
        let mut text = Cow::Borrowed(text);
        // `worker-2` comes before `worker`, with which it begins.
        for name in self.replicas.iter().rev() {
            if text.contains(name) {
                text = Cow::Owned(replace_name(&text, name));
            }
        }
        text
    }
}

pub(crate) fn columns_of<'a>(rows: impl IntoIterator<Item = &'a Row>) -> BTreeSet<&'a str> {
    rows.into_iter().flat_map(Row::keys).map(String::as_str).collect::<BTreeSet<_>>()
}

fn replace_name(text: &str, name: &str) -> String {
    let mut result = String::new();
    let mut end = 0;
    for (start, _) in text.match_indices(name) {
        let is_in_word = text[..start].ends_with(char::is_alphanumeric)
            || text[start + name.len()..].starts_with(char::is_alphanumeric);
        if !is_in_word {
            result += &text[end..start];
            result += REPLICA;
            end = start + name.len();
        }
    }
    result + &text[end..]
}

/// Returns whether a pattern names the store, the table, the column, or a JSON column that has this one as a field.
fn names(patterns: &[String], id: &TableId, column: Option<&str>) -> bool {
    patterns.iter().any(|pattern| {
        let mut name = id.to_string();
        let mut is_named = matches(pattern, &id.store) || matches(pattern, &name);
        for part in column.into_iter().flat_map(|column| column.split('.')) {
            name = format!("{name}.{part}");
            is_named |= matches(pattern, &name);
        }
        is_named
    })
}
