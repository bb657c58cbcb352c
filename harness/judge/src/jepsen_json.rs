//! Parses Jepsen events in JSON, such as `{"process": 0, "type": "invoke", "f": "write", "value": 1}`. The objects are
//! concatenated (as in JSON Lines) or in one array. [`jepsen`](super::jepsen) interprets them in the same way as EDN
//! events.

use std::ops::Range;

use serde_json::{Deserializer, Map, Value};

use super::{
    edn::Entries,
    events::Events,
    history::{Format, History},
    jepsen::{self, EventError, Syntax},
    jsonl::field,
    mistakes::Mistakes,
    numbers,
};

const EXAMPLE: &str = r#"an event looks like this: {"process": 0, "type": "invoke", "f": "write", "value": 1}"#;

pub(super) fn read(text: &str, mistakes: &mut Mistakes) -> History {
    let mut events = Events::default();
    if let Err((span, message)) = read_objects(text, &mut events, mistakes) {
        mistakes.add(span, message, "here", EXAMPLE);
    }
    events.finish(Format::JepsenJson)
}

fn read_objects(text: &str, events: &mut Events, mistakes: &mut Mistakes) -> Result<(), (Range<usize>, String)> {
    let skip = |at: usize, also: char| {
        text.len() - text[at..].trim_start_matches(|c: char| c.is_whitespace() || c == also).len()
    };
    let begin = skip(0, ' ');
    let is_array = text[begin..].starts_with('[');
    let mut at = begin + usize::from(is_array);
    let mut line = 1;
    let mut counted = 0;
    while !mistakes.is_full() {
        at = skip(at, if is_array { ',' } else { ' ' });
        match text[at..].chars().next() {
            None if is_array => return Err((begin..begin + 1, "this is never closed".to_owned())),
            None => break,
            Some(']') if is_array => match text[at + 1..].trim_start() {
                "" => break,
                rest => {
                    let more = text.len() - rest.len();
                    return Err((more..more + 1, "unexpected text after the end of the history".to_owned()));
                }
            },
            Some(_) => {}
        }
        line += text[counted..at].matches('\n').count() as u32;
        counted = at;
        let mut objects = Deserializer::from_str(&text[at..]).into_iter::<Map<String, Value>>();
        let object = match objects.next() {
            Some(Ok(object)) => object,
            Some(Err(error)) => {
                let place = at + offset(&text[at..], error.line(), error.column());
                return Err((
                    place..place + text[place..].chars().next().map_or(0, char::len_utf8),
                    "this is not a JSON object".to_owned(),
                ));
            }
            None => break,
        };
        let span = at..at + objects.byte_offset();
        at = span.end;
        match event(text, object, span.clone(), line) {
            Ok(Some(event)) => events.add(event, mistakes),
            Ok(None) => events.skipped += 1,
            Err(EventError { at, message, label, help }) => mistakes.add(at.unwrap_or(span), message, label, &help),
        }
    }
    Ok(())
}

/// Builds an event from a JSON object. Returns `None` for a nemesis event.
fn event(
    text: &str,
    object: Map<String, Value>,
    span: Range<usize>,
    line: u32,
) -> Result<Option<super::events::Event>, EventError> {
    let place = |name: &str| {
        let value = field(&text[span.clone()], name).map(|(_, value)| value);
        value.map_or(span.clone(), |value| span.start + value.start..span.start + value.end)
    };
    if numbers::inexact(&text[span.clone()]).is_some() {
        for name in ["process", "key", "value"].into_iter().filter(|name| object.contains_key(*name)) {
            if numbers::inexact(&text[place(name)]).is_some() {
                let message = format!("`{name}`: {}", numbers::INEXACT);
                let help = numbers::INEXACT_HELP.to_owned();
                return Err(EventError { at: Some(place(name)), message, label: "it would be rounded", help });
            }
        }
    }
    let entries: Entries = object
        .into_iter()
        .map(|(name, mut value)| {
            numbers::normalize(&mut value);
            let at = place(&name);
            (name, value, at)
        })
        .collect();
    jepsen::event(text, entries, span.clone(), line, Syntax::Json)
}

/// Converts the 1-based line and column of a serde error to the offset of the last character that serde read.
fn offset(text: &str, line: usize, column: usize) -> usize {
    let begin: usize = text.split_inclusive('\n').take(line.saturating_sub(1)).map(str::len).sum();
    let mut at = (begin + column.saturating_sub(1)).min(text.len());
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}
