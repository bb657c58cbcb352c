//! The secret fields of JSON. The text may be cut off, or be quoted inside a TOML string.

use std::ops::Range;

use super::{MASK, takes_secret};

pub(super) fn mask_fields(text: &str) -> String {
    let mut masked = text.to_owned();
    field_values(text).into_iter().rev().for_each(|value| masked.replace_range(value, MASK));
    masked
}

/// Returns the positions of the values of secret fields, in order. A reference to a variable is not one.
fn field_values(text: &str) -> Vec<Range<usize>> {
    let quotes: Vec<usize> = text.match_indices('"').map(|(at, _)| at).collect();
    let between = |from: usize, to: usize| text[from + 1..to].trim_end_matches('\\').trim();
    let mut values = Vec::new();
    let mut position = 0;
    for &[name_start, name_end, opening] in quotes.array_windows() {
        if name_start < position || between(name_end, opening) != ":" || !takes_secret(between(name_start, name_end)) {
            continue;
        }
        position = end_of_string(text, opening);
        let value = &text[opening + 1..position];
        if !value.is_empty() && !value.starts_with("${") {
            values.push(opening + 1..position);
        }
    }
    values
}

/// Returns the end of the string whose quote is at `opening`. Its closing quote is escaped in the same way.
fn end_of_string(text: &str, opening: usize) -> usize {
    let backslashes_before = |at: usize| text[..at].bytes().rev().take_while(|byte| *byte == b'\\').count();
    let escapes = backslashes_before(opening);
    let end = |(at, found): (usize, &str)| match found {
        "\n" => Some(at),
        _ => (backslashes_before(at) == escapes).then(|| at - escapes),
    };
    let start = opening + 1;
    let mut candidates = text[start..].match_indices(['"', '\n']).map(|(offset, found)| (start + offset, found));
    candidates.find_map(end).unwrap_or(text.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_field_is_masked_however_it_is_quoted() {
        for (text, secret) in [
            (r#"json = '{"user": "me", "password" : "%", "token":"%"}'"#, r#"a\"b"#),
            (r#"json = "{\"password\": \"%\", \"id\": \"1\"}""#, "a b"),
            ("{\"secret\": \"%\nname = \"a\"", "é"),
        ] {
            assert_eq!(mask_fields(&text.replace('%', secret)), text.replace('%', MASK));
        }
    }

    #[test]
    fn references_and_other_fields_are_not_masked() {
        let text = r#"{"password": "${PASSWORD}", "token": "", "kind": "token", "idempotency_key": "a"}"#;
        assert_eq!(mask_fields(text), text);
    }
}
