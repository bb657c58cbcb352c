//! Detects the format of a history.

use serde_json::{Deserializer, Map, Value};

use super::{edn, event_line, history::Format, porcupine};

/// The format of a history. A log can have any amount of other output before its first operation, so all lines are
/// searched for one. EDN and JSON are recognized by their first value.
pub fn detect(text: &str) -> Format {
    let begin = text.trim_start();
    let mut lines = begin.lines();
    if lines.clone().any(porcupine::is_logged_event) {
        return Format::Porcupine;
    }
    // Find the first map, which may be inside a vector or an array.
    let is_list = begin.starts_with(['[', '(']);
    let map = if is_list { begin[1..].trim_start() } else { begin };
    match map.strip_prefix('{').map(str::trim_start) {
        Some(inner) if inner.starts_with(['"', '}']) => detect_json(map),
        Some(_) if !is_list && is_porcupine_kv_event(lines.next().unwrap_or_default()) => Format::Porcupine,
        Some(_) => Format::JepsenEdn,
        None if begin.starts_with(['[', '(', ';']) => Format::JepsenEdn,
        // `#jepsen.history.Op{…}` is an EDN tag, but `# A title` is not.
        None if begin.strip_prefix('#').is_some_and(|tag| tag.starts_with(char::is_alphabetic)) => Format::JepsenEdn,
        None if lines.clone().any(|line| porcupine::is_log_line(line) && !event_line::is_event(line)) => {
            Format::Porcupine
        }
        None if lines.any(event_line::is_event) => Format::JepsenText,
        None => Format::Jsonl,
    }
}

/// Returns whether an EDN map looks like an event of Porcupine's key-value tests, where values start as `""`. Other
/// histories also have a `:key`, so the operation name is checked too.
fn is_porcupine_kv_event(map: &str) -> bool {
    let verb = edn::field(map, "f").map(|span| &map[span]);
    edn::field(map, "key").is_some() && !matches!(verb, Some(":read" | ":write" | ":cas"))
}

/// Distinguishes the JSON formats. Ferret's lines have an `operation` field, and Jepsen's events have `type` and `f`.
fn detect_json(text: &str) -> Format {
    let first = Deserializer::from_str(text).into_iter::<Map<String, Value>>().next();
    let has = |name: &str| match &first {
        Some(Ok(object)) => object.contains_key(name),
        _ => text.lines().next().is_some_and(|line| line.contains(&format!("\"{name}\""))),
    };
    let has_jepsen_field = has("f") || has("type");
    if has_jepsen_field && !has("operation") { Format::JepsenJson } else { Format::Jsonl }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::read;

    #[test]
    fn a_log_is_read_after_any_preamble() {
        let options = " :option 1,\n :lock #object[jepsen.util.NamedLocks],\n".repeat(500);
        for first in ["INFO jepsen.core: Running test:", "{:name \"mine\",", "[main] starting", "# output"] {
            for logger in ["INFO [worker 0] jepsen.util:", "[10:00:01] INFO jepsen.print -"] {
                let text = format!("{first}\n{options}{logger} 0 :invoke :write 1\n{logger} 0 :ok :write 1\n");
                assert_eq!(read("log", &text, detect(&text)).unwrap().operations.len(), 1, "{first} {logger}");
            }
        }
    }

    #[test]
    fn a_history_that_only_mentions_the_logger_is_not_a_log() {
        for (text, format) in [
            ("{:process 0, :type :info, :f :read,\n :error [jepsen.util timeout]}", Format::JepsenEdn),
            ("; jepsen.util - 0 :ok :read 1\n{:process 0, :type :ok, :f :read}", Format::JepsenEdn),
            ("{\"f\": \"read\", \"error\": \"jepsen.util - 0 :ok :read 1\"}", Format::JepsenJson),
            ("0 :info :read nil in jepsen.util timeout", Format::JepsenText),
        ] {
            assert_eq!(detect(text), format, "{text}");
        }
    }
}
