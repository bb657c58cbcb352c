//! Parses Jepsen histories in EDN or JSON. Each event is a map, and the maps are in one vector or concatenated.
//!
//! `:type` is `:invoke`, `:ok`, `:fail` (no effect) or `:info` (unknown outcome). `:f` is the operation, `:value` its
//! argument or result, and `:process` a number. Events whose process is a keyword (the nemesis) are skipped and
//! counted. [`jepsen_json`](super::jepsen_json) extracts the maps from JSON. <https://github.com/jepsen-io/history>
//! describes the structure.
//!
//! The maps with a `:key` in Porcupine's test data have the same structure, except that a missing value reads as `""`.

use std::ops::Range;

use ferret_scenario::text::problem::suggestion;
use serde_json::Value;

use super::{
    edn::{Entries, Reader, SyntaxError},
    events::{Event, Events, Kind},
    history::{Format, History},
    micro_operations::is_transaction,
    mistakes::Mistakes,
    model::Verb,
};

pub(super) fn read(text: &str, format: Format, mistakes: &mut Mistakes) -> History {
    let mut events = Events::default();
    let mut reader = Reader::new(text);
    if let Err(SyntaxError { span, message }) = read_maps(text, &mut reader, &mut events, mistakes) {
        mistakes.add(span, message, "here", "a history is a sequence of maps, such as {:type :invoke, :f :read, …}");
    }
    events.finish(format)
}

fn read_maps(
    text: &str,
    reader: &mut Reader<'_>,
    events: &mut Events,
    mistakes: &mut Mistakes,
) -> Result<(), SyntaxError> {
    let opened = match reader.peek()? {
        Some(open @ ('[' | '(')) => {
            reader.skip(open);
            Some((reader.position() - 1, if open == '[' { ']' } else { ')' }))
        }
        _ => None,
    };
    let mut line = 1;
    let mut counted = 0;
    while !mistakes.is_full() {
        match (reader.peek()?, opened) {
            (None, None) => break,
            (None, Some((open, _))) => {
                return Err(SyntaxError { span: open..open + 1, message: "this is never closed".to_owned() });
            }
            (Some(next), Some((_, close))) if next == close => {
                reader.skip(next);
                match reader.peek()? {
                    None => break,
                    Some(more) => {
                        let at = reader.position();
                        let message = "unexpected text after the end of the history".to_owned();
                        return Err(SyntaxError { span: at..at + more.len_utf8(), message });
                    }
                }
            }
            _ => {}
        }
        let begin = reader.position();
        line += text[counted..begin].matches('\n').count() as u32;
        counted = begin;
        let Some(entries) = reader.map()? else { break };
        let span = begin..reader.position();
        match event(text, entries, span.clone(), line, Syntax::Edn) {
            Ok(Some(event)) => events.add(event, mistakes),
            Ok(None) => events.skipped += 1,
            Err(EventError { at, message, label, help }) => {
                let at = at.map_or(span, |at| at);
                mistakes.add(at, message, label, &help);
            }
        }
    }
    Ok(())
}

pub(super) struct EventError {
    /// The byte range of the error, or `None` for the whole event.
    pub at: Option<Range<usize>>,
    pub message: String,
    pub label: &'static str,
    pub help: String,
}

/// The syntax of the keys and keywords in an event map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Syntax {
    Edn,
    Json,
}

impl Syntax {
    /// Formats a field and an example value in this syntax: `:f :read` or `"f": "read"`.
    fn field(self, name: &str, value: &str) -> String {
        match self {
            Self::Edn => format!(":{name} {value}"),
            Self::Json => format!(
                "\"{name}\": {}",
                value.strip_prefix(':').map_or(value.to_owned(), |word| format!("\"{word}\""))
            ),
        }
    }

    /// Returns the name of an event's process, or `None` if it is not a client. `raw` is the source text of the field's
    /// value.
    fn process(self, process: &Value, raw: &str) -> Result<Option<String>, ()> {
        match (self, process) {
            (_, Value::Number(number)) => Ok(Some(number.to_string())),
            (Self::Edn, _) if raw.starts_with(':') => Ok(None),
            // JSON has no keywords, so non-client processes are recognized by name.
            (Self::Json, Value::String(name)) if name.starts_with(':') || name == "nemesis" => Ok(None),
            (Self::Json, Value::String(name)) if !name.is_empty() => Ok(Some(name.clone())),
            _ => Err(()),
        }
    }
}

/// Builds an event from the entries of a map. Returns `None` for a nemesis event.
pub(super) fn event(
    text: &str,
    entries: Entries,
    span: Range<usize>,
    line: u32,
    syntax: Syntax,
) -> Result<Option<Event>, EventError> {
    let mut process = None;
    let mut kind = None;
    let mut verb = None;
    let mut value = None;
    let mut key = None;
    for (name, given, at) in entries {
        match name.as_str() {
            "process" => process = Some((given, at)),
            "type" => kind = Some((given, at)),
            "f" => verb = Some((given, at)),
            "value" => value = Some(given),
            "key" => key = Some(given),
            _ => {}
        }
    }
    let missing = |name: &str, example: &str| EventError {
        at: None,
        message: format!("an event has no {}", syntax.field(name, "").trim_end_matches([':', ' '])),
        label: "in this map",
        help: format!("such as {}", syntax.field(name, example)),
    };
    let (process, process_at) = process.ok_or_else(|| missing("process", "0"))?;
    let process = match syntax.process(&process, &text[process_at.clone()]) {
        Ok(Some(process)) => process,
        Ok(None) => return Ok(None),
        Err(()) => {
            return Err(EventError {
                at: Some(process_at),
                message: "the :process of an event is not a number".to_owned(),
                label: "invalid process",
                help: "use a number for a client process, and a keyword such as :nemesis for any other".to_owned(),
            });
        }
    };
    let (kind, kind_at) = kind.ok_or_else(|| missing("type", ":invoke"))?;
    let (verb, verb_at) = verb.ok_or_else(|| missing("f", ":read"))?;
    let word = |value: &Value| value.as_str().unwrap_or_default().trim_start_matches(':').to_owned();
    let kind = Kind::from_name(&word(&kind)).ok_or_else(|| EventError {
        at: Some(kind_at),
        message: format!("an event has an unknown {}", syntax.field("type", "").trim_end_matches([':', ' '])),
        label: "unknown type",
        help: suggestion(&word(&kind), &Kind::NAMES),
    })?;
    let is_transaction = value.as_ref().is_some_and(is_transaction);
    let verb = Verb::from_name(&word(&verb)).or(is_transaction.then_some(Verb::Txn)).ok_or_else(|| EventError {
        at: Some(verb_at),
        message: format!("an event has an unknown {}", syntax.field("f", "").trim_end_matches([':', ' '])),
        label: "unknown operation",
        help: suggestion(&word(&verb), &Verb::ALL.map(Verb::name)),
    })?;
    // A completed read must have a value, with nil for an empty result. The invocation of a read needs no value.
    let needs_result = kind == Kind::Ok && verb.has_result();
    if needs_result && value.is_none() {
        let nothing = if syntax == Syntax::Edn { "nil, for an empty result" } else { "null, for an empty result" };
        return Err(missing("value", nothing));
    }
    let needs_argument = kind == Kind::Invoke && verb.has_argument();
    if needs_argument && value.is_none() {
        return Err(missing("value", "1"));
    }
    let value = value.unwrap_or(Value::Null);
    Ok(Some(Event { process, kind, verb, value, key, refused: false, span, line }))
}
