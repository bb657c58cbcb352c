//! Explanations that end with the output of a process. Each line of that output follows [`LINE_PREFIX`].

pub(crate) use ferret_record::OUTPUT_LINE_PREFIX as LINE_PREFIX;

use crate::escape::clip;

/// Returns the sentences of `text`, and the lines of output after them.
pub(crate) fn split(text: &str) -> (&str, Vec<&str>) {
    let mut parts = text.split(LINE_PREFIX);
    (parts.next().unwrap_or_default(), parts.collect())
}

/// Returns `text` without the output, and without the words that introduce it.
pub(crate) fn without_output(text: &str) -> &str {
    let Some((prose, _)) = text.split_once(LINE_PREFIX) else { return text };
    prose.rsplit_once(". Its ").map_or(prose, |(before, _)| before)
}

/// Shortens `text` to about `limit` characters. The first lines of output go first, because an error is printed last.
pub(crate) fn shorten(text: &str, limit: usize) -> String {
    let (prose, lines) = split(text);
    let mut short = text.to_owned();
    for omitted in 1..lines.len() {
        if short.chars().count() <= limit {
            break;
        }
        short = [&[prose, "…"], &lines[omitted..]].concat().join(LINE_PREFIX);
    }
    clip(&short, limit)
}
