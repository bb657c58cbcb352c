//! Escapes terminal control characters and bidirectional text controls for safe display.

use crate::text::invisible;

/// An error shortens a longer word or quotation. Real paths and URLs are shorter.
const VALUE_CHARACTERS_MAX: usize = 300;

/// An error shortens a longer line. The longest real ones list all names that a key accepts.
const LINE_CHARACTERS_MAX: usize = 2000;

/// Prepares one line of an error, which may quote any input: names its invisible characters, escapes its control
/// characters, and shortens its long values.
pub fn error_line(text: &str) -> String {
    let text = escape_line(&invisible::spell_out(text));

    let words: Vec<String> = text.split(' ').map(|word| shorten(word, VALUE_CHARACTERS_MAX)).collect();
    let mut text = words.join(" ");
    for quote in ["`", "\""] {
        let mut parts: Vec<String> = text.split(quote).map(str::to_owned).collect();
        let closed = parts.len() - 1;
        for quoted in parts[..closed].iter_mut().skip(1).step_by(2) {
            *quoted = shorten(quoted, VALUE_CHARACTERS_MAX);
        }
        text = parts.join(quote);
    }
    shorten(&text, LINE_CHARACTERS_MAX)
}

/// Applies [`error_line`] to each line of `text`.
pub fn error_lines(text: &str) -> String {
    text.split('\n').map(error_line).collect::<Vec<_>>().join("\n")
}

/// Leaves out the middle of a text that is longer than `limit`. The end stays, because it closes a quotation or has the
/// remedy.
fn shorten(text: &str, limit: usize) -> String {
    let length = text.chars().count();
    if length <= limit {
        return text.to_owned();
    }

    let kept = limit / 5;
    let start: String = text.chars().take(kept).collect();
    let end: String = text.chars().skip(length - kept).collect();
    format!("{start}…({} more characters)…{end}", length - 2 * kept)
}

/// Returns `c` as a string, escaped if it is a control character.
pub fn escape_char(c: char) -> String {
    if needs_escaping(c) { c.escape_default().to_string() } else { c.to_string() }
}

/// Escapes all control characters in `text`, including newlines, so that it prints on one line.
pub fn escape_line(text: &str) -> String {
    text.chars().map(escape_char).collect()
}

/// Replaces each control character, except newline and tab, with a placeholder of the same byte length. Byte offsets
/// into the text stay valid.
pub(crate) fn mask_controls(text: &str) -> String {
    let same = |c: char| match (c, c.len_utf8()) {
        ('\n' | '\t', _) => c,
        // A carriage return may be part of a CRLF line ending, so show it as a space.
        ('\r', _) => ' ',
        (c, _) if !needs_escaping(c) => c,
        (_, 1) => '?',
        (_, 2) => '¿',
        _ => char::REPLACEMENT_CHARACTER,
    };
    text.chars().map(same).collect()
}

/// Returns whether `c` is a control character, a bidirectional control (Unicode UAX 9), or a Unicode line or paragraph
/// separator.
fn needs_escaping(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shortens_long_values_and_keeps_its_remedy() {
        for value in ["ö".repeat(100_000), "a b ".repeat(100_000)] {
            for quote in ["`", "\"", "'", ""] {
                let line = error_line(&format!("unknown name {quote}{value}{quote}; write another"));
                assert!(line.chars().count() < 900, "{line}");
                assert!(line.starts_with("unknown name "), "{line}");
                assert!(line.ends_with(&format!("{quote}; write another")), "{line}");
                assert_eq!(error_line(&line), line);
            }
        }
    }

    #[test]
    fn an_error_names_invisible_characters_and_escapes_controls() {
        assert_eq!(error_line("`a\u{feff}b\n`"), "`a<U+FEFF BYTE ORDER MARK>b\\n`");
    }

    #[test]
    fn control_characters_are_escaped_and_other_text_is_unchanged() {
        for (text, shown, kept) in [
            ("a\u{1b}[2J\nb", "a\\u{1b}[2J\\nb", "a?[2J\nb"),
            ("\u{9b}31m", "\\u{9b}31m", "¿31m"),
            ("x\u{202e}y\u{2066}", "x\\u{202e}y\\u{2066}", "x\u{fffd}y\u{fffd}"),
            ("wö → “x”", "wö → “x”", "wö → “x”"),
        ] {
            assert_eq!(escape_line(text), shown);
            assert_eq!(mask_controls(text), kept);
            assert_eq!(mask_controls(text).len(), text.len(), "{text:?}");
        }
    }
}
