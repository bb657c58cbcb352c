//! Masks the secrets in a file of settings, whether it is JSON, TOML, YAML, INI, XML or a script.

use std::ops::Range;

use super::{MASK, QUOTES, mask_urls_in, with_masks};
use crate::text::secret_names::{header_credentials, is_secret_variable, name_before, takes_secret};

/// Masks the values of secret keys, options, headers and URLs. Other settings on the same line remain.
pub fn mask_settings(text: &str) -> String {
    let mut text: String = text.split_inclusive(QUOTES).map(mask_urls_in).collect();
    header_credentials(&text).into_iter().rev().for_each(|value| text.replace_range(value, MASK));
    with_masks(&text, setting_values(&text))
}

/// Returns the values of the secret keys and options, each with its opening quote.
fn setting_values(text: &str) -> Vec<Range<usize>> {
    let mut values: Vec<Range<usize>> = Vec::new();
    for (sign, separator) in text.match_indices(['=', ':', '>', ' ']) {
        // Only an option has its value after a space.
        if separator == " " && !name_before(&text[..sign]).starts_with("--") {
            continue;
        }

        let name = name_before(text[..sign].trim_end_matches([' ', '\t', '"', '\'']));
        if values.last().is_some_and(|last| sign < last.end) || !takes_secret(name) {
            continue;
        }

        let rest = text[sign + 1..].trim_start_matches([' ', '\t', '=', '>']);
        let value = first_value(rest);
        if !value.is_empty() && is_secret_variable(name, value.trim_matches(QUOTES)) {
            let start = text.len() - rest.len();
            values.push(start..start + value.len());
        }
    }
    values
}

/// Returns the value with which `text` begins, without a closing quote. A nested table is no value.
fn first_value(text: &str) -> &str {
    let end = match text.chars().next() {
        Some('{' | '[') => Some(0),
        Some(quote) if QUOTES.contains(&quote) => text[1..].find([quote, '\n']).map(|length| length + 1),
        _ => text.find(|c: char| c.is_whitespace() || ",;&<}".contains(c)),
    };
    &text[..end.unwrap_or(text.len())]
}
