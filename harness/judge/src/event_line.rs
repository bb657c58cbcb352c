//! Parses Jepsen's one-line event format, such as `0 :invoke :read nil`. Any whitespace separates the fields, and an
//! optional error follows them. `history.txt` in a Jepsen store directory contains only such lines.

use std::ops::Range;

use ferret_scenario::text::problem::suggestion;
use serde_json::Value;

use super::{
    edn::{Reader, SyntaxError},
    events::{Event, Events, Kind},
    history::{Format, History},
    micro_operations::is_transaction,
    mistakes::Mistakes,
    model::Verb,
};

pub(super) struct EventFields {
    pub process: String,
    pub kind: Kind,
    pub verb: Verb,
    pub value: Value,
    /// The error reported after the value, if any.
    pub error: Option<Value>,
}

/// Returns whether a line contains an event type, such as `:ok`, that does not follow a keyword. This excludes nemesis
/// events (`:nemesis :info`) and checker results (`{:type :ok …}`).
pub(super) fn looks_like_event(line: &str) -> bool {
    let words: Vec<&str> = line.split_whitespace().take(WORDS_MAX).collect();
    words.iter().enumerate().any(|(at, word)| {
        let is_kind = word.strip_prefix(':').is_some_and(|name| Kind::from_name(name).is_some());
        let keyword_before = at > 0 && words[at - 1].starts_with([':', '{']);
        is_kind && !keyword_before && words.get(at + 1).is_none_or(|next| next.starts_with(':'))
    })
}

/// The number of words at the start of a line that are searched for an event.
const WORDS_MAX: usize = 40;

/// Returns whether a line starts with a process, an event type and an operation, as lines of `history.txt` do.
pub(super) fn is_event(line: &str) -> bool {
    let mut words = line.split_whitespace();
    let process = words.next().is_some_and(|word| word.starts_with(':') || word.parse::<u64>().is_ok());
    let kind = words.next().and_then(|word| word.strip_prefix(':')).is_some_and(|name| Kind::from_name(name).is_some());
    process && kind && words.next().is_some_and(|word| word.starts_with(':'))
}

/// Reads `history.txt`.
pub(super) fn read(text: &str, mistakes: &mut Mistakes) -> History {
    let mut events = Events::default();
    let mut offset = 0;
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        if mistakes.is_full() {
            break;
        }
        let span = offset + (line.len() - line.trim_start().len())..offset + line.trim_end().len();
        offset += line.len();
        if line.trim().is_empty() {
            continue;
        }
        match parse(&text[span.clone()]) {
            Ok(Some(EventFields { process, kind, verb, value, .. })) => {
                events
                    .add(Event { process, kind, verb, value, key: None, refused: false, span, line: number }, mistakes);
            }
            Ok(None) if line.trim_start().starts_with(':') => events.skipped += 1,
            Ok(None) => {
                let help = "use a number for a client process, and a keyword such as :nemesis for any other";
                mistakes.add(span, "this line is not an event: its process is not a number", "invalid process", help);
            }
            Err((syntax_error, help)) => {
                mistakes.add(
                    span.start + syntax_error.span.start..span.start + syntax_error.span.end,
                    syntax_error.message,
                    "here",
                    &help,
                );
            }
        }
    }
    events.finish(Format::JepsenText)
}

/// Parses one event line. Returns `None` if the event is not from a client. An error includes a help text.
pub(super) fn parse(text: &str) -> Result<Option<EventFields>, (SyntaxError, String)> {
    let mut reader = Reader::new(text);
    let example = || "an event looks like this: 0 :invoke :write 3".to_owned();
    let mut next = |what: &str| -> Result<(Value, Range<usize>), (SyntaxError, String)> {
        let missing = |at: usize| (SyntaxError { span: at..at, message: format!("the {what} is missing") }, example());
        reader.peek().map_err(|syntax_error| (syntax_error, example()))?;
        let begin = reader.position();
        let value =
            reader.value().map_err(|syntax_error| (syntax_error, example()))?.ok_or_else(|| missing(text.len()))?;
        Ok((value, begin..reader.position()))
    };
    let (process, _) = next("process")?;
    if !process.is_number() {
        return Ok(None);
    }
    let (kind, kind_at) = next("type")?;
    let (verb, verb_at) = next("operation")?;
    let (value, _) = next("value")?;
    // Each test client chooses its error format, which is not always valid EDN.
    let error = next("error").ok().map(|(error, _)| error);
    let name = kind.as_str().unwrap_or_default();
    let kind = Kind::from_name(name).ok_or_else(|| {
        let message = format!("`{name}` is not an event type");
        (SyntaxError { span: kind_at, message }, suggestion(name, &Kind::NAMES))
    })?;
    let name = verb.as_str().unwrap_or_default();
    let verb = Verb::from_name(name).or(is_transaction(&value).then_some(Verb::Txn)).ok_or_else(|| {
        let message = format!("`{name}` is not a known operation");
        (SyntaxError { span: verb_at, message }, suggestion(name, &Verb::ALL.map(Verb::name)))
    })?;
    Ok(Some(EventFields { process: process.to_string(), kind, verb, value, error }))
}
