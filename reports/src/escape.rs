//! Escaping of untrusted text, beyond the markup escaping that maud and quick-junit do.
//!
//! Scenario names, explanations and file contents come from users and brokers. They must not become markup or hide
//! other text, so control characters and bidirectional overrides are replaced with visible characters.

use std::fmt::Write;

use maud::{Markup, PreEscaped};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Makes control characters and bidirectional overrides visible. Line feeds and tabs are kept.
pub(crate) fn show_controls(text: &str) -> String {
    text.chars().map(|c| if c == '\n' || c == '\t' { c } else { visible(c) }).collect()
}

/// Percent-encodes a query value or a path segment.
pub(crate) fn url_component(text: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');
    utf8_percent_encode(text, ENCODED).to_string()
}

/// Serializes JSON for a `<script>` element, where only `<` can end the element or open a comment.
///
/// Control characters are written as JSON escapes, so applying [`show_controls`] to the page does not alter the data.
pub(crate) fn json_in_script(value: &serde_json::Value) -> Markup {
    let mut out = String::new();
    for c in value.to_string().chars() {
        if matches!(c, '<' | '\u{2028}' | '\u{2029}') || visible(c) != c {
            let _ = write!(out, "\\u{:04x}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    PreEscaped(out)
}

/// Escapes text for one line of Markdown or a table cell.
pub(crate) fn markdown(text: &str) -> String {
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        match c {
            '&' => out.push_str("&amp;"),
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '\\' | '`' | '*' | '_' | '[' | ']' | '|' | '#' | '~' | '!' | '$' => {
                out.push('\\');
                out.push(c);
            }
            '\n' | '\t' => out.push(' '),
            c => out.push(visible(c)),
        }
    }
    out
}

/// Formats inline code for Markdown. It uses `<code>`, because a `|` ends a table cell even between backticks.
pub(crate) fn markdown_code(text: &str) -> String {
    format!("<code>{}</code>", markdown(text))
}

/// A fenced code block that nothing in `text` can close.
pub(crate) fn markdown_code_block(text: &str) -> String {
    let text = show_controls(text);
    let longest = text.split(|c| c != '`').map(str::len).max().unwrap_or(0);
    let fence = "`".repeat(longest.max(2) + 1);
    format!("{fence}sh\n{text}\n{fence}\n")
}

/// A fenced block for the output of a process.
///
/// Each line begins with `|`, so it cannot close the block, or be a workflow command if a CI step prints the file. The
/// older form of a command, `##[name]`, is valid anywhere in a line, so it gets a space.
pub(crate) fn markdown_output(lines: &[&str]) -> String {
    let text = show_controls(&lines.join("\n")).replace('\n', "\n| ").replace("##[", "## [");
    format!("```text\n| {text}\n```")
}

/// Truncates `text` to `limit` characters, and appends an ellipsis if it was longer.
pub(crate) fn clip(text: &str, limit: usize) -> String {
    match text.char_indices().nth(limit) {
        None => text.to_owned(),
        Some((end, _)) => format!("{}…", &text[..end]),
    }
}

/// Maps ASCII controls to Unicode Control Pictures, and C1 controls and bidirectional overrides to U+FFFD.
fn visible(c: char) -> char {
    match c {
        '\u{0}'..='\u{1f}' => char::from_u32(0x2400 + c as u32).unwrap_or(char::REPLACEMENT_CHARACTER),
        '\u{7f}' => '\u{2421}',
        '\u{80}'..='\u{9f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => char::REPLACEMENT_CHARACTER,
        c => c,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_cannot_close_its_script_element() {
        assert_eq!(json_in_script(&serde_json::json!("</script><!--")).0, "\"\\u003c/script>\\u003c!--\"");
    }

    #[test]
    fn showing_controls_does_not_alter_embedded_json() {
        let value = serde_json::json!("\u{0}\u{7f}\u{85}\u{202e}");
        let embedded = show_controls(&json_in_script(&value).0);
        assert_eq!(serde_json::from_str::<serde_json::Value>(&embedded).unwrap(), value);
    }

    #[test]
    fn text_cannot_end_a_markdown_table_cell() {
        assert_eq!(markdown("a|b\n*c* `d` <i>"), "a\\|b \\*c\\* \\`d\\` &lt;i&gt;");
    }

    #[test]
    fn a_code_block_cannot_be_closed_from_inside() {
        assert_eq!(markdown_code_block("a\n````\nb"), "`````sh\na\n````\nb\n`````\n");
    }

    #[test]
    fn bidirectional_overrides_are_made_visible() {
        assert_eq!(show_controls("pub\u{202e}1"), "pub\u{fffd}1");
    }

    #[test]
    fn clipping_counts_characters_and_adds_an_ellipsis() {
        assert_eq!(clip("äöü", 3), "äöü");
        assert_eq!(clip("äöüß", 3), "äöü…");
    }
}
