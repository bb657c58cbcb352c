//! Parses Jepsen logs, including the text logs in Porcupine's test data.
//!
//! The first format is the terminal output of a Jepsen test of etcd, with one event per line: `INFO  jepsen.util - 0
//! :invoke :read nil`. Newer Jepsen versions write a longer prefix, add a colon after `jepsen.util`, or use the logger
//! `jepsen.print`. Lines from other loggers and from the nemesis are skipped and counted. A line that looks like an
//! operation is skipped only if it repeats an operation, as checker output at the end of a log does.
//!
//! A compare-and-set that has `:fail` with its two values observed a different value, and this observation is checked.
//! Any other `:fail`, such as `:fail :cas :timed-out`, had no effect.
//!
//! The second format consists of maps with a `:key`, which [`jepsen`](super::jepsen) parses.

use std::{collections::BTreeSet, ops::Range};

use super::{
    event_line::{self, EventFields, looks_like_event},
    events::{Event, Events, Kind},
    history::{Format, History},
    jepsen,
    mistakes::Mistakes,
    model::Verb,
};

const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];
const EXAMPLE: &str = "an operation looks like this: INFO  jepsen.util - 0 :invoke :write 3";

/// Matches the start of a checker's report, such as `Not linearizable. Linearizable prefix was:`. The report repeats
/// operations.
const REPORT_MARKER: &str = "inearizable";

/// Returns the message of a log line, if the line is from one of the loggers that print operations.
fn log_message(line: &str) -> Option<&str> {
    // `jepsen.util$fn` in a stack trace and `jepsen.util.Lock` in the test's options are not the logger.
    let mut rests = LOGGERS.iter().filter_map(|logger| line.split_once(logger)).map(|(_, rest)| rest);
    let rest = rests.find(|rest| !rest.starts_with(['$', '.', '/']))?;
    Some(rest.trim_start_matches(|c: char| c.is_whitespace() || "-:".contains(c)))
}

/// Whether a line is an event written by the logger, as opposed to a string or a comment that quotes one.
pub(super) fn is_logged_event(line: &str) -> bool {
    let is_quoted = |rest: &str| line[..line.len() - rest.len()].contains('"') || line.trim_start().starts_with(';');
    log_message(line).is_some_and(|rest| event_line::is_event(rest) && !is_quoted(rest))
}

/// Returns whether `line` is from a Jepsen log.
pub(super) fn is_log_line(line: &str) -> bool {
    !line.trim_start().starts_with(['{', '[', '(', '"']) && log_message(line).is_some() || is_logged_event(line)
}

/// A line that looks like an operation but is not from the logger that prints operations.
struct Stray {
    span: Range<usize>,
    parts: Option<EventFields>,
}

pub(super) fn read(text: &str, mistakes: &mut Mistakes) -> History {
    if !text.lines().any(is_log_line) {
        return jepsen::read(text, Format::Porcupine, mistakes);
    }
    let mut events = Events::default();
    let mut strays: Vec<Stray> = Vec::new();
    let mut offset = 0;
    let mut is_report = false;
    for (line, number) in text.split_inclusive('\n').zip(1..) {
        if mistakes.is_full() {
            break;
        }
        let begin = offset;
        offset += line.len();
        let Some(rest) = log_message(line) else {
            is_report |= line.contains(REPORT_MARKER);
            let span = begin + (line.len() - line.trim_start().len())..begin + line.trim_end().len();
            if looks_like_event(line) && !is_report {
                let parts = event_line::parse(&text[span.clone()]).ok().flatten();
                strays.push(Stray { span, parts });
            } else if !span.is_empty() {
                events.skipped += 1;
            }
            continue;
        };
        let rest = rest.trim_end();
        let begin = begin + (rest.as_ptr() as usize - line.as_ptr() as usize);
        let span = begin..begin + rest.len();
        match event_line::parse(rest) {
            Ok(Some(parts)) => {
                let refused = is_cas_mismatch(&parts);
                let EventFields { process, kind, verb, value, .. } = parts;
                events.add(Event { process, kind, verb, value, key: None, refused, span, line: number }, mistakes);
            }
            Ok(None) if looks_like_event(line) => {
                let help = "use a number for a client process, and a keyword such as :nemesis for any other";
                mistakes.add(
                    span,
                    "this looks like an operation, but its process is not a number",
                    "invalid process",
                    help,
                );
            }
            Ok(None) => events.skipped += 1,
            Err((syntax_error, help)) => {
                let at = begin + syntax_error.span.start..begin + syntax_error.span.end;
                mistakes.add(at, syntax_error.message, "here", &help);
            }
        }
    }
    let repeats = strays.len();
    let mut history = events.finish(Format::Porcupine);
    for span in unmatched_strays(strays, &history) {
        if mistakes.is_full() {
            break;
        }
        let message = format!("this looks like an operation, but is not from the logger `{}`", LOGGERS[0]);
        mistakes.add(span, message, "cannot be read", EXAMPLE);
    }
    history.skipped += repeats;
    history
}

/// Returns whether a compare-and-set failed because it observed a different value. A timeout instead reports its error
/// in place of the two values or after them.
fn is_cas_mismatch(EventFields { kind, verb, value, error, .. }: &EventFields) -> bool {
    let has_values = value.as_array().is_some_and(|pair| pair.len() == 2);
    let mismatch = |error: &serde_json::Value| error.to_string().contains("mismatch");
    *kind == Kind::Fail && *verb == Verb::Cas && has_values && error.as_ref().is_none_or(mismatch)
}

/// Returns the stray lines that do not repeat an operation of the history. Checkers print invocations with their
/// results filled in.
fn unmatched_strays(strays: Vec<Stray>, history: &History) -> Vec<Range<usize>> {
    if strays.is_empty() {
        return Vec::new();
    }
    let operations = history.operations.iter();
    let known: BTreeSet<(&str, Verb, String)> = operations
        .map(|operation| {
            let process = history.processes[operation.process as usize].as_str();
            (process, operation.verb, operation.value.to_string())
        })
        .collect::<BTreeSet<_>>();
    let is_known = |EventFields { process, kind, verb, value, .. }: &EventFields| {
        let any = || {
            history
                .operations
                .iter()
                .any(|one| one.verb == *verb && history.processes[one.process as usize] == *process)
        };
        known.contains(&(process, *verb, value.to_string())) || (*kind != Kind::Ok && value.is_null() && any())
    };
    let unknown = strays.into_iter().filter(|stray| !stray.parts.as_ref().is_some_and(is_known));
    unknown.map(|stray| stray.span).collect()
}
