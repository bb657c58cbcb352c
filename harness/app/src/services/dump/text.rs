//! Divides text into rows.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use ferret_analysis::outcome::Row;
use serde_json::Value;

use super::cell::{of_bytes, row};

/// Divides the text of a file, or the output of a command, into rows.
///
/// | text | a row for each | columns |
/// |---|---|---|
/// | a JSON array | element | `value` |
/// | a JSON object | leaf or array element | `field`, `value` |
/// | any other | line | `line` |
///
/// One terminated line with an object that has no nested values is JSON Lines with one record, so it is a `line`.
pub fn rows_of_text(text: &str) -> Vec<Row> {
    if text.ends_with('\n')
        && text.lines().count() == 1
        && let Ok(Value::Object(fields)) = serde_json::from_str(text)
        && !fields.values().any(|value| value.is_array() || value.is_object())
    {
        return rows_of_lines(text);
    }
    rows_of_document(text)
}

/// Like [`rows_of_text`], for text that is meant to be one JSON document.
pub(super) fn rows_of_document(text: &str) -> Vec<Row> {
    let mut rows = Vec::new();
    match serde_json::from_str(text) {
        Ok(Value::Array(elements)) => rows.extend(elements.iter().map(|element| row([("value", &plain(element))]))),
        Ok(Value::Object(fields)) => fields.iter().for_each(|(name, value)| add_leaves(name, value, &mut rows)),
        _ => return rows_of_lines(text),
    }
    rows
}

/// Returns `None` unless the text has records, and a header with distinct names.
pub(super) fn rows_of_csv(text: &str) -> Option<Vec<Row>> {
    let mut rows = Vec::new();
    for_each_csv_row(text.as_bytes(), |row| rows.push(row)).ok()?;
    (!rows.is_empty()).then_some(rows)
}

/// Returns false, and visits nothing, unless the input has a header with distinct names.
pub(super) fn for_each_csv_row(input: impl io::Read, mut visit: impl FnMut(Row)) -> io::Result<bool> {
    let mut reader = csv::ReaderBuilder::new().flexible(true).from_reader(input);
    let Ok(header) = reader.headers().cloned() else { return Ok(false) };
    let names = BTreeSet::from_iter(&header);
    if names.len() < header.len().max(2) || names.iter().any(|name| name.contains(char::is_numeric)) {
        return Ok(false);
    }

    let column = |index: usize| format!("line.{}", header.get(index).unwrap_or(&index.to_string()));
    for record in reader.byte_records() {
        visit(
            record?.iter().enumerate().map(|(index, cell)| (column(index), of_bytes(cell))).collect::<BTreeMap<_, _>>(),
        );
    }
    Ok(true)
}

pub(super) fn rows_of_lines(text: &str) -> Vec<Row> {
    text.lines().map(|line| row([("line", line)])).collect()
}

/// Returns a string without its quotes, and any other value as JSON.
pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

fn add_leaves(field: &str, value: &Value, rows: &mut Vec<Row>) {
    match value {
        Value::Object(fields) => {
            for (name, value) in fields {
                add_leaves(&format!("{field}.{name}"), value, rows);
            }
        }
        Value::Array(elements) => {
            rows.extend(elements.iter().map(|element| row([("field", field), ("value", &plain(element))])));
        }
        _ => rows.push(row([("field", field), ("value", &plain(value))])),
    }
}
