//! Escapes terminal control characters and bidirectional text controls for safe display.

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
