//! Divides text into rows, and recognizes the lines of a log.

use ferret_outcome::Row;
use serde_json::Value;

use super::cell::row;

const LEVELS: [&str; 9] = ["TRACE", "DEBUG", "INFO", "INFORMATION", "WARN", "WARNING", "ERROR", "FATAL", "CRITICAL"];
const LEVEL_FIELDS: [&str; 7] = ["level", "levelname", "level_name", "severity", "log.level", "LogLevel", "@l"];
const MESSAGE_FIELDS: [&str; 6] = ["msg", "message", "Message", "event", "fields", "@mt"];
/// A level follows at most a time, a process and the name of a logger.
const PIECES_BEFORE_LEVEL_MAX: usize = 32;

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
    let mut reader = csv::ReaderBuilder::new().flexible(true).from_reader(text.as_bytes());
    let header = reader.headers().ok()?.clone();
    let names = std::collections::BTreeSet::from_iter(&header);
    if names.len() < header.len().max(2) || names.iter().any(|name| name.contains(char::is_numeric)) {
        return None;
    }

    let column = |index: usize| format!("line.{}", header.get(index).unwrap_or(&index.to_string()));
    let mut rows = Vec::new();
    for record in reader.records() {
        rows.push(record.ok()?.iter().enumerate().map(|(index, cell)| (column(index), cell.to_owned())).collect());
    }
    (!rows.is_empty()).then_some(rows)
}

pub(super) fn rows_of_lines(text: &str) -> Vec<Row> {
    text.lines().map(|line| row([("line", line)])).collect()
}

/// Returns a string without its quotes, and any other value as JSON.
pub(super) fn plain(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Returns whether most records look like those of a logging library. A stack trace is part of the record before it.
pub(super) fn is_log<'a>(lines: impl Iterator<Item = &'a str>) -> bool {
    let mut log_records = 0;
    let mut other_records = 0;
    let mut follows_frame = false;
    // A record whose message begins on the next line, such as a table, lasts until the next record.
    let mut is_in_message = false;
    for line in lines {
        let is_frame = line.is_empty() || line.starts_with([' ', '\t']) || line.starts_with("Traceback ");
        let is_exception = follows_frame && log_records > 0;
        if is_log_record(line) {
            log_records += 1;
            is_in_message = line.trim_end().ends_with(" -");
        } else if !is_frame && !is_exception && !is_in_message {
            other_records += 1;
        }
        follows_frame = is_frame;
    }
    log_records > other_records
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

fn is_log_record(line: &str) -> bool {
    if let Ok(Value::Object(fields)) = serde_json::from_str(line) {
        // The levels of pino and bunyan are numbers.
        let mut levels = LEVEL_FIELDS.iter().filter_map(|name| fields.get(*name));
        let has_level = levels.any(|level| level.as_str().map_or(fields.contains_key("pid"), is_level));
        return has_level && MESSAGE_FIELDS.iter().any(|name| fields.contains_key(*name));
    }
    if line.contains("] \"") && line.contains(" HTTP/") {
        return true;
    }

    // In a record of data, such as `17,ERROR` or `17 ERROR`, the word is a status: no message follows it.
    let mut rest = line;
    for piece in line.split_inclusive(|character: char| !character.is_alphanumeric()).take(PIECES_BEFORE_LEVEL_MAX) {
        let before = &line[..line.len() - rest.len()];
        rest = &rest[piece.len()..];
        let word = piece.trim_end_matches([' ', '\t', ':', ']', '/', '|']);
        let is_marked = piece.ends_with([':', ']']) || before.ends_with('[') || before.ends_with("level=");
        if !rest.is_empty() && (LEVELS.contains(&word) || (is_marked && is_level(word))) {
            return true;
        }
    }
    false
}

fn is_level(word: &str) -> bool {
    LEVELS.iter().any(|level| level.eq_ignore_ascii_case(word))
}
