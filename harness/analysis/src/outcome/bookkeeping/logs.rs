//! Guesses whether the lines of a file come from a logging library.

use crate::outcome::Row;

const LEVELS: [&str; 9] = ["TRACE", "DEBUG", "INFO", "INFORMATION", "WARN", "WARNING", "ERROR", "FATAL", "CRITICAL"];
const LEVEL_FIELDS: [&str; 7] = ["level", "levelname", "level_name", "severity", "log.level", "LogLevel", "@l"];
const MESSAGE_FIELDS: [&str; 6] = ["msg", "message", "Message", "event", "fields", "@mt"];
/// A level follows at most a time, a process and the name of a logger.
const PIECES_BEFORE_LEVEL_MAX: usize = 32;
/// The guess is made for each difference, so it reads only this many lines.
const SAMPLE_ROWS_MAX: usize = 100;

/// The rows are in no order, so a stack trace or a table cannot be assigned to its record. Hence a quarter is enough.
pub(super) fn is_log(rows: &[Row]) -> bool {
    let is_frame = |line: &String| line.is_empty() || line.starts_with([' ', '\t']) || line.starts_with("Traceback ");
    let sample = rows.iter().step_by(rows.len().div_ceil(SAMPLE_ROWS_MAX).max(1));
    let records: Vec<&Row> = sample.filter(|row| !row.get("line").is_some_and(is_frame)).collect();
    let count = records.iter().filter(|row| is_record(row)).count();
    count > 0 && 4 * count >= records.len()
}

fn is_record(row: &Row) -> bool {
    if let Some(line) = row.get("line") {
        return is_text_record(line);
    }

    // The levels of pino and bunyan are numbers.
    let field = |name: &str| row.get(&format!("line.{name}"));
    let mut levels = LEVEL_FIELDS.into_iter().filter_map(field);
    let has_level = levels.any(|level| is_level(level) || (level.parse::<u8>().is_ok() && field("pid").is_some()));
    let has_message = |name: &&str| row.keys().any(|column| column.split('.').nth(1) == Some(name));
    has_level && MESSAGE_FIELDS.iter().any(has_message)
}

fn is_text_record(line: &str) -> bool {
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
