//! Parses Ferret's JSON Lines format: one operation per line, in any order. `ferret judge --help` documents the format.

use std::{borrow::Cow, ops::Range};

use ferret_scenario::text::problem::suggestion;
use serde::{Deserialize, Deserializer, de::IgnoredAny};
use serde_json::Value;

use super::{
    history::{Format, History, Names, Operation, Outcome, value_to_name},
    micro_operations::mark_transactions,
    mistakes::Mistakes,
    model::{ModelKind, Verb},
    numbers,
};

const FIELDS: [&str; 10] =
    ["process", "kind", "key", "operation", "value", "result", "start", "end", "outcome", "note"];
const EXAMPLE: &str =
    r#"{"process": 1, "kind": "register", "operation": "write", "value": 3, "start": 10, "end": 25, "outcome": "ok"}"#;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'t> {
    process: Value,
    #[serde(borrow, default)]
    kind: Option<Cow<'t, str>>,
    #[serde(default, deserialize_with = "present")]
    key: Option<Value>,
    #[serde(borrow)]
    operation: Cow<'t, str>,
    #[serde(default, deserialize_with = "present")]
    value: Option<Value>,
    #[serde(default)]
    result: Option<bool>,
    start: u64,
    #[serde(default)]
    end: Option<u64>,
    #[serde(borrow)]
    outcome: Cow<'t, str>,
    #[serde(default, rename = "note")]
    _note: IgnoredAny,
}

/// Deserializes an explicit `null` as `Some`, to distinguish it from a missing field.
fn present<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(value).map(Some)
}

pub(super) fn read(text: &str, mistakes: &mut Mistakes) -> History {
    let mut history = History {
        format: Format::Jsonl,
        operations: Vec::new(),
        processes: Vec::new(),
        keys: Vec::new(),
        model: None,
        other_kinds: Vec::new(),
        skipped: 0,
    };
    let mut processes = Names::default();
    let mut keys = Keys::default();
    let mut offset = 0;
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        if mistakes.is_full() {
            break;
        }
        let span = offset..offset + line.trim_end().len();
        offset += line.len();
        if line.trim().is_empty() {
            continue;
        }
        match operation(line, span.clone(), number, &mut history, &mut processes, &mut keys) {
            Ok(operation) => history.operations.push(operation),
            Err(LineError { at, message, label, help }) => {
                let at = at.map_or(span.clone(), |at| span.start + at.start..span.start + at.end);
                mistakes.add(at, message, label, &help);
            }
        }
    }
    for span in keys.missing.into_iter().filter(|_| !keys.names.names.is_empty()) {
        if mistakes.is_full() {
            break;
        }
        let help = "give its key, or \"key\": null if it has none";
        mistakes.add(span, "this line has no `key`, and others have one", "missing key", help);
    }
    history.processes = processes.names;
    history.keys = keys.names.names;
    mark_transactions(&mut history.operations);
    history
}

/// The keys found in the lines read so far.
#[derive(Default)]
struct Keys {
    names: Names,
    /// The byte ranges of the lines without a `key` field.
    missing: Vec<Range<usize>>,
}

struct LineError {
    /// The byte range of the error within the line, or `None` for the whole line.
    at: Option<Range<usize>>,
    message: String,
    label: String,
    help: String,
}

fn operation(
    text: &str,
    span: Range<usize>,
    number: u32,
    history: &mut History,
    processes: &mut Names,
    keys: &mut Keys,
) -> Result<Operation, LineError> {
    check_numbers(text)?;
    let mut line: Line<'_> = serde_json::from_str(text).map_err(|error| diagnose(text, &error))?;
    line.key.iter_mut().chain(&mut line.value).for_each(numbers::normalize);
    let at_value = |name: &str, message: String, label: &str, help: String| LineError {
        at: field(text, name).map(|(_, value)| value),
        message,
        label: label.to_owned(),
        help,
    };
    let verb = Verb::from_name(&line.operation).ok_or_else(|| {
        let help = suggestion(&line.operation, &Verb::ALL.map(Verb::name));
        at_value("operation", format!("unknown operation `{}`", line.operation), "unknown operation", help)
    })?;
    if let Some(kind) = line.kind {
        let kind = ModelKind::from_name(&kind).ok_or_else(|| {
            let help = suggestion(&kind, &ModelKind::ALL.map(ModelKind::name));
            at_value("kind", format!("unknown kind `{kind}`"), "unknown kind", help)
        })?;
        let first = *history.model.get_or_insert(kind);
        if first != kind {
            let at = field(text, "kind").map_or(0..text.trim_end().len(), |(_, value)| value);
            history.other_kinds.push((kind, span.start + at.start..span.start + at.end));
        }
    }
    if line.result.is_some() && verb != Verb::Cas {
        let message = format!("`{}` has no result", verb.name());
        let help = "only a cas has a `result`; use the outcome `fail` for an operation that had no effect".to_owned();
        return Err(at_value("result", message, "not valid for this operation", help));
    }
    let outcome = match &*line.outcome {
        "ok" => Outcome::Ok,
        "fail" => Outcome::Failed,
        "info" | "unknown" => Outcome::Unknown,
        other => {
            let help = suggestion(other, &["ok", "fail", "info", "unknown"]);
            return Err(at_value("outcome", format!("unknown outcome `{other}`"), "unknown outcome", help));
        }
    };
    let end = match (outcome, line.end) {
        (Outcome::Unknown, _) => None,
        (Outcome::Ok, None) => {
            let message = "an operation whose outcome is ok has no end".to_owned();
            let help = "give its end, or say that its outcome is unknown".to_owned();
            return Err(at_value("outcome", message, "requires `end`", help));
        }
        (_, end) => end,
    };
    if let Some(end) = end.filter(|end| *end < line.start) {
        let message = format!("an operation ends at {end}, before it starts at {}", line.start);
        return Err(at_value("end", message, "too early", "do start and end use the same unit?".to_owned()));
    }
    let needs_value = match outcome {
        Outcome::Ok => verb.has_argument() || verb.has_result(),
        Outcome::Unknown => verb.has_argument(),
        Outcome::Failed => false,
    };
    if needs_value && line.value.is_none() {
        let (message, help) = if verb.has_result() {
            (format!("a `{}` that is ok has no value", verb.name()), "add the result, or \"value\": null for nothing")
        } else {
            (format!("a `{}` has no value", verb.name()), "add the argument, or \"value\": null for nothing")
        };
        return Err(at_value("operation", message, "missing value", help.to_owned()));
    }
    if line.key.is_none() {
        keys.missing.push(span.clone());
    }
    let key = line.key.filter(|key| !key.is_null()).map(|key| keys.names.intern(&value_to_name(&key)));
    Ok(Operation {
        process: processes.intern(&value_to_name(&line.process)),
        key,
        verb,
        value: line.value.unwrap_or_default(),
        refused: line.result == Some(false),
        start: line.start,
        end,
        outcome,
        span,
        lines: (number, number),
    })
}

/// Rejects numbers that would be rounded, because two different numbers could then compare equal.
fn check_numbers(text: &str) -> Result<(), LineError> {
    if numbers::inexact(text).is_some() {
        for (name, at) in ["process", "key", "value"].into_iter().filter_map(|name| Some((name, field(text, name)?.1)))
        {
            if let Some(number) = numbers::inexact(&text[at.clone()]) {
                return Err(LineError {
                    at: Some(at.start + number.start..at.start + number.end),
                    message: format!("`{name}`: {}", numbers::INEXACT),
                    label: "it would be rounded".to_owned(),
                    help: numbers::INEXACT_HELP.to_owned(),
                });
            }
        }
    }
    Ok(())
}

/// Converts a serde error to a user-facing error that names the field instead of the Rust type.
fn diagnose(text: &str, error: &serde_json::Error) -> LineError {
    let line_error = |at: Option<Range<usize>>, message: String, label: &str, help: String| LineError {
        at,
        message,
        label: label.to_owned(),
        help,
    };
    let example = || format!("a line looks like this: {EXAMPLE}");
    let Ok(Value::Object(object)) = serde_json::from_str::<Value>(text) else {
        let line = text.trim_end();
        let at = error.column().saturating_sub(1).min(line.len());
        let at = (0..=at).rev().find(|at| line.is_char_boundary(*at)).unwrap_or(0);
        let width = line[at..].chars().next().map_or(0, char::len_utf8);
        if line.starts_with('[') {
            let help = "take them out of their array: jq -c '.[]' FILE | ferret judge -".to_owned();
            return line_error(Some(0..1), "expected one operation per line, found an array".to_owned(), "here", help);
        }
        return line_error(Some(at..at + width), "this line is not a JSON object".to_owned(), "here", example());
    };
    if let Some(name) = object.keys().find(|name| !FIELDS.contains(&name.as_str())) {
        let at = field(text, name).map(|(key, _)| key);
        return line_error(at, format!("unknown field `{name}`"), "unknown field", suggestion(name, &FIELDS));
    }
    if let Some(name) =
        ["process", "operation", "start", "outcome"].into_iter().find(|name| !object.contains_key(*name))
    {
        return line_error(None, format!("an operation has no `{name}`"), "in this line", example());
    }
    let at = |name: &str| field(text, name).map(|(_, value)| value);
    for name in ["start", "end"] {
        if object.get(name).is_some_and(|value| !value.is_null() && !value.is_u64()) {
            let help = "use a non-negative integer in any unit, such as nanoseconds since the start".to_owned();
            return line_error(
                at(name),
                format!("`{name}` is not a valid time"),
                "expected a non-negative integer",
                help,
            );
        }
    }
    for name in ["kind", "operation", "outcome"] {
        if object.get(name).is_some_and(|value| !value.is_string()) {
            return line_error(at(name), format!("`{name}` is not a string"), "not in quotes", example());
        }
    }
    line_error(None, error.to_string(), "in this line", example())
}

/// Returns the byte ranges of a field's key and value in the text of a JSON object, or `None` if there is no such
/// field.
pub(super) fn field(object: &str, name: &str) -> Option<(Range<usize>, Range<usize>)> {
    let bytes = object.as_bytes();
    let mut depth = 0_u32;
    let mut at = 0;
    let mut key: Option<Range<usize>> = None;
    let mut begin = None;
    while at < bytes.len() {
        match bytes[at] {
            b'"' => {
                let open = at;
                at += 1;
                while at < bytes.len() && bytes[at] != b'"' {
                    at += if bytes[at] == b'\\' { 2 } else { 1 };
                }
                if depth == 1 && begin.is_none() {
                    key = Some(open..at + 1);
                }
            }
            b':' if depth == 1 && begin.is_none() => begin = Some(at + 1),
            b'{' | b'[' => depth += 1,
            end @ (b',' | b'}' | b']') => {
                if depth == 1
                    && let Some(begin) = begin.take()
                    && let Some(key) = key.clone()
                {
                    let value = object.get(begin..at)?;
                    let lead = value.len() - value.trim_start().len();
                    let named = object.get(key.clone()).and_then(|key| serde_json::from_str::<String>(key).ok());
                    if named.as_deref() == Some(name) {
                        return Some((key, begin + lead..begin + lead + value.trim().len()));
                    }
                }
                depth = depth.saturating_sub(u32::from(end != b','));
            }
            _ => {}
        }
        at += 1;
    }
    None
}
