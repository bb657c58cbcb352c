//! The differences that a scenario accepts, and the data that differs after any retry.

use std::collections::BTreeSet;

use ferret_catalog::celery;
use ferret_text::internal::wildcard::matches;

use crate::{
    Difference, Kind, Outcome, Row, TableId, TableKind,
    times::without_times,
    variation::{columns_of, replace_words},
};

/// A column with one of these words in its name describes the handling of the work, and not its result.
const BOOKKEEPING_WORDS: &str = "attempt attempts retry retries tries redelivered elapsed latency took pid hostname";
const BOOKKEEPING_COLUMNS: &str = "last_error delivery_count delivery_tag consumer_tag duration_ms worker worker_id \
                                   worker_name locked_by claimed_by handled_by processed_by";
/// A table with one of these words in its name records what has happened, or each attempt.
const LOG_WORDS: &str = "log logs audit";
const ATTEMPT_WORDS: &str = "attempt attempts retries";
const TEMPORARY_WORDS: &str = "tmp temp partial staging new swp";

#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Patterns of stores, tables and columns, such as `postgres:outbox.attempts`. `*` stands for any text.
    pub ignored: Vec<String>,
    /// Patterns of the data that may show repeated work.
    pub may_repeat: Vec<String>,
    /// Whether a request may have taken effect twice, and no reference can repeat it.
    pub has_uncertain_request: bool,
    /// Whether no process has ended more often than without faults.
    pub has_no_crash: bool,
    /// The processes whose group has several. Any of them may do a piece of work.
    pub processes: BTreeSet<String>,
}

impl Rules {
    pub(crate) fn ignores_table(&self, id: &TableId) -> bool {
        celery::is_table(&id.name) || names(&self.ignored, id, None)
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
        self.ignored.iter().chain(&self.may_repeat).filter(|pattern| !is_used(pattern)).cloned().collect()
    }

    /// Hides what a fault changes in a correct system: the time of day, and the process that did the work.
    pub(crate) fn normalize(&self, text: &str) -> String {
        let text = without_times(text);
        if self.processes.is_empty() {
            return text;
        }
        replace_words(&text, |word| self.processes.contains(word).then_some("a process"))
    }
}

pub(crate) fn is_bookkeeping(column: &str) -> bool {
    let name = snake_case(column);
    BOOKKEEPING_COLUMNS.split(' ').any(|known| known == name) || has_word(&name, BOOKKEEPING_WORDS)
}

/// Returns whether a correct system may have the difference after a retry or a crash. `usual` are the table's rows.
pub(crate) fn is_trace_of_retry(difference: &Difference, usual: &[Row], rules: &Rules) -> bool {
    let name = &difference.table.name;
    match (difference.table_kind, difference.kind) {
        (TableKind::Log, _) => true,
        // A cache may lack an entry.
        (TableKind::ExpiringKeys, Kind::Missing | Kind::Repeated) => true,
        // A log that has the same entry twice may show repeated work.
        (TableKind::Rows | TableKind::Keys, Kind::Extra) if has_word(&snake_case(name), LOG_WORDS) => true,
        (TableKind::Rows, Kind::Extra | Kind::Repeated) => has_word(&snake_case(name), ATTEMPT_WORDS),
        // A crash leaves the file that was about to be renamed.
        (TableKind::Files, Kind::Extra) if usual.is_empty() => {
            let path = difference.row().get("path").unwrap_or(name);
            let is_hidden = path.rsplit('/').next().is_some_and(|file| file.starts_with('.'));
            let has_random_part = path.split(|c: char| !c.is_alphanumeric()).any(is_random_suffix);
            (is_hidden && !rules.has_no_crash) || has_random_part || has_word(path, TEMPORARY_WORDS)
        }
        _ => false,
    }
}

fn is_random_suffix(word: &str) -> bool {
    word.len() >= 8 && word.matches(char::is_numeric).count() >= 3
}

fn has_word(name: &str, words: &str) -> bool {
    name.split(|c: char| !c.is_alphanumeric()).any(|own| words.split(' ').any(|word| word == own))
}

/// Returns `order_id` for `body.orderId`.
pub(crate) fn snake_case(column: &str) -> String {
    let mut name = String::new();
    let mut is_after_lowercase = false;
    for c in column.rsplit('.').next().unwrap_or(column).chars() {
        if c.is_uppercase() && is_after_lowercase {
            name.push('_');
        }
        name.push(if c == '-' { '_' } else { c.to_ascii_lowercase() });
        is_after_lowercase = c.is_lowercase();
    }
    name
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
