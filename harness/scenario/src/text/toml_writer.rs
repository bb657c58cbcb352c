//! Writes the keys and values of the TOML that Ferret generates. Every result is on one line.

use std::fmt::Display;

use toml_writer::{ToTomlKey, ToTomlValue, TomlStringBuilder};

/// Quotes `text`. It uses single quotes if that avoids escapes.
pub fn string(text: &str) -> String {
    let builder = TomlStringBuilder::new(text);
    builder.as_basic_pretty().or(builder.as_literal()).unwrap_or(builder.as_basic()).to_toml_value()
}

/// Quotes `name` unless it is a bare key.
pub fn key(name: &str) -> String {
    name.to_toml_key()
}

/// Returns `name = value`. The value must be TOML already.
pub fn entry(name: &str, value: impl Display) -> String {
    format!("{} = {value}", key(name))
}

/// Returns `[a, b]`. The values must be TOML already.
pub fn array(values: impl IntoIterator<Item = String>) -> String {
    format!("[{}]", Vec::from_iter(values).join(", "))
}

/// Returns `{ a = 1, b = 2 }` from the results of [`entry`].
pub fn inline(entries: &[String]) -> String {
    if entries.is_empty() { "{}".to_owned() } else { format!("{{ {} }}", entries.join(", ")) }
}

/// Returns an inline table with the fields that have a value.
pub(crate) fn inline_table(fields: &[(&str, Option<String>)]) -> String {
    inline(&Vec::from_iter(fields.iter().filter_map(|(name, value)| Some(entry(name, value.as_ref()?)))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_text_is_read_back_as_a_key_and_as_a_value() {
        for text in ["", "a", "a.b", "it's", "a\\\"", "'\"\\", "a\r\n\tb", "\0\u{7f}\u{9b}é"] {
            let line = entry("table", inline_table(&[(text, Some(array([string(text)]))), ("absent", None)]));
            let read: toml::Table = line.parse().unwrap();
            assert_eq!(read["table"][text][0].as_str(), Some(text));
            assert_eq!(line.lines().count(), 1);
        }
    }
}
