//! Finds the secrets in the values of a scenario, which can have references to variables in any place.

use std::ops::Range;

use crate::text::{
    secret_names::{is_scheme_of, is_secret_variable},
    secrets::{self, HOLE},
};

/// Returns the literal parts of the secrets in the value of a variable, a header or another key.
pub(super) fn in_variable(name: &str, value: &str) -> Vec<Range<usize>> {
    let text = without_references(value);
    let is_address = text.contains(HOLE) && (text.contains("://") || value.starts_with("${FERRET_DATA}"));
    if is_secret_variable(name, value) && !is_address {
        let scheme = text.split_once(' ').filter(|(first, _)| is_scheme_of(name, first));
        return literal_parts(&text, scheme.map_or(0, |(scheme, _)| scheme.len() + 1)..text.len());
    }

    // The keys of `files` are paths.
    let found = if name.starts_with('/') { secrets::in_file(&text) } else { secrets::in_text(&text) };
    found.into_iter().flat_map(|secret| literal_parts(&text, secret.range)).collect()
}

/// Like [`in_variable`], for each word of a command.
pub(super) fn in_command<'a>(words: impl Iterator<Item = &'a str>) -> Vec<Vec<Range<usize>>> {
    let texts: Vec<String> = words.map(without_references).collect();
    let words: Vec<&str> = texts.iter().map(String::as_str).collect();
    let found = secrets::in_command(&words).into_iter().zip(words);
    found.map(|(all, word)| all.into_iter().flat_map(|secret| literal_parts(word, secret.range)).collect()).collect()
}

/// Replaces each byte of each `${…}` by a [`HOLE`].
fn without_references(value: &str) -> String {
    let mut text = String::new();
    let mut depth = 0;
    let end = value.rfind('}').unwrap_or(0);
    for (at, character) in value.char_indices() {
        depth += usize::from(at < end && value[at..].starts_with("${"));
        if depth == 0 {
            text.push(character);
        } else {
            text.extend(std::iter::repeat_n(HOLE, character.len_utf8()));
            depth -= usize::from(character == '}');
        }
    }
    text
}

fn literal_parts(text: &str, secret: Range<usize>) -> Vec<Range<usize>> {
    let mut parts = Vec::new();
    let mut start = secret.start;
    for part in text[secret].split(HOLE) {
        let is_reference = part.strip_prefix('$').is_some_and(|name| !name.contains(char::is_lowercase));
        // Every RabbitMQ has the password `guest`.
        if part.contains(char::is_alphanumeric) && part != "guest" && !is_reference {
            parts.push(start..start + part.len());
        }
        start += part.len() + HOLE.len_utf8();
    }
    parts
}
