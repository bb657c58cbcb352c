//! The differences that a scenario accepts, and the data that differs after any retry.

use std::collections::BTreeSet;

use crate::{TableId, times::without_times, variation::replace_words};

/// The results and the coordination of Celery.
const CELERY_TABLES: [&str; 9] = [
    "*celery_taskmeta",
    "*celery_tasksetmeta",
    "*celery_groupmeta",
    "*django_celery_*",
    "*celery-task-meta-*",
    "*celery-taskset-meta-*",
    "*chord-unlock-*",
    "_kombu.*",
    "redbeat:*",
];
/// A column with one of these words in its name describes the handling of the work, and not its result.
const BOOKKEEPING_WORDS: [&str; 10] =
    ["attempt", "attempts", "retry", "retries", "tries", "redelivered", "elapsed", "latency", "pid", "hostname"];
const BOOKKEEPING_COLUMNS: [&str; 5] = ["last_error", "delivery_count", "delivery_tag", "duration_ms", "locked_by"];

#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// Patterns of stores, tables and columns, such as `postgres:outbox.attempts`. `*` stands for any text.
    pub ignored: Vec<String>,
    /// The same patterns, for data that may show repeated work.
    pub may_repeat: Vec<String>,
    /// The processes whose group has several. Any of them may do a piece of work.
    pub processes: BTreeSet<String>,
}

impl Rules {
    pub(crate) fn ignores_table(&self, id: &TableId) -> bool {
        CELERY_TABLES.iter().any(|pattern| matches(pattern, &id.name)) || names(&self.ignored, id, None)
    }

    pub(crate) fn ignores_column(&self, id: &TableId, column: &str) -> bool {
        names(&self.ignored, id, Some(column))
    }

    pub(crate) fn allows_repeats(&self, id: &TableId, column: Option<&str>) -> bool {
        names(&self.may_repeat, id, column)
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
    BOOKKEEPING_COLUMNS.contains(&name.as_str()) || name.split('_').any(|word| BOOKKEEPING_WORDS.contains(&word))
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

fn matches(pattern: &str, text: &str) -> bool {
    let mut parts = pattern.split('*');
    let Some(mut rest) = text.strip_prefix(parts.next().unwrap_or_default()) else { return false };
    let Some(last) = parts.next_back() else { return rest.is_empty() };
    for part in parts {
        let Some((_, after)) = rest.split_once(part) else { return false };
        rest = after;
    }
    rest.ends_with(last)
}
