//! Collects the tables of all stores.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt, mem,
};

use ferret_scenario::text::wildcard::matches;
use serde_json::Value;

use crate::outcome::{Extent, Gap, Part, Row, Table, TableKind};

/// The commands that have opened a file which was written after the timeline began, with the names of the first such
/// files.
pub type FileWriters = BTreeMap<BTreeSet<String>, BTreeSet<String>>;

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub tables: BTreeMap<TableId, Table>,
    pub gaps: BTreeSet<Gap>,
    /// The servers and stubs that were asked for their data.
    pub servers: BTreeSet<String>,
    pub period: Period,
    /// The names of the scenario's checks that have failed.
    pub failed_checks: BTreeSet<String>,
    /// How often the processes have printed each line, without its digits. `None` if they have printed too many.
    pub output: Option<BTreeMap<String, usize>>,
}

/// The Unix times, in seconds, between which the processes have run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Period {
    pub began: f64,
    pub ended: f64,
}

/// It displays as a scenario names the table: `postgres:accounts`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TableId {
    pub store: String,
    pub name: String,
}

impl Outcome {
    /// `mask` replaces the secrets in a name. The values keep theirs, because two that differ would get the same mask.
    pub fn add(&mut self, part: Part, mask: &dyn Fn(&str) -> String) {
        let mut table = match part {
            Part::Table(table) => table,
            Part::Gap(gap) => {
                self.gaps.insert(Gap { reason: mask(&gap.reason), ..gap });
                return;
            }
        };

        let mut rows = mem::take(&mut table.rows);
        // A large table has a hash for each of its rows, so they must stay apart.
        if matches!(table.kind, TableKind::Keys | TableKind::Files) && table.extent == Extent::Whole {
            rows = as_records(rows);
            table.key.retain(|column| rows.iter().any(|row| row.contains_key(column)));
        }

        let id = TableId { store: table.store.clone(), name: mask(&table.name) };
        let known = self.tables.entry(id).or_insert(table);
        for row in rows {
            let mut flat = flattened(row);
            // The masks use NUL for their placeholders.
            flat.values_mut().for_each(|text| *text = text.replace('\0', "␀"));
            known.rows.push(flat);
        }
    }

    pub(crate) fn rows(&self, id: &TableId) -> &[Row] {
        self.tables.get(id).map_or(&[], |table| &table.rows)
    }

    /// Returns the time from the start of the processes to the last write of the table, or to the end of the run.
    pub(crate) fn writing_seconds(&self, id: &TableId) -> f64 {
        let Period { began, ended } = self.period;
        let last_write = self.tables.get(id).and_then(|table| table.written_until).unwrap_or(ended);
        (last_write.min(ended) - began).max(0.0)
    }

    /// Returns whether the table may have rows although none was read.
    pub(crate) fn lacks(&self, id: &TableId) -> bool {
        let covers = |gap: &Gap| gap.store == id.store && gap.table.as_ref().is_none_or(|name| matches(name, &id.name));
        !self.tables.contains_key(id) && self.gaps.iter().any(covers)
    }
}

impl fmt::Display for TableId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.store, self.name)
    }
}

/// Makes each field of a JSON object a column, such as `body.amount`.
pub fn flattened(row: Row) -> Row {
    let mut flat = Row::new();
    for (column, text) in row {
        add_cell(&mut flat, column, text);
    }
    flat
}

/// Joins the named fields of each hash or document into one row, so that a field can vary or be ignored like a column.
fn as_records(rows: Vec<Row>) -> Vec<Row> {
    let mut result = Vec::new();
    let mut fields: BTreeMap<(Row, String), Vec<Row>> = BTreeMap::new();
    for row in rows {
        let mut owner = row.clone();
        match owner.remove("field").zip(owner.remove("value")) {
            Some((field, _)) if is_field_name(&field) => fields.entry((owner, field)).or_default().push(row),
            _ => result.push(row),
        }
    }

    let mut records: BTreeMap<Row, Row> = BTreeMap::new();
    for ((owner, field), rows) in fields {
        if let [row] = &rows[..] {
            records.entry(owner.clone()).or_insert(owner).insert(format!("value.{field}"), row["value"].clone());
        } else {
            // They are the elements of an array.
            result.extend(rows);
        }
    }
    result.extend(records.into_values());
    result
}

/// `sha256` and `orderId` are names. `order-3` and a random text are ids.
fn is_field_name(text: &str) -> bool {
    let stem = text.trim_end_matches(char::is_numeric);
    stem.ends_with(char::is_alphabetic) && !stem.contains(char::is_numeric) && text.len() - stem.len() <= 3
}

fn add_cell(row: &mut Row, column: String, text: String) {
    if text.starts_with('{')
        && let Ok(object @ Value::Object(_)) = serde_json::from_str(&text)
    {
        add_value(row, column, object);
    } else {
        row.insert(column, text);
    }
}

fn add_value(row: &mut Row, column: String, mut value: Value) {
    // An object whose keys are ids or times is one value.
    let is_name = |key: &String| key.bytes().filter(u8::is_ascii_digit).count() <= 2;
    match value {
        Value::Null => {}
        Value::String(text) => add_cell(row, column, text),
        Value::Object(fields) if !fields.is_empty() && fields.keys().all(is_name) => {
            fields.into_iter().for_each(|(key, field)| add_value(row, format!("{column}.{key}"), field));
        }
        _ => {
            value.sort_all_objects();
            row.insert(column, value.to_string());
        }
    }
}
